//! The join phase of a rebalance, from its trigger to the JoinGroup responses of the next generation.

use duolog_record::group::{GroupRecord, MemberId};

use super::group::{ClassicGroup, InitialDelay, Phase};
use crate::groups::error::GroupError;
use crate::groups::event_context::{EventContext, GroupChange, Purpose};

impl ClassicGroup {
    /// Starts a rebalance, or advances the running one.
    pub fn rebalance(&mut self, context: &mut EventContext<'_>) {
        match self.phase {
            Phase::Empty | Phase::CompletingRebalance | Phase::Stable => self.prepare(context),
            Phase::PreparingRebalance => self.complete_if_all_joined(context),
            Phase::Dead => {}
        }
    }

    fn prepare(&mut self, context: &mut EventContext<'_>) {
        // After a stable generation the members keep their assignments until they get new ones.
        if self.phase == Phase::CompletingRebalance {
            self.reset_assignments(context, GroupError::RebalanceInProgress);
        }
        self.pending_sync.clear();
        self.sync_deadline = None;
        let first = self.phase == Phase::Empty;
        self.phase = Phase::PreparingRebalance;
        let delay_ms = context.config.initial_rebalance_delay_ms;
        if first && delay_ms > 0 {
            let remaining_ms = self.rebalance_timeout_ms().saturating_sub(delay_ms);
            self.initial = Some(InitialDelay { delay_ms, remaining_ms, member_added: false });
            self.join_deadline = Some(context.deadline(delay_ms));
        } else {
            self.complete_if_all_joined(context);
        }
    }

    /// Clears the assignments. Parked SyncGroup requests fail with `error`.
    pub fn reset_assignments(&mut self, context: &mut EventContext<'_>, error: GroupError) {
        self.assignment_in_flight = None;
        for member in self.members.values_mut() {
            member.durable.assignment.clear();
            member.respond_to_sync(context, Err(error));
        }
    }

    /// Completes the join phase once all members have joined. The initial delay is never cut short.
    pub fn complete_if_all_joined(&mut self, context: &mut EventContext<'_>) {
        if self.phase != Phase::PreparingRebalance || self.initial.is_some() {
            return;
        }
        if self.all_joined() {
            self.complete_join(context);
        } else if self.join_deadline.is_none() {
            self.join_deadline = Some(context.deadline(self.rebalance_timeout_ms()));
        }
    }

    /// At the join deadline, extends the initial delay or proceeds without the missing members.
    pub fn join_deadline_passed(&mut self, context: &mut EventContext<'_>) {
        if let Some(initial) = &mut self.initial
            && initial.member_added
            && initial.remaining_ms > 0
        {
            let ran_ms = initial.delay_ms;
            initial.member_added = false;
            initial.delay_ms = context.config.initial_rebalance_delay_ms.min(initial.remaining_ms);
            initial.remaining_ms = initial.remaining_ms.saturating_sub(ran_ms);
            self.join_deadline = Some(context.deadline(initial.delay_ms));
            return;
        }
        self.complete_join(context);
    }

    fn complete_join(&mut self, context: &mut EventContext<'_>) {
        self.initial = None;
        self.join_deadline = None;
        let missing: Vec<MemberId> = self
            .members
            .values()
            .filter(|m| m.join_waiter.is_none() && m.durable.instance_id.is_none())
            .map(|m| m.durable.member_id.clone())
            .collect();
        for id in &missing {
            self.remove(context, id);
        }
        if self.members.is_empty() {
            self.become_empty(context);
        } else if self.elect_joined_leader() {
            self.next_generation(context);
        } else {
            // Only static members are left and none has rejoined. Wait until they rejoin or their sessions expire.
            self.join_deadline = Some(context.deadline(self.rebalance_timeout_ms().max(1)));
        }
    }

    /// Elects a joined member if the leader has not joined. Returns whether the group has a joined leader.
    fn elect_joined_leader(&mut self) -> bool {
        let has_joined = |id: &MemberId| self.members[id].join_waiter.is_some();
        if self.leader.as_ref().is_some_and(has_joined) {
            return true;
        }
        let joined = self.members.values().find(|m| m.join_waiter.is_some());
        let elected = joined.map(|m| m.durable.member_id.clone());
        let found = elected.is_some();
        if found {
            self.leader = elected;
        }
        found
    }

    fn become_empty(&mut self, context: &mut EventContext<'_>) {
        self.advance_generation();
        self.phase = Phase::Empty;
        self.protocol_name = None;
        let snapshot = self.snapshot(|m| m.assignment.clone());
        context.propose(&self.id, GroupChange::Group(GroupRecord::Snapshot(snapshot)), Purpose::Emptied);
    }

    fn next_generation(&mut self, context: &mut EventContext<'_>) {
        self.advance_generation();
        self.phase = Phase::CompletingRebalance;
        self.protocol_name = self.select_protocol();
        self.pending_sync = self.members.keys().cloned().collect();
        self.sync_deadline = Some(context.deadline(self.rebalance_timeout_ms()));
        for id in self.pending_sync.clone() {
            let reply = self.join_reply(&id);
            let member = self.member_mut(&id);
            member.respond_to_join(context, reply);
            member.renew(context);
        }
    }

    fn advance_generation(&mut self) {
        self.generation = self.generation.checked_add(1).expect("no group lives through 2^31 rebalances");
    }
}
