//! QueryOffset: a queue's first offset, its end offset, or the first offset at or after a timestamp.
//!
//! The end is the last stable offset, so that a consumer that starts there gets all records of open Kafka transactions.

use duolog_broker::Boundary;

use super::queue::Queue;
use crate::grpc::protocol::error_codes::RequestError;
use crate::grpc::protocol::time::from_timestamp;
use crate::grpc::request_context::RequestContext;
use crate::grpc::server_state::ServerState;
use crate::proto::{Code, QueryOffsetPolicy, QueryOffsetRequest, QueryOffsetResponse};

pub(crate) async fn handle(
    server: ServerState,
    context: RequestContext,
    request: QueryOffsetRequest,
) -> Result<QueryOffsetResponse, RequestError> {
    let queue = Queue::find(&server, request.message_queue.as_ref())?;
    let boundary = match (request.query_offset_policy(), &request.timestamp) {
        (QueryOffsetPolicy::Beginning, _) => Boundary::First,
        (QueryOffsetPolicy::End, _) => Boundary::End,
        (QueryOffsetPolicy::Timestamp, Some(time)) => Boundary::AtOrAfter(from_timestamp(time)),
        (QueryOffsetPolicy::Timestamp, None) => {
            return Err(RequestError::new(Code::BadRequest, "the request has no timestamp"));
        }
    };
    Ok(QueryOffsetResponse { status: None, offset: queue.boundary(&server, &context, boundary).await?.0 })
}
