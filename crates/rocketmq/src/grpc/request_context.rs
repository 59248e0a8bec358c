//! The client identity and deadline of a request, read from its gRPC metadata.

use std::time::Duration;

use duolog_broker::api::messages::ConnectionId;
use duolog_types::{Principal, Session};
use tokio::time::Instant;
use tonic::metadata::{KeyAndValueRef, MetadataMap, MetadataValue};

use crate::common::error_codes::RequestError;
use crate::common::signature::{DATE_TIME, Signature};
use crate::grpc::handshake::Peer;
use crate::metrics::Call;
use crate::proto::Code;

/// Identifies the client; required on every request.
const CLIENT_ID: &str = "x-mq-client-id";
/// Maximum id length. Clients build the id from a host name and a few numbers.
const CLIENT_ID_BYTES_MAX: usize = 255;
/// Prefix of client-supplied metadata.
const CLIENT_PREFIX: &str = "x-mq-";
const AUTHORIZATION: &str = "authorization";
const TIMEOUT: &str = "grpc-timeout";
/// Marks a forwarded request, which is never forwarded again.
pub(crate) const FORWARDED: &str = "x-duolog-forwarded";
/// Marks a forwarded request that releases a message its consumer never received.
const NOT_TAKEN: &str = "x-duolog-not-taken";
/// The client's session in a forwarded request. Only a peer with a node certificate is believed.
const PRINCIPAL: &str = "x-duolog-principal-bin";
const HOST: &str = "x-duolog-host-bin";
const LISTENER: &str = "x-duolog-listener-bin";
/// Values of [`PRINCIPAL`]. Any other is anonymous.
const USER_PREFIX: &str = "User:";
const NODE: &str = "Node";
/// A response must be sent this long before the client's deadline.
const MARGIN: Duration = Duration::from_millis(100);

/// A client and its deadline.
#[derive(Debug, Clone)]
pub(crate) struct RequestContext {
    /// The client id. With authentication it is prefixed by the user name, so a user cannot impersonate another's
    /// clients.
    pub(crate) client_id: String,
    /// The RPC, once it is dispatched.
    pub(crate) call: Option<Call>,
    /// Whether the request must prove the user of its session by a signature.
    pub(crate) requires_signature: bool,
    /// Whether routes repeat the address that the client used.
    pub(crate) advertise_client_address: bool,
    session: Session,
    /// Whether another node forwarded the request. Without TLS, a client of the default listener can claim that.
    pub(crate) is_forwarded: bool,
    /// Whether the request releases a message that its consumer never received.
    pub(crate) releases: bool,
    /// The connection that carried the request.
    pub(crate) connection: Option<ConnectionId>,
    /// The client's deadline, if it sent one.
    deadline: Option<Instant>,
    metadata: MetadataMap,
}

impl RequestContext {
    pub(crate) fn new(peer: &Peer, metadata: MetadataMap) -> Self {
        let text = |name: &str| metadata.get(name).and_then(|value| value.to_str().ok());
        let is_forwarded = peer.may_forward && metadata.contains_key(FORWARDED);
        let mut session = peer.session.clone();
        if is_forwarded && session.principal == Principal::Node {
            session = forwarded_session(&metadata);
        } else if peer.requires_signature
            && let Some(Ok(signature)) = text(AUTHORIZATION).map(Signature::parse)
        {
            session.principal = Principal::User(signature.access_key.into());
        }
        let client_id = match text(CLIENT_ID).unwrap_or_default() {
            id if session.principal == Principal::Anonymous && !id.contains('/') => id.to_owned(),
            // The first slash ends the name.
            id => match session.principal.name() {
                name if name.contains(['%', '/']) => format!("{}/{id}", name.replace('%', "%25").replace('/', "%2F")),
                name => format!("{name}/{id}"),
            },
        };
        Self {
            client_id,
            call: None,
            requires_signature: peer.requires_signature,
            advertise_client_address: peer.advertise_client_address,
            session,
            is_forwarded,
            releases: is_forwarded && metadata.contains_key(NOT_TAKEN),
            connection: Some(peer.connection),
            deadline: text(TIMEOUT).and_then(timeout).and_then(|timeout| Instant::now().checked_add(timeout)),
            metadata,
        }
    }

    /// A request of an anonymous client at an IP address.
    #[cfg(test)]
    pub(crate) fn at(host: [u8; 4], metadata: MetadataMap) -> Self {
        let listener = duolog_frontend::config::ListenerConfig::default();
        Self::new(&Peer::new((host, 1).into(), Some(Principal::Anonymous), &listener), metadata)
    }

    /// A request of an anonymous client on loopback.
    #[cfg(test)]
    pub(crate) fn of(metadata: MetadataMap) -> Self {
        Self::at([127, 0, 0, 1], metadata)
    }

    /// Splits a gRPC request into context and message.
    pub(crate) fn of_request<R>(call: Call, request: tonic::Request<R>) -> (Self, R) {
        let (metadata, extensions, body) = request.into_parts();
        (Self { call: Some(call), ..Self::new(Peer::of(&extensions), metadata) }, body)
    }

    /// The client's identity, which is only a claim until the request is authenticated. A request that was forwarded
    /// without TLS has the address of the forwarding node.
    pub(crate) fn session(&self) -> &Session {
        &self.session
    }

    /// The client id without the user name.
    pub(crate) fn sent_client_id(&self) -> &str {
        self.text(CLIENT_ID).unwrap_or_default()
    }

    /// The client's credentials, not yet verified.
    pub(crate) fn authorization(&self) -> Option<&str> {
        self.text(AUTHORIZATION)
    }

    /// The signed timestamp.
    pub(crate) fn date_time(&self) -> Option<&str> {
        self.text(DATE_TIME)
    }

    fn text(&self, name: &str) -> Option<&str> {
        self.metadata.get(name).and_then(|value| value.to_str().ok())
    }

    /// Rejects a missing or oversized client id.
    pub(crate) fn check(&self) -> Result<(), RequestError> {
        match self.sent_client_id().len() {
            0 => Err(RequestError::new(Code::ClientIdRequired, format!("the request has no metadata {CLIENT_ID}"))),
            1..=CLIENT_ID_BYTES_MAX => Ok(()),
            bytes => {
                let message = format!("{CLIENT_ID} has {bytes} bytes: expected at most {CLIENT_ID_BYTES_MAX}");
                Err(RequestError::new(Code::BadRequest, message))
            }
        }
    }

    /// Returns `wait` from now, or just before the client's deadline if that is earlier.
    pub(crate) fn deadline(&self, wait: Duration) -> Instant {
        let ours = Instant::now() + wait;
        self.deadline.and_then(|theirs| theirs.checked_sub(MARGIN)).map_or(ours, |theirs| theirs.min(ours))
    }

    /// Time until the client's deadline, if it sent one.
    pub(crate) fn left(&self) -> Option<Duration> {
        self.deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()))
    }

    /// The same context without a deadline, for releasing an undelivered message.
    pub(crate) fn giving_back(&self) -> Self {
        Self { deadline: None, releases: true, ..self.clone() }
    }

    /// Metadata for forwarding the request.
    pub(crate) fn forwarded(&self) -> MetadataMap {
        let mut metadata = client_metadata(&self.metadata);
        metadata.insert(FORWARDED, MetadataValue::from_static("1"));
        if self.releases {
            metadata.insert(NOT_TAKEN, MetadataValue::from_static("1"));
        }
        metadata
    }

    /// As [`RequestContext::forwarded`], for a node that will believe the session.
    pub(crate) fn forwarded_with_session(&self) -> MetadataMap {
        let mut metadata = self.forwarded();
        let principal = match &self.session.principal {
            Principal::Anonymous => String::new(),
            Principal::User(name) => format!("{USER_PREFIX}{name}"),
            Principal::Node => NODE.to_owned(),
        };
        for (key, text) in [(PRINCIPAL, &*principal), (HOST, &self.session.host), (LISTENER, &self.session.listener)] {
            metadata.insert_bin(key, MetadataValue::from_bytes(text.as_bytes()));
        }
        metadata
    }
}

fn forwarded_session(metadata: &MetadataMap) -> Session {
    let text = |name: &str| {
        let bytes = metadata.get_bin(name).and_then(|value| value.to_bytes().ok()).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    };
    let principal = match text(PRINCIPAL).as_str() {
        NODE => Principal::Node,
        other => other.strip_prefix(USER_PREFIX).map_or(Principal::Anonymous, |name| Principal::User(name.into())),
    };
    Session { principal, host: text(HOST).into(), listener: text(LISTENER).into() }
}

/// Copies the client-supplied metadata.
fn client_metadata(metadata: &MetadataMap) -> MetadataMap {
    let mut own = MetadataMap::new();
    for entry in metadata.iter() {
        if let KeyAndValueRef::Ascii(key, value) = entry
            && (key.as_str().starts_with(CLIENT_PREFIX) || key.as_str() == AUTHORIZATION)
        {
            own.append(key, value.clone());
        }
    }
    own
}

/// Parses a gRPC timeout: at most eight digits and a unit.
fn timeout(text: &str) -> Option<Duration> {
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let number: u64 = number.parse().ok().filter(|_| number.len() <= 8)?;
    Some(match unit {
        "H" => Duration::from_secs(number * 3_600),
        "M" => Duration::from_secs(number * 60),
        "S" => Duration::from_secs(number),
        "m" => Duration::from_millis(number),
        "u" => Duration::from_micros(number),
        "n" => Duration::from_nanos(number),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use duolog_frontend::config::ListenerConfig;

    use super::*;

    #[test]
    fn only_a_node_is_believed_about_the_session() {
        let listener = ListenerConfig { name: "outside".into(), ..ListenerConfig::default() };
        let peer = |host: u8, principal| Peer::new(([10, 0, 0, host], 1).into(), Some(principal), &listener);
        for principal in [Principal::Anonymous, Principal::User("Node".into()), Principal::User("zoë".into())] {
            let origin = RequestContext::new(&peer(1, principal), MetadataMap::new());
            let by_node = RequestContext::new(&peer(2, Principal::Node), origin.forwarded_with_session());
            assert_eq!((by_node.session(), by_node.is_forwarded), (origin.session(), true));
            let forger = peer(3, Principal::User("eve".into()));
            let forged = RequestContext::new(&forger, origin.giving_back().forwarded_with_session());
            assert_eq!((forged.session(), forged.is_forwarded, forged.releases), (&forger.session, false, false));
            let without_tls = RequestContext::of(origin.forwarded_with_session());
            assert_eq!(
                (&without_tls.session.principal, &*without_tls.session.host),
                (&Principal::Anonymous, "127.0.0.1")
            );
        }
    }

    #[test]
    fn earlier_client_deadline_wins() {
        let mut metadata = MetadataMap::new();
        metadata.insert(TIMEOUT, "2S".parse().unwrap());
        let context = RequestContext::of(metadata);
        let now = Instant::now();
        assert!(context.deadline(Duration::from_secs(9)) < now + Duration::from_secs(2));
        assert!(context.deadline(Duration::from_secs(1)) > now + Duration::from_millis(900));
        for (text, expected) in [("1H", Some(3_600_000)), ("250m", Some(250)), ("x", None), ("", None), ("9é", None)] {
            assert_eq!(timeout(text), expected.map(Duration::from_millis), "{text}");
        }
    }

    #[test]
    fn forwarded_request_has_client_metadata_and_marker() {
        let mut metadata = MetadataMap::new();
        for (key, value) in [("x-mq-client-id", "c@1"), ("x-mq-language", "JAVA"), ("grpc-timeout", "3S")] {
            metadata.insert(key, value.parse().unwrap());
        }
        let context = RequestContext::of(metadata);
        assert_eq!((context.client_id.as_str(), context.is_forwarded, context.check()), ("c@1", false, Ok(())));
        assert_eq!(RequestContext::of(MetadataMap::new()).check().unwrap_err().code(), Code::ClientIdRequired);
        let forwarded = context.forwarded();
        assert_eq!(forwarded.get("x-mq-language").unwrap(), "JAVA");
        assert!(!forwarded.contains_key("grpc-timeout"));
        let there = RequestContext::of(forwarded);
        assert!(there.is_forwarded && !there.releases);
        assert!(RequestContext::of(context.giving_back().forwarded()).releases);
        // The marker counts only on forwarded requests.
        let mut own = MetadataMap::new();
        own.insert(NOT_TAKEN, "1".parse().unwrap());
        assert!(!RequestContext::of(own).releases);
    }

    #[test]
    fn client_ids_of_different_users_differ() {
        let id = |(user, id): (&str, &str)| {
            let peer =
                Peer::new(([10, 0, 0, 1], 1).into(), Some(Principal::User(user.into())), &ListenerConfig::default());
            let mut metadata = MetadataMap::new();
            metadata.insert(CLIENT_ID, id.parse().unwrap());
            RequestContext::new(&peer, metadata).client_id
        };
        let ids = [("team", "app/x"), ("team/app", "x"), ("team%2Fapp", "x")].map(id);
        assert_eq!(ids, ["team/app/x", "team%2Fapp/x", "team%252Fapp/x"]);
    }
}
