//! Commands (log entries of kind `Command`) and their responses.
//!
//! The order of variants and fields is part of the format: append, never reorder. Every change requires a new
//! feature level. Errors that a client can cause are responses; apply never fails on a well-formed command.

mod catalog;
mod compaction;
mod deferred;
mod groups;
mod links;
mod locks;
mod loss;
mod partitions;
mod pop;
mod split;
mod tiering;
mod transactions;

use bytes::Bytes;
use duolog_types::split::SplitIntent;
use duolog_types::{FeatureLevel, LogIndex, Offset, ProducerId, TimestampMs, TopicId};
use serde::de::value::U32Deserializer;
use serde::{Deserialize, Serialize};

use crate::StateError;
use crate::codec;

pub use catalog::CatalogCommand;
pub use compaction::{Rewrite, RewriteItem};
pub use deferred::{CheckBack, CheckOutcome, DeferredCommand};
pub use groups::{GroupCommand, OffsetTruncation, Progress};
pub use links::LinkCommand;
pub use locks::LockChange;
pub use loss::LossCommand;
pub use partitions::{LightAction, LightChange, PartitionCommand};
pub use pop::PopUpdate;
pub use split::SplitCommand;
pub use tiering::TierCommand;
pub use transactions::{TransactionAction, TransactionCommand, TransactionResult, TransactionUpdate};

/// A command to a broker group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// To the system group.
    Catalog(CatalogCommand),
    /// To the data group that hosts the partitions.
    Partitions(PartitionCommand),
    /// To the data group that coordinates the consumer group.
    Groups(GroupCommand),
    /// To the data group that hosts the partitions, in order.
    Pop(Vec<PopUpdate>),
    /// To the data group that hosts the partitions.
    Deferred(DeferredCommand),
    /// To the data group that coordinates the transactional ids or the consumer groups.
    Transactions(TransactionCommand),
    /// To the data group that hosts the partition.
    Rewrite(Rewrite),
    /// To the data group that hosts the partitions, in order.
    Locks(Vec<LockChange>),
    /// Several `Catalog` commands, in order. Each succeeds or fails on its own.
    CatalogBatch(Vec<CatalogCommand>),
    /// Several `Partitions` commands, in order. Each succeeds or fails on its own.
    PartitionsBatch(Vec<PartitionCommand>),
    /// To the data group that hosts the partitions.
    Tier(TierCommand),
    /// To a data group that is below the cluster's level.
    RaiseLevel(FeatureLevel),
    /// The first command of a broker group that is rebuilt from a survivor, with that node's clock.
    Rebuild(TimestampMs),
    /// To the parent of a split, which gives up the child's partitions. A repeated one changes nothing.
    Split(Box<SplitIntent>),
    /// The first command of a split's child, which keeps only its partitions.
    BecomeChild(Box<SplitIntent>),
    /// To a data group.
    Loss(LossCommand),
}

/// The variants of [`Command`], in the same order. An encoded command starts with the number of its kind.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
enum Kind {
    Catalog,
    Partitions,
    Groups,
    Pop,
    Deferred,
    Transactions,
    Rewrite,
    Locks,
    CatalogBatch,
    PartitionsBatch,
    Tier,
    RaiseLevel,
    Rebuild,
    Split,
    BecomeChild,
    Loss,
}

impl Command {
    /// The body of an entry. It raises its broker group to `level`, which MUST NOT exceed the cluster's level.
    #[must_use]
    pub fn encode(&self, level: FeatureLevel) -> Bytes {
        Bytes::from(codec::encode(self, level))
    }

    /// Reads the body of an entry.
    ///
    /// # Errors
    /// `TooOld`, `Undecodable`. The replica must stop, because other replicas may have applied the command.
    pub fn decode(body: &[u8]) -> Result<Self, StateError> {
        codec::decode(body)
    }

    /// Whether applying an encoded command may touch thousands of rows. It is cheaper than decoding the command.
    #[must_use]
    pub fn may_be_slow(body: &[u8]) -> bool {
        matches!(
            Self::kind(body),
            Some(
                Kind::Catalog
                    | Kind::Partitions
                    | Kind::Rewrite
                    | Kind::CatalogBatch
                    | Kind::PartitionsBatch
                    | Kind::Tier
                    | Kind::Split
                    | Kind::BecomeChild
                    | Kind::Loss
            )
        ) || body.len() > 64 << 10
    }

    /// Whether an encoded command is [`Command::Pop`].
    #[must_use]
    pub fn is_pop(body: &[u8]) -> bool {
        Self::kind(body) == Some(Kind::Pop)
    }

    /// Whether an encoded command is [`Command::Split`].
    #[must_use]
    pub fn is_split(body: &[u8]) -> bool {
        Self::kind(body) == Some(Kind::Split)
    }

    fn kind(body: &[u8]) -> Option<Kind> {
        let number = *codec::split(body)?.1.first()?;
        Kind::deserialize(U32Deserializer::<serde::de::value::Error>::new(number.into())).ok()
    }
}

/// The result of one applied entry. It is sent to the node that requested the command and never stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    /// Applied; or there was nothing to do.
    Ok,
    /// The command was stale and changed nothing, for example because of an older catalog version or a changed offset.
    Unchanged,
    /// The result of an entry of kind `Batches`.
    Batches(BatchesOutcome),
    /// The barrier opened its run.
    RunOpened,
    /// A barrier of another term or of an older run; it opened nothing.
    RunSkipped,
    /// The cluster has this id: the first `InitCluster` wins.
    ClusterInitialized {
        /// Id of the cluster.
        cluster_id: String,
    },
    /// The catalog is not initialized yet.
    ClusterNotInitialized,
    /// The topic was created.
    TopicCreated {
        /// Its id.
        id: TopicId,
        /// Catalog version of the creation.
        version: u64,
    },
    /// A topic has that name already.
    TopicExists {
        /// Id of the topic that has the name.
        id: TopicId,
    },
    /// The topic id was used before, by another topic.
    TopicIdUsed,
    /// An invalid name, partition count or placement, with the reason.
    Invalid(String),
    /// No such topic, or no such partition, in this broker group.
    NoSuchTopic,
    /// The topic was deleted; a deletion is final.
    TopicDeleted,
    /// A topic or the topic defaults were changed, or the topic was deleted, at this catalog version.
    TopicChanged {
        /// The catalog version.
        version: u64,
    },
    /// The topic, group configs or user changed since the proposer read them.
    VersionConflict {
        /// The version that was found.
        found: u64,
        /// The version that the proposer expected.
        expected: u64,
    },
    /// A block of producer ids: `first .. first + count`.
    ProducerIds {
        /// The first id.
        first: ProducerId,
        /// The number of ids.
        count: i64,
    },
    /// The partition's log start offset now.
    LogStart {
        /// The first offset that is kept.
        offset: Offset,
    },
    /// The transaction checks that were claimed or counted.
    CheckBacks {
        /// Positions in the command, ascending.
        counted: Vec<u32>,
    },
    /// The consumer group's configs were changed, at this catalog version.
    GroupConfigChanged {
        /// The catalog version.
        version: u64,
    },
    /// Users, ACLs or quotas were changed, at this catalog version; or there was nothing to change.
    AccessChanged {
        /// The catalog version.
        version: u64,
    },
    /// There is no such user.
    NoSuchUser,
    /// The result of each update of a transactional id, in order.
    Transactions(Vec<TransactionResult>),
    /// The response to each command of a `CatalogBatch` or `PartitionsBatch`, in order.
    Each(Vec<Response>),
    /// The topic is protected from deletion.
    TopicProtected,
    /// The broker group has split.
    Split {
        /// The first entry with this split.
        index: LogIndex,
    },
    /// The command changed nothing, because a split has moved one of its partitions.
    Moved,
}

/// Describes a response that the proposer did not expect.
impl std::fmt::Display for Response {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Unchanged | Self::RunSkipped => "the command was stale",
            Self::ClusterNotInitialized => "the cluster is not initialized",
            Self::TopicExists { .. } => "the topic already exists",
            Self::TopicIdUsed => "the topic id was used before",
            Self::Invalid(reason) => reason,
            Self::NoSuchTopic => "the topic or partition does not exist",
            Self::TopicDeleted => "the topic was deleted",
            Self::VersionConflict { .. } => "a concurrent change came first",
            Self::Moved => "a split has moved the partition",
            Self::NoSuchUser => "the user does not exist",
            _ => "the result of another kind of command",
        })
    }
}

/// The result of an entry of kind `Batches`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BatchesOutcome {
    /// The entry is accepted, except for slots whose partition is unknown or deleted here.
    Accepted {
        /// The skipped slots.
        skipped_slots: Vec<u32>,
    },
    /// The entry is skipped; none of it is stored.
    Rejected(crate::run::SkipReason),
}

#[cfg(test)]
mod tests {
    use duolog_types::{Term, TopicPartition};

    use super::*;

    #[test]
    fn only_commands_on_whole_topics_are_slow() {
        let topic = TopicId([7; 16]);
        for command in [
            Command::Catalog(CatalogCommand::InitCluster {
                cluster_id: String::new(),
                data_groups: Vec::new(),
                coordinator_slots: Vec::new(),
            }),
            Command::Partitions(PartitionCommand::DeleteTopic { topic_id: topic, catalog_version: 9 }),
            Command::Rewrite(Rewrite::new(TopicPartition { topic, partition: 0 }, Term(1), LogIndex(1))),
            Command::CatalogBatch(Vec::new()),
            Command::PartitionsBatch(Vec::new()),
            Command::Tier(TierCommand::CommitUpload { runs: Vec::new() }),
        ] {
            let body = command.encode(FeatureLevel::LATEST);
            assert!(Command::may_be_slow(&body) && !Command::is_pop(&body), "{command:?}");
        }
        let body = Command::Pop(Vec::new()).encode(FeatureLevel::LATEST);
        assert!(!Command::may_be_slow(&body) && Command::is_pop(&body));
    }

    #[test]
    fn commands_round_trip_and_a_higher_level_is_an_error() {
        let command =
            Command::Partitions(PartitionCommand::DeleteTopic { topic_id: TopicId([7; 16]), catalog_version: 9 });
        let body = command.encode(FeatureLevel::LATEST);
        assert_eq!(Command::decode(&body).unwrap(), command);
        let mut newer = body.to_vec();
        newer[0] = u8::MAX;
        assert!(matches!(Command::decode(&newer), Err(StateError::TooOld(_))));
    }
}
