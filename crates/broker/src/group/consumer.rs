//! Requests of the consumer protocol (KIP-848).

use duolog_leader::groups::{
    ConsumerGroupDescription, ConsumerHeartbeatReply, ConsumerHeartbeatRequest, Event, ReplyBody,
};
use duolog_record::group::{GroupId, MemberId};
use futures_util::future::BoxFuture;

use super::client_id_conflict::ConflictWait;
use super::{GroupCoordinator, coordinator};
use crate::error::{BrokerError, ItemResult};

impl GroupCoordinator {
    /// Joins, updates or leaves a group of the consumer protocol (KIP-848). Returns once the response's epoch and
    /// assignment are committed.
    pub async fn consumer_heartbeat(&self, request: ConsumerHeartbeatRequest) -> ItemResult<ConsumerHeartbeatReply> {
        let coordinator = coordinator(self, &request.group)?;
        // A join may upgrade a classic group, whose assignments name their topics.
        if request.member_epoch == 0 && self.metadata.is_behind(&self.metadata.catalog()) {
            return Err(BrokerError::CoordinatorLoading);
        }
        let mut conflict = ConflictWait::new();
        loop {
            let attempt = request.clone();
            match coordinator.send_event(|reply_to| Event::ConsumerHeartbeat { reply_to, request: attempt }).await? {
                ReplyBody::ConsumerHeartbeat(Ok(reply)) => return Ok(reply),
                ReplyBody::ConsumerHeartbeat(Err(error)) => conflict.on_error(&request.group, error).await?,
                other => unreachable!("expected a ConsumerGroupHeartbeat response, found {other:?}"),
            }
        }
    }

    /// Describes a group of the consumer protocol; `None` if there is none with this id.
    pub fn describe_consumer_group(
        &self,
        group: GroupId,
    ) -> BoxFuture<'_, ItemResult<Option<ConsumerGroupDescription>>> {
        Box::pin(async move {
            coordinator(self, &group)?.inspect(move |machine| machine.describe_consumer_group(&group)).await
        })
    }

    /// Checks the member that an OffsetFetch names. Only groups of the consumer protocol check it.
    ///
    /// # Errors
    /// `GroupError::UnknownMemberId`, `StaleMemberEpoch`, `IllegalGeneration`.
    pub async fn check_member_epoch(&self, group: GroupId, member: MemberId, epoch: i32) -> ItemResult<()> {
        let coordinator = coordinator(self, &group)?;
        Ok(coordinator.inspect(move |machine| machine.check_member_epoch(&group, &member, epoch)).await??)
    }
}
