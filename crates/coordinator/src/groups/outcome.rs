//! Handling of committed and failed proposals.

use std::collections::BTreeMap;

use bytes::Bytes;
use duolog_record::group::{InstanceId, MemberId};

use super::error::{GroupError, JoinRejection};
use super::event::{ProposalFailure, ProposalId};
use super::event_context::{EventContext, JoinReply, Purpose, ReplyBody};
use super::group::{Group, Phase};

impl Group {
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

/// The error for a request whose proposal failed.
pub(super) fn error_of(reason: ProposalFailure, purpose: &Purpose) -> GroupError {
    match (reason, purpose) {
        (ProposalFailure::NotLeader, _) => GroupError::NotCoordinator,
        // The client retries, and the transaction coordinator then rejects it.
        (ProposalFailure::Unknown | ProposalFailure::TransactionEnded, _) => GroupError::CoordinatorNotAvailable,
        (ProposalFailure::TooLarge, Purpose::Offsets { .. } | Purpose::DeleteOffsets { .. }) => {
            GroupError::InvalidCommitOffsetSize
        }
        (ProposalFailure::TooLarge, _) => GroupError::UnknownServerError,
    }
}

/// Fails the proposal's request, if there is one.
pub(super) fn reject(context: &mut EventContext<'_>, purpose: Purpose, error: GroupError) {
    match purpose {
        Purpose::Assignment { .. } | Purpose::Emptied | Purpose::Expired | Purpose::Delete { reply_to: None } => {}
        // The new id is already in effect here, so the member's next JoinGroup replaces it again.
        Purpose::StaticRejoin { reply_to, .. } => context.reject_join(reply_to, error, None),
        Purpose::Delete { reply_to: Some(reply_to) } => context.reply(reply_to, ReplyBody::Delete(Err(error))),
        Purpose::Offsets { reply_to, .. } => context.reply(reply_to, ReplyBody::CommitOffsets(Err(error))),
        Purpose::DeleteOffsets { reply_to, .. } => context.reply(reply_to, ReplyBody::DeleteOffsets(Err(error))),
    }
}
