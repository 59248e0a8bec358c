//! Request errors, and the exhaustive mapping from broker errors to response codes.

use duolog_broker::{BrokerError, CallError};
use serde::{Deserialize, Serialize};

use super::codes;

pub(crate) type Result<T, E = RemotingError> = std::result::Result<T, E>;

/// The error of a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{remark} (code {code})")]
pub(crate) struct RemotingError {
    pub(crate) code: i32,
    pub(crate) remark: String,
    /// Whether the form of the request is the cause.
    pub(crate) is_unreadable: bool,
}

impl RemotingError {
    pub(crate) fn new(code: i32, remark: impl Into<String>) -> Self {
        Self { code, remark: remark.into(), is_unreadable: false }
    }

    /// A request with a missing or malformed part.
    pub(crate) fn unreadable(remark: String) -> Self {
        Self { is_unreadable: true, ..Self::invalid(remark) }
    }

    /// A request that names something impossible.
    pub(crate) fn invalid(remark: impl Into<String>) -> Self {
        Self::new(codes::INVALID_PARAMETER, remark)
    }

    /// Whether the request had no effect because there is currently no leader, and so can be retried.
    pub(crate) fn is_transient(&self) -> bool {
        self.code == codes::SERVICE_NOT_AVAILABLE
    }
}

impl From<BrokerError> for RemotingError {
    fn from(error: BrokerError) -> Self {
        Self::new(code_of(&error), error.to_string())
    }
}

impl From<CallError> for RemotingError {
    fn from(error: CallError) -> Self {
        BrokerError::Call(error).into()
    }
}

/// A synchronous send is repeated at another broker after 1, 14, 16 and 17.
fn code_of(error: &BrokerError) -> i32 {
    match error {
        BrokerError::UnknownTopic(_) | BrokerError::UnknownTopicId(_) => codes::TOPIC_NOT_EXIST,
        BrokerError::NotLeader { .. }
        | BrokerError::LeaderNotAvailable
        | BrokerError::NotCoordinator
        | BrokerError::CoordinatorNotAvailable
        | BrokerError::CoordinatorLoading
        | BrokerError::PreferredLeaderNotAvailable(_)
        | BrokerError::NotEnoughReplicas { .. }
        | BrokerError::EligibleLeadersNotAvailable => codes::SERVICE_NOT_AVAILABLE,
        BrokerError::CorruptMessage(_)
        | BrokerError::MessageTooLarge { .. }
        | BrokerError::InvalidRecord(_)
        | BrokerError::InvalidTimestamp { .. }
        | BrokerError::MissingKeys { .. } => codes::MESSAGE_ILLEGAL,
        BrokerError::Unauthorized(_)
        | BrokerError::GroupPaused(_)
        | BrokerError::PolicyViolation(_)
        | BrokerError::TopicDeletionDisabled
        | BrokerError::TopicProtected(_) => codes::NO_PERMISSION,
        BrokerError::MutationQuotaExceeded { .. } => codes::SYSTEM_BUSY,
        BrokerError::UnknownPartition { .. }
        | BrokerError::OffsetOutOfRange { .. }
        | BrokerError::InvalidTopicName(_)
        | BrokerError::InvalidReceipt(_)
        | BrokerError::TopicExists(_)
        | BrokerError::InvalidPartitions(_)
        | BrokerError::InvalidReplicationFactor(_)
        | BrokerError::InvalidReplicaAssignment(_)
        | BrokerError::InvalidConfig(_)
        | BrokerError::InvalidRequest(_)
        | BrokerError::Group(_) => codes::INVALID_PARAMETER,
        BrokerError::Call(error) if error.is_transient() => codes::SERVICE_NOT_AVAILABLE,
        BrokerError::RequestTimedOut(_)
        | BrokerError::Call(_)
        | BrokerError::Storage(_)
        | BrokerError::FencedLeaderEpoch { .. }
        | BrokerError::UnknownLeaderEpoch { .. }
        | BrokerError::OutOfOrderSequence { .. }
        | BrokerError::InvalidProducerEpoch { .. }
        | BrokerError::Transaction(_) => codes::SYSTEM_ERROR,
    }
}
