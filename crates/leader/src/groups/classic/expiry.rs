//! Timeouts of sessions, pending member ids and rebalances.

use duolog_record::group::MemberId;

use super::group::{ClassicGroup, Phase};
use crate::groups::event_context::EventContext;

impl ClassicGroup {
    /// Processes all due deadlines. Afterwards the next deadline is after `context.now`, or the group is due again
    /// immediately.
    pub fn expire(&mut self, context: &mut EventContext<'_>) {
        let (members_before, pending_before) = self.counts();
        self.pending_members.retain(|_, deadline| *deadline > context.now);
        self.expire_sessions(context);
        self.expire_sync(context);
        self.handle_removals(context, members_before, pending_before);
        if self.join_deadline.is_some_and(|deadline| deadline <= context.now) {
            self.join_deadline_passed(context);
        }
    }

    fn expire_sessions(&mut self, context: &mut EventContext<'_>) {
        let ended = |deadline: Option<u64>| deadline.is_some_and(|deadline| deadline <= context.now);
        let expired: Vec<MemberId> =
            self.members.iter().filter(|(_, m)| ended(m.session_deadline())).map(|(id, _)| id.clone()).collect();
        for id in &expired {
            self.remove(context, id);
        }
    }

    /// Removes members that got a JoinGroup response but sent no SyncGroup within the rebalance timeout.
    fn expire_sync(&mut self, context: &mut EventContext<'_>) {
        if self.sync_deadline.is_none_or(|deadline| deadline > context.now) {
            return;
        }
        self.sync_deadline = None;
        if matches!(self.phase, Phase::CompletingRebalance | Phase::Stable) {
            for id in std::mem::take(&mut self.pending_sync) {
                self.remove(context, &id);
            }
        }
    }
}
