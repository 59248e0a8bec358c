//! Message traces for topics with `duolog.trace`: one record per delivery, acknowledgement and dead letter.
//!
//! ```text
//!  receive, acknowledge, dead letter ── after the outcome ──▶ [queue, bounded] ─▶ task ─▶ topic RMQ_SYS_TRACE_TOPIC,
//!                                                              full: dropped               a partition in the same broker group
//! ```
//!
//! Tracing is asynchronous and best-effort. Events are dropped if the queue is full or the write fails, and the count
//! is logged.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use duolog_record::group::GroupId;
use duolog_record::{BatchBuilder, BuildError, RecordHeader};
use duolog_types::limits::{TRACE_TOPIC, TRACE_TOPIC_CONFIGS};
use duolog_types::{BrokerGroupId, Offset, TimestampMs, TopicPartition};
use tokio::sync::mpsc;

use crate::controller::internal_topics::{TIMEOUT, ensure_queue};
use crate::delivery::PopService;
use crate::error::{BrokerError, ItemResult};
use crate::message::ReceiptHandle;
use crate::metadata::image::{TopicRef, Writer};
use crate::partition::append::append;
use crate::partition::produce::{Acks, ProducePartition};

/// Capacity of the event queue.
const QUEUE_MAX: usize = 65_536;
/// Maximum events per write.
const EVENTS_MAX: usize = 1_024;
/// Records per batch; few enough for the consume queue to index their keys.
const BATCH_RECORDS: usize = 8;

/// A traced event of a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum TraceKind {
    /// Delivered to a consumer.
    Delivered { client_id: String, attempt: u32 },
    /// Acknowledged by a consumer.
    Acknowledged { client_id: String },
    /// Moved to the dead-letter topic.
    DeadLetter,
}

#[derive(Debug)]
pub(crate) struct Event {
    partition: TopicPartition,
    offset: Offset,
    group: GroupId,
    kind: TraceKind,
    at: TimestampMs,
}

/// The sender of trace events.
#[derive(Debug)]
pub(crate) struct Traces {
    events: mpsc::Sender<Event>,
    dropped: AtomicU64,
}

impl Traces {
    pub(crate) fn new() -> (Self, mpsc::Receiver<Event>) {
        let (events, queue) = mpsc::channel(QUEUE_MAX);
        (Self { events, dropped: AtomicU64::new(0) }, queue)
    }

    fn enqueue(&self, event: Event) {
        if self.events.try_send(event).is_err() {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl PopService {
    /// Records an event if the message's topic is traced.
    pub(crate) fn trace(
        &self,
        group: &GroupId,
        ReceiptHandle { partition, offset, .. }: ReceiptHandle,
        kind: impl FnOnce() -> TraceKind,
    ) {
        let is_traced =
            self.metadata.catalog().by_id(partition.topic).is_some_and(|topic| topic.row.config.is_traced());
        if is_traced {
            self.traces.enqueue(Event {
                partition,
                offset,
                group: group.clone(),
                kind: kind(),
                at: self.replicas.clock().now(),
            });
        }
    }
}

/// Writes queued events until the node stops.
pub(crate) async fn run(service: PopService, mut queue: mpsc::Receiver<Event>) {
    let mut events = Vec::new();
    while queue.recv_many(&mut events, EVENTS_MAX).await > 0 {
        let mut by_group: BTreeMap<BrokerGroupId, Vec<(String, Event)>> = BTreeMap::new();
        for event in events.drain(..) {
            // Drop the events of deleted topics.
            if let Ok(location) = service.metadata.locate_by_id(event.partition) {
                by_group.entry(location.group).or_default().push((location.topic.row.name.clone(), event));
            }
        }
        for (group, events) in by_group {
            if let Err(error) = write(&service, group, &events).await {
                tracing::warn!(events = events.len(), %error, "dropped trace events: the write failed");
            }
        }
        let dropped = service.traces.dropped.swap(0, Ordering::Relaxed);
        if dropped > 0 {
            tracing::warn!(events = dropped, "dropped trace events: the queue is full");
        }
    }
}

async fn write(service: &PopService, group: BrokerGroupId, events: &[(String, Event)]) -> ItemResult<()> {
    let broker = service.metadata.broker_of(group);
    let partition = ensure_queue(&service.controller, TRACE_TOPIC, TRACE_TOPIC_CONFIGS, broker).await?;
    let target = service.metadata.locate(&TopicRef::Name(TRACE_TOPIC.to_owned()), partition)?;
    let mut batches = Vec::new();
    for events in events.chunks(BATCH_RECORDS) {
        let records = batch(events).map_err(|error| BrokerError::InvalidRecord(error.to_string()))?;
        batches.push(ProducePartition {
            topic: TopicRef::Name(TRACE_TOPIC.to_owned()),
            partition,
            records,
            is_pipelined: false,
        });
    }
    // After a split, the queue may have another leader.
    if target.group != group {
        target.topic.check_writer(target.partition.partition, Writer::RocketMq)?;
        for batch in batches {
            append(&service.partitions, target.partition, batch.records).await?;
        }
        return Ok(());
    }
    service
        .partitions
        .produce(batches, Acks::All { timeout: TIMEOUT }, Default::default())
        .await
        .into_iter()
        .collect::<ItemResult<Vec<_>>>()
        .map(drop)
}

/// The key identifies the message; the headers describe the event. See `docs/reference/rocketmq.md`.
fn batch(events: &[(String, Event)]) -> Result<Bytes, BuildError> {
    let mut builder = BatchBuilder::new();
    for (topic, event) in events {
        let (name, client_id, attempt) = match &event.kind {
            TraceKind::Delivered { client_id, attempt } => ("delivered", Some(client_id), Some(attempt)),
            TraceKind::Acknowledged { client_id } => ("acknowledged", Some(client_id), None),
            TraceKind::DeadLetter => ("dead-letter", None, None),
        };
        let mut headers = vec![RecordHeader::text("event", name), RecordHeader::text("group", &*event.group.0)];
        headers.extend(client_id.map(|client_id| RecordHeader::text("client", client_id)));
        headers.extend(attempt.map(|attempt| RecordHeader::text("attempt", attempt.to_string())));
        let key = format!("{topic}/{}/{}", event.partition.partition, event.offset);
        builder.push_with_headers(event.at, Some(key.as_bytes()), None, &headers)?;
    }
    Ok(builder.build()?.into_bytes())
}
