//! Requests of the consumer protocol (KIP-848).

use duolog_coordinator::groups::{
    ConsumerGroupDescription, ConsumerHeartbeatReply, ConsumerHeartbeatRequest, Event, ReplyBody,
};
use duolog_record::group::{GroupId, MemberId};

use super::{GroupCoordinator, coordinator};
use crate::api::ItemResult;
use crate::error::BrokerError;

/// ConsumerGroupHeartbeat; returns when the state that the response shows is committed.
pub(crate) async fn consumer_heartbeat(
    service: &GroupCoordinator,
    request: ConsumerHeartbeatRequest,
) -> ItemResult<ConsumerHeartbeatReply> {
    let coordinator = coordinator(service, &request.group)?;
    // A join may upgrade a classic group, whose assignments name their topics.
    if request.member_epoch == 0 && service.metadata.is_behind(&service.metadata.catalog()) {
        return Err(BrokerError::CoordinatorLoading);
    }
    match coordinator.send_event(|reply_to| Event::ConsumerHeartbeat { reply_to, request }).await? {
        ReplyBody::ConsumerHeartbeat(result) => Ok(result?),
        other => unreachable!("expected a ConsumerGroupHeartbeat response, found {other:?}"),
    }
}

pub(crate) async fn describe_consumer_group(
    service: &GroupCoordinator,
    group: GroupId,
) -> ItemResult<Option<ConsumerGroupDescription>> {
    coordinator(service, &group)?.inspect(move |machine| machine.describe_consumer_group(&group)).await
}

pub(crate) async fn check_member_epoch(
    service: &GroupCoordinator,
    group: GroupId,
    member: MemberId,
    epoch: i32,
) -> ItemResult<()> {
    let coordinator = coordinator(service, &group)?;
    Ok(coordinator.inspect(move |machine| machine.check_member_epoch(&group, &member, epoch)).await??)
}
