//! A live group: members, protocol votes and leader. Its transitions are in `join`, `sync`, `rebalance`, `leave` and
//! `expiry`.
//!
//! Invariants: `leader` is a member, and `Some` exactly when there are members; `static_members` maps each instance id
//! to the member that has it; all members share a protocol; an Empty group has no members.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use duolog_record::group::{GroupId, GroupMember, GroupMetadata, GroupState, InstanceId, MemberId, MemberProtocol};

use super::member::Member;
use crate::groups::error::GroupError;
use crate::groups::event::ProposalId;
use crate::groups::event_context::{EventContext, JoinReply, JoinedMember, SyncReply};

/// The state of a group, with Kafka's names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// No members.
    Empty,
    /// Members are joining.
    PreparingRebalance,
    /// Members wait for the leader's assignments.
    CompletingRebalance,
    /// Every member has an assignment.
    Stable,
    /// Being deleted.
    Dead,
}

/// The initial rebalance delay: an empty group waits for members that start together (KIP-134).
#[derive(Debug)]
pub(in crate::groups) struct InitialDelay {
    /// The current delay.
    pub delay_ms: u32,
    /// How much longer it may be extended.
    pub remaining_ms: u32,
    /// A member joined during the current delay, so the delay is extended.
    pub member_added: bool,
}

#[derive(Debug)]
pub(in crate::groups) struct ClassicGroup {
    pub id: GroupId,
    pub phase: Phase,
    pub generation: i32,
    pub protocol_type: Option<String>,
    pub protocol_name: Option<String>,
    pub leader: Option<MemberId>,
    pub members: BTreeMap<MemberId, Member>,
    pub static_members: BTreeMap<InstanceId, MemberId>,
    /// Member ids that were issued and have not joined yet, with their expiry time.
    pub pending_members: BTreeMap<MemberId, u64>,
    /// In PreparingRebalance: when the rebalance proceeds without the missing members.
    pub join_deadline: Option<u64>,
    /// Set in a PreparingRebalance that started from Empty.
    pub initial: Option<InitialDelay>,
    /// Members that got a JoinGroup response and have not sent SyncGroup.
    pub pending_sync: BTreeSet<MemberId>,
    /// When the members in `pending_sync` are removed.
    pub sync_deadline: Option<u64>,
    /// The proposal with this generation's assignments.
    pub assignment_in_flight: Option<ProposalId>,
}

impl ClassicGroup {
    pub fn new(id: GroupId) -> Self {
        Self {
            id,
            phase: Phase::Empty,
            generation: 0,
            protocol_type: None,
            protocol_name: None,
            leader: None,
            members: BTreeMap::new(),
            static_members: BTreeMap::new(),
            pending_members: BTreeMap::new(),
            join_deadline: None,
            initial: None,
            pending_sync: BTreeSet::new(),
            sync_deadline: None,
            assignment_in_flight: None,
        }
    }

    /// Frees the root nodes that emptied maps keep.
    pub fn shrink(&mut self) {
        if self.members.is_empty() {
            self.members.clear();
        }
        if self.static_members.is_empty() {
            self.static_members.clear();
        }
        if self.pending_members.is_empty() {
            self.pending_members.clear();
        }
        if self.pending_sync.is_empty() {
            self.pending_sync.clear();
        }
    }

    /// Loads a group from its last committed snapshot. Every session gets its full timeout.
    pub fn load(metadata: &GroupMetadata, context: &EventContext<'_>) -> Self {
        let mut group = Self::new(metadata.group.clone());
        group.generation = metadata.generation;
        group.protocol_type.clone_from(&metadata.protocol_type);
        group.protocol_name.clone_from(&metadata.protocol_name);
        group.leader.clone_from(&metadata.leader);
        group.phase = if metadata.members.is_empty() { Phase::Empty } else { Phase::Stable };
        for durable in &metadata.members {
            let mut member = Member::new(durable.clone(), false);
            member.renew(context);
            if let Some(instance) = &durable.instance_id {
                group.static_members.insert(instance.clone(), durable.member_id.clone());
            }
            group.members.insert(durable.member_id.clone(), member);
        }
        group
    }

    /// The snapshot to be replicated, with these assignments.
    pub fn snapshot(&self, assignment: impl Fn(&GroupMember) -> Bytes) -> GroupMetadata {
        let members =
            self.members.values().map(|m| GroupMember { assignment: assignment(&m.durable), ..m.durable.clone() });
        GroupMetadata {
            group: self.id.clone(),
            state: if self.members.is_empty() { GroupState::Empty } else { GroupState::Stable },
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol_name.clone(),
            leader: self.leader.clone(),
            members: members.collect(),
        }
    }

    pub fn is_leader(&self, member: &MemberId) -> bool {
        self.leader.as_ref() == Some(member)
    }

    /// Returns a member that is known to exist.
    pub fn member_mut(&mut self, id: &MemberId) -> &mut Member {
        self.members.get_mut(id).expect("the id was found among the members")
    }

    /// Checks that the ids identify a member. A replaced static member is fenced.
    pub fn check_member(&self, member: &MemberId, instance: Option<&InstanceId>) -> Result<(), GroupError> {
        match instance {
            None if self.members.contains_key(member) => Ok(()),
            None => Err(GroupError::UnknownMemberId),
            Some(instance) => match self.static_members.get(instance) {
                None => Err(GroupError::UnknownMemberId),
                Some(current) if current != member => Err(GroupError::FencedInstanceId),
                Some(_) => Ok(()),
            },
        }
    }

    pub fn add(&mut self, member: Member, protocol_type: String) {
        let id = member.durable.member_id.clone();
        if self.members.is_empty() {
            self.protocol_type = Some(protocol_type);
        }
        if let Some(initial) = &mut self.initial {
            initial.member_added = true;
        }
        if let Some(instance) = &member.durable.instance_id {
            self.static_members.insert(instance.clone(), id.clone());
        }
        self.leader.get_or_insert_with(|| id.clone());
        self.pending_members.remove(&id);
        self.members.insert(id, member);
    }

    /// Removes a member. Its parked requests fail with `UnknownMemberId`.
    pub fn remove(&mut self, context: &mut EventContext<'_>, id: &MemberId) {
        let Some(mut member) = self.members.remove(id) else { return };
        member.reject_all(context, GroupError::UnknownMemberId);
        if let Some(instance) = &member.durable.instance_id {
            self.static_members.remove(instance);
        }
        if self.is_leader(id) {
            self.leader = self.members.keys().next().cloned();
        }
        self.synced(id);
    }

    /// Gives a static member a new id and fences the old one.
    pub fn replace_static(&mut self, context: &mut EventContext<'_>, old: &MemberId, new: &MemberId) {
        let mut member = self.members.remove(old).expect("static members name members");
        member.reject_all(context, GroupError::FencedInstanceId);
        member.durable.member_id = new.clone();
        let instance = member.durable.instance_id.clone().expect("a static member has an instance id");
        self.static_members.insert(instance, new.clone());
        if self.is_leader(old) {
            self.leader = Some(new.clone());
        }
        if self.pending_sync.remove(old) {
            self.pending_sync.insert(new.clone());
        }
        self.members.insert(new.clone(), member);
    }

    /// Records that a member sent its SyncGroup, or never will.
    pub fn synced(&mut self, id: &MemberId) {
        self.pending_sync.remove(id);
        if self.pending_sync.is_empty() {
            self.sync_deadline = None;
        }
    }

    /// Whether these protocols are compatible with the current members.
    pub fn supports_protocols(&self, protocol_type: &str, protocols: &[MemberProtocol]) -> bool {
        if self.members.is_empty() {
            return !protocol_type.is_empty() && !protocols.is_empty();
        }
        let common = self.common_protocols();
        self.protocol_type.as_deref() == Some(protocol_type)
            && protocols.iter().any(|p| common.contains(p.name.as_str()))
    }

    /// The protocols that all members support. Visits each protocol of each member once, since both can be many.
    fn common_protocols(&self) -> BTreeSet<&str> {
        let mut members = self.members.values().map(Member::protocol_names);
        let Some(mut common) = members.next() else { return BTreeSet::new() };
        for names in members {
            common.retain(|name| names.contains(name));
        }
        common
    }

    /// The protocol with the most votes. Each member votes for its first protocol that all members support. Ties go to
    /// the first name.
    pub fn select_protocol(&self) -> Option<String> {
        let common = self.common_protocols();
        let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
        for member in self.members.values() {
            let favourite = member.durable.protocols.iter().find(|p| common.contains(p.name.as_str()));
            *votes.entry(&favourite.expect("members have a protocol in common").name).or_default() += 1;
        }
        let most = votes.values().max()?;
        votes.iter().find(|(_, count)| *count == most).map(|(name, _)| (*name).to_owned())
    }

    pub fn all_joined(&self) -> bool {
        self.pending_members.is_empty() && self.members.values().all(|m| m.join_waiter.is_some())
    }

    pub fn joined_count(&self) -> usize {
        self.members.values().filter(|m| m.join_waiter.is_some()).count()
    }

    pub fn rebalance_timeout_ms(&self) -> u32 {
        self.members.values().map(|m| m.durable.rebalance_timeout_ms).max().unwrap_or(0)
    }

    /// The JoinGroup response for this generation. The leader also gets the member list.
    pub fn join_reply(&self, member: &MemberId) -> JoinReply {
        JoinReply {
            member_id: member.clone(),
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol_name.clone(),
            leader: self.leader.clone().expect("a group with members has a leader"),
            skip_assignment: false,
            members: if self.is_leader(member) { self.joined_members() } else { Vec::new() },
        }
    }

    pub fn joined_members(&self) -> Vec<JoinedMember> {
        let protocol = self.protocol_name.as_deref().unwrap_or_default();
        let joined = self.members.values().map(|m| JoinedMember {
            member_id: m.durable.member_id.clone(),
            instance_id: m.durable.instance_id.clone(),
            metadata: m.metadata(protocol),
        });
        joined.collect()
    }

    pub fn sync_reply(&self, assignment: Bytes) -> SyncReply {
        SyncReply { protocol_type: self.protocol_type.clone(), protocol_name: self.protocol_name.clone(), assignment }
    }

    pub fn next_deadline(&self) -> Option<u64> {
        let sessions = self.members.values().filter_map(Member::session_deadline);
        let pending = self.pending_members.values().copied();
        sessions.chain(pending).chain(self.join_deadline).chain(self.sync_deadline).min()
    }
}
