//! What a Kafka client concludes from an error code.

use kafka_protocol::ResponseError;

/// The reason why a Kafka request failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// The request certainly had no effect. Another node may accept it.
    Rejected,
    /// The request had no effect, and this node may accept it soon.
    Busy,
    /// The request may have taken effect.
    Unknown(String),
    /// A fetch was outside the log, which has this start offset.
    OutOfRange { start: i64 },
    /// The request had no effect, and clients do not repeat it.
    Final(ResponseError),
}

/// Converts an error code.
pub fn check(code: i16) -> Result<(), Failure> {
    let Some(error) = ResponseError::try_from_code(code) else { return Ok(()) };
    Err(match error {
        ResponseError::NotLeaderOrFollower
        | ResponseError::LeaderNotAvailable
        | ResponseError::FencedLeaderEpoch
        | ResponseError::UnknownLeaderEpoch
        | ResponseError::UnknownTopicOrPartition
        | ResponseError::UnknownTopicId => Failure::Rejected,
        ResponseError::NotEnoughReplicas
        | ResponseError::ConcurrentTransactions
        | ResponseError::UnstableOffsetCommit => Failure::Busy,
        ResponseError::RequestTimedOut
        | ResponseError::NotEnoughReplicasAfterAppend
        | ResponseError::KafkaStorageError
        | ResponseError::NotCoordinator
        | ResponseError::CoordinatorNotAvailable
        | ResponseError::CoordinatorLoadInProgress => Failure::Unknown(error.to_string()),
        error => Failure::Final(error),
    })
}
