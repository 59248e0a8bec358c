//! The start of every connection: the PROXY protocol header, then TLS.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use duolog_net::Socket;
use duolog_security::audit;
use duolog_security::tls::ServerStream;
use duolog_types::Principal;
use parking_lot::Mutex;
use tokio_util::either::Either;

use crate::config::{ListenerConfig, TlsMode};
use crate::proxy_protocol;

/// The first byte of TLS: the record type of a handshake.
pub const TLS_HANDSHAKE: u8 = 0x16;
/// The log text for a TLS client on a plaintext listener.
pub const UNEXPECTED_TLS: &str = "the listener expects plaintext, and the client sent TLS";

/// A reason for rejecting connections is logged as a warning once in this time.
const REJECTION_LOG_INTERVAL: Duration = Duration::from_secs(60);
/// Different reasons that are logged as warnings in one interval.
const REJECTIONS_LOGGED_MAX: usize = 16;

/// A plaintext or TLS stream. TLS buffers writes until they are flushed.
pub type Stream = Either<Socket, Box<ServerStream<Socket>>>;

/// A connection that is ready for its protocol.
pub struct Established {
    /// The stream.
    pub stream: Stream,
    /// The client's address, from the PROXY protocol header if there is one.
    pub peer: SocketAddr,
    /// `None` until the client presents the protocol's credentials.
    pub principal: Option<Principal>,
}

/// Handshake errors.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    /// The peer closed the connection without a request, as TCP health checks do.
    #[error("the peer closed without sending data")]
    Silent,
    /// The client sent plaintext to a TLS listener.
    #[error("the listener requires TLS, and the client sent plaintext")]
    Plaintext,
    /// The header or the TLS handshake is invalid, or the socket failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Performs the handshake of a listener. The caller limits its duration. A rejected certificate goes to the audit log.
///
/// # Errors
/// See [`HandshakeError`].
pub async fn establish(
    socket: Socket,
    peer: SocketAddr,
    listener: &ListenerConfig,
) -> Result<Established, HandshakeError> {
    establish_with(socket, peer, listener, |_| async {}).await
}

/// Like [`establish`]. If a client sends plaintext to a TLS listener, `on_plaintext` may respond before the error.
///
/// # Errors
/// See [`HandshakeError`].
pub async fn establish_with<F: Future<Output = ()>>(
    mut socket: Socket,
    mut peer: SocketAddr,
    listener: &ListenerConfig,
    on_plaintext: impl FnOnce(Socket) -> F,
) -> Result<Established, HandshakeError> {
    if listener.proxy_protocol {
        first_byte(&socket).await?;
        peer = proxy_protocol::read_header(&mut socket).await?.unwrap_or(peer);
    }
    let acceptor = match &listener.tls {
        TlsMode::Off => None,
        TlsMode::Optional(acceptor) => (first_byte(&socket).await? == TLS_HANDSHAKE).then_some(acceptor),
        TlsMode::Required(acceptor) if first_byte(&socket).await? == TLS_HANDSHAKE => Some(acceptor),
        TlsMode::Required(_) => {
            on_plaintext(socket).await;
            return Err(HandshakeError::Plaintext);
        }
    };
    let (stream, principal) = match acceptor {
        None => (Either::Left(socket), None),
        Some(acceptor) => {
            let (stream, principal) = Box::pin(acceptor.accept(socket)).await.inspect_err(|error| {
                if error.kind() == io::ErrorKind::PermissionDenied {
                    audit::login_failed(&listener.name, peer.ip(), "certificate", None, error);
                }
            })?;
            (Either::Right(Box::new(stream)), principal)
        }
    };
    let principal = principal.or((!listener.requires_credentials).then_some(Principal::Anonymous));
    Ok(Established { stream, peer, principal })
}

/// Logs a connection that the node closes instead of serving it. Clients reconnect without end, so repetitions of a
/// reason have the debug level.
pub fn log_rejection(protocol: &str, listener: &str, peer: SocketAddr, reason: &dyn Display) {
    static LOGGED: Mutex<BTreeMap<String, Instant>> = Mutex::new(BTreeMap::new());
    let key = format!("{protocol} {listener} {reason}");
    let reason = reason.to_string();
    let mut logged = LOGGED.lock();
    logged.retain(|_, at| at.elapsed() < REJECTION_LOG_INTERVAL);
    if logged.len() < REJECTIONS_LOGGED_MAX && !logged.contains_key(&key) {
        logged.insert(key, Instant::now());
        drop(logged);
        tracing::warn!(protocol, listener, %peer, reason, "connection refused");
    } else {
        drop(logged);
        tracing::debug!(protocol, listener, %peer, reason, "connection refused");
    }
}

async fn first_byte(socket: &Socket) -> Result<u8, HandshakeError> {
    socket.peek().await?.ok_or(HandshakeError::Silent)
}
