//! QueryOffset: a queue's first offset, its end offset, or the first offset at or after a timestamp.

use duolog_broker::api::messages::MessageApi;
use duolog_broker::api::{EpochCheck, OffsetQuery, TopicRef};

use super::queue::Queue;
use crate::common::error_codes::Refusal;
use crate::common::time::from_timestamp;
use crate::grpc::request_context::Caller;
use crate::grpc::route::at_leader;
use crate::grpc::server_state::Context;
use crate::proto::{Code, QueryOffsetPolicy, QueryOffsetRequest, QueryOffsetResponse};

pub(crate) async fn handle<B: MessageApi>(
    context: Context<B>,
    caller: Caller,
    request: QueryOffsetRequest,
) -> Result<QueryOffsetResponse, Refusal> {
    let queue = Queue::find(&context, request.message_queue.as_ref())?;
    let query = query(&request)?;
    let list = |query| {
        let topic = TopicRef::Id(queue.topic.id);
        context.broker.list_offset(topic, queue.id, query, EpochCheck::default())
    };
    let here = || async {
        let mut found = list(query).await?;
        if found.offset.0 < 0 {
            // No message is that recent. Return the end offset, as RocketMQ does.
            found = list(OffsetQuery::Latest).await?;
        }
        Ok(QueryOffsetResponse { status: None, offset: found.offset.0 })
    };
    at_leader(&context, &caller, queue.partition, request, here).await
}

fn query(request: &QueryOffsetRequest) -> Result<OffsetQuery, Refusal> {
    match request.query_offset_policy() {
        QueryOffsetPolicy::Beginning => Ok(OffsetQuery::Earliest),
        QueryOffsetPolicy::End => Ok(OffsetQuery::Latest),
        QueryOffsetPolicy::Timestamp => {
            let time = request.timestamp.as_ref().map(from_timestamp);
            let time = time.ok_or_else(|| Refusal::new(Code::BadRequest, "the request has no timestamp"))?;
            Ok(OffsetQuery::AtOrAfter(time))
        }
    }
}
