//! Handling of committed and failed snapshots.

use std::collections::BTreeMap;

use bytes::Bytes;
use duolog_record::group::{InstanceId, MemberId};

use super::group::{ClassicGroup, Phase};
use crate::groups::error::{GroupError, JoinRejection};
use crate::groups::event::ProposalId;
use crate::groups::event_context::{EventContext, JoinReply};

impl ClassicGroup {
    /// Sends the committed assignments to the members, unless another rebalance has started.
    pub fn assignments_committed(
        &mut self,
        context: &mut EventContext<'_>,
        proposal: ProposalId,
        generation: i32,
        mut assignments: BTreeMap<MemberId, Bytes>,
    ) {
        if self.assignment_in_flight != Some(proposal) {
            return;
        }
        assert_eq!((self.phase, self.generation), (Phase::CompletingRebalance, generation), "a rebalance clears it");
        self.assignment_in_flight = None;
        self.phase = Phase::Stable;
        for id in self.members.keys().cloned().collect::<Vec<_>>() {
            let assignment = assignments.remove(&id).unwrap_or_default();
            let reply = self.sync_reply(assignment.clone());
            let member = self.member_mut(&id);
            member.durable.assignment = assignment;
            member.respond_to_sync(context, Ok(reply));
        }
    }

    /// Handles assignments that may never be committed. Parked requests fail and the group rebalances, so that the live
    /// and durable states agree in the next generation.
    pub fn assignments_failed(&mut self, context: &mut EventContext<'_>, proposal: ProposalId, error: GroupError) {
        if self.assignment_in_flight == Some(proposal) {
            self.reset_assignments(context, error);
            self.rebalance(context);
        }
    }

    /// The response to a static member whose new id is committed, unless that id has been replaced.
    pub fn static_rejoin_committed(&self, instance: &InstanceId, reply: JoinReply) -> Result<JoinReply, JoinRejection> {
        match self.check_member(&reply.member_id, Some(instance)) {
            Ok(()) => Ok(reply),
            Err(error) => Err(JoinRejection { error, member_id: Some(reply.member_id) }),
        }
    }
}
