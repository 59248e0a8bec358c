//! GetOffset: a group's committed offset for a queue, from any kind of client.
//!
//! A group with offsets only in the topic's other queues gets the first offset. Otherwise the client would apply its
//! own start position and skip the messages that a new queue has received.

use duolog_broker::Boundary;

use super::queue::Queue;
use crate::grpc::names;
use crate::grpc::protocol::error_codes::RequestError;
use crate::grpc::request_context::RequestContext;
use crate::grpc::routing::route::within_deadline;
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
    let of_queue = || server.broker.groups().fetch_at_coordinator(&own, Some(vec![queue.partition]));
    let mut offsets = within_deadline(&server, &context, of_queue).await?;
    if offsets.is_empty() {
        offsets =
            within_deadline(&server, &context, || server.broker.groups().fetch_at_coordinator(&own, None)).await?;
    }
    let offset = match offsets.iter().find(|(partition, _)| *partition == queue.partition) {
        Some((_, offset)) => *offset,
        None if offsets.iter().any(|(partition, _)| partition.topic == queue.topic.id) => {
            queue.boundary(&server, &context, Boundary::First).await?
        }
        None => {
            let reason =
                format!("group {group} has no committed offset for queue {} of topic {}", queue.id, queue.topic.name);
            return Err(RequestError::new(Code::OffsetNotFound, reason));
        }
    };
    Ok(GetOffsetResponse { status: None, offset: offset.0 })
}
