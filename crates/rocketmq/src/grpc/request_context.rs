//! The client identity and deadline of a request, read from its gRPC metadata.

use std::time::Duration;

use duolog_broker::api::messages::ConnectionId;
use tokio::time::Instant;
use tonic::metadata::{KeyAndValueRef, MetadataMap, MetadataValue};

use crate::common::error_codes::RequestError;
use crate::common::signature::{DATE_TIME, Signature};
use crate::grpc::handshake::Peer;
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
/// A response must be sent this long before the client's deadline.
const MARGIN: Duration = Duration::from_millis(100);

/// A client and its deadline.
#[derive(Debug, Clone)]
pub(crate) struct RequestContext {
    /// The client id. With authentication it is prefixed by the user name, so a user cannot impersonate another's
    /// clients.
    pub(crate) client_id: String,
    /// Source IP address: the client's or the forwarding node's.
    pub(crate) host: String,
    /// Whether another node forwarded the request.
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
    pub(crate) fn of(metadata: MetadataMap) -> Self {
        let text = |name: &str| metadata.get(name).and_then(|value| value.to_str().ok());
        Self {
            client_id: text(CLIENT_ID).unwrap_or_default().to_owned(),
            host: String::new(),
            is_forwarded: metadata.contains_key(FORWARDED),
            releases: metadata.contains_key(FORWARDED) && metadata.contains_key(NOT_TAKEN),
            connection: None,
            deadline: text(TIMEOUT).and_then(timeout).and_then(|timeout| Instant::now().checked_add(timeout)),
            metadata,
        }
    }

    /// Splits a gRPC request into context and message. `has_users` means that authentication is on.
    pub(crate) fn of_request<R>(request: tonic::Request<R>, has_users: bool) -> (Self, R) {
        let (metadata, extensions, body) = request.into_parts();
        let peer = extensions.get::<Peer>();
        let mut context = Self::of(metadata);
        context.host = peer.map(|peer| peer.address.ip().to_canonical().to_string()).unwrap_or_default();
        context.connection = peer.map(|peer| peer.connection);
        if has_users && !context.client_id.is_empty() {
            let signature = context.authorization().and_then(|text| Signature::parse(text).ok());
            // A user's name has no slash.
            let name = signature.map(|signature| format!("{}/{}", signature.access_key, context.client_id));
            context.client_id = name.unwrap_or(context.client_id);
        }
        (context, body)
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
        match self.text(CLIENT_ID).unwrap_or_default().len() {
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
    use super::*;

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
}
