//! UpdateOffset: commits a group's offset for a queue. The group's Kafka consumers and other RocketMQ consumers resume
//! from it too. A pending reset stays.

use duolog_broker::BrokerError;
use duolog_broker::api::{OffsetCommits, PartitionOffset, TopicRef};
use duolog_record::group::CommittedOffset;
use duolog_types::Offset;

use super::queue::Queue;
use crate::grpc::names;
use crate::grpc::protocol::error_codes::RequestError;
use crate::grpc::request_context::RequestContext;
use crate::grpc::routing::route::at_coordinator;
use crate::grpc::server_state::ServerState;
use crate::proto::{Code, UpdateOffsetRequest, UpdateOffsetResponse};

pub(crate) async fn handle(
    server: ServerState,
    context: RequestContext,
    request: UpdateOffsetRequest,
) -> Result<UpdateOffsetResponse, RequestError> {
    let group = names::group(request.group.as_ref())?;
    let group = server.broker.metadata().member_group(&group, &context.client_id);
    let queue = Queue::find(&server, request.message_queue.as_ref())?;
    if request.offset < 0 {
        let reason = format!("offset {}: expected 0 or greater", request.offset);
        return Err(RequestError::new(Code::IllegalOffset, reason));
    }
    let commit = || OffsetCommits {
        retention_ms: None,
        group: group.clone(),
        member_id: None,
        instance_id: None,
        generation: -1,
        supports_member_epochs: false,
        partitions: vec![PartitionOffset {
            topic: TopicRef::Id(queue.topic.id),
            partition: queue.id,
            offset: Offset(request.offset),
            leader_epoch: None,
            metadata: CommittedOffset::PULL_METADATA.to_owned(),
        }],
    };
    let serve_locally = || async {
        let committed = server.broker.groups().commit_offsets(commit()).await.pop();
        committed.unwrap_or(Err(BrokerError::LeaderNotAvailable))?;
        Ok(UpdateOffsetResponse::default())
    };
    at_coordinator(&server, &context, &group.0, request.clone(), serve_locally).await
}
