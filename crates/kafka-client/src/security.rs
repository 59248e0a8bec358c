//! The TLS settings and the credentials with which a client connects.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use duolog_net::{CONNECT_TIMEOUT, Network, Socket};
use duolog_security::sasl::Mechanism;
use duolog_security::tls::{ClientStream, Connector, is_certificate_error};
use duolog_security::token_source::TokenSource;
use tokio_util::either::Either;

use super::Address;

/// How a command connects to the Kafka and HTTP ports. The default is plaintext without a login.
#[derive(Debug, Clone, Default)]
pub struct Security {
    pub tls: Option<Connector>,
    /// The name that the node's certificate must have. Default: the host of the address.
    pub server_name: Option<String>,
    pub login: Option<Login>,
    /// Whether passwords and signing secrets may be sent without TLS.
    pub allows_cleartext_password: bool,
}

/// The credentials of a client.
#[derive(Clone)]
pub enum Login {
    Password {
        user: String,
        password: String,
        mechanism: Mechanism,
    },
    /// OAUTHBEARER on the Kafka port, and a bearer token on the HTTP port.
    Token(Arc<TokenSource>),
}

impl Login {
    /// `None` for a token, which only the server decodes.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        match self {
            Self::Password { user, .. } => Some(user),
            Self::Token(_) => None,
        }
    }

    #[must_use]
    pub fn mechanism(&self) -> Mechanism {
        match self {
            Self::Password { mechanism, .. } => *mechanism,
            Self::Token(_) => Mechanism::OAuthBearer,
        }
    }
}

impl std::fmt::Debug for Login {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Login({:?})", self.user())
    }
}

/// A password or a signing secret was not sent, because anybody on the network could read it.
#[derive(Debug, thiserror::Error)]
#[error(
    "{0} was not sent, because the connection has no TLS: set --tls or --tls-ca, or --allow-cleartext-password on a trusted network"
)]
pub struct CleartextError(&'static str);

/// A plaintext or TLS stream. TLS buffers writes until they are flushed.
pub type Stream = Either<Socket, Box<ClientStream<Socket>>>;

impl Security {
    /// Checks that a password or a signing secret may be sent. `what` names it in the error.
    pub fn check_may_send(&self, what: &'static str) -> Result<(), CleartextError> {
        if self.tls.is_some() || self.allows_cleartext_password { Ok(()) } else { Err(CleartextError(what)) }
    }

    /// Connects. The TLS handshake has no timeout. An error of the kind `InvalidData` is a failed handshake, which a
    /// retry cannot fix.
    pub async fn connect(&self, address: &Address) -> io::Result<Stream> {
        Dialer::new(self.clone()).connect(address, CONNECT_TIMEOUT).await
    }
}

/// What the connections of a client have in common.
pub(super) struct Dialer {
    pub(super) security: Security,
    pub(super) network: Network,
    pub(super) client_id: &'static str,
    /// What precedes the names of command-line options in errors.
    pub(super) option_prefix: &'static str,
}

impl std::fmt::Debug for Dialer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Dialer({:?})", self.security)
    }
}

impl Dialer {
    pub(super) fn new(security: Security) -> Self {
        Self { security, network: Network::default(), client_id: "duolog-cli", option_prefix: "--" }
    }

    /// As [`Security::connect`]. `limit` applies to each IP address of the host.
    pub(super) async fn connect(&self, address: &Address, limit: Duration) -> io::Result<Stream> {
        let socket = self.network.connect_within(&address.host, address.port, limit).await?;
        let Some(tls) = &self.security.tls else { return Ok(Either::Left(socket)) };
        let name = self.security.server_name.as_ref().unwrap_or(&address.host);
        let stream = tls.connect(name, socket).await.map_err(|error| {
            let hint = if is_certificate_error(&error) {
                format!("check {}tls-ca and the host name", self.option_prefix)
            } else {
                "does the port use TLS?".to_owned()
            };
            io::Error::new(error.kind(), format!("the TLS handshake failed ({error}); {hint}"))
        })?;
        Ok(Either::Right(Box::new(stream)))
    }
}
