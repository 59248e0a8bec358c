//! ReceiveMessage: long-polls for messages at one of the topic's leaders.
//!
//! A request from a consumer with assigned queues covers the partition that it names. Any other request covers all
//! partitions on the named queue's leader, so one long poll sees every message that arrives there.

use std::time::Duration;

use duolog_broker::BrokerError;
use duolog_broker::api::messages::{DeliveredMessage, Filter, Receive};
use duolog_broker::api::{TopicRef, TopicView, handles};
use duolog_types::{AssignmentStrategy, GroupConfig, MessageType, NodeId};
use tokio::time::{Instant, sleep_until};

use super::invisible_ms;
use super::query_assignment::ANY_QUEUE;
use super::query_route::node_named;
use crate::common::filter::tag_filter;
use crate::common::pop::ATTEMPT_ID_BYTES_MAX;
use crate::grpc::clients::settings::{self, POLL_MS, RECEIVE_BATCH_MAX};
use crate::grpc::protocol::convert::{RecordLocation, to_message};
use crate::grpc::protocol::error_codes::RequestError;
use crate::grpc::protocol::time::{from_duration, to_duration};
use crate::grpc::request_context::RequestContext;
use crate::grpc::routing::forward;
use crate::grpc::routing::route::{Leader, leader_of_group, node_of, retries};
use crate::grpc::server_state::ServerState;
use crate::grpc::{names, quotas};
use crate::proto::{Code, FilterExpression, FilterType, Message, ReceiveMessageRequest, Resource, Status};

/// Invisible duration of a message that is auto-renewed while its consumer is alive.
const RENEWED_MS: u64 = 60_000;

/// How long a consumer without an assignment waits at one node before the others are polled again.
const SLICE: Duration = Duration::from_secs(1);
/// Minimum interval between polls.
const PAUSE: Duration = Duration::from_millis(50);

/// Go's simple consumer sends no long-poll timeout, only a deadline three seconds later. The poll ends this long before
/// the deadline, or after half of the time if that is later, to allow for a slow response.
const RESPONSE_MARGIN: Duration = Duration::from_millis(1_500);

/// Status of an empty response.
pub(crate) fn nothing() -> Status {
    Status { code: Code::MessageNotFound.into(), message: "no message arrived in time".to_owned() }
}

/// Returns the messages, or none if the poll times out.
pub(crate) async fn handle(
    server: ServerState,
    context: RequestContext,
    mut request: ReceiveMessageRequest,
) -> Result<Vec<Message>, RequestError> {
    if !quotas::admit_poll(&server, &context).await || !context.wait_for_capacity().await {
        return Ok(Vec::new());
    }
    let mut queue = request.message_queue.clone().unwrap_or_default();
    let name = names::topic(queue.topic.as_ref())?;
    let topic = server.broker.metadata().topic(&TopicRef::Name(name.clone()))?.into_readable()?;
    let resource = queue.topic.clone().unwrap_or_default();
    let config = server.broker.metadata().group_config(&names::group(request.group.as_ref())?);
    let is_assigned = (config.strategy() != AssignmentStrategy::Shared || settings::is_in_order(&config, &topic))
        && !settings::is_lite(&config, &topic);
    let is_fifo = topic.config.message_type() == MessageType::Fifo;
    let named = queue.broker.as_ref().and_then(|broker| node_named(&broker.name));
    let queue_id = queue.id;
    // For a forwarded request, the first node has already chosen the queue.
    if !context.is_forwarded && (!is_assigned || server.clients.is_simple_consumer(&context.client_id)) {
        queue.id = ANY_QUEUE;
    }
    let partition = (queue.id >= 0).then_some(queue.id);
    request.message_queue = Some(queue);
    let wait = wait(&context, &request);
    let until = context.deadline(wait);
    let receive = receive_of(&server, &context, &request, &topic, partition, &config)?;
    // A consumer with an assignment polls each node itself. Priority topics still need a poll of all nodes, because
    // another node may hold higher-priority messages.
    let is_leader = |node| topic.partitions.iter().any(|partition| partition.leader == Some(node));
    let polls_each_node = named.is_some_and(is_leader)
        && server.clients.is_push_consumer(&context.client_id)
        && topic.config.message_type() != MessageType::Priority;
    if partition.is_none() && !context.is_forwarded && !polls_each_node {
        let found = poll_all_leaders(&server, &context, &request, &receive, &topic, named, &resource).await;
        if !found.is_empty() {
            return Ok(found);
        }
    }
    // Simple consumers poll one queue at a time, so the other nodes are polled on their behalf.
    let first = topic.partitions.first().and_then(|partition| partition.leader);
    let is_spread = topic.partitions.iter().any(|partition| partition.leader != first);
    let polls_others = is_spread && !context.is_forwarded && server.clients.is_simple_consumer(&context.client_id);
    let mut backoff = retries(&context, context.deadline(wait + server.retry()));
    loop {
        let started_at = Instant::now();
        let left = until.saturating_duration_since(started_at);
        let is_slice = polls_others && left > SLICE;
        let left = if is_slice { SLICE } else { left };
        let result = match leader(&server, &context, &name, queue_id, named) {
            Ok(Leader::Local) => receive_locally(&server, receive.clone(), left, &resource, is_fifo).await,
            Ok(Leader::Remote(node)) => {
                let request = with_wait(&request, left);
                forward::receive(&server, node, &context, request, started_at + left + server.retry()).await
            }
            Err(rejection) => Err(rejection),
        };
        match result {
            Err(rejection) if rejection.is_transient() && backoff.wait().await => {}
            Ok(found) if found.is_empty() && is_slice && !server.stop.is_cancelled() => {
                // A node that is shutting down responds immediately; avoid a busy loop.
                sleep_until(started_at + PAUSE).await;
                let found = poll_all_leaders(&server, &context, &request, &receive, &topic, named, &resource).await;
                if !found.is_empty() {
                    return Ok(found);
                }
            }
            result => return result,
        }
    }
}

/// Polls all leaders without waiting, so that a consumer does not wait at one node while another has messages. The
/// named node comes first unless priorities decide the order. The caller retries failures.
async fn poll_all_leaders(
    server: &ServerState,
    context: &RequestContext,
    request: &ReceiveMessageRequest,
    receive: &Receive,
    topic: &TopicView,
    named: Option<NodeId>,
    resource: &Resource,
) -> Vec<Message> {
    let is_fifo = topic.config.message_type() == MessageType::Fifo;
    let order = poll_order(topic, named).into_iter();
    for (leader, partition) in order.filter(|(leader, _)| server.broker.metadata().is_reachable(*leader)) {
        let receive = Receive { partition, ..receive.clone() };
        let found = match node_of(server, leader) {
            Leader::Local => receive_locally(server, receive, Duration::ZERO, resource, is_fifo).await,
            Leader::Remote(node) => {
                let mut request = with_wait(request, Duration::ZERO);
                request.message_queue.get_or_insert_default().id = partition.unwrap_or(ANY_QUEUE);
                forward::receive(server, node, context, request, Instant::now() + server.retry()).await
            }
        };
        match found {
            Ok(found) if !found.is_empty() => return found,
            Ok(_) | Err(_) => {}
        }
    }
    Vec::new()
}

/// Returns the leaders to poll, in order. Priority topics are polled per partition, highest priority first.
fn poll_order(topic: &TopicView, named: Option<NodeId>) -> Vec<(NodeId, Option<i32>)> {
    let led = topic.partitions.iter().filter_map(|partition| Some((partition.leader?, partition.partition)));
    let mut leaders: Vec<NodeId> = led.clone().map(|(leader, _)| leader).collect();
    leaders.sort_unstable_by_key(|leader| (Some(*leader) != named, *leader));
    leaders.dedup();
    if topic.config.message_type() == MessageType::Priority && leaders.len() > 1 {
        let single = |(leader, partition)| (leader, Some(i32::try_from(partition).unwrap_or(i32::MAX)));
        return led.rev().map(single).collect();
    }
    leaders.into_iter().map(|leader| (leader, None)).collect()
}

fn wait(context: &RequestContext, request: &ReceiveMessageRequest) -> Duration {
    let poll = Duration::from_millis(POLL_MS);
    match request.long_polling_timeout.as_ref().and_then(from_duration) {
        Some(ms) => Duration::from_millis(ms).min(poll * 2),
        None => context.left().map_or(poll, |left| left.saturating_sub(RESPONSE_MARGIN).max(left / 2)).min(poll),
    }
}

fn with_wait(request: &ReceiveMessageRequest, left: Duration) -> ReceiveMessageRequest {
    ReceiveMessageRequest { long_polling_timeout: left.try_into().ok(), ..request.clone() }
}

fn receive_of(
    server: &ServerState,
    context: &RequestContext,
    request: &ReceiveMessageRequest,
    topic: &TopicView,
    partition: Option<i32>,
    config: &GroupConfig,
) -> Result<Receive, RequestError> {
    let invisible_ms = match (&request.invisible_duration, request.auto_renew) {
        (None | Some(prost_types::Duration { seconds: 0, nanos: 0 }), true) => RENEWED_MS,
        (duration, _) => invisible_ms(duration.as_ref(), 1)?,
    };
    Ok(Receive {
        consumer: names::consumer(request.group.as_ref(), context)?,
        topic: TopicRef::Id(topic.id),
        partition,
        count_max: u32::try_from(request.batch_size).unwrap_or(0).clamp(1, RECEIVE_BATCH_MAX),
        filter: filter_of(request.filter_expression.as_ref())?,
        invisible_ms,
        auto_renew: request.auto_renew,
        connection: context.connection,
        attempt_id: attempt_id(request)?,
        attempts_max: settings::attempts_max(config, server.clients.attempts_max(&context.client_id)),
        wait_max: Duration::ZERO,
        client: context.client.clone(),
    })
}

fn attempt_id(request: &ReceiveMessageRequest) -> Result<Option<String>, RequestError> {
    let id = request.attempt_id.as_ref().filter(|id| !id.is_empty());
    if let Some(id) = id.filter(|id| id.len() > ATTEMPT_ID_BYTES_MAX) {
        let reason = format!("attempt_id has {} bytes: expected at most {ATTEMPT_ID_BYTES_MAX}", id.len());
        return Err(RequestError::new(Code::BadRequest, reason));
    }
    Ok(id.cloned())
}

pub(super) fn filter_of(expression: Option<&FilterExpression>) -> Result<Filter, RequestError> {
    let Some(expression) = expression else { return Ok(Filter::All) };
    let text = expression.expression.as_str();
    match expression.r#type() {
        FilterType::Sql => Ok(Filter::Sql(text.to_owned())),
        FilterType::Tag | FilterType::Unspecified => {
            tag_filter(text).map_err(|why| RequestError::new(Code::IllegalFilterExpression, why))
        }
    }
}

/// Returns the leader of the queue's partition. For "any queue" it prefers the named broker, then this node, then any
/// leader. It does the same for a queue that may not be read, which an outdated route can name.
fn leader(
    server: &ServerState,
    context: &RequestContext,
    topic: &str,
    queue: i32,
    named: Option<NodeId>,
) -> Result<Leader, RequestError> {
    if context.is_forwarded {
        return Ok(Leader::Local);
    }
    let topic = server.broker.metadata().topic(&TopicRef::Name(topic.to_owned()))?;
    let unknown = || BrokerError::UnknownPartition { topic: topic.name.clone(), partition: queue };
    let view = usize::try_from(queue).ok().map(|at| topic.partitions.get(at).ok_or_else(unknown)).transpose()?;
    if let Some(view) = view.filter(|view| view.access.rocketmq.may_read) {
        return leader_of_group(server, view.broker_group);
    }
    let own = server.broker.node_id();
    let best = topic.into_readable()?.partitions.into_iter().min_by_key(|view| {
        let is_lost = server.broker.replication().has_lost_quorum(view.broker_group);
        (is_lost, view.leader.is_none(), view.leader != named, view.leader != Some(own))
    });
    leader_of_group(server, best.expect("a readable topic has a partition").broker_group)
}

async fn receive_locally(
    server: &ServerState,
    receive: Receive,
    wait: Duration,
    resource: &Resource,
    is_fifo: bool,
) -> Result<Vec<Message>, RequestError> {
    let invisible_ms = receive.invisible_ms;
    let received = tokio::select! {
        received = server.broker.pop().receive(Receive { wait_max: wait, ..receive }) => received,
        () = server.stop.cancelled() => Ok(Vec::new()),
    };
    let delivered = received.map_err(|error| match error {
        BrokerError::InvalidRequest(reason) => RequestError::Own(Code::IllegalFilterExpression, reason),
        error => error.into(),
    })?;
    server.metrics.delivered_messages.inc_by(delivered.len() as u64);
    let host = server.config.own_address.as_str();
    let message = |delivered: &DeliveredMessage| {
        let location = RecordLocation { topic: resource, partition: delivered.partition, is_fifo, host };
        let mut message = to_message(&delivered.record, location);
        let system = message.system_properties.get_or_insert_default();
        system.queue_offset = Some(delivered.lite_offset.unwrap_or(delivered.record.offset).0);
        system.receipt_handle = Some(handles::write_receipt(&delivered.receipt));
        system.delivery_attempt = Some(i32::try_from(delivered.attempt).unwrap_or(i32::MAX));
        system.invisible_duration = Some(to_duration(invisible_ms));
        message
    };
    Ok(delivered.iter().map(message).collect())
}

#[cfg(test)]
mod tests {
    use duolog_broker::api::PartitionView;
    use duolog_types::{BrokerGroupId, LeaderEpoch, PartitionAccess, TopicConfig, TopicId};

    use super::*;

    fn filter(kind: FilterType, text: &str) -> Filter {
        filter_of(Some(&FilterExpression { r#type: kind.into(), expression: text.to_owned() })).unwrap()
    }

    #[test]
    fn priority_outranks_locality() {
        let view = |(partition, leader): (u32, Option<u64>)| PartitionView {
            partition,
            broker_group: BrokerGroupId(1),
            broker: BrokerGroupId(1),
            leader: leader.map(NodeId),
            leader_epoch: LeaderEpoch(1),
            replicas: Vec::new(),
            in_sync_replicas: Vec::new(),
            unreachable_replicas: Vec::new(),
            access: PartitionAccess::UNRESTRICTED,
        };
        let order = |message_type: &str, leaders: &[Option<u64>]| {
            let config = TopicConfig::new([("message.type", message_type)]).unwrap();
            let partitions = (0..).zip(leaders.iter().copied()).map(view).collect();
            let topic = TopicView { name: "t".to_owned(), id: TopicId([1; 16]), partitions, config };
            let order = poll_order(&topic, Some(NodeId(1))).into_iter();
            order.map(|(leader, partition)| (leader.0, partition)).collect::<Vec<_>>()
        };
        let spread = [Some(0), Some(1), None, Some(0)];
        assert_eq!(order("NORMAL", &spread), [(1, None), (0, None)]);
        assert_eq!(order("PRIORITY", &spread), [(0, Some(3)), (1, Some(1)), (0, Some(0))]);
        assert_eq!(order("PRIORITY", &[Some(0), Some(0)]), [(0, None)], "a single leader orders its own partitions");
    }

    /// Go's simple consumer sends only a deadline, three seconds after its intended wait.
    #[test]
    fn poll_without_timeout_returns_well_before_deadline() {
        for (timeout, expected_ms) in [("20S", 10_001..=18_500), ("60S", 20_000..=20_000)] {
            let mut metadata = tonic::metadata::MetadataMap::new();
            metadata.insert("grpc-timeout", timeout.parse().unwrap());
            let wait_ms = wait(&RequestContext::of(metadata), &ReceiveMessageRequest::default()).as_millis();
            assert!(expected_ms.contains(&wait_ms), "{timeout}: {wait_ms}");
        }
    }

    #[test]
    fn attempt_id_is_short_or_absent() {
        let of = |id: &str| {
            let request = ReceiveMessageRequest { attempt_id: Some(id.to_owned()), ..ReceiveMessageRequest::default() };
            attempt_id(&request)
        };
        let longest = "x".repeat(128);
        assert_eq!((of(""), of(&longest)), (Ok(None), Ok(Some(longest.clone()))));
        let rejection = of(&format!("{longest}y")).unwrap_err();
        assert_eq!(rejection, RequestError::new(Code::BadRequest, "attempt_id has 129 bytes: expected at most 128"));
    }

    #[test]
    fn filter_parsing_matches_rocketmq_5_5_0() {
        let tags = |tags: &[&str]| Filter::Tags(tags.iter().map(|tag| (*tag).to_owned()).collect());
        assert_eq!((filter_of(None).unwrap(), filter(FilterType::Tag, "*")), (Filter::All, Filter::All));
        assert_eq!(filter(FilterType::Tag, "a"), tags(&["a"]));
        assert_eq!(filter(FilterType::Unspecified, " a ||b|| "), tags(&["a", "b"]));
        assert_eq!(
            [" * ", "t||*", " "].map(|text| filter(FilterType::Tag, text)),
            [tags(&["*"]), tags(&["t", "*"]), tags(&[])]
        );
        let no_tag = FilterExpression { r#type: FilterType::Tag.into(), expression: "||".to_owned() };
        assert_eq!(filter_of(Some(&no_tag)).unwrap_err().code(), Code::IllegalFilterExpression);
        assert_eq!(filter(FilterType::Sql, "n > 1"), Filter::Sql("n > 1".to_owned()));
    }
}
