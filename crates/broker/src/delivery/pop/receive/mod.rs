//! Receive: the long poll, which polls the partitions in rounds until one delivers.

mod acquire;
mod lite_scan;
mod partitions;
mod result;
mod scan;

use std::time::Duration;

use duolog_leader::pop::ConnectionId;
use duolog_record::group::GroupId;
use duolog_resources::Client;
use duolog_types::{ConsumptionOrder, TimestampMs};
use tokio::time::Instant;

use self::acquire::pop_partition;
use self::result::PopResult;
use super::trace::TraceKind;
use super::undelivered::Undelivered;
use crate::delivery::lite::{self, Binding};
use crate::delivery::{DeliveredMessage, PopService};
use crate::error::ItemResult;
use crate::message::filter::{CompiledFilter, Filter};
use crate::metadata::consumers::{self, Consumer};
use crate::metadata::image::TopicRef;
use crate::monitoring::activity::Volume;
use crate::partition::read::memory::ReadMemory;
use crate::partition::read::reader::{LongPoll, MISS_WAIT, PartitionReader};
use crate::partition::read::records::DECOMPRESSED_BYTES_MAX;
use crate::replica::PARK_MAX;
use crate::tiering::cache::Miss;

/// Maximum messages per response.
const COUNT_MAX: usize = 1_024;
/// Longest sleep between polls. No wakeup reports a step of the clock, or records in a partition that this node began to lead
/// during the poll.
const SLEEP_MAX: Duration = Duration::from_secs(5);

/// A request for messages.
#[derive(Debug, Clone)]
pub struct Receive {
    /// The consumer. With `auto_renew`, [`crate::PopService::renew`] extends the invisible time of its messages.
    pub consumer: Consumer,
    /// The topic.
    pub topic: TopicRef,
    /// The partition; `None` means any that this node leads.
    pub partition: Option<i32>,
    /// Maximum number of messages.
    pub count_max: u32,
    /// Messages that do not match count as consumed.
    pub filter: Filter,
    /// How long a delivered message is invisible to others.
    pub invisible_ms: u64,
    /// Whether the messages stay invisible as long as the consumer lives.
    pub auto_renew: bool,
    /// The consumer connection that carries the response; `None` for a forwarded request.
    pub connection: Option<ConnectionId>,
    /// A retry with the same id gets the messages of the lost response again. FIFO consumers send one.
    pub attempt_id: Option<String>,
    /// Deliveries of a message before it becomes a dead letter.
    pub attempts_max: u32,
    /// Longest wait for a first message.
    pub wait_max: Duration,
    /// The connection whose share of the memory bounds the response.
    pub client: Client,
}

impl PopService {
    /// Delivers messages and makes them invisible to the group's other consumers. Empty on timeout.
    ///
    /// # Errors
    /// `GroupPaused`; `InvalidRequest` for a filter that cannot be parsed.
    pub async fn receive(&self, request: Receive) -> ItemResult<Vec<DeliveredMessage>> {
        let filter = CompiledFilter::new(&request.filter)?;
        let group = self.metadata.group_of(&request.consumer);
        let (_, config) = consumers::configured(&self.metadata.catalog(), &group);
        let mut poll = LongPoll::new(request.wait_max, Some(&group));
        let mut undelivered = Undelivered::new(self, &group);
        let mut attempt_id = request.attempt_id.as_deref();
        loop {
            let mut readers = partitions::to_poll(self, &request)?;
            let binding = readers.first().map_or(Binding::None, |reader| Binding::of(&config, &reader.topic));
            let consumer =
                PopRequest { group: &group, order: config.order(), binding, request: &request, filter: &filter };
            let wakeup =
                (binding == Binding::Subscribed).then(|| self.lite.wakeup(&request.consumer.client_id).notified());
            if let Some(attempt_id) = attempt_id.take() {
                partitions::retried_first(&mut readers, &group, attempt_id);
            }
            let mut memory = ReadMemory::new(&request.client);
            if !memory.wait().await {
                match poll.has_expired() {
                    true => return Ok(Vec::new()),
                    false => continue,
                }
            }
            let mut popped = PopResult {
                delivered: Vec::new(),
                proposed: Vec::new(),
                next_due: None,
                has_more: false,
                misses: Vec::new(),
                held_bytes: 0,
                bytes_max: DECOMPRESSED_BYTES_MAX,
                memory,
                parked_until: Instant::now() + PARK_MAX,
            };
            let mut failed = Vec::new();
            for reader in &readers {
                // An unreadable partition does not block the others.
                failed.extend(pop_partition(self, reader, &consumer, &mut popped, &mut undelivered).await.err());
                if popped.is_full(&request) {
                    // A delivery that fails leaves room for the remaining partitions.
                    popped.wait_for_commits(self, &group, &mut failed).await;
                    if popped.is_full(&request) {
                        break;
                    }
                }
            }
            popped.wait_for_commits(self, &group, &mut failed).await;
            let bucket_failure = popped.misses.iter().find_map(Miss::failure);
            poll.set_misses(std::mem::take(&mut popped.misses), MISS_WAIT);
            if popped.delivered.is_empty()
                && (failed.len() == readers.len() || poll.has_expired())
                && let Some(error) = failed.pop().or(bucket_failure)
            {
                return Err(error);
            }
            if !popped.delivered.is_empty() || poll.has_expired() {
                if binding != Binding::None {
                    lite::add_offsets(&readers, &mut popped.delivered)?;
                }
                undelivered.disarm();
                count(self, &readers, &request.consumer.group, &popped.delivered);
                for message in &popped.delivered {
                    let consumer = &request.consumer;
                    let attempt = message.attempt;
                    let kind = || TraceKind::Delivered { client_id: consumer.client_id.clone(), attempt };
                    self.trace(&consumer.group, message.receipt, kind);
                }
                return Ok(popped.delivered);
            }
            let until_due =
                popped.next_due.map_or(SLEEP_MAX, |due| until(due, self.replicas.clock().now()).min(SLEEP_MAX));
            let pause_max = if popped.has_more { Duration::ZERO } else { until_due };
            drop(popped);
            match wakeup {
                Some(wakeup) => poll.wait_for(wakeup, pause_max).await,
                None => poll.wait(&readers, Some(pause_max)).await,
            }
        }
    }
}

/// Counts a read of each partition that has delivered messages, or else one empty read.
fn count(service: &PopService, readers: &[PartitionReader], group: &GroupId, delivered: &[DeliveredMessage]) {
    if let ([], [reader, ..]) = (delivered, readers) {
        service.partitions.count_consumed(reader, Some(group), []);
    }
    for messages in delivered.chunk_by(|a, b| a.partition == b.partition) {
        if let Some(reader) = readers.iter().find(|reader| reader.partition == messages[0].partition) {
            let volumes = messages.iter().map(|message| Volume::of_record(&message.record));
            service.partitions.count_consumed(reader, Some(group), volumes);
        }
    }
}

fn until(due: TimestampMs, now: TimestampMs) -> Duration {
    Duration::from_millis(u64::try_from(due.0 - now.0).unwrap_or(0).max(1))
}

fn count_max(request: &Receive) -> usize {
    usize::try_from(request.count_max).unwrap_or(COUNT_MAX).clamp(1, COUNT_MAX)
}

/// The parameters of a pop request.
struct PopRequest<'a> {
    /// The group that holds the state.
    group: &'a GroupId,
    order: ConsumptionOrder,
    binding: Binding,
    request: &'a Receive,
    filter: &'a CompiledFilter,
}
