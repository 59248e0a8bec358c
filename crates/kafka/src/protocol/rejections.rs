//! The errors that the request log names. Clients handle the others by themselves, or the audit log has them.

use std::fmt::Display;

use duolog_broker::resources::note_rejection;
use kafka_protocol::ResponseError;

/// Notes an error of the current request, if a person must act on it.
pub(crate) fn note(code: ResponseError, reason: impl Display) {
    if matches!(
        code,
        ResponseError::CorruptMessage
            | ResponseError::FencedInstanceId
            | ResponseError::GroupMaxSizeReached
            | ResponseError::InconsistentGroupProtocol
            | ResponseError::InvalidCommitOffsetSize
            | ResponseError::InvalidGroupId
            | ResponseError::InvalidProducerEpoch
            | ResponseError::InvalidRecord
            | ResponseError::InvalidRegularExpression
            | ResponseError::InvalidRequest
            | ResponseError::InvalidRequiredAcks
            | ResponseError::InvalidSessionTimeout
            | ResponseError::InvalidTimestamp
            | ResponseError::InvalidTopicException
            | ResponseError::InvalidTransactionTimeout
            | ResponseError::InvalidTxnState
            | ResponseError::MessageTooLarge
            | ResponseError::NotEnoughReplicas
            | ResponseError::OffsetMetadataTooLarge
            | ResponseError::PolicyViolation
            | ResponseError::ProducerFenced
            | ResponseError::RecordListTooLarge
            | ResponseError::UnreleasedInstanceId
            | ResponseError::UnsupportedAssignor
            | ResponseError::UnsupportedCompressionType
            | ResponseError::UnsupportedForMessageFormat
            | ResponseError::UnsupportedVersion
    ) {
        note_rejection(code, reason);
    }
}
