//! TLS for servers and clients, and a small certificate authority.
//!
//! A *node certificate* is signed by the cluster's CA and is valid for the *node name*, a DNS name that all nodes share. Nodes
//! request that name from each other, so they do not depend on host names or addresses. Any other certificate identifies
//! a user: by its common name, or by [`PrincipalRules`].

mod acceptor;
mod authority;
mod check;
mod connector;
mod pem;
mod reason;
mod reload;
#[cfg(test)]
mod tests;
mod user;

use std::path::PathBuf;
use std::sync::Arc;

use tokio::io::BufReader;
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::ServerName;

pub use acceptor::{Acceptor, AcceptorOptions};
pub use authority::{Authority, PemPair};
pub use check::CertificateCheck;
pub(crate) use connector::system_client_config;
pub use connector::{ClientFiles, Connector};
pub use reason::is_certificate_error;
pub use user::PrincipalRules;

/// The client's end of a TLS connection.
pub type ClientStream<S> = tokio_rustls::client::TlsStream<BufReader<S>>;
/// The server's end of a TLS connection.
pub type ServerStream<S> = tokio_rustls::server::TlsStream<BufReader<S>>;

/// The default node name.
pub const NODE_NAME: &str = "duolog-node";

/// Read size below TLS. Without the buffer, rustls makes one system call per 4 KiB.
const READ_BYTES: usize = 32 << 10;
/// ALPN name of HTTP/2.
const HTTP2: &[u8] = b"h2";

/// The PEM files of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateFiles {
    /// The certificate, followed by any intermediate certificates.
    pub chain: PathBuf,
    /// Its private key.
    pub key: PathBuf,
}

impl CertificateFiles {
    /// Whether a client that connects to `host`, a DNS name or an IP address, finds it in the certificate.
    ///
    /// # Errors
    /// A file is unusable.
    pub fn is_valid_for(&self, host: &str) -> Result<bool, TlsError> {
        let key = pem::certified_key(self)?;
        Ok(ServerName::try_from(host).is_ok_and(|name| acceptor::has_name(&key.cert[0], &name)))
    }
}

/// When a loaded file of certificates expires.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Expiry {
    /// The file.
    pub path: PathBuf,
    /// Whether it holds trusted CAs instead of a chain that this node presents.
    pub is_ca: bool,
    /// The earliest end of validity among its certificates, in seconds since 1970.
    pub not_after_seconds: i64,
}

/// A node's TLS files. They are reloaded when they change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeFiles {
    /// The node certificate.
    pub certificate: CertificateFiles,
    /// The CAs of node certificates.
    pub ca: PathBuf,
    /// The CAs of user certificates.
    pub client_ca: PathBuf,
    /// The DNS name for which every node certificate is valid.
    pub node_name: String,
}

impl NodeFiles {
    fn server_name(&self) -> Result<ServerName<'static>, TlsError> {
        match ServerName::try_from(self.node_name.clone()) {
            Ok(name @ ServerName::DnsName(_)) => Ok(name),
            _ => Err(TlsError::Setup(format!("node name {:?}: expected a DNS name", self.node_name))),
        }
    }
}

/// TLS setup errors.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file is unusable.
    #[error("{what} {}: {why}", path.display())]
    File {
        /// The expected content.
        what: &'static str,
        /// The file's path.
        path: PathBuf,
        /// The cause.
        why: String,
    },
    /// A library rejected the configuration.
    #[error("failed to set up TLS: {0}")]
    Setup(String),
}

fn setup(error: impl std::fmt::Display) -> TlsError {
    TlsError::Setup(error.to_string())
}

#[expect(deprecated, reason = "ring lacks post-quantum key exchange; aws-lc adds minutes to every first build")]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}
