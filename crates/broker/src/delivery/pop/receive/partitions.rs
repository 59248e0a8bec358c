//! The partitions that a request polls, and their order.

use std::cmp::Reverse;
use std::sync::atomic::{AtomicUsize, Ordering};

use duolog_record::group::GroupId;
use duolog_types::{MessageType, TopicPartition};

use super::Receive;
use crate::delivery::PopService;
use crate::error::{BrokerError, ItemResult};
use crate::partition::read::reader::PartitionReader;
use crate::replica::term::queues::QueueHandle;

/// The starting position of the next request, so that no partition is always last.
static TURN: AtomicUsize = AtomicUsize::new(0);

/// The partitions of a request, in the order of their polls.
pub(super) fn to_poll(service: &PopService, request: &Receive) -> ItemResult<Vec<PartitionReader>> {
    Ok(poll_order(without_paused(service, &request.consumer.group, led_partitions(service, request)?)?))
}

/// The partitions of the request that this node leads, and that may be read.
fn led_partitions(service: &PopService, request: &Receive) -> ItemResult<Vec<PartitionReader>> {
    if let Some(partition) = request.partition {
        let reader = service.partitions.reader(&request.topic, partition)?;
        reader.topic.check_readable(reader.partition.partition)?;
        return Ok(vec![reader]);
    }
    let first = service.metadata.locate(&request.topic, 0)?;
    let mut readers = Vec::new();
    let mut is_readable = false;
    for (partition, _) in (0..).zip(&first.topic.row.partitions) {
        let at = service.metadata.locate_by_id(TopicPartition { topic: first.topic.id, partition })?;
        if at.topic.access(partition).rocketmq.may_read {
            is_readable = true;
            let led = service.replicas.local(at.group).filter(|replica| replica.accepts_requests());
            readers.extend(led.map(|replica| PartitionReader {
                topic: at.topic,
                partition: at.partition,
                replica,
                tiered_cache: service.partitions.tiered_cache.clone(),
            }));
        }
    }
    if !is_readable {
        return Err(BrokerError::switched_off("reading", &first.topic.row.name));
    }
    if readers.is_empty() { Err(service.replicas.not_leader(first.group)) } else { Ok(readers) }
}

/// Leaves out the partitions in which a group is paused. Fails if those are all.
fn without_paused(
    service: &PopService,
    group: &GroupId,
    mut readers: Vec<PartitionReader>,
) -> ItemResult<Vec<PartitionReader>> {
    let paused = service.metadata.catalog().group(&group.0).map(|row| row.config.paused());
    let Some(paused) = paused.filter(|paused| paused.is_on_anywhere()) else { return Ok(readers) };
    readers.retain(|reader| !paused.is_on(reader.topic.broker_of(reader.partition.partition)));
    if readers.is_empty() { Err(BrokerError::GroupPaused(group.0.clone())) } else { Ok(readers) }
}

/// The poll order: highest priority first for priority topics, otherwise round-robin.
fn poll_order(mut readers: Vec<PartitionReader>) -> Vec<PartitionReader> {
    match readers.first().map(|reader| reader.topic.row.config.message_type()) {
        Some(MessageType::Priority) => readers.sort_by_key(|reader| Reverse(reader.partition)),
        _ => {
            let turn = TURN.fetch_add(1, Ordering::Relaxed) % readers.len().max(1);
            readers.rotate_left(turn);
        }
    }
    readers
}

/// Moves the partitions of a lost response to the front: if others filled this response, no retry would fetch them. A
/// locked queue has just been polled.
pub(super) fn retried_first(readers: &mut [PartitionReader], group: &GroupId, attempt_id: &str) {
    // The key is cached, because another request may lock a queue during the sort.
    readers.sort_by_cached_key(|PartitionReader { replica, partition, .. }| {
        let queue = replica.term().and_then(|term| term.queues.find(group, *partition));
        let has_delivery =
            |queue: QueueHandle| queue.try_lock().is_ok_and(|queue| queue.delivery_of_attempt(attempt_id).is_some());
        !queue.is_some_and(has_delivery)
    });
}
