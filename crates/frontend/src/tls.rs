//! TLS with a configured certificate, or with a self-signed one for clients that skip verification. Configured files
//! are reloaded periodically, because certificates are renewed while the server runs.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::{self, PemObject};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use tokio_rustls::rustls::server::{ClientHello, ResolvesServerCert};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{self, ServerConfig};

/// ALPN name of HTTP/2.
const HTTP2: &[u8] = b"h2";

/// Interval between reloads of the certificate files.
const RELOAD_INTERVAL: Duration = Duration::from_secs(60);

const CHAIN: &str = "certificate chain";
const KEY: &str = "private key";

/// PEM files of a configured certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateFiles {
    /// The node's certificate, followed by any intermediate certificates.
    pub chain: PathBuf,
    /// Its private key.
    pub key: PathBuf,
}

/// TLS setup errors.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// Generating a self-signed certificate failed.
    #[error("failed to generate a self-signed certificate for {names:?}: {cause}")]
    Certificate {
        /// The certificate's host names.
        names: Vec<String>,
        /// The cause.
        cause: rcgen::Error,
    },
    /// A configured file is unusable.
    #[error("{what} {}: {why}", path.display())]
    File {
        /// The expected content.
        what: &'static str,
        /// The file's path.
        path: PathBuf,
        /// The cause.
        why: String,
    },
    /// rustls rejected the configuration.
    #[error("failed to set up TLS: {0}")]
    Setup(#[from] rustls::Error),
}

/// Builds a TLS acceptor with the configured certificate, or with a self-signed one for `hosts`. It offers HTTP/2.
///
/// # Errors
/// A configured file is unusable, or generating the certificate failed.
pub fn acceptor(
    hosts: impl IntoIterator<Item = String>,
    files: Option<&CertificateFiles>,
) -> Result<TlsAcceptor, TlsError> {
    let builder = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth();
    let mut config = match files {
        Some(files) => builder.with_cert_resolver(Arc::new(ReloadingCertificate::new(files.clone(), RELOAD_INTERVAL)?)),
        None => {
            let (chain, key) = self_signed(hosts)?;
            builder.with_single_cert(chain, key)?
        }
    };
    config.alpn_protocols = vec![HTTP2.to_vec()];
    Ok(TlsAcceptor::from(Arc::new(config)))
}

/// The last valid certificate loaded from the configured files.
#[derive(Debug)]
struct ReloadingCertificate {
    files: CertificateFiles,
    interval: Duration,
    last: Mutex<(Instant, Arc<CertifiedKey>)>,
}

impl ReloadingCertificate {
    fn new(files: CertificateFiles, interval: Duration) -> Result<Self, TlsError> {
        let last = Mutex::new((Instant::now(), Arc::new(read(&files)?)));
        Ok(Self { files, interval, last })
    }

    fn current(&self) -> Arc<CertifiedKey> {
        let mut last = self.last.lock();
        let (loaded_at, key) = &mut *last;
        if loaded_at.elapsed() >= self.interval {
            *loaded_at = Instant::now();
            match read(&self.files) {
                Ok(new) if new.cert != key.cert => {
                    tracing::info!(path = %self.files.chain.display(), "loaded new TLS certificate");
                    *key = Arc::new(new);
                }
                Ok(_) => {}
                Err(error) => tracing::warn!(%error, "failed to reload TLS certificate; keeping the current one"),
            }
        }
        key.clone()
    }
}

impl ResolvesServerCert for ReloadingCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.current())
    }
}

fn read(files: &CertificateFiles) -> Result<CertifiedKey, TlsError> {
    let (chain, key) = (read_chain(&files.chain)?, read_key(&files.key)?);
    CertifiedKey::from_der(chain, key, &ring::default_provider()).map_err(|why| {
        let why = format!("does not match the certificate in {}: {why}", files.chain.display());
        TlsError::File { what: KEY, path: files.key.clone(), why }
    })
}

type Pair = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

fn self_signed(hosts: impl IntoIterator<Item = String>) -> Result<Pair, TlsError> {
    let mut names: Vec<String> = std::iter::once("localhost".to_owned()).chain(hosts).collect();
    names.dedup();
    let own =
        rcgen::generate_simple_self_signed(names.clone()).map_err(|cause| TlsError::Certificate { names, cause })?;
    let key = PrivatePkcs8KeyDer::from(own.signing_key.serialize_der());
    Ok((vec![own.cert.der().clone()], key.into()))
}

fn read_chain(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let reject = |why: String| TlsError::File { what: CHAIN, path: path.to_owned(), why };
    let read = CertificateDer::pem_file_iter(path).map_err(|error| reject(reason(&error)))?;
    let chain: Vec<_> = read.collect::<Result<_, _>>().map_err(|error| reject(reason(&error)))?;
    if chain.is_empty() {
        return Err(reject("contains no CERTIFICATE".to_owned()));
    }
    Ok(chain)
}

fn read_key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    let reject = |why| TlsError::File { what: KEY, path: path.to_owned(), why };
    PrivateKeyDer::from_pem_file(path).map_err(|error| reject(reason(&error)))
}

fn reason(error: &pem::Error) -> String {
    match error {
        pem::Error::NoItemsFound => "no PEM item found".to_owned(),
        pem::Error::Io(error) => format!("cannot be read: {error}"),
        other => format!("invalid PEM: {other}"),
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;

    use super::*;

    fn write_in(directory: &tempfile::TempDir, name: &str, text: &str) -> PathBuf {
        let path = directory.path().join(name);
        std::fs::write(&path, text).unwrap();
        path
    }

    fn pem(label: &str, der: &[u8]) -> String {
        format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", STANDARD.encode(der))
    }

    #[test]
    fn reload_accepts_only_valid_certificate() {
        let files = tempfile::tempdir().unwrap();
        let write = |name: &str| {
            let own = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
            let chain = write_in(&files, "chain.pem", &pem("CERTIFICATE", own.cert.der()));
            let key = write_in(&files, "key.pem", &pem("PRIVATE KEY", &own.signing_key.serialize_der()));
            (CertificateFiles { chain, key }, own.cert.der().clone())
        };
        let (paths, first) = write("a");
        let used = ReloadingCertificate::new(paths, Duration::ZERO).unwrap();
        assert_eq!(used.current().cert, [first]);
        let (_, second) = write("b");
        assert_eq!(used.current().cert, std::slice::from_ref(&second));
        // Only one of the two files has been replaced so far.
        write_in(&files, "key.pem", "no PEM\n");
        assert_eq!(used.current().cert, [second]);
    }

    #[test]
    fn unusable_file_is_reported_with_reason() {
        let files = tempfile::tempdir().unwrap();
        let own = rcgen::generate_simple_self_signed(["a".to_owned()]).unwrap();
        let other = rcgen::generate_simple_self_signed(["b".to_owned()]).unwrap();
        let chain = write_in(&files, "chain.pem", &pem("CERTIFICATE", own.cert.der()));
        let key = write_in(&files, "key.pem", &pem("PRIVATE KEY", &own.signing_key.serialize_der()));
        let of = |chain: &Path, key: &Path| {
            acceptor([], Some(&CertificateFiles { chain: chain.to_owned(), key: key.to_owned() })).map(drop)
        };
        of(&chain, &key).unwrap();
        let (missing, nothing) = (files.path().join("none.pem"), write_in(&files, "nothing.pem", "no PEM\n"));
        let another = write_in(&files, "another.pem", &pem("PRIVATE KEY", &other.signing_key.serialize_der()));
        let broken = write_in(&files, "broken.pem", "-----BEGIN CERTIFICATE-----\n%%%\n-----END CERTIFICATE-----\n");
        for (chain, key, name, expected) in [
            (&missing, &key, "none.pem", "cannot be read"),
            (&chain, &missing, "none.pem", "cannot be read"),
            (&nothing, &key, "nothing.pem", "no CERTIFICATE"),
            (&chain, &nothing, "nothing.pem", "no PEM item"),
            (&broken, &key, "broken.pem", "invalid PEM"),
            (&chain, &another, "another.pem", "does not match"),
        ] {
            let error = of(chain, key).unwrap_err().to_string();
            assert!(error.contains(name) && error.contains(expected), "{error}");
        }
    }
}
