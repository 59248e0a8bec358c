//! The events of the cluster's history.
//!
//! An [`Event`] is never stored, so its variants may change freely. Nodes store and exchange its [`Description`].
//! No event may contain a secret or the contents of a message.

mod describe;
mod record;

pub use self::record::{Category, Description, EventId, EventRecord, Severity, Subject, ValueChange};
use crate::loss::{LossId, LossStatus};
use crate::split::SplitReason;
use crate::topology::MoveReason;
use crate::{BrokerGroupId, LogIndex, NodeId, Term};

/// Something that an operator may need to know after an incident.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    // What the recording node observes.
    Started(PreviousRun),
    Stopped,
    Crashed { has_rebooted: bool },
    Failed { reason: String },
    Drained(bool),
    Guarded(bool),
    Unfit { description: String },
    Fit { reason: &'static str },
    PeerStopped(NodeId),
    PeerUnreachable { peer: NodeId, was_seen: bool },
    PeerReachable(NodeId),
    QuorumLost { group: BrokerGroupId, cause: String },
    QuorumRegained(BrokerGroupId),
    Elected { group: BrokerGroupId, term: Term, cause: ElectionCause },
    Transferred { group: BrokerGroupId, reason: &'static str },
    LossReplayed { id: LossId, records: u64, is_original: bool },
    UnreadDeleted { group: String, topic: String, records: u64 },
    CatalogHole { start: LogIndex, end: LogIndex },
    Overflow,

    // What every replica applies.
    TopicCreated { topic: String, partitions: usize, configs: Vec<ValueChange> },
    TopicDeleted { topic: String, configs: Vec<ValueChange> },
    PartitionsAdded { topic: String, old: usize, new: usize },
    TopicAltered { topic: String, changes: Vec<ValueChange> },
    GroupAltered { group: String, changes: Vec<ValueChange> },
    DefaultsAltered(Vec<ValueChange>),
    QuotasAltered { entity: String, changes: Vec<ValueChange> },
    ClusterAltered(Vec<ValueChange>),
    NodeJoined { node: NodeId, is_replacement: bool },
    NodeRemoved(NodeId),
    GroupAdded { group: BrokerGroupId, nodes: Vec<NodeId> },
    MoveStarted { group: BrokerGroupId, from: Vec<NodeId>, to: Vec<NodeId>, reason: MoveReason },
    MoveCompleted { group: BrokerGroupId, nodes: Vec<NodeId> },
    SplitStarted { parent: BrokerGroupId, partitions: usize, reason: SplitReason },
    SplitCompleted { parent: BrokerGroupId, child: BrokerGroupId },
    Rebuilt,
    LossReported { term: Term, status: LossStatus },
    PromotedWithLoss { term: Term, link: String, topics: usize },
}

/// An event, and the log entry that has caused it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppliedEvent {
    pub term: Term,
    pub index: LogIndex,
    /// Its number among the events of the entry, from 0.
    pub position: u32,
    pub event: Event,
}

/// How the previous process of a node ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PreviousRun {
    /// The data directory has no history.
    Unknown,
    Stopped,
    /// It exited after a fatal error.
    Failed,
    /// It left no trace, and the machine kept running.
    Crashed,
    /// It left no trace, and the machine has another boot id.
    Rebooted,
}

/// Why a broker group needed a new leader, as that leader saw it. A node is the previous leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ElectionCause {
    /// The replica has known no leader since it was opened.
    NoLeader,
    /// The new leader was also the previous one.
    SteppedDown,
    Transfer(NodeId),
    Shutdown(NodeId),
    Disconnected(NodeId),
    Silent(NodeId),
}
