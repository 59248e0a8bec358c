//! Heartbeat.

use super::group::{ClassicGroup, Phase};
use crate::groups::error::GroupError;
use crate::groups::event::{HeartbeatRequest, RequestId};
use crate::groups::event_context::{EventContext, ReplyBody};

impl ClassicGroup {
    pub fn heartbeat(&mut self, context: &mut EventContext<'_>, reply_to: RequestId, request: &HeartbeatRequest) {
        let result = self.beat(context, request);
        context.reply(reply_to, ReplyBody::Heartbeat(result));
    }

    fn beat(&mut self, context: &EventContext<'_>, request: &HeartbeatRequest) -> Result<(), GroupError> {
        if self.phase == Phase::Dead {
            return Err(GroupError::CoordinatorNotAvailable);
        }
        self.check_member(&request.member_id, request.instance_id.as_ref())?;
        if request.generation != self.generation {
            return Err(GroupError::IllegalGeneration);
        }
        match self.phase {
            Phase::Empty | Phase::Dead => Err(GroupError::UnknownMemberId),
            Phase::PreparingRebalance => {
                self.member_mut(&request.member_id).renew(context);
                Err(GroupError::RebalanceInProgress)
            }
            Phase::CompletingRebalance | Phase::Stable => {
                self.member_mut(&request.member_id).renew(context);
                Ok(())
            }
        }
    }
}
