//! GetOffset: a group's committed offset for a queue, from any kind of client.
//!
//! A group with offsets only in the topic's other queues gets the first offset. Otherwise the client would apply its
//! own start position and skip the messages that a new queue has received.

use duolog_broker::api::TopicRef;

use super::queue::Queue;
use crate::grpc::names;
use crate::grpc::protocol::error_codes::RequestError;
use crate::grpc::request_context::RequestContext;
use crate::grpc::routing::route::at_coordinator;
use crate::grpc::server_state::ServerState;
use crate::proto::{Code, GetOffsetRequest, GetOffsetResponse};

pub(crate) async fn handle(
    server: ServerState,
    context: RequestContext,
    request: GetOffsetRequest,
) -> Result<GetOffsetResponse, RequestError> {
    let group = names::group(request.group.as_ref())?;
    let own = server.broker.metadata().member_group(&group, &context.client_id);
    let queue = Queue::find(&server, request.message_queue.as_ref())?;
    let partitions = || Some(vec![(TopicRef::Id(queue.topic.id), queue.id)]);
    let serve_locally = || async {
        let found = server.broker.groups().fetch_offsets(own.clone(), partitions()).await?;
        let offset = match found.into_iter().find_map(|offset| offset.committed) {
            Some(committed) => Some(committed.offset),
            None => server.broker.pop().missed_from(&own, queue.partition).await?,
        };
        match offset {
            Some(offset) => Ok(GetOffsetResponse { status: None, offset: offset.0 }),
            None => Err(RequestError::new(
                Code::OffsetNotFound,
                format!("group {group} has no committed offset for queue {} of topic {}", queue.id, queue.topic.name),
            )),
        }
    };
    at_coordinator(&server, &context, &own.0, request, serve_locally).await
}
