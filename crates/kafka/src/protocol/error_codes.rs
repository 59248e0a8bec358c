//! Exhaustive mapping from broker errors to Kafka error codes.

use duolog_broker::BrokerError;
use duolog_broker::api::GroupError;
use duolog_types::TransactionError;
use kafka_protocol::ResponseError;

/// Error for every request that needs transactions, which are not supported yet. The code is specific to transactions
/// and fatal: librdkafka 2.0.2 fails the producer immediately and shows the message. A retriable code such as
/// COORDINATOR_NOT_AVAILABLE would make clients wait until they time out.
pub(crate) const TRANSACTIONS_UNSUPPORTED: ResponseError = ResponseError::TransactionalIdAuthorizationFailed;

/// Message for [`TRANSACTIONS_UNSUPPORTED`] in responses that can carry one.
pub(crate) const TRANSACTIONS_UNSUPPORTED_MESSAGE: &str =
    "transactions are not supported yet: remove transactional.id from the producer's configuration";

/// Kafka's code for an error.
pub(crate) fn response_error(error: &BrokerError) -> ResponseError {
    match error {
        BrokerError::UnknownTopic(_) => ResponseError::UnknownTopicOrPartition,
        BrokerError::UnknownTopicId(_) => ResponseError::UnknownTopicId,
        BrokerError::UnknownPartition { .. } => ResponseError::UnknownTopicOrPartition,
        BrokerError::NotLeader { .. } => ResponseError::NotLeaderOrFollower,
        BrokerError::LeaderNotAvailable => ResponseError::LeaderNotAvailable,
        BrokerError::FencedLeaderEpoch { .. } => ResponseError::FencedLeaderEpoch,
        BrokerError::UnknownLeaderEpoch { .. } => ResponseError::UnknownLeaderEpoch,
        BrokerError::OffsetOutOfRange { .. } => ResponseError::OffsetOutOfRange,
        BrokerError::CorruptMessage(_) => ResponseError::CorruptMessage,
        BrokerError::InvalidRecord(_) => ResponseError::InvalidRecord,
        BrokerError::MessageTooLarge { .. } => ResponseError::MessageTooLarge,
        BrokerError::InvalidTimestamp { .. } => ResponseError::InvalidTimestamp,
        BrokerError::NotEnoughReplicas { .. } => ResponseError::NotEnoughReplicas,
        BrokerError::OutOfOrderSequence { .. } => ResponseError::OutOfOrderSequenceNumber,
        BrokerError::InvalidProducerEpoch { .. } => ResponseError::InvalidProducerEpoch,
        BrokerError::TopicExists(_) => ResponseError::TopicAlreadyExists,
        BrokerError::InvalidTopicName(_) => ResponseError::InvalidTopicException,
        BrokerError::InvalidPartitions(_) => ResponseError::InvalidPartitions,
        BrokerError::InvalidReplicationFactor(_) => ResponseError::InvalidReplicationFactor,
        BrokerError::InvalidReplicaAssignment(_) => ResponseError::InvalidReplicaAssignment,
        BrokerError::InvalidConfig(_) => ResponseError::InvalidConfig,
        BrokerError::InvalidRequest(_) => ResponseError::InvalidRequest,
        BrokerError::RequestTimedOut(_) => ResponseError::RequestTimedOut,
        BrokerError::Group(error) => group_error(*error),
        BrokerError::Transaction(error) => transaction_error(*error),
        BrokerError::NotCoordinator => ResponseError::NotCoordinator,
        BrokerError::CoordinatorNotAvailable => ResponseError::CoordinatorNotAvailable,
        BrokerError::CoordinatorLoading => ResponseError::CoordinatorLoadInProgress,
        BrokerError::PreferredLeaderNotAvailable(_) => ResponseError::PreferredLeaderNotAvailable,
        BrokerError::InvalidReceipt(_) => ResponseError::InvalidRequest,
        BrokerError::EligibleLeadersNotAvailable => ResponseError::EligibleLeadersNotAvailable,
        BrokerError::Storage(_) => ResponseError::KafkaStorageError,
        // Not retriable, and Kafka's closest code to "not implemented".
        BrokerError::Unsupported(_) => ResponseError::UnsupportedVersion,
    }
}

fn transaction_error(error: TransactionError) -> ResponseError {
    match error {
        TransactionError::InvalidProducerIdMapping => ResponseError::InvalidProducerIdMapping,
        TransactionError::ProducerFenced => ResponseError::ProducerFenced,
        TransactionError::InvalidState => ResponseError::InvalidTxnState,
        TransactionError::NotAdded => ResponseError::TransactionAbortable,
        TransactionError::Concurrent => ResponseError::ConcurrentTransactions,
        TransactionError::InvalidTimeout => ResponseError::InvalidTransactionTimeout,
        TransactionError::NotFound => ResponseError::TransactionalIdNotFound,
        TransactionError::MissingTransactionalId => ResponseError::TransactionalIdAuthorizationFailed,
        TransactionError::NotAttempted => ResponseError::OperationNotAttempted,
        TransactionError::TooManyGroups => ResponseError::InvalidRequest,
    }
}

/// Kafka's code for an error of one partition in Fetch.
///
/// Kafka brokers never return LEADER_NOT_AVAILABLE here, and the Java consumer fails on unexpected codes
/// (`FetchCollector.handleInitializeErrors`). NOT_LEADER_OR_FOLLOWER makes it refresh metadata and retry.
pub(crate) fn fetch_error(error: &BrokerError) -> ResponseError {
    match response_error(error) {
        ResponseError::LeaderNotAvailable => ResponseError::NotLeaderOrFollower,
        code => code,
    }
}

/// Kafka's code for an error in SyncGroup.
///
/// While a group is loading, Kafka returns REBALANCE_IN_PROGRESS here (`GroupCoordinatorService.syncGroup`): the
/// rebalance was lost with the previous coordinator, so the member rejoins. The Java consumer throws on
/// COORDINATOR_LOAD_IN_PROGRESS, which it expects only from JoinGroup and offset requests.
pub(crate) fn sync_error(error: &BrokerError) -> ResponseError {
    match error {
        BrokerError::CoordinatorLoading => ResponseError::RebalanceInProgress,
        error => response_error(error),
    }
}

/// Kafka's code for an error in OffsetFetch.
///
/// Before 3.9 the Java consumer throws on any code but NOT_COORDINATOR and COORDINATOR_LOAD_IN_PROGRESS here
/// (`ConsumerCoordinator.OffsetFetchResponseHandler`). NOT_COORDINATOR makes it find the coordinator and retry.
pub(crate) fn offset_fetch_error(error: &BrokerError) -> ResponseError {
    match response_error(error) {
        ResponseError::CoordinatorNotAvailable
        | ResponseError::LeaderNotAvailable
        | ResponseError::NotLeaderOrFollower
        | ResponseError::RequestTimedOut => ResponseError::NotCoordinator,
        code => code,
    }
}

/// Kafka's code for an error in InitProducerId.
///
/// Older Java producers treat REQUEST_TIMED_OUT as fatal, so Kafka brokers do not return it here
/// (`RPCProducerIdManager`).
pub(crate) fn init_producer_error(error: &BrokerError) -> ResponseError {
    match response_error(error) {
        ResponseError::RequestTimedOut | ResponseError::LeaderNotAvailable | ResponseError::NotLeaderOrFollower => {
            ResponseError::CoordinatorLoadInProgress
        }
        code => code,
    }
}

fn group_error(error: GroupError) -> ResponseError {
    match error {
        GroupError::NotCoordinator => ResponseError::NotCoordinator,
        GroupError::CoordinatorNotAvailable => ResponseError::CoordinatorNotAvailable,
        GroupError::InvalidGroupId => ResponseError::InvalidGroupId,
        GroupError::IllegalGeneration => ResponseError::IllegalGeneration,
        GroupError::InconsistentGroupProtocol => ResponseError::InconsistentGroupProtocol,
        GroupError::UnknownMemberId => ResponseError::UnknownMemberId,
        GroupError::InvalidSessionTimeout => ResponseError::InvalidSessionTimeout,
        GroupError::RebalanceInProgress => ResponseError::RebalanceInProgress,
        GroupError::OffsetMetadataTooLarge => ResponseError::OffsetMetadataTooLarge,
        GroupError::InvalidCommitOffsetSize => ResponseError::InvalidCommitOffsetSize,
        GroupError::MemberIdRequired => ResponseError::MemberIdRequired,
        GroupError::GroupMaxSizeReached => ResponseError::GroupMaxSizeReached,
        GroupError::FencedInstanceId => ResponseError::FencedInstanceId,
        GroupError::NonEmptyGroup => ResponseError::NonEmptyGroup,
        GroupError::GroupIdNotFound => ResponseError::GroupIdNotFound,
        GroupError::GroupSubscribedToTopic => ResponseError::GroupSubscribedToTopic,
        GroupError::UnknownServerError => ResponseError::UnknownServerError,
    }
}
