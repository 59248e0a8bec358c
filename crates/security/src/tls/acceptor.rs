//! The server side of TLS, and the principal of a client certificate.

use std::io;
use std::sync::Arc;

use duolog_types::Principal;
use tokio::io::{AsyncRead, AsyncWrite, BufReader};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::rustls::client::verify_server_name;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::server::{self, ParsedCertificate, WebPkiClientVerifier};
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{RootCertStore, ServerConfig};

use super::reason::Reason;
use super::reload::Reloading;
use super::user::{PrincipalRules, user_name};
use super::{CertificateFiles, Expiry, HTTP2, NodeFiles, READ_BYTES, ServerStream, TlsError, pem, provider, setup};

/// How a port uses TLS.
#[derive(Debug, Clone, Default)]
pub struct AcceptorOptions {
    /// Whether to offer HTTP/2.
    pub http2: bool,
    /// Whether clients must present a user certificate.
    pub user_certificates: bool,
    /// The rules that name the user of a certificate. Without them, its common name is the user.
    pub principal_rules: Option<Arc<PrincipalRules>>,
    /// Whether nodes connect here. They request the node name and must present a node certificate.
    pub nodes: bool,
    /// Whether a client that requests the node name may omit the node certificate. It is then an ordinary client.
    pub optional_node_certificate: bool,
    /// The certificate for clients, if it is not the node certificate.
    pub certificate: Option<CertificateFiles>,
}

/// Accepts TLS connections. Cloning is cheap.
#[derive(Clone)]
pub struct Acceptor {
    configs: Arc<Reloading<Configs>>,
    user_certificates: bool,
    principal_rules: Option<Arc<PrincipalRules>>,
    optional_node_certificate: bool,
}

struct Configs {
    clients: Arc<ServerConfig>,
    nodes: Option<(ServerName<'static>, Arc<ServerConfig>)>,
    expiries: Vec<Expiry>,
}

impl Acceptor {
    /// Creates an acceptor from files.
    ///
    /// # Errors
    /// A file is unusable, or nodes connect here and the certificate is not a node certificate.
    pub fn new(files: &NodeFiles, options: AcceptorOptions) -> Result<Self, TlsError> {
        let pairs = options.certificate.iter().chain([&files.certificate]);
        let mut paths: Vec<_> = pairs.flat_map(|pair| [pair.chain.clone(), pair.key.clone()]).collect();
        paths.extend([files.ca.clone(), files.client_ca.clone()]);
        let files = files.clone();
        let user_certificates = options.user_certificates;
        let optional_node_certificate = options.optional_node_certificate && !user_certificates;
        let principal_rules = options.principal_rules.clone();
        let configs = Reloading::new(paths, move || configs(&files, &options))?;
        Ok(Self { configs, user_certificates, principal_rules, optional_node_certificate })
    }

    /// Creates an acceptor with a new self-signed certificate, for clients that skip verification. `http2` is as in
    /// [`AcceptorOptions`].
    ///
    /// # Errors
    /// `host` is not valid in a certificate.
    pub fn self_signed(host: &str, http2: bool) -> Result<Self, TlsError> {
        let own = rcgen::generate_simple_self_signed(["localhost".to_owned(), host.to_owned()]).map_err(setup)?;
        let key = PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into());
        let key = CertifiedKey::from_der(vec![own.cert.der().clone()], key, &provider()).map_err(setup)?;
        let clients = config(key, WebPkiClientVerifier::no_client_auth(), http2)?;
        let configs = Reloading::new(Vec::new(), move || {
            Ok(Configs { clients: clients.clone(), nodes: None, expiries: Vec::new() })
        })?;
        Ok(Self { configs, user_certificates: false, principal_rules: None, optional_node_certificate: false })
    }

    /// Whether clients must present a user certificate.
    #[must_use]
    pub fn requires_certificate(&self) -> bool {
        self.user_certificates
    }

    /// Reads the files again, for new connections. Blocks.
    ///
    /// # Errors
    /// A changed file is unusable. The previous certificates stay in use.
    pub fn reload(&self) -> Result<(), TlsError> {
        self.configs.reload()
    }

    /// When the files in use expire. A file that fails to load does not count.
    #[must_use]
    pub fn expiries(&self) -> Vec<Expiry> {
        self.configs.current().expiries.clone()
    }

    /// Performs the handshake, without a timeout. Returns the principal if the peer had to present a certificate.
    ///
    /// # Errors
    /// `PermissionDenied` if the peer's certificate is missing or rejected. Other kinds for other failures.
    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
    ) -> io::Result<(ServerStream<S>, Option<Principal>)> {
        let stream = BufReader::with_capacity(READ_BYTES, stream);
        let start = LazyConfigAcceptor::new(server::Acceptor::default(), stream).await.map_err(Reason::wrap)?;
        let configs = self.configs.current();
        let is_requested = |name: &ServerName<'_>| {
            start.client_hello().server_name().is_some_and(|requested| requested.eq_ignore_ascii_case(&name.to_str()))
        };
        let node = configs.nodes.as_ref().filter(|(name, _)| is_requested(name));
        let config = node.map_or(&configs.clients, |(_, config)| config).clone();
        let stream = start.into_stream(config).await.map_err(|error| classify(error, node.is_none()))?;
        let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let principal = match (node, certificate) {
            (Some((name, _)), Some(certificate)) if has_name(certificate, name) => Some(Principal::Node),
            (Some(_), None) if self.optional_node_certificate => None,
            (Some((name, _)), _) => return Err(denied(format!("the certificate is not valid for {}", name.to_str()))),
            (None, Some(certificate)) => {
                Some(Principal::User(user_name(certificate, self.principal_rules.as_deref()).map_err(denied)?.into()))
            }
            (None, None) => None,
        };
        Ok((stream, principal))
    }
}

impl std::fmt::Debug for Acceptor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Acceptor")
    }
}

fn configs(files: &NodeFiles, options: &AcceptorOptions) -> Result<Configs, TlsError> {
    let users = match options.user_certificates {
        true => verifier(pem::roots(&[&files.client_ca])?)?,
        false => WebPkiClientVerifier::no_client_auth(),
    };
    let certificate = options.certificate.as_ref().unwrap_or(&files.certificate);
    let clients = config(pem::certified_key(certificate)?, users, options.http2)?;
    let mut expiries = Vec::from_iter(pem::expiry(&certificate.chain, false));
    if options.user_certificates {
        expiries.extend(pem::expiry(&files.client_ca, true));
    }
    if !options.nodes {
        return Ok(Configs { clients, nodes: None, expiries });
    }
    let mut nodes = WebPkiClientVerifier::builder_with_provider(pem::roots(&[&files.ca])?, provider());
    if options.optional_node_certificate {
        nodes = nodes.allow_unauthenticated();
    }
    let nodes = config(node_key(files)?, nodes.build().map_err(setup)?, options.http2)?;
    expiries.extend(pem::expiry(&files.certificate.chain, false));
    expiries.extend(pem::expiry(&files.ca, true));
    Ok(Configs { clients, nodes: Some((files.server_name()?, nodes)), expiries })
}

/// Reads the node certificate, and checks that other nodes will accept it.
pub(super) fn node_key(files: &NodeFiles) -> Result<CertifiedKey, TlsError> {
    let key = pem::certified_key(&files.certificate)?;
    let reject = |why| Err(TlsError::File { what: pem::CHAIN, path: files.certificate.chain.clone(), why });
    let (own, intermediates) = key.cert.split_first().expect("a chain has a certificate");
    if let Err(why) = verifier(pem::roots(&[&files.ca])?)?.verify_client_cert(own, intermediates, UnixTime::now()) {
        let ca = files.ca.display();
        let why = Reason(why);
        return reject(format!("expected a current certificate for server and client use, signed by {ca}: {why}"));
    }
    if !has_name(own, &files.server_name()?) {
        return reject(format!(
            "expected the DNS name {} (tls.node_name) among its alternative names",
            files.node_name
        ));
    }
    Ok(key)
}

pub(super) fn verifier(roots: Arc<RootCertStore>) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    WebPkiClientVerifier::builder_with_provider(roots, provider()).build().map_err(setup)
}

fn config(
    key: CertifiedKey,
    verifier: Arc<dyn ClientCertVerifier>,
    http2: bool,
) -> Result<Arc<ServerConfig>, TlsError> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(setup)?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
    config.alpn_protocols.extend(http2.then(|| HTTP2.to_vec()));
    // A resumed session would keep the identity of an expired certificate.
    config.session_storage = Arc::new(server::NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}

pub(super) fn has_name(certificate: &CertificateDer<'_>, name: &ServerName<'_>) -> bool {
    ParsedCertificate::try_from(certificate).is_ok_and(|parsed| verify_server_name(&parsed, name).is_ok())
}

fn denied(why: String) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, why)
}

/// Marks the handshake errors that concern the peer's certificate.
fn classify(error: io::Error, is_user: bool) -> io::Error {
    let error = Reason::wrap(error);
    match Reason::of_certificate(&error) {
        Some(reason) if is_user => denied(reason.with_remedy()),
        Some(reason) => denied(reason.to_string()),
        None => error,
    }
}
