//! Request errors, and the exhaustive mapping from broker errors to protocol codes.

use duolog_broker::api::handles::InvalidHandle;
use duolog_broker::{BrokerError, CallError};
use serde::{Deserialize, Serialize};

use crate::proto::{Code, Status};

/// The error of a request or of one of its entries.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum RequestError {
    /// Raised by the broker.
    #[error(transparent)]
    Broker(#[from] BrokerError),
    /// Raised by this front end or by another node's.
    #[error("{1}")]
    Own(Code, String),
}

impl RequestError {
    pub(crate) fn new(code: Code, reason: impl Into<String>) -> Self {
        Self::Own(code, reason.into())
    }

    pub(crate) fn code(&self) -> Code {
        match self {
            Self::Broker(error) => code_of(error),
            Self::Own(code, _) => *code,
        }
    }

    /// Whether the request had no effect because there is currently no leader, and so can be retried here. Without a quorum, the
    /// client must retry it at another node.
    pub(crate) fn is_transient(&self) -> bool {
        self.code() == Code::HaNotAvailable && !matches!(self, Self::Broker(BrokerError::Call(CallError::NoQuorum(_))))
    }

    /// Replaces the code of a receipt handle error. Each RPC has its own code for an invalid handle.
    pub(crate) fn with_receipt_code(self, code: Code) -> Self {
        match self {
            Self::Broker(BrokerError::InvalidReceipt(reason)) => Self::Own(code, reason),
            Self::Own(Code::InvalidReceiptHandle, reason) => Self::Own(code, reason),
            other => other,
        }
    }

    /// Reports a deleted topic as an invalid receipt handle. On any other code clients retry the acknowledgement
    /// forever.
    pub(crate) fn about_receipt(self) -> Self {
        match self {
            Self::Broker(BrokerError::UnknownTopicId(_) | BrokerError::UnknownPartition { .. }) => {
                BrokerError::InvalidReceipt("the topic of this message was deleted".to_owned()).into()
            }
            other => other,
        }
    }

    pub(crate) fn status(&self) -> Status {
        Status { code: self.code().into(), message: self.to_string() }
    }
}

impl From<CallError> for RequestError {
    fn from(error: CallError) -> Self {
        Self::Broker(error.into())
    }
}

impl From<InvalidHandle> for RequestError {
    fn from(error: InvalidHandle) -> Self {
        Self::new(Code::InvalidReceiptHandle, error.to_string())
    }
}

/// The OK status.
pub(crate) fn ok() -> Status {
    Status { code: Code::Ok.into(), message: Code::Ok.as_str_name().to_owned() }
}

/// Overall status of a batch request: the entries' status if they agree, otherwise `MultipleResults`.
pub(crate) fn overall<'a>(results: impl Iterator<Item = Option<&'a Status>>) -> Status {
    let mut results = results.flatten();
    let Some(first) = results.next() else { return ok() };
    if results.all(|other| other.code == first.code) {
        return first.clone();
    }
    Status { code: Code::MultipleResults.into(), message: "the entries have different results".to_owned() }
}

/// Maps an error to its protocol code. `HaNotAvailable` is reserved for requests that had no effect for lack of a
/// leader.
fn code_of(error: &BrokerError) -> Code {
    match error {
        BrokerError::UnknownTopic(_) | BrokerError::UnknownTopicId(_) => Code::TopicNotFound,
        BrokerError::UnknownPartition { .. } => Code::NotFound,
        BrokerError::NotLeader { .. }
        | BrokerError::LeaderNotAvailable
        | BrokerError::NotCoordinator
        | BrokerError::CoordinatorNotAvailable
        | BrokerError::CoordinatorLoading
        | BrokerError::PreferredLeaderNotAvailable(_)
        | BrokerError::NotEnoughReplicas { .. }
        | BrokerError::EligibleLeadersNotAvailable => Code::HaNotAvailable,
        BrokerError::OffsetOutOfRange { .. } => Code::IllegalOffset,
        BrokerError::CorruptMessage(_) => Code::MessageCorrupted,
        BrokerError::MessageTooLarge { .. } => Code::MessageBodyTooLarge,
        BrokerError::MutationQuotaExceeded { .. } => Code::TooManyRequests,
        BrokerError::InvalidTopicName(_) => Code::IllegalTopic,
        BrokerError::InvalidReceipt(_) => Code::InvalidReceiptHandle,
        BrokerError::Unauthorized(_) | BrokerError::GroupPaused(_) | BrokerError::PolicyViolation(_) => Code::Forbidden,
        BrokerError::InvalidRecord(_)
        | BrokerError::InvalidTimestamp { .. }
        | BrokerError::MissingKeys { .. }
        | BrokerError::TopicDeletionDisabled
        | BrokerError::TopicProtected(_)
        | BrokerError::TopicExists(_)
        | BrokerError::InvalidPartitions(_)
        | BrokerError::InvalidReplicationFactor(_)
        | BrokerError::InvalidReplicaAssignment(_)
        | BrokerError::InvalidConfig(_)
        | BrokerError::InvalidRequest(_)
        | BrokerError::Group(_) => Code::BadRequest,
        BrokerError::RequestTimedOut(_) => Code::MasterPersistenceTimeout,
        BrokerError::Call(
            CallError::NoLeader(_)
            | CallError::NoQuorum(_)
            | CallError::NotSent(_)
            | CallError::NotServed(_)
            | CallError::NoResponse(_),
        ) => Code::HaNotAvailable,
        BrokerError::Call(CallError::OutcomeUnknown(_)) => Code::ProxyTimeout,
        BrokerError::Call(CallError::VersionMismatch(_)) => Code::InternalServerError,
        // Except for storage errors, requests of this front end cannot cause these.
        BrokerError::FencedLeaderEpoch { .. }
        | BrokerError::UnknownLeaderEpoch { .. }
        | BrokerError::OutOfOrderSequence { .. }
        | BrokerError::InvalidProducerEpoch { .. }
        | BrokerError::Transaction(_)
        | BrokerError::Storage(_) => Code::InternalServerError,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use duolog_broker::api::handles::read_receipt;

    #[test]
    fn malformed_handle_is_an_invalid_receipt() {
        assert_eq!(RequestError::from(read_receipt("nonsense").unwrap_err()).code(), Code::InvalidReceiptHandle);
    }

    #[test]
    fn errors_map_to_status_codes() {
        for (error, code, is_transient) in [
            (BrokerError::UnknownTopic("t".to_owned()), Code::TopicNotFound, false),
            (
                BrokerError::NotLeader { leader: None, epoch: None, cause: duolog_broker::NotLeaderCause::NotReady },
                Code::HaNotAvailable,
                true,
            ),
            (BrokerError::LeaderNotAvailable, Code::HaNotAvailable, true),
            (BrokerError::RequestTimedOut("x".to_owned()), Code::MasterPersistenceTimeout, false),
            (BrokerError::MessageTooLarge { found: 2, limit: 1 }, Code::MessageBodyTooLarge, false),
            (BrokerError::InvalidReceipt("used".to_owned()), Code::InvalidReceiptHandle, false),
            (BrokerError::Storage(duolog_broker::StorageError::Full(String::new())), Code::InternalServerError, false),
        ] {
            let rejection = RequestError::from(error.clone());
            assert_eq!((rejection.code(), rejection.is_transient()), (code, is_transient), "{error:?}");
            assert_eq!(rejection.status().message, error.to_string());
        }
    }

    #[test]
    fn transaction_has_distinct_receipt_error_code() {
        let rejection = RequestError::from(BrokerError::InvalidReceipt("gone".to_owned()));
        let named = rejection.with_receipt_code(Code::InvalidTransactionId);
        assert_eq!(named, RequestError::new(Code::InvalidTransactionId, "gone"));
        let other = RequestError::from(BrokerError::LeaderNotAvailable);
        assert_eq!(other.clone().with_receipt_code(Code::InvalidTransactionId), other);
    }

    #[test]
    fn overall_status_aggregates_entry_statuses() {
        let bad = RequestError::new(Code::BadRequest, "no").status();
        assert_eq!(overall([Some(&ok()), Some(&ok())].into_iter()).code(), Code::Ok);
        assert_eq!(overall([Some(&bad), Some(&bad)].into_iter()), bad);
        assert_eq!(overall([Some(&ok()), Some(&bad)].into_iter()).code(), Code::MultipleResults);
    }
}
