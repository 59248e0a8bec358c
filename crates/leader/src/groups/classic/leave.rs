//! LeaveGroup.

use super::group::{ClassicGroup, Phase};
use crate::groups::error::GroupError;
use crate::groups::event::{LeavingMember, RequestId};
use crate::groups::event_context::{EventContext, ReplyBody};

impl ClassicGroup {
    pub fn leave(&mut self, context: &mut EventContext<'_>, reply_to: RequestId, members: &[LeavingMember]) {
        if self.phase == Phase::Dead {
            return context.reply(reply_to, ReplyBody::Leave(Err(GroupError::CoordinatorNotAvailable)));
        }
        let (members_before, pending_before) = self.counts();
        let results: Vec<_> = members.iter().map(|member| self.leave_one(context, member)).collect();
        context.reply(reply_to, ReplyBody::Leave(Ok(results)));
        self.handle_removals(context, members_before, pending_before);
    }

    fn leave_one(&mut self, context: &mut EventContext<'_>, leaving: &LeavingMember) -> Result<(), GroupError> {
        let id = match (&leaving.member_id, &leaving.instance_id) {
            (Some(id), _) if self.pending_members.remove(id).is_some() => return Ok(()),
            (Some(id), instance) => {
                self.check_member(id, instance.as_ref())?;
                id.clone()
            }
            // An administrator identifies a static member by its instance id alone.
            (None, Some(instance)) => self.static_members.get(instance).cloned().ok_or(GroupError::UnknownMemberId)?,
            (None, None) => return Err(GroupError::UnknownMemberId),
        };
        self.remove(context, &id);
        Ok(())
    }

    /// The numbers of members and of pending member ids.
    pub fn counts(&self) -> (usize, usize) {
        (self.members.len(), self.pending_members.len())
    }

    /// Reacts to removals since the counts were taken. Losing a member starts or advances a rebalance. Losing a pending
    /// id only advances a running rebalance, because no assignment depends on it.
    pub fn handle_removals(&mut self, context: &mut EventContext<'_>, members_before: usize, pending_before: usize) {
        if self.members.len() < members_before && self.phase != Phase::Empty {
            self.rebalance(context);
        } else if self.pending_members.len() < pending_before {
            self.complete_if_all_joined(context);
        }
    }
}
