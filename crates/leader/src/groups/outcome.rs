//! Handling of failed proposals.

use super::error::GroupError;
use super::event::ProposalFailure;
use super::event_context::{EventContext, Purpose, Reply, ReplyBody};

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
        Purpose::ConsumerGroup { replies } => {
            for Reply { to, body } in replies {
                context.reply(to, body.rejected(error));
            }
        }
        Purpose::Offsets { reply_to, .. } => context.reply(reply_to, ReplyBody::CommitOffsets(Err(error))),
        Purpose::DeleteOffsets { reply_to, .. } => context.reply(reply_to, ReplyBody::DeleteOffsets(Err(error))),
    }
}
