//! openraft type configuration. There is one leader per term, so the term serves as Kafka's leader epoch.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use duolog_state::{EntryKind, Response};
use duolog_types::FlushPolicy;
pub use duolog_types::topology::Member;
use duolog_types::topology::ReplicaId;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

openraft::declare_raft_types!(
    /// openraft's types for a broker group. A node is shared, because a follower's core clones its leader's for every message.
    pub TypeConfig:
        D = Proposal,
        R = CommandResponse,
        NodeId = u64,
        Node = Arc<Member>,
        Term = u64,
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>,
        AsyncRuntime = openraft_rt_tokio::TokioRuntime,
);

/// The term and the index of an entry.
pub type RaftLogId = openraft::type_config::alias::LogIdOf<TypeConfig>;
/// A term, and the replica that was voted for in it.
pub type RaftVote = openraft::type_config::alias::VoteOf<TypeConfig>;
/// An entry of the Raft log.
pub type RaftEntry = openraft::type_config::alias::EntryOf<TypeConfig>;
/// An append or a heartbeat.
pub type AppendRequest = openraft::raft::AppendEntriesRequest<TypeConfig>;
/// The last entry that a follower has flushed for a request, or why it has rejected the request.
pub type AppendResult = openraft::raft::AppendResult<TypeConfig>;
/// A leader as a log id names it: by its term.
pub type CommittedLeaderId = openraft::type_config::alias::CommittedLeaderIdOf<TypeConfig>;
/// The content of an entry.
pub type RaftPayload = openraft::type_config::alias::EntryPayloadOf<TypeConfig>;
/// A change of the voters or the learners.
pub type MembershipChange = openraft::ChangeMembers<u64, Arc<Member>>;
/// A membership with the id of its entry.
pub type StoredMembership = openraft::type_config::alias::StoredMembershipOf<TypeConfig>;
/// The position and the membership of a snapshot.
pub type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<TypeConfig>;
/// The voters and learners of a broker group.
pub type RaftMembership = openraft::Membership<u64, Arc<Member>>;

/// A proposal to a broker group. Cloning is cheap, and serde never touches the payload.
#[derive(Clone, PartialEq, Eq)]
pub struct Proposal {
    /// The kind of the body.
    pub kind: EntryKind,
    /// The entry's flush policy.
    pub flush: FlushPolicy,
    /// The entry's body.
    pub body: Bytes,
}

impl Proposal {
    /// An encoded command that is flushed at once.
    #[must_use]
    pub fn command(body: Bytes) -> Self {
        Self { kind: EntryKind::Command, flush: FlushPolicy::Now, body }
    }
}

impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} of {} bytes", self.kind, self.body.len())
    }
}

/// Required by openraft's `serde` feature for its own message types, which do not carry our entries.
impl Serialize for Proposal {
    fn serialize<S: Serializer>(&self, _: S) -> Result<S::Ok, S::Error> {
        Err(serde::ser::Error::custom("a proposal is never serialized: entries have a format of their own"))
    }
}

impl<'de> Deserialize<'de> for Proposal {
    fn deserialize<D: Deserializer<'de>>(_: D) -> Result<Self, D::Error> {
        Err(serde::de::Error::custom("a proposal is never serialized: entries have a format of their own"))
    }
}

/// The state machine's response to one entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommandResponse(pub Response);

impl fmt::Display for CommandResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// Whether an entry has batches, or is a command as large as those of compaction. A node with a full disk avoids these entries.
pub fn has_records(entry: &RaftEntry) -> bool {
    const SMALL_COMMAND_BYTES_MAX: usize = 64 << 10;
    let openraft::EntryPayload::Normal(proposal) = &entry.payload else { return false };
    proposal.kind == EntryKind::Batches || proposal.body.len() > SMALL_COMMAND_BYTES_MAX
}

/// The size of an entry's proposal; 0 if it has none.
pub(crate) fn entry_bytes(entry: &RaftEntry) -> usize {
    let openraft::EntryPayload::Normal(proposal) = &entry.payload else { return 0 };
    proposal.body.len()
}

/// Members as openraft's nodes, by replica id.
pub(crate) fn raft_nodes(members: impl IntoIterator<Item = (u64, Member)>) -> BTreeMap<u64, Arc<Member>> {
    members.into_iter().map(|(id, member)| (id, Arc::new(member))).collect()
}

/// The first membership of a data group.
pub(crate) fn founding_payload(founders: &BTreeMap<ReplicaId, Member>) -> RaftPayload {
    RaftPayload::Membership(raft_nodes(founders.iter().map(|(id, member)| (id.0, member.clone()))).into())
}

/// Builds an openraft log id.
pub fn raft_log_id(term: u64, index: u64) -> RaftLogId {
    RaftLogId::new(CommittedLeaderId::new(term), index)
}

/// Term of a log id.
pub fn term_of(log_id: &RaftLogId) -> u64 {
    **log_id.committed_leader_id()
}
