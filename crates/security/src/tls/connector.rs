//! The client side of TLS, for nodes and for the command line.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncWrite, BufReader};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use super::acceptor::{has_name, node_key};
use super::reason::Reason;
use super::reload::Reloading;
use super::{CertificateFiles, ClientStream, HTTP2, NodeFiles, READ_BYTES, TlsError, pem, provider, setup};

/// A client's TLS files.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClientFiles {
    /// The trusted CAs. Without them, those of the operating system are trusted.
    pub ca: Option<PathBuf>,
    /// A user certificate, or a node certificate.
    pub certificate: Option<CertificateFiles>,
    /// If the certificate is valid for this node name, the client connects as a node.
    pub node_name: Option<String>,
}

/// Opens TLS connections. Cloning is cheap.
#[derive(Clone)]
pub struct Connector {
    config: Arc<Reloading<ClientConfig>>,
    /// Replaces the host name.
    node_name: Option<ServerName<'static>>,
}

impl Connector {
    /// Creates a node's connector for HTTP/2 to other nodes.
    ///
    /// # Errors
    /// A file is unusable, or the certificate is not a node certificate.
    pub fn for_node(files: &NodeFiles) -> Result<Self, TlsError> {
        let paths = vec![files.certificate.chain.clone(), files.certificate.key.clone(), files.ca.clone()];
        let node_name = Some(files.server_name()?);
        let files = files.clone();
        let build = move || config(pem::roots(&[&files.ca])?, Some(node_key(&files)?), true);
        Ok(Self { config: Reloading::new(paths, build)?, node_name })
    }

    /// Creates a client's connector. It verifies host names.
    ///
    /// # Errors
    /// A file is unusable.
    pub fn for_client(files: &ClientFiles, http2: bool) -> Result<Self, TlsError> {
        let roots = files.ca.as_ref().map_or_else(|| Ok(system_roots()), |ca| pem::roots(&[ca]))?;
        let key = files.certificate.as_ref().map(pem::certified_key).transpose()?;
        let node_name = files.node_name.clone().and_then(|name| ServerName::try_from(name).ok());
        let node_name = node_name.filter(|name| key.as_ref().is_some_and(|key| has_name(&key.cert[0], name)));
        let config = config(roots, key, http2)?;
        Ok(Self { config: Reloading::new(Vec::new(), move || Ok(config.clone()))?, node_name })
    }

    /// Creates a client's connector from PEM text: the trusted CAs, and a certificate chain with its private key. Without CAs, those
    /// of the operating system are trusted. It verifies host names.
    ///
    /// # Errors
    /// A text is unusable. The error does not quote it.
    pub fn from_pem(ca: Option<&str>, certificate: Option<(&str, &str)>) -> Result<Self, TlsError> {
        let roots = ca.map_or_else(|| Ok(system_roots()), pem::parse_roots)?;
        let key = certificate.map(|(chain, key)| pem::parse_certified_key(chain, key)).transpose()?;
        let config = config(roots, key, false)?;
        Ok(Self { config: Reloading::new(Vec::new(), move || Ok(config.clone()))?, node_name: None })
    }

    /// Reads the files again, for new connections. Blocks.
    ///
    /// # Errors
    /// A changed file is unusable. The previous certificates stay in use.
    pub fn reload(&self) -> Result<(), TlsError> {
        self.config.reload()
    }

    /// Performs the handshake with `host`, without a timeout. With TLS 1.3, a rejected certificate fails the first read.
    ///
    /// # Errors
    /// The handshake failed, or `host` is no host name or IP address.
    pub async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        host: &str,
        stream: S,
    ) -> io::Result<ClientStream<S>> {
        let name = match &self.node_name {
            Some(name) => name.clone(),
            None => ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(io::Error::other)?,
        };
        TlsConnector::from(self.config.current())
            .connect(name, BufReader::with_capacity(READ_BYTES, stream))
            .await
            .map_err(Reason::wrap)
    }
}

impl std::fmt::Debug for Connector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Connector")
    }
}

/// For HTTP/1.1 to a server that the CAs of the operating system certify. Blocks.
pub(crate) fn system_client_config() -> Result<ClientConfig, TlsError> {
    config(system_roots(), None, false)
}

fn system_roots() -> Arc<RootCertStore> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    Arc::new(roots)
}

fn config(roots: Arc<RootCertStore>, key: Option<CertifiedKey>, http2: bool) -> Result<ClientConfig, TlsError> {
    let builder =
        ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions().map_err(setup)?;
    let builder = builder.with_root_certificates(roots);
    let mut config = match key {
        Some(key) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))),
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols.extend(http2.then(|| HTTP2.to_vec()));
    Ok(config)
}
