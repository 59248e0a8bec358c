//! AckMessage: acknowledges messages. The entries may belong to partitions with different leaders.

use duolog_broker::api::handles;
use duolog_broker::api::messages::ReceiptHandle;
use duolog_types::NodeId;

use crate::grpc::names;
use crate::grpc::protocol::error_codes::{RequestError, ok, overall};
use crate::grpc::request_context::RequestContext;
use crate::grpc::routing::forward;
use crate::grpc::routing::route::scatter;
use crate::grpc::server_state::ServerState;
use crate::proto::{
    AckMessageEntry, AckMessageRequest, AckMessageResponse, AckMessageResultEntry, Code, Resource, Status,
};

pub(crate) async fn handle(
    server: ServerState,
    context: RequestContext,
    request: AckMessageRequest,
) -> Result<AckMessageResponse, RequestError> {
    let consumer = names::consumer(request.group.as_ref(), &context)?;
    if request.entries.is_empty() {
        return Err(RequestError::new(Code::BadRequest, "the request has no entries"));
    }
    let mut statuses: Vec<Option<Status>> = vec![None; request.entries.len()];
    let mut items = Vec::new();
    let mut indexes = Vec::new();
    for (index, entry) in request.entries.iter().enumerate() {
        match handles::read_receipt(&entry.receipt_handle) {
            Ok(receipt) => {
                items.push((receipt.partition, (receipt, index)));
                indexes.push(index);
            }
            Err(error) => statuses[index] = Some(RequestError::from(error).status()),
        }
    }
    let deadline = context.deadline(server.retry());
    let serve_locally = |items: Vec<(ReceiptHandle, usize)>| {
        let receipts = items.into_iter().map(|(receipt, _)| receipt).collect();
        let acknowledged = server.broker.pop().acknowledge(consumer.clone(), receipts);
        async { acknowledged.await.into_iter().map(|result| result.map_err(RequestError::from)).collect() }
    };
    let serve_remotely = |node, items: Vec<(ReceiptHandle, usize)>| {
        let entries: Vec<AckMessageEntry> =
            items.into_iter().map(|(_, index)| request.entries[index].clone()).collect();
        forward(&server, &context, node, deadline, request.group.clone(), request.topic.clone(), entries)
    };
    let results = scatter(&server, &context, deadline, &items, serve_locally, serve_remotely).await;
    for (index, result) in indexes.into_iter().zip(results) {
        statuses[index] = Some(result.map_or_else(|rejection| rejection.about_receipt().status(), |()| ok()));
    }
    let status = overall(statuses.iter().map(Option::as_ref));
    let entry = |(entry, status): (AckMessageEntry, Option<Status>)| AckMessageResultEntry {
        message_id: entry.message_id,
        receipt_handle: entry.receipt_handle,
        status,
    };
    let entries = request.entries.into_iter().zip(statuses).map(entry).collect();
    Ok(AckMessageResponse { status: Some(status), entries })
}

async fn forward(
    server: &ServerState,
    context: &RequestContext,
    node: NodeId,
    deadline: tokio::time::Instant,
    group: Option<Resource>,
    topic: Option<Resource>,
    entries: Vec<AckMessageEntry>,
) -> Vec<Result<(), RequestError>> {
    let count = entries.len();
    let request = AckMessageRequest { group, topic, entries };
    match forward::unary(server, node, context, request, deadline).await {
        Ok(response) if response.entries.len() == count => {
            response.entries.into_iter().map(|entry| result_of(entry.status)).collect()
        }
        Ok(response) => vec![result_of(response.status); count],
        Err(rejection) => vec![Err(rejection); count],
    }
}

fn result_of(status: Option<Status>) -> Result<(), RequestError> {
    let status = status.unwrap_or_default();
    match status.code() {
        Code::Ok => Ok(()),
        code => Err(RequestError::Own(code, status.message)),
    }
}
