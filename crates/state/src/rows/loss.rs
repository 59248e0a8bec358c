//! The rows of loss reports.

use std::collections::BTreeMap;

use duolog_types::loss::{Coverage, LossStatus};
use duolog_types::topology::ReplicaId;
use duolog_types::{
    Durability, FlushMode, LogIndex, Offset, ProducerId, ReplicationMode, Term, TimestampMs, TopicId, TopicPartition,
};
use serde::{Deserialize, Serialize};

use crate::codec::versioned;

/// The current term's permission to acknowledge before the commit. A seal or the end of the term deletes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnsealedRow {
    /// The leader.
    pub leader: ReplicaId,
    /// Its clock when it asked.
    pub since: TimestampMs,
}

/// The gaps whose partitions are not listed yet, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PendingGapsRow(pub Vec<Gap>);

/// The end of a term, after which acknowledged entries may be missing from the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// The term.
    pub term: Term,
    /// Its last entry in the log. An entry of this term with a higher index is lost.
    pub last_index: LogIndex,
    /// Why entries may be missing.
    pub cause: GapCause,
    /// The body of the last membership entry up to `last_index`.
    pub membership: Vec<u8>,
    /// No lost record was acknowledged earlier. 0 if that time is unknown.
    pub from: TimestampMs,
    /// No lost record was acknowledged later. `None` until a later leader has given its time.
    pub until: Option<TimestampMs>,
    /// The topics that may have lost records. It is emptied once none has.
    pub topics: BTreeMap<TopicId, GapTopic>,
    /// What the replicas of the term have reported.
    pub evidence: Evidence,
    /// Whether an operator has dealt with it.
    pub is_dismissed: bool,
}
versioned!(UnsealedRow, PendingGapsRow, Gap, ReplaysRow);

/// Why a log has a [`Gap`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum GapCause {
    /// The term of this leader ended without a seal.
    FailOver(ReplicaId),
    /// The group was rebuilt without a quorum. Committed entries, later terms and whole partitions may be missing.
    Rebuild,
    /// It also stands for older gaps, because the group had too many.
    Merged,
    /// Mirrors were promoted without all that their source may have. Such a gap is in the system group, and its term is a
    /// serial number. From level 6.
    Promotion,
}

/// The replays of a gap's records of one topic, oldest first. From level 6.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ReplaysRow(pub Vec<Replay>);

/// A replay of saved records. It is stored before its first write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replay {
    /// Its producer, which identifies it.
    pub producer: ProducerId,
    /// Whether it writes to the topic that has lost the records.
    pub is_original: bool,
    /// When it began.
    pub at: TimestampMs,
    /// The records that it has written; `None` while it runs, or if it was interrupted.
    pub records: Option<u64>,
}

/// A topic of a [`Gap`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GapTopic {
    /// The weakest mode that a producer could get.
    pub durability: Durability,
    /// The offset after the last surviving record, by partition.
    pub ends: BTreeMap<u32, Offset>,
}

/// What the witnesses of a [`Gap`] have reported. They are the voters of its term.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Evidence {
    /// `None` until the term's leader has reported.
    pub leader: Option<Coverage>,
    /// Whether a majority never had a lost record. Then no quorum has received one.
    pub is_unreplicated: bool,
    /// The witness that has saved the most records.
    pub saved_by: Option<ReplicaId>,
    /// What it has saved.
    pub saved: BTreeMap<TopicPartition, Discarded>,
    /// Whether that witness may lack records before those that it has saved.
    pub has_holes: bool,
    /// Whether all witnesses have reported.
    pub is_final: bool,
}

/// The saved records of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Discarded {
    /// The offset after the last one; `None` if none had an offset.
    pub end_offset: Option<Offset>,
    /// The records with offsets.
    pub records: u64,
    /// The delayed and half messages, which had none yet.
    pub deferred: u64,
    /// The size of their batches.
    pub size_bytes: u64,
}

impl Evidence {
    /// Whether every lost record that was acknowledged in this mode, or a stricter one, is saved.
    #[must_use]
    pub fn is_complete(&self, mode: Durability) -> bool {
        let required = if mode.flush == FlushMode::Sync { Coverage::Flushed } else { Coverage::Written };
        self.leader >= Some(required) || self.excludes(mode)
    }

    /// The status of a partition whose weakest mode was `mode`.
    #[must_use]
    pub fn status(&self, partition: TopicPartition, mode: Durability) -> LossStatus {
        if self.saved.contains_key(&partition) && !self.excludes(mode) {
            LossStatus::Discarded
        } else if self.is_complete(mode) {
            LossStatus::None
        } else {
            LossStatus::Possible
        }
    }

    fn excludes(&self, mode: Durability) -> bool {
        self.is_unreplicated && mode.replication == ReplicationMode::Sync
    }
}

impl Gap {
    /// The highest status of its partitions.
    #[must_use]
    pub fn status(&self) -> LossStatus {
        let mut status = match self.cause {
            GapCause::FailOver(_) => LossStatus::None,
            GapCause::Rebuild | GapCause::Merged | GapCause::Promotion => LossStatus::Possible,
        };
        for (&topic, GapTopic { durability, ends }) in &self.topics {
            for &partition in ends.keys() {
                status = status.max(self.evidence.status(TopicPartition { topic, partition }, *durability));
            }
        }
        status
    }

    /// Whether it needs the attention of an operator.
    #[must_use]
    pub fn is_open(&self) -> bool {
        !self.is_dismissed && self.status() != LossStatus::None
    }
}
