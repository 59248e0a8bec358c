//! Errors of the Kafka client.

use kafka_protocol::ResponseError;

use super::Address;

/// A failed request. Kafka error codes have their own variant, because some are retriable.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ClientError {
    /// The connection attempt failed.
    #[error("cannot connect to {address}: {reason}")]
    Connect {
        /// The node.
        address: Address,
        /// The cause.
        reason: String,
    },
    /// The port responded with HTTP.
    #[error("{address} is an HTTP port, not a Kafka port")]
    HttpPort {
        /// The node.
        address: Address,
    },
    /// The TLS handshake or the login failed. A retry would fail too.
    #[error("cannot log in to {address}: {reason}")]
    Login {
        /// The node.
        address: Address,
        /// The cause, and what to do.
        reason: String,
    },
    /// The connection closed, or the response is malformed.
    #[error("{api} at {address}: {reason}")]
    Disconnected {
        /// The node.
        address: Address,
        /// The API name.
        api: &'static str,
        /// The cause.
        reason: String,
    },
    /// The request timed out.
    #[error("{api} at {address}: no response within {limit_ms} ms")]
    TimedOut {
        /// The node.
        address: Address,
        /// The API name.
        api: &'static str,
        /// The timeout.
        limit_ms: u128,
    },
    /// The node does not support the API in any version that this client implements.
    #[error(
        "the node at {address} does not support {api}{found}: expected the client port of Kafka 2.4 or later, or of Duolog"
    )]
    NotOffered {
        /// The node.
        address: Address,
        /// The API name.
        api: &'static str,
        /// The expected and the supported versions; empty if the API is unknown.
        found: String,
    },
    /// The request cannot be encoded in the negotiated version.
    #[error("cannot encode the {api} request for {address}: {reason}")]
    Request {
        /// The node.
        address: Address,
        /// The API name.
        api: &'static str,
        /// The cause.
        reason: String,
    },
    /// The node returned a Kafka error code.
    #[error("{what}: {message} ({code})")]
    Rejected {
        /// The operation or resource.
        what: String,
        /// Kafka's code.
        code: ResponseError,
        /// The node's error message, or a description of the code.
        message: String,
    },
    /// A partition currently has no leader, or a group no coordinator.
    #[error("{what} currently has no leader")]
    NoLeader {
        /// The partition or the group.
        what: String,
    },
}

impl ClientError {
    /// Builds the error for a Kafka error code; `message` is the node's error message.
    pub fn rejected(what: impl Into<String>, code: ResponseError, message: Option<&str>) -> Self {
        let message = message.filter(|message| !message.is_empty()).unwrap_or_else(|| meaning(code)).to_owned();
        Self::Rejected { what: what.into(), code, message }
    }

    /// Whether a retry, possibly at another node, can succeed.
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Connect { .. } | Self::Disconnected { .. } | Self::TimedOut { .. } | Self::NoLeader { .. } => true,
            Self::HttpPort { .. } | Self::Login { .. } | Self::NotOffered { .. } | Self::Request { .. } => false,
            Self::Rejected { code, .. } => code.is_retriable(),
        }
    }

    /// Whether a node, a leader or a quorum may be missing.
    pub fn is_outage(&self) -> bool {
        self.is_retriable() && self.code() != Some(ResponseError::UnknownTopicOrPartition)
    }

    /// Kafka's code, if there is one.
    pub fn code(&self) -> Option<ResponseError> {
        match self {
            Self::Rejected { code, .. } => Some(*code),
            _ => None,
        }
    }
}

/// Describes the error codes that users commonly see.
fn meaning(code: ResponseError) -> &'static str {
    match code {
        ResponseError::UnknownTopicOrPartition => "unknown topic or partition; `duolog topic list` shows all topics",
        ResponseError::InvalidTopicException => {
            "invalid topic name: expected 1 to 249 letters, digits, '.', '_' and '-'"
        }
        ResponseError::OffsetOutOfRange => "the offset is not between the log start offset and the log end offset",
        ResponseError::NotLeaderOrFollower | ResponseError::LeaderNotAvailable => {
            "the partition currently has no leader"
        }
        ResponseError::NotCoordinator
        | ResponseError::CoordinatorNotAvailable
        | ResponseError::CoordinatorLoadInProgress => "the consumer group currently has no coordinator",
        ResponseError::RequestTimedOut => "the request timed out and may still complete",
        ResponseError::MessageTooLarge => "the batch is larger than the topic's max.message.bytes",
        ResponseError::InvalidGroupId => "invalid group id: expected at least one character",
        ResponseError::UnknownMemberId => "this member was removed from the consumer group",
        ResponseError::InconsistentGroupProtocol => {
            "the members of the consumer group do not use the assignment strategy \"range\""
        }
        ResponseError::TopicAuthorizationFailed
        | ResponseError::GroupAuthorizationFailed
        | ResponseError::ClusterAuthorizationFailed
        | ResponseError::TransactionalIdAuthorizationFailed => {
            "the user lacks a permission; on Duolog, the audit log names it, and `duolog acl create` grants it"
        }
        ResponseError::UnknownTopicId | ResponseError::InconsistentTopicId => "the node has no topic with this id",
        ResponseError::FencedLeaderEpoch | ResponseError::UnknownLeaderEpoch | ResponseError::OffsetNotAvailable => {
            "the partition's leader is changing"
        }
        ResponseError::ThrottlingQuotaExceeded => "the client has exceeded its quota",
        _ => "the node rejected the request",
    }
}
