//! QueryOffset: a queue's first offset, its end offset, or the first offset at or after a store time.
//!
//! The end is the last stable offset, so that a consumer that starts there gets all records of open Kafka transactions.

use duolog_broker::api::{EpochCheck, OffsetQuery, TopicRef};

use super::queue::Queue;
use crate::grpc::protocol::error_codes::RequestError;
use crate::grpc::protocol::time::from_timestamp;
use crate::grpc::request_context::RequestContext;
use crate::grpc::routing::route::at_leader;
use crate::grpc::server_state::ServerState;
use crate::proto::{Code, QueryOffsetPolicy, QueryOffsetRequest, QueryOffsetResponse};

pub(crate) async fn handle(
    server: ServerState,
    context: RequestContext,
    request: QueryOffsetRequest,
) -> Result<QueryOffsetResponse, RequestError> {
    let queue = Queue::find(&server, request.message_queue.as_ref())?;
    let query = query(&request)?;
    let serve_locally = || async {
        let topic = TopicRef::Id(queue.topic.id);
        let found = server.broker.partitions().list_offset(topic, queue.id, query, EpochCheck::default()).await?;
        Ok(QueryOffsetResponse { status: None, offset: found.offset.0 })
    };
    at_leader(&server, &context, queue.partition, request, serve_locally).await
}

fn query(request: &QueryOffsetRequest) -> Result<OffsetQuery, RequestError> {
    match request.query_offset_policy() {
        QueryOffsetPolicy::Beginning => Ok(OffsetQuery::Earliest),
        QueryOffsetPolicy::End => Ok(OffsetQuery::LastStable),
        QueryOffsetPolicy::Timestamp => {
            let time = request.timestamp.as_ref().map(from_timestamp);
            let time = time.ok_or_else(|| RequestError::new(Code::BadRequest, "the request has no timestamp"))?;
            Ok(OffsetQuery::ArrivedSince(time))
        }
    }
}
