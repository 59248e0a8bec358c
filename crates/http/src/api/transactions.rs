//! Kafka transactions, half messages and delayed messages.

use std::collections::BTreeMap;

use axum::response::NoContent;
use duolog_admin_api::{
    DelayedMessage, DelayedMessages, HalfMessage, HalfMessageDetails, HalfMessageState, KafkaTransaction, ListQuery,
    Payload, Transactions,
};
use duolog_broker::admin::Selection;
use duolog_broker::admin::deferred::{self, DelayedSummary, HalfSummary, ListDelayed, ListHalf};
use duolog_broker::admin::health::named;
use duolog_broker::admin::transactions::{self, ListTransactions};
use duolog_broker::api::handles::{read_deferred, write_deferred};
use duolog_broker::api::messages::{DeferredHandle, MessageFields, Resolution};
use duolog_broker::api::{TopicRef, TransactionView};
use duolog_broker::{BrokerError, Gathered, TransactionState};
use duolog_types::AclOperation::{Alter, Describe, Read};
use duolog_types::{AclResourceType, Action, NodeId, TimestampMs, TransactionError, TransactionalId};

use crate::NodeHandles;
use crate::access::Caller;
use crate::error::{ApiError, ApiResult};
use crate::extract::{Json, Name, Path, Query};
use crate::routes::{Permission, Routes, route};

const LIMIT_DEFAULT: u32 = 200;
const LIMIT_MAX: u32 = 10_000;

pub(super) fn add(routes: &mut Routes) {
    routes.api(Permission::Cluster(Describe), route!(list));
    routes.api(Permission::InHandler("DESCRIBE on the transactional id"), route!(describe_kafka));
    routes.api(Permission::Cluster(Alter), route!(abort_kafka));
    routes.api(Permission::Cluster(Describe), route!(describe_half));
    routes.api(Permission::Cluster(Alter), route!(commit));
    routes.api(Permission::Cluster(Alter), route!(roll_back));
    routes.api(Permission::Cluster(Alter), route!(resume));
    routes.api(Permission::Cluster(Describe), route!(list_delayed));
}

/// Checks a query.
fn selection(node: &NodeHandles, caller: &Caller, ListQuery { topic, limit }: ListQuery) -> ApiResult<Selection> {
    if let Some(topic) = &topic {
        caller.authorize(Action::on_topic(Describe, topic))?;
        node.broker.metadata().topic_head(&TopicRef::Name(topic.clone()))?;
    }
    Ok(Selection { topic, limit: limit.unwrap_or(LIMIT_DEFAULT).min(LIMIT_MAX) as usize })
}

/// The first rows of all nodes that the caller may see, and whether there may be more.
fn first<S, T, K: Ord>(
    selection: &Selection,
    responses: BTreeMap<NodeId, Vec<S>>,
    to_row: fn(S) -> T,
    is_visible: impl Fn(&T) -> bool,
    order: impl Fn(&T) -> K,
) -> (Vec<T>, bool) {
    let mut rows: Vec<T> = responses.into_values().flatten().map(to_row).collect();
    let is_truncated = rows.len() >= selection.limit;
    rows.retain(is_visible);
    rows.sort_by_key(order);
    rows.truncate(selection.limit);
    (rows, is_truncated)
}

/// Adds the broker groups whose rows no node could list.
fn with_leaderless(node: &NodeHandles, mut warnings: Vec<String>) -> Vec<String> {
    let groups = node.broker.replication().group_ids().into_iter();
    let leaderless: Vec<_> = groups.filter(|id| node.calls.leader(*id).is_none()).collect();
    if !leaderless.is_empty() {
        warnings.push(format!("no node leads {}", named("broker group", &leaderless)));
    }
    warnings.sort();
    warnings.dedup();
    warnings
}

/// Lists the Kafka transactions that are not complete, and the half messages. Transactional ids and topics without DESCRIBE are
/// omitted.
#[utoipa::path(get, path = "/transactions", params(ListQuery), responses((status = 200, body = Transactions)))]
async fn list(node: NodeHandles, caller: Caller, Query(query): Query<ListQuery>) -> ApiResult<Json<Transactions>> {
    let selection = selection(&node, &caller, query)?;
    let (kafka, half) = tokio::join!(
        node.calls.call_all(ListTransactions(selection.clone())),
        node.calls.call_all(ListHalf(selection.clone()))
    );
    let warnings = with_leaderless(&node, [kafka.warnings, half.warnings].concat());
    let (mut kafka, has_more_kafka) =
        first(&selection, kafka.responses, kafka_row, |row| caller.may(describing(&row.id)), |row| row.started_ms);
    for row in &mut kafka {
        hide_names(&caller, row);
    }
    let order =
        |row: &HalfMessage| (row.state != HalfMessageState::Parked, row.state != HalfMessageState::Open, row.born_ms);
    let (half_messages, has_more_half) =
        first(&selection, half.responses, half_row, |row| caller.sees(&row.topic), order);
    Ok(Json(Transactions {
        now_ms: node.broker.clock().now().0,
        kafka,
        half_messages,
        truncated: has_more_kafka || has_more_half,
        warnings,
    }))
}

/// Removes the topics and consumer groups that the caller may not describe.
fn hide_names(caller: &Caller, row: &mut KafkaTransaction) {
    row.partitions.retain(|topic, _| caller.sees(topic));
    row.groups.retain(|group| caller.may(Action::on_group(Describe, group)));
}

fn describing(id: &str) -> Action<'_> {
    Action { operation: Describe, resource_type: AclResourceType::TransactionalId, name: id }
}

fn kafka_row(view: TransactionView) -> KafkaTransaction {
    let mut partitions: BTreeMap<String, Vec<u32>> = BTreeMap::new();
    for (topic, partition) in view.partitions {
        partitions.entry(topic).or_default().push(partition);
    }
    KafkaTransaction {
        id: view.producer.id.0,
        state: view.phase.name().to_owned(),
        producer_id: view.producer.identity.id.0.to_string(),
        producer_epoch: view.producer.identity.epoch.0,
        timeout_ms: view.timeout_ms,
        started_ms: view.started.map(|started| started.0),
        partitions,
        groups: view.groups.into_iter().map(|group| group.0).collect(),
    }
}

fn kafka_error(id: &TransactionalId, error: BrokerError) -> ApiError {
    match error {
        BrokerError::Transaction(TransactionError::NotFound) => {
            ApiError::not_found(format!("transactional id {:?} not found: it has expired or never existed", id.0))
        }
        BrokerError::Transaction(TransactionError::InvalidState) => {
            ApiError::conflict(format!("transactional id {:?} has no ongoing transaction", id.0))
        }
        error => error.into(),
    }
}

/// A transactional id and its current or last transaction. Topics without DESCRIBE are omitted.
#[utoipa::path(get, path = "/transactions/kafka/{id}", responses((status = 200, body = KafkaTransaction)))]
async fn describe_kafka(
    node: NodeHandles,
    caller: Caller,
    Path(Name(id)): Path<Name>,
) -> ApiResult<Json<KafkaTransaction>> {
    caller.authorize(describing(&id))?;
    let id = TransactionalId(id);
    let mut row = kafka_row(
        transactions::describe(node.broker.operations(), &id).await.map_err(|error| kafka_error(&id, error))?,
    );
    hide_names(&caller, &mut row);
    Ok(Json(row))
}

/// Aborts the ongoing transaction of a transactional id, and fences its producer.
#[utoipa::path(post, path = "/transactions/kafka/{id}/abort", responses((status = 204)))]
async fn abort_kafka(node: NodeHandles, caller: Caller, Path(Name(id)): Path<Name>) -> ApiResult<NoContent> {
    let id = TransactionalId(id);
    transactions::abort(node.broker.operations(), &id).await.map_err(|error| kafka_error(&id, error))?;
    caller.changed(format_args!("aborted the transaction of transactional id {}", id.0));
    Ok(NoContent)
}

fn half_row(transaction: HalfSummary) -> HalfMessage {
    let (state, checks, next_check_ms, kept_until_ms) = match transaction.state {
        TransactionState::Open { checks, next_check, .. } | TransactionState::InDoubt { checks, next_check, .. } => {
            (HalfMessageState::Open, Some(checks), Some(next_check.0), None)
        }
        TransactionState::Parked { checks, .. } => (HalfMessageState::Parked, Some(checks), None, None),
        TransactionState::RolledBack { kept_until } => (HalfMessageState::RolledBack, None, None, Some(kept_until.0)),
    };
    // No producer knows the id of a prepared record, so it can be short.
    let message_id = if transaction.prepare_id.is_some() { "" } else { &transaction.message_id };
    HalfMessage {
        id: write_deferred(&transaction.handle, message_id),
        prepare_id: transaction.prepare_id,
        topic: transaction.topic,
        partition: transaction.handle.partition.partition,
        message_id: transaction.message_id,
        born_ms: match transaction.state {
            TransactionState::InDoubt { prepared_at, .. }
            | TransactionState::Parked { prepared_at: Some(prepared_at), .. } => Some(prepared_at.0),
            _ => Some(born_ms(transaction.born)),
        },
        state,
        checks,
        next_check_ms,
        kept_until_ms,
    }
}

fn handle(id: &str) -> ApiResult<DeferredHandle> {
    read_deferred(id)
        .map(|(handle, _)| handle)
        .map_err(|_| ApiError::invalid(format!("{id:?} is not a valid transaction id")))
}

/// A half message with its content. It also needs READ on the topic.
#[utoipa::path(get, path = "/transactions/half/{id}", responses((status = 200, body = HalfMessageDetails)))]
async fn describe_half(
    node: NodeHandles,
    caller: Caller,
    Path(Name(id)): Path<Name>,
) -> ApiResult<Json<HalfMessageDetails>> {
    let found = deferred::describe_half(node.broker.operations(), handle(&id)?).await?;
    let found = found.ok_or_else(|| {
        ApiError::not_found(format!("transaction {id} not found: it is committed, has expired or never existed"))
    })?;
    caller.authorize(Action::on_topic(Read, &found.topic))?;
    let (message, _) = MessageFields::parse(&found.record, found.handle.partition, false);
    Ok(Json(HalfMessageDetails {
        half_message: half_row(HalfSummary::of(&found)),
        key: found.record.key.as_deref().map(Payload::of),
        keys: message.keys,
        tag: message.tag,
        born_host: message.born_host,
        properties: message.properties.into_iter().collect(),
        value: found.record.value.as_deref().map(Payload::of),
        value_bytes: found.record.value.as_ref().map_or(0, |value| value.len() as u64),
    }))
}

async fn end(node: &NodeHandles, caller: &Caller, id: &str, commits: bool) -> ApiResult<NoContent> {
    let resolution = if commits { Resolution::Commit } else { Resolution::Rollback };
    deferred::end_half(node.broker.operations(), handle(id)?, resolution).await?;
    caller.changed(format_args!("{} transaction {id}", if commits { "committed" } else { "rolled back" }));
    Ok(NoContent)
}

/// Makes a half message visible. The decision is final.
#[utoipa::path(post, path = "/transactions/half/{id}/commit", responses((status = 204)))]
async fn commit(node: NodeHandles, caller: Caller, Path(Name(id)): Path<Name>) -> ApiResult<NoContent> {
    end(&node, &caller, &id, true).await
}

/// Discards a half message. The decision is final.
#[utoipa::path(post, path = "/transactions/half/{id}/rollback", responses((status = 204)))]
async fn roll_back(node: NodeHandles, caller: Caller, Path(Name(id)): Path<Name>) -> ApiResult<NoContent> {
    end(&node, &caller, &id, false).await
}

/// Starts the checks of a parked half message again, so that its producer decides it. An open one does not change.
#[utoipa::path(post, path = "/transactions/half/{id}/resume", responses((status = 204)))]
async fn resume(node: NodeHandles, caller: Caller, Path(Name(id)): Path<Name>) -> ApiResult<NoContent> {
    deferred::resume_half(node.broker.operations(), handle(&id)?).await?;
    caller.changed(format_args!("resumed the checks of transaction {id}"));
    Ok(NoContent)
}

fn delayed_row(delayed: DelayedSummary) -> DelayedMessage {
    let DelayedSummary { topic, partition, message_id, keys, tag, born, deliver_at, value_bytes } = delayed;
    DelayedMessage {
        topic,
        partition,
        message_id,
        keys,
        tag,
        born_ms: Some(born_ms(born)),
        deliver_at_ms: deliver_at.0,
        value_bytes,
    }
}

/// A producer may send any number. Its consumers see a time within the years 1 to 9999.
fn born_ms(born: TimestampMs) -> i64 {
    born.0.clamp(-62_135_596_800_000, 253_402_300_799_999)
}

/// Lists the delayed messages that are not due yet. Topics without READ are omitted.
#[utoipa::path(get, path = "/delayed-messages", params(ListQuery), responses((status = 200, body = DelayedMessages)))]
async fn list_delayed(
    node: NodeHandles,
    caller: Caller,
    Query(query): Query<ListQuery>,
) -> ApiResult<Json<DelayedMessages>> {
    let selection = selection(&node, &caller, query)?;
    let Gathered { responses, warnings } = node.calls.call_all(ListDelayed(selection.clone())).await;
    let is_visible = |row: &DelayedMessage| caller.may(Action::on_topic(Read, &row.topic));
    let (messages, truncated) = first(&selection, responses, delayed_row, is_visible, |row| row.deliver_at_ms);
    Ok(Json(DelayedMessages {
        now_ms: node.broker.clock().now().0,
        messages,
        truncated,
        warnings: with_leaderless(&node, warnings),
    }))
}
