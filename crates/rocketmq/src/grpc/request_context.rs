//! The client identity and deadline of a request, read from its gRPC metadata.

use std::time::Duration;

use duolog_broker::api::messages::ConnectionId;
use duolog_broker::resources::{Client, Resources, TooManyConnections};
use duolog_types::{Principal, Protocol, Session};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tonic::metadata::MetadataMap;

use crate::grpc::handshake::Peer;
use crate::grpc::protocol::error_codes::RequestError;
use crate::grpc::protocol::signature::{DATE_TIME, Signature};
use crate::metrics::Call;
use crate::proto::Code;

/// Identifies the client; required on every request.
const CLIENT_ID: &str = "x-mq-client-id";
/// Maximum id length. Clients build the id from a host name and a few numbers.
const CLIENT_ID_BYTES_MAX: usize = 255;
const AUTHORIZATION: &str = "authorization";
const TIMEOUT: &str = "grpc-timeout";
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
    /// Whether another node forwarded the request. It is never forwarded again.
    pub(crate) is_forwarded: bool,
    /// Whether the request releases a message that its consumer never received.
    pub(crate) releases: bool,
    /// The connection that carried the request; `None` if it was forwarded.
    pub(crate) connection: Option<ConnectionId>,
    /// The connection, as the holder of memory.
    pub(crate) client: Client,
    over_limit: Option<TooManyConnections>,
    /// The client's deadline, if it sent one.
    deadline: Option<Instant>,
    metadata: MetadataMap,
}

impl RequestContext {
    pub(crate) fn new(peer: &Peer, metadata: MetadataMap) -> Self {
        let text = |name: &str| metadata.get(name).and_then(|value| value.to_str().ok());
        let mut session = peer.session.clone();
        if peer.requires_signature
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
        let (client, over_limit) = match peer.client.get().cloned() {
            Some(Ok(client)) => (client, None),
            other => (Client::default(), other.and_then(Result::err)),
        };
        client.name(|| text(CLIENT_ID).unwrap_or_default());
        Self {
            client,
            over_limit,
            client_id,
            call: None,
            requires_signature: peer.requires_signature,
            advertise_client_address: peer.advertise_client_address,
            session,
            is_forwarded: false,
            releases: false,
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
        let (metadata, mut extensions, body) = request.into_parts();
        // Only a forwarded request comes with a context. A client cannot set extensions.
        let context = extensions.remove().unwrap_or_else(|| Self::new(Peer::of(&extensions), metadata));
        (Self { call: Some(call), ..context }, body)
    }

    /// The client's identity, which is only a claim until the request is authenticated.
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

    /// Rejects a missing or oversized client id, and a connection over a limit.
    pub(crate) fn check(&self) -> Result<(), RequestError> {
        if let Some(error) = &self.over_limit {
            return Err(RequestError::new(Code::TooManyRequests, error.to_string()));
        }
        match self.sent_client_id().len() {
            // The first node has checked it.
            _ if self.is_forwarded => Ok(()),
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
    pub(crate) fn as_release(&self) -> Self {
        Self { deadline: None, releases: true, ..self.clone() }
    }

    /// The client of an authenticated request, for forwarding.
    pub(crate) fn origin(&self) -> Origin {
        Origin { session: self.session.clone(), client_id: self.client_id.clone(), releases: self.releases }
    }

    /// The context of a request that another node has forwarded.
    pub(crate) fn forwarded(
        Origin { session, client_id, releases }: Origin,
        timeout: Duration,
        resources: &Resources,
    ) -> Self {
        Self {
            client: resources.forwarded(&session, Protocol::Rocketmq),
            over_limit: None,
            client_id,
            call: None,
            requires_signature: false,
            advertise_client_address: false,
            session,
            is_forwarded: true,
            releases,
            connection: None,
            deadline: Instant::now().checked_add(timeout),
            metadata: MetadataMap::new(),
        }
    }
}

/// The part of a [`RequestContext`] that is forwarded with the request.
#[derive(Serialize, Deserialize)]
pub(crate) struct Origin {
    session: Session,
    client_id: String,
    releases: bool,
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

    #[tokio::test(start_paused = true)]
    async fn earlier_client_deadline_wins() {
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
    fn forwarded_request_keeps_its_client() {
        let mut metadata = MetadataMap::new();
        for (key, value) in [("x-mq-client-id", "c@1"), ("x-mq-language", "JAVA"), ("grpc-timeout", "3S")] {
            metadata.insert(key, value.parse().unwrap());
        }
        let context = RequestContext::of(metadata);
        assert_eq!((context.client_id.as_str(), context.is_forwarded, context.check()), ("c@1", false, Ok(())));
        assert_eq!(RequestContext::of(MetadataMap::new()).check().unwrap_err().code(), Code::ClientIdRequired);
        for origin in [context.as_release(), context] {
            let forwarded =
                RequestContext::forwarded(origin.origin(), Duration::from_secs(1), &Resources::new(Default::default()));
            assert_eq!(
                (forwarded.is_forwarded, forwarded.check(), forwarded.releases),
                (true, Ok(()), origin.releases)
            );
            assert!(forwarded.left().unwrap() <= Duration::from_secs(1));
            assert_eq!((forwarded.session, forwarded.client_id), (origin.session, origin.client_id));
        }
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
