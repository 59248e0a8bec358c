//! Endpoints for `duolog transaction`. They cover the half messages of the partitions that this node leads, and the
//! Kafka transactions that it coordinates. A transactional id may be any text, so it is sent as the request body.

use axum::extract::{Extension, Path, RawQuery};
use axum::http::StatusCode;
use duolog_broker::api::messages::{DeferredHandle, MessageApi, Resolution};
use duolog_broker::api::{TransactionApi, TransactionPhase, TransactionView};
use duolog_broker::{BrokerError, Transaction, TransactionState};
use duolog_cli::transaction_report::{
    KafkaTransaction, State as Fate, TransactionDetails, TransactionReport, TransactionRow,
};
use duolog_rocketmq::{parts_of, read_transaction_id, transaction_id};
use duolog_types::{AclOperation, Action, TransactionError, TransactionalId};

use super::access::Caller;
use super::{HttpError, NodeHandles};

/// Maximum transactions of each kind per response.
const LIMIT_MAX: usize = 10_000;

pub(super) async fn list(
    parts: NodeHandles,
    Extension(caller): Extension<Caller>,
    RawQuery(query): RawQuery,
) -> Result<String, HttpError> {
    let query = query.unwrap_or_default();
    let find = |name: &str| query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
    // `%` is the only character in topic names that needs escaping.
    let topic = find("topic").map(|topic| topic.replace("%25", "%"));
    if let Some(topic) = &topic {
        caller.authorize(Action::on_topic(AclOperation::Describe, topic))?;
    }
    let limit = match find("limit").map(str::parse::<usize>) {
        Some(Ok(limit)) => limit.min(LIMIT_MAX),
        Some(Err(_)) => return Err((StatusCode::BAD_REQUEST, "limit: expected a number\n".to_owned())),
        None => LIMIT_MAX,
    };
    let (node_id, nodes) = (parts.node_id, parts.nodes());
    // The commands use an empty list to discover the nodes.
    let views = if limit == 0 { Vec::new() } else { parts.broker.list_txns().await.map_err(http_error)? };
    let is_wanted = |view: &TransactionView| {
        matches!(view.phase, TransactionPhase::Ongoing | TransactionPhase::Prepare(_))
            && topic.as_ref().is_none_or(|topic| view.partitions.iter().any(|(name, _)| name == topic))
    };
    let kafka = views.into_iter().filter(is_wanted).take(limit).map(|view| kafka_row(view, &caller)).collect();
    let found =
        tokio::task::spawn_blocking(move || parts.broker.deferred().transactions(topic.as_deref(), limit, row)).await;
    let transactions = found.map_err(|error| (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")))?;
    let transactions = transactions.map_err(http_error)?.into_iter().filter(|row| caller.sees(&row.topic)).collect();
    Ok(json(&TransactionReport { node_id, nodes, kafka, transactions }))
}

pub(super) async fn describe(
    parts: NodeHandles,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Result<String, HttpError> {
    let (broker, handle) = (parts.broker.clone(), handle(&id)?);
    let found = tokio::task::spawn_blocking(move || broker.deferred().transaction(handle)).await;
    let found = found.map_err(|error| (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")))?;
    let found = found.map_err(http_error)?.ok_or_else(|| unknown(&id))?;
    caller.authorize(Action::on_topic(AclOperation::Read, &found.topic))?;
    let value = found.record.value.as_deref().unwrap_or_default();
    let message = parts_of(&found.record, found.handle.partition, false);
    Ok(json(&TransactionDetails {
        transaction: row(&found),
        keys: message.keys,
        tag: message.tag,
        born_host: message.born_host,
        properties: message.properties,
        body_bytes: value.len(),
        body: std::str::from_utf8(value).ok().map(str::to_owned),
    }))
}

pub(super) async fn commit(parts: NodeHandles, Path(id): Path<String>) -> Result<&'static str, HttpError> {
    end(&parts, &id, Resolution::Commit).await
}

pub(super) async fn rollback(parts: NodeHandles, Path(id): Path<String>) -> Result<&'static str, HttpError> {
    end(&parts, &id, Resolution::Rollback).await
}

async fn end(parts: &NodeHandles, id: &str, resolution: Resolution) -> Result<&'static str, HttpError> {
    parts.broker.end_transaction(handle(id)?, resolution).await.map_err(http_error)?;
    tracing::info!(transaction = id, ?resolution, "transaction resolved by operator");
    Ok("done\n")
}

pub(super) async fn describe_kafka(
    parts: NodeHandles,
    Extension(caller): Extension<Caller>,
    id: String,
) -> Result<String, HttpError> {
    let view = match parts.broker.describe_txn(TransactionalId(id)).await {
        Err(BrokerError::Transaction(TransactionError::NotFound)) => None,
        view => Some(view.map_err(http_error)?),
    };
    Ok(json(&view.map(|view| kafka_row(view, &caller))))
}

pub(super) async fn abort_kafka(parts: NodeHandles, id: String) -> Result<&'static str, HttpError> {
    match parts.broker.abort_transactional_id(TransactionalId(id.clone())).await {
        Err(BrokerError::Transaction(TransactionError::InvalidState)) => {
            Err((StatusCode::CONFLICT, format!("transactional id {id:?} has no ongoing transaction\n")))
        }
        aborted => aborted.map(|()| "done\n").map_err(http_error),
    }
}

fn kafka_row(mut view: TransactionView, caller: &Caller) -> KafkaTransaction {
    view.partitions.retain(|(topic, _)| caller.sees(topic));
    KafkaTransaction {
        id: view.producer.id.0,
        state: view.phase.name().to_owned(),
        producer_id: view.producer.identity.id.0,
        producer_epoch: view.producer.identity.epoch.0,
        timeout_ms: view.timeout_ms,
        started_ms: view.started.map(|started| started.0),
        partitions: view.partitions.into_iter().map(|(topic, partition)| format!("{topic}-{partition}")).collect(),
        groups: view.groups.into_iter().map(|group| group.0).collect(),
    }
}

fn json(report: &impl serde::Serialize) -> String {
    serde_json::to_string(report).expect("a report is plain data")
}

fn row(transaction: &Transaction) -> TransactionRow {
    let message = parts_of(&transaction.record, transaction.handle.partition, false);
    TransactionRow {
        id: transaction_id(&transaction.handle, &message.message_id),
        topic: transaction.topic.clone(),
        partition: transaction.handle.partition.partition,
        message_id: message.message_id,
        born_ms: message.born_ms,
        state: match transaction.state {
            TransactionState::Open { checks, next_check } => Fate::Open { checks, next_check_ms: next_check.0 },
            TransactionState::GivenUp { kept_until } => Fate::GivenUp { kept_until_ms: kept_until.0 },
            TransactionState::RolledBack { kept_until } => Fate::RolledBack { kept_until_ms: kept_until.0 },
        },
    }
}

fn handle(id: &str) -> Result<DeferredHandle, HttpError> {
    read_transaction_id(id).ok_or_else(|| (StatusCode::BAD_REQUEST, format!("{id:?} is not a valid transaction id\n")))
}

fn unknown(id: &str) -> HttpError {
    (StatusCode::NOT_FOUND, format!("transaction {id} not found: it is committed, has expired or never existed\n"))
}

fn http_error(error: BrokerError) -> HttpError {
    let status = match &error {
        BrokerError::NotLeader { .. } | BrokerError::NotCoordinator => StatusCode::MISDIRECTED_REQUEST,
        BrokerError::LeaderNotAvailable
        | BrokerError::CoordinatorLoading
        | BrokerError::CoordinatorNotAvailable
        | BrokerError::RequestTimedOut(_) => StatusCode::SERVICE_UNAVAILABLE,
        BrokerError::UnknownTopic(_) => StatusCode::NOT_FOUND,
        BrokerError::InvalidReceipt(_) => StatusCode::CONFLICT,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    };
    (status, format!("{error}\n"))
}
