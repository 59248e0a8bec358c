//! The requests between coordinators and participants. Each goes to the leader of a broker group, on any node, and may
//! be repeated or arrive late.

use std::sync::Arc;
use std::time::Duration;

use duolog_replication::Call;
use duolog_state::codec::{self, Versioned};
use duolog_state::command::TransactionAction;
use duolog_types::{
    BrokerGroupId, LeaderEpoch, TopicPartition, TransactionError, TransactionMarker, TransactionNumber, TransactionalId,
};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::{TransactionService, coordinator, markers};
use crate::api::ItemResult;
use crate::clock::POLL_INTERVAL;
use crate::error::BrokerError;

/// How long a caller retries, and how long a request is served. It spans a leader election.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum requests in service; further ones wait in the queue.
const CALLS_MAX: usize = 16_384;

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Request {
    /// To a coordinator: runs an action on a transactional id.
    Update(TransactionalId, TransactionAction),
    /// To a partition leader: writes a marker to each partition.
    WriteMarkers { marker: TransactionMarker, coordinator_epoch: LeaderEpoch, partitions: Vec<TopicPartition> },
}

/// The transaction that the request applied to.
#[derive(Debug, Serialize, Deserialize)]
struct Response(Result<TransactionNumber, TransactionError>);

impl Versioned for Request {
    const NAME: &'static str = "transaction request";
    const VERSION: u8 = 1;
}

impl Versioned for Response {
    const NAME: &'static str = "transaction response";
    const VERSION: u8 = 1;
}

/// Runs an action on a transactional id, wherever its coordinator is. Returns the current transaction.
pub(super) async fn update(
    service: &TransactionService,
    id: TransactionalId,
    action: TransactionAction,
) -> ItemResult<TransactionNumber> {
    let group = service.shard(&id)?.replica.id();
    call(service, group, &Request::Update(id, action)).await
}

/// Sends a request to the leader of a broker group, and retries until one serves it.
///
/// # Errors
/// `Transaction`; `CoordinatorNotAvailable` after [`CALL_TIMEOUT`].
pub(super) async fn call(
    service: &TransactionService,
    group: BrokerGroupId,
    request: &Request,
) -> ItemResult<TransactionNumber> {
    let payload = bytes::Bytes::from(codec::encode(request));
    let attempts = async {
        loop {
            let response = service.replicas.cluster.call(group, payload.clone()).await;
            match response.and_then(|response| codec::decode(&response).ok()) {
                Some(Response(result)) => return result,
                None => sleep(POLL_INTERVAL).await,
            }
        }
    };
    Ok(timeout(CALL_TIMEOUT, attempts).await.map_err(|_| BrokerError::CoordinatorNotAvailable)??)
}

/// Serves the requests to this node until it stops.
pub(crate) async fn serve(service: Arc<TransactionService>, mut calls: mpsc::Receiver<Call>) {
    let mut in_service = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some(_) = in_service.next() => {}
            call = calls.recv(), if in_service.len() < CALLS_MAX => match call {
                Some(call) => in_service.push(timeout(CALL_TIMEOUT, respond(&service, call))),
                None => return,
            },
        }
    }
}

/// Without a response, the caller retries with the broker group's current leader.
async fn respond(service: &TransactionService, Call { group, payload, reply }: Call) {
    let result = match codec::decode(&payload) {
        Ok(Request::Update(id, action)) => coordinator::update(service, id, action).await.map(|(_, number)| number),
        Ok(Request::WriteMarkers { marker, coordinator_epoch, partitions }) => {
            markers::append(service, group, marker, coordinator_epoch, partitions).await.map(|()| marker.number)
        }
        Err(error) => return tracing::error!(broker_group = %group, %error, "failed to decode another node's request"),
    };
    let response = match result {
        Ok(number) => Response(Ok(number)),
        Err(BrokerError::Transaction(error)) => Response(Err(error)),
        Err(error) => return tracing::debug!(broker_group = %group, %error, "failed to serve a transaction request"),
    };
    // The caller may have given up.
    let _ = reply.send(codec::encode(&response).into());
}
