//! One connection to a node: ApiVersions and the login first, then one request at a time.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use duolog_security::sasl::ClientExchange;
use duolog_security::token_source::TokenError;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    ApiVersionsRequest, RequestHeader, ResponseHeader, SaslAuthenticateRequest, SaslHandshakeRequest,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::Instant;

use super::{Address, Api, ClientError, lengths, text};
use crate::security::{Dialer, Login, Security, Stream};

/// A response that declares a larger size is invalid.
const RESPONSE_BYTES_MAX: usize = 256 << 20;
const API_VERSIONS_VERSION: i16 = 0;
const REQUIRES_TLS: &str = "the port requires TLS";
const SASL_VERSION: i16 = 1;
/// Brokers and NAT gateways drop connections that are idle for some minutes.
const IDLE_MAX: Duration = Duration::from_secs(180);

/// A connection to one node.
pub struct Connection {
    address: Address,
    stream: Stream,
    next_correlation_id: i32,
    client_id: &'static str,
    is_logged_in: bool,
    opened_at: Instant,
    used_at: Instant,
    /// The node closes the connection at the first request after this time (KIP-368).
    session_lifetime: Option<Duration>,
    /// Lowest and highest version that the node supports, by API key.
    offered: BTreeMap<i16, (i16, i16)>,
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Connection({})", self.address)
    }
}

/// Tells a Kafka port from an HTTP port, without sending credentials. An HTTP port responds to a Kafka request with an
/// error status, whereas a Kafka port would close the connection of an HTTP request and log a warning.
///
/// # Errors
/// The port is unreachable, or speaks neither protocol.
pub async fn is_kafka_port(address: &Address, security: &Security, limit: Duration) -> Result<bool, ClientError> {
    match Connection::connect(address, &Dialer::new(security.clone()), limit).await {
        Ok(_) => Ok(true),
        Err(ClientError::HttpPort { .. }) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Explains a closed connection. A listener that requires a login closes it at the first request, without a reason. Only
/// such a listener accepts a SASL handshake or lists mechanisms.
pub(super) async fn check_no_login_is_required(
    address: &Address,
    dialer: &Dialer,
    limit: Duration,
) -> Result<(), ClientError> {
    let Ok(mut connection) = Connection::connect(address, dialer, limit).await else { return Ok(()) };
    let request = SaslHandshakeRequest::default().with_mechanism(text("SCRAM-SHA-256"));
    match connection.exchange("SaslHandshake", SASL_VERSION, &request, limit).await {
        Ok(response) if response.error_code != ResponseError::IllegalSaslState.code() => {
            let reason = format!("the node requires a login; set {0}username and its password", dialer.option_prefix);
            Err(ClientError::Login { address: address.clone(), reason })
        }
        _ => Ok(()),
    }
}

impl Connection {
    /// Connects, and logs in if the listener has SASL. `limit` applies to each step.
    pub async fn open(address: &Address, security: &Security, limit: Duration) -> Result<Self, ClientError> {
        Self::dial(address, &Dialer::new(security.clone()), limit).await
    }

    pub(super) async fn dial(address: &Address, dialer: &Dialer, limit: Duration) -> Result<Self, ClientError> {
        let mut connection = Self::connect(address, dialer, limit).await?;
        if let Some(login) = &dialer.security.login {
            connection.log_in(login, dialer.option_prefix, limit).await?;
        }
        Ok(connection)
    }

    /// Connects and exchanges ApiVersions.
    async fn connect(address: &Address, dialer: &Dialer, limit: Duration) -> Result<Self, ClientError> {
        let failed = |reason: String| ClientError::Connect { address: address.clone(), reason };
        // A silent IP address leaves time for the next one of the host.
        let connecting = tokio::time::timeout(limit, dialer.connect(address, limit / 3));
        let stream = match connecting.await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) if error.kind() == std::io::ErrorKind::InvalidData => {
                return Err(ClientError::Login { address: address.clone(), reason: error.to_string() });
            }
            Ok(Err(error)) => return Err(failed(error.to_string())),
            Err(_) => return Err(failed(format!("timed out after {} ms", limit.as_millis()))),
        };
        let mut connection = Self {
            address: address.clone(),
            stream,
            next_correlation_id: 0,
            client_id: dialer.client_id,
            is_logged_in: false,
            opened_at: Instant::now(),
            used_at: Instant::now(),
            session_lifetime: None,
            offered: BTreeMap::new(),
        };
        let request = ApiVersionsRequest::default();
        let response = connection.exchange("ApiVersions", API_VERSIONS_VERSION, &request, limit).await;
        let response = response.map_err(|error| match error {
            // With TLS 1.3, a node rejects a client's certificate after the handshake.
            ClientError::Disconnected { reason, .. } if reason.contains("fatal alert") => ClientError::Login {
                address: address.clone(),
                reason: format!("{reason}; check {0}tls-cert and {0}tls-key", dialer.option_prefix),
            },
            ClientError::Disconnected { reason, .. } if reason == REQUIRES_TLS => {
                failed(format!("{reason}; set {0}tls or {0}tls-ca", dialer.option_prefix))
            }
            ClientError::Disconnected { reason, .. } => {
                failed(format!("{reason}; it may require TLS, or be neither an HTTP nor a Kafka port"))
            }
            other => other,
        })?;
        connection.offered =
            response.api_keys.iter().map(|api| (api.api_key, (api.min_version, api.max_version))).collect();
        Ok(connection)
    }

    async fn log_in(&mut self, login: &Login, option_prefix: &str, limit: Duration) -> Result<(), ClientError> {
        let address = self.address.clone();
        let failed = |reason: String| ClientError::Login { address: address.clone(), reason };
        let mechanism = login.mechanism();
        let request = SaslHandshakeRequest::default().with_mechanism(text(&mechanism.to_string()));
        let response = self.exchange("SaslHandshake", SASL_VERSION, &request, limit).await?;
        match ResponseError::try_from_code(response.error_code) {
            None => {}
            // The listener needs no login.
            Some(ResponseError::IllegalSaslState) => return Ok(()),
            Some(code) => {
                let offered: Vec<&str> = response.mechanisms.iter().map(StrBytes::as_str).collect();
                return Err(failed(format!(
                    "{option_prefix}sasl-mechanism {mechanism}: expected one of {} ({code})",
                    offered.join(", ")
                )));
            }
        }
        let mut exchange = match login {
            Login::Password { user, password, .. } => {
                ClientExchange::new(mechanism, user, password).map_err(|error| failed(error.to_string()))?
            }
            Login::Token(source) => ClientExchange::with_token(source.token().await.map_err(|error| match error {
                TokenError::Rejected(reason) => failed(reason),
                TokenError::Unavailable(_) => {
                    ClientError::Connect { address: address.clone(), reason: error.to_string() }
                }
            })?),
        };
        let mut challenge = None::<Bytes>;
        while let Some(token) = exchange.step(challenge.as_deref()).map_err(|error| failed(error.to_string()))? {
            let request = SaslAuthenticateRequest::default().with_auth_bytes(token.into());
            let response = self.exchange("SaslAuthenticate", SASL_VERSION, &request, limit).await?;
            if let Some(code) = ResponseError::try_from_code(response.error_code) {
                let message = response.error_message.map_or_else(|| code.to_string(), |message| message.to_string());
                let who = login.user().map_or_else(|| "token".to_owned(), |user| format!("user {user:?}"));
                return Err(failed(format!("{who}: {message}")));
            }
            let lifetime_ms = u64::try_from(response.session_lifetime_ms).ok().filter(|ms| *ms > 0);
            self.session_lifetime = lifetime_ms.map(Duration::from_millis);
            challenge = Some(response.auth_bytes);
        }
        self.is_logged_in = true;
        Ok(())
    }

    /// Whether a SASL login took place.
    #[must_use]
    pub fn is_logged_in(&self) -> bool {
        self.is_logged_in
    }

    /// Whether the connection has neither been idle for long, nor is near the end of its SASL session.
    pub(super) fn is_reusable(&self) -> bool {
        self.used_at.elapsed() < IDLE_MAX
            && self.session_lifetime.is_none_or(|lifetime| self.opened_at.elapsed() < lifetime / 4 * 3)
    }

    /// The highest version that both sides support.
    pub(super) fn version<R: Request>(&self, api: Api) -> Result<i16, ClientError> {
        let min = R::VERSIONS.min.max(api.version_min);
        let max = R::VERSIONS.max.min(api.version_max_inclusive);
        let not_offered = |found| ClientError::NotOffered { address: self.address.clone(), api: api.name, found };
        let (low, high) = *self.offered.get(&R::KEY).ok_or_else(|| not_offered(String::new()))?;
        let version = max.min(high);
        if version < min.max(low) {
            return Err(not_offered(format!(" in versions {min} to {max}, only {low} to {high}")));
        }
        Ok(version)
    }

    /// Sends a request and reads its response. The connection must not be reused after an error or a cancellation.
    /// `limit` applies to each silence of the node.
    pub async fn exchange<R: Request>(
        &mut self,
        api: &'static str,
        version: i16,
        request: &R,
        limit: Duration,
    ) -> Result<R::Response, ClientError> {
        let frame = self.frame(version, request).map_err(|reason| ClientError::Request {
            address: self.address.clone(),
            api,
            reason,
        })?;
        let id = self.next_correlation_id;
        self.next_correlation_id = id.wrapping_add(1);
        let result = self.round_trip::<R>(id, version, &frame, limit).await;
        self.used_at = Instant::now();
        let address = || self.address.clone();
        match result {
            Ok(response) => Ok(response),
            Err(Failure::Http) => Err(ClientError::HttpPort { address: address() }),
            Err(Failure::Other(reason)) => Err(ClientError::Disconnected { address: address(), api, reason }),
            Err(Failure::TimedOut) => {
                Err(ClientError::TimedOut { address: address(), api, limit_ms: limit.as_millis() })
            }
        }
    }

    fn frame<R: Request>(&self, version: i16, request: &R) -> Result<BytesMut, String> {
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY)
            .with_request_api_version(version)
            .with_correlation_id(self.next_correlation_id)
            .with_client_id(Some(StrBytes::from_static_str(self.client_id)));
        let mut frame = BytesMut::new();
        frame.put_u32(0);
        header.encode(&mut frame, R::header_version(version)).map_err(|error| error.to_string())?;
        request.encode(&mut frame, version).map_err(|error| error.to_string())?;
        let length = u32::try_from(frame.len() - 4).map_err(|_| "the request exceeds 4 GiB".to_owned())?;
        frame[..4].copy_from_slice(&length.to_be_bytes());
        Ok(frame)
    }

    async fn round_trip<R: Request>(
        &mut self,
        id: i32,
        version: i16,
        frame: &[u8],
        limit: Duration,
    ) -> Result<R::Response, Failure> {
        let io = |error: std::io::Error| Failure::Other(format!("connection closed ({error})"));
        let begin = async {
            self.stream.write_all(frame).await?;
            self.stream.flush().await?;
            self.stream.read_u32().await
        };
        let length = tokio::time::timeout(limit, begin).await.map_err(|_| Failure::TimedOut)?.map_err(io)?;
        if length.to_be_bytes() == *b"HTTP" {
            return Err(Failure::Http);
        }
        // The header of a TLS alert.
        if let [0x15, 3, ..] = length.to_be_bytes() {
            return Err(Failure::Other(REQUIRES_TLS.to_owned()));
        }
        let length = length as usize;
        if length > RESPONSE_BYTES_MAX {
            let reason = format!("response size of {length} bytes exceeds the limit of {RESPONSE_BYTES_MAX}");
            return Err(Failure::Other(reason));
        }
        // The pages of a large buffer take memory only as bytes arrive.
        let mut response = Vec::<u8>::new();
        response.try_reserve_exact(length).map_err(|error| Failure::Other(error.to_string()))?;
        let mut body = (&mut self.stream).take(length as u64);
        while response.len() < length {
            // On a slow network, a large response takes longer than the limit.
            let read = tokio::time::timeout(limit, body.read_buf(&mut response)).await;
            if read.map_err(|_| Failure::TimedOut)?.map_err(io)? == 0 {
                return Err(Failure::Other(format!("connection closed after {} of {length} bytes", response.len())));
            }
        }
        decode::<R>(id, version, response.into()).map_err(Failure::Other)
    }
}

/// What arrived instead of a Kafka response.
enum Failure {
    Http,
    TimedOut,
    Other(String),
}

fn decode<R: Request>(id: i32, version: i16, mut reply: Bytes) -> Result<R::Response, String> {
    let wrong = |error: &dyn std::fmt::Display| format!("malformed response: {error}");
    let header_version = R::Response::header_version(version);
    let header = ResponseHeader::decode(&mut reply, header_version).map_err(|error| wrong(&error))?;
    if header.correlation_id != id {
        return Err(format!("expected correlation id {id}, found {}", header.correlation_id));
    }
    lengths::decode(reply, version).map_err(|error| wrong(&error))
}
