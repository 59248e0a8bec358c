//! GetOffset: a group's committed offset for a queue, from any kind of client.
//!
//! A group with offsets only in the topic's other queues gets the first offset. Otherwise the client would apply its
//! own start position and skip the messages that a new queue has received.

use duolog_broker::api::TopicRef;
use duolog_broker::api::messages::MessageApi;

use super::queue::Queue;
use crate::common::error_codes::Refusal;
use crate::grpc::names;
use crate::grpc::request_context::Caller;
use crate::grpc::route::at_coordinator;
use crate::grpc::server_state::Context;
use crate::proto::{Code, GetOffsetRequest, GetOffsetResponse};

pub(crate) async fn handle<B: MessageApi>(
    context: Context<B>,
    caller: Caller,
    request: GetOffsetRequest,
) -> Result<GetOffsetResponse, Refusal> {
    let group = names::group(request.group.as_ref())?;
    let own = context.broker.member_group(&group, &caller.client_id);
    let queue = Queue::find(&context, request.message_queue.as_ref())?;
    let wanted = || Some(vec![(TopicRef::Id(queue.topic.id), queue.id)]);
    let here = || async {
        let found = context.broker.fetch_offsets(own.clone(), wanted()).await?;
        let offset = match found.into_iter().find_map(|offset| offset.committed) {
            Some(committed) => Some(committed.offset),
            None => context.broker.missed_from(own.clone(), queue.partition).await?,
        };
        match offset {
            Some(offset) => Ok(GetOffsetResponse { status: None, offset: offset.0 }),
            None => Err(Refusal::new(
                Code::OffsetNotFound,
                format!("group {group} has no committed offset for queue {} of topic {}", queue.id, queue.topic.name),
            )),
        }
    };
    at_coordinator(&context, &caller, &own.0, request, here).await
}
