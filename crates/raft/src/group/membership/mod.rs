//! The members of a broker group, as a replica knows them: voters, learners, and those in sync.

mod changes;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use duolog_types::NodeId;
use duolog_types::topology::ReplicaId;
use openraft::async_runtime::watch::WatchReceiver;

pub use self::changes::InitializeError;
use crate::group::RaftGroup;
use crate::transport::codec::proto;
use crate::types::type_config::{Member, RaftMembership, StoredMembership};

/// A member of a broker group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberView {
    /// Its id in Raft.
    pub replica: ReplicaId,
    /// Its node id.
    pub node_id: NodeId,
    /// Its addresses and incarnation.
    pub member: Member,
    /// Whether it votes.
    pub voter: bool,
}

/// The voters of a membership entry's body, as in [`RaftGroup::voting_replicas`]. Empty if it cannot be decoded.
#[must_use]
pub fn decode_voters(body: &[u8]) -> Vec<BTreeSet<ReplicaId>> {
    serde_json::from_slice(body).map(|membership| voters_of(&membership)).unwrap_or_default()
}

fn voters_of(membership: &RaftMembership) -> Vec<BTreeSet<ReplicaId>> {
    membership.get_joint_config().iter().map(|set| set.iter().copied().map(ReplicaId).collect()).collect()
}

impl RaftGroup {
    /// The effective membership, as the Raft core has last published it.
    #[must_use]
    pub fn membership(&self) -> Arc<StoredMembership> {
        self.raft.server_metrics().borrow_watched().membership_config.clone()
    }

    /// Members of the effective membership, by node. A node that has lost its disk may have two: the current one comes first.
    #[must_use]
    pub fn members(&self) -> Vec<MemberView> {
        let mut members = members_of(&self.membership());
        // The number of a system replica says nothing about its age. The replacement begins as a learner.
        let age = |view: &MemberView| {
            let has_departed = self.topology().departed.contains_key(&view.member.incarnation);
            (view.replica != self.replica, has_departed, self.id.is_system() && view.voter, Reverse(view.replica))
        };
        members.sort_by(|a, b| a.node_id.cmp(&b.node_id).then_with(|| age(a).cmp(&age(b))));
        members
    }

    /// The newest replica of a node in the effective membership.
    #[must_use]
    pub fn member(&self, node: NodeId) -> Option<MemberView> {
        self.members().into_iter().find(|view| view.node_id == node)
    }

    /// The voter sets. A joint configuration has two, the new one last, and needs a quorum of each.
    #[must_use]
    pub fn voting_replicas(&self) -> Vec<BTreeSet<ReplicaId>> {
        voters_of(self.membership().membership())
    }

    /// The nodes of [`RaftGroup::voting_replicas`].
    #[must_use]
    pub fn voter_sets(&self) -> Vec<BTreeSet<NodeId>> {
        self.voting_replicas().into_iter().map(|set| set.into_iter().map(ReplicaId::node).collect()).collect()
    }

    /// Whether this replica votes, in either half of a joint configuration.
    #[must_use]
    pub fn is_voter(&self) -> bool {
        let stored = self.membership();
        stored.get_joint_config().iter().any(|voters| voters.contains(&self.replica.0))
    }

    /// Number of voters, old and new ones in a joint configuration.
    #[must_use]
    pub fn voter_count(&self) -> usize {
        let membership = self.membership();
        match membership.get_joint_config().as_slice() {
            // `voter_ids` allocates a set.
            [voters] => voters.len(),
            _ => membership.voter_ids().count(),
        }
    }

    /// The nodes with a voter, each once, in the order in which the placement prefers them as leader.
    #[must_use]
    pub fn voters_by_preference(&self) -> Vec<NodeId> {
        let stored = self.membership();
        let mut voters: Vec<NodeId> =
            stored.get_joint_config().iter().flatten().map(|id| ReplicaId(*id).node()).collect();
        voters.sort_unstable();
        voters.dedup();
        if let Some(placement) = self.topology().groups.get(&self.id) {
            voters
                .sort_by_key(|node| placement.all().position(|replica| replica.node() == *node).unwrap_or(usize::MAX));
        }
        voters
    }

    /// The voters that the leader finds in sync, by preference. The leader is always among them. No other voter is, if this node
    /// has not heard from a leader for some seconds.
    #[must_use]
    pub fn in_sync_replicas(&self) -> Vec<NodeId> {
        let decided = self.in_sync.replicas(tokio::time::Instant::now());
        let leader = self.current_leadership().leader;
        let mut voters = self.voters_by_preference();
        voters.retain(|node| decided.iter().any(|id| ReplicaId(*id).node() == *node) || Some(*node) == leader);
        voters
    }

    /// Whether the leader has recently found this replica in sync.
    #[must_use]
    pub fn is_in_sync(&self) -> bool {
        self.in_sync.has_own(tokio::time::Instant::now())
    }

    /// On the leader, the other voters that are in sync and less than a second behind.
    #[must_use]
    pub fn close_followers(&self) -> Vec<NodeId> {
        let followers = self.in_sync.close_followers(tokio::time::Instant::now());
        followers.into_iter().map(|id| ReplicaId(id).node()).collect()
    }

    /// What the members have flushed.
    ///
    /// Empty unless this node leads the group. Omits a member that may get a snapshot: its installation first truncates flushed
    /// entries, and a crash can interrupt it.
    #[must_use]
    pub fn flushed_by_members(&self) -> Vec<proto::PeerFlushed> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let flushed = metrics.membership_config.nodes().filter_map(|(replica, member)| {
            Some(proto::PeerFlushed {
                replica: *replica,
                index: metrics.replication.as_ref()?.get(replica)?.as_ref()?.index,
                incarnation: member.incarnation.clone(),
                group: self.id.0,
                leader_term: metrics.vote.leader_id.term,
            })
        });
        let purgeable = metrics.snapshot.iter().chain(&metrics.purged).map(|id| id.index).max();
        flushed.filter(|flushed| Some(flushed.index) >= purgeable).collect()
    }

    /// Whether this node is a voter that is not among [`RaftGroup::in_sync_replicas`].
    #[must_use]
    pub fn is_out_of_sync(&self) -> bool {
        self.is_voter() && !self.in_sync_replicas().contains(&self.node_id())
    }
}

/// Members of the effective membership.
fn members_of(membership: &StoredMembership) -> Vec<MemberView> {
    let voters: BTreeSet<u64> = membership.voter_ids().collect();
    membership
        .nodes()
        .map(|(id, member)| MemberView {
            replica: ReplicaId(*id),
            node_id: ReplicaId(*id).node(),
            member: Member::clone(member),
            voter: voters.contains(id),
        })
        .collect()
}
