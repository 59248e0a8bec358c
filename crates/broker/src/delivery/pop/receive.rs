//! Receive: redeliveries first, then new messages.

mod lite_scan;

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use duolog_leader::pop::{Acquisition, ConnectionId, NewDelivery, Offer, QUEUE_ORDER, Taken, order_of};
use duolog_record::Record;
use duolog_record::group::GroupId;
use duolog_record::light::LITE_TOPIC_HEADER;
use duolog_resources::Client;
use duolog_types::{ConsumptionOrder, DeliveryId, MessageType, Offset, TimestampMs, TopicConfig, TopicPartition};
use tokio::time::Instant;

use super::dead_letters;
use super::trace::TraceKind;
use super::undelivered::Undelivered;
use crate::delivery::lite::{self, Binding};
use crate::delivery::queue::start_position;
use crate::delivery::{DeliveredMessage, PopService};
use crate::error::{BrokerError, ItemResult};
use crate::message::ReceiptHandle;
use crate::message::filter::{CompiledFilter, Filter};
use crate::message::properties::{message_group, text};
use crate::metadata::consumers::{self, Consumer};
use crate::metadata::image::TopicRef;
use crate::monitoring::activity::Volume;
use crate::partition::read::memory::ReadMemory;
use crate::partition::read::reader::{EndOffsets, LongPoll, MISS_WAIT, PartitionReader};
use crate::partition::read::records::{self, DECOMPRESSED_BYTES_MAX, RecordScan};
use crate::replica::PARK_MAX;
use crate::replica::term::queues::{Commit, Queue, QueueHandle};
use crate::tiering::cache::{Miss, ReadError, ReadResult};

/// Maximum messages per response.
const COUNT_MAX: usize = 1_024;
/// Retry delay for a message that is unreadable or moving to the dead-letter topic.
const RETRY_MS: u64 = 10_000;
/// Longest sleep between polls. No wakeup reports a step of the clock, or records in a partition that this node began to lead
/// during the poll.
const SLEEP_MAX: Duration = Duration::from_secs(5);

/// The starting position of the next request, so that no partition is always last.
static TURN: AtomicUsize = AtomicUsize::new(0);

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
            let mut readers =
                poll_order(without_paused(self, &request.consumer.group, led_partitions(self, &request)?)?);
            let binding = readers.first().map_or(Binding::None, |reader| Binding::of(&config, &reader.topic));
            let consumer =
                PopRequest { group: &group, order: config.order(), binding, request: &request, filter: &filter };
            let wakeup =
                (binding == Binding::Subscribed).then(|| self.lite.wakeup(&request.consumer.client_id).notified());
            if let Some(attempt_id) = attempt_id.take() {
                retried_first(&mut readers, &group, attempt_id);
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
fn retried_first(readers: &mut [PartitionReader], group: &GroupId, attempt_id: &str) {
    // The key is cached, because another request may lock a queue during the sort.
    readers.sort_by_cached_key(|PartitionReader { replica, partition, .. }| {
        let queue = replica.term().and_then(|term| term.queues.find(group, *partition));
        let has_delivery =
            |queue: QueueHandle| queue.try_lock().is_ok_and(|queue| queue.delivery_of_attempt(attempt_id).is_some());
        !queue.is_some_and(has_delivery)
    });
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

/// The result of polling all partitions.
struct PopResult {
    /// Messages whose delivery is committed.
    delivered: Vec<DeliveredMessage>,
    /// Deliveries that may not be committed yet. All partitions propose before any waits, so their commits overlap.
    proposed: Vec<ProposedDelivery>,
    /// The time of the next redelivery.
    next_due: Option<TimestampMs>,
    /// Whether a partition was not scanned to its end.
    has_more: bool,
    /// The runs that partitions wait for. The wait follows the poll, so it holds no queue lock.
    misses: Vec<Miss>,
    /// Memory held by the records read.
    held_bytes: usize,
    /// The limit of `held_bytes` in the last read.
    bytes_max: usize,
    memory: ReadMemory,
    /// The deadline, shared by all partitions, for waiting on a new group's coordinator.
    parked_until: Instant,
}

/// A delivery that was submitted to the proposer.
struct ProposedDelivery {
    applied: Commit,
    messages: Vec<DeliveredMessage>,
    /// Messages that move to the dead-letter topic.
    exhausted: Vec<(ReceiptHandle, Record)>,
}

impl PopResult {
    /// The number of messages, committed or not.
    fn count(&self) -> usize {
        self.delivered.len() + self.proposed.iter().map(|proposed| proposed.messages.len()).sum::<usize>()
    }

    fn is_full(&self, request: &Receive) -> bool {
        self.count() >= count_max(request) || !self.has_memory()
    }

    fn has_memory(&self) -> bool {
        self.held_bytes < self.bytes_max
    }

    /// Keeps a miss, and returns any other error.
    fn keep_miss(&mut self, error: ReadError) -> Option<BrokerError> {
        match error {
            ReadError::Miss(miss) => {
                self.misses.push(miss);
                None
            }
            ReadError::Failed(error) => Some(error),
        }
    }

    /// Moves the messages of each proposed delivery to `delivered`, or adds its error to `failed`.
    async fn wait_for_commits(&mut self, service: &PopService, group: &GroupId, failed: &mut Vec<BrokerError>) {
        for ProposedDelivery { applied, messages, exhausted } in std::mem::take(&mut self.proposed) {
            if let Err(error) = applied.wait().await {
                failed.push(error);
                continue;
            }
            for (receipt, record) in exhausted {
                dead_letters::spawn_dead_letter(service, group.clone(), receipt, record);
            }
            self.delivered.extend(messages);
        }
    }
}

/// Acquires messages of one partition and proposes their delivery.
async fn pop_partition(
    service: &PopService,
    reader: &PartitionReader,
    pop_request: &PopRequest<'_>,
    popped: &mut PopResult,
    undelivered: &mut Undelivered<'_>,
) -> ItemResult<()> {
    let PopRequest { group, request, .. } = *pop_request;
    let replica = &reader.replica;
    let partition = reader.partition;
    let term = reader.leader_term().await?;
    let handle = start_position::queue(service, reader, &term, group, popped.parked_until).await?;
    let mut queue = handle.lock().await;
    queue.is_used = true;
    let subscriber = if pop_request.binding == Binding::Subscribed {
        let epoch = lite::enter(&term, &mut queue).await?;
        Some(lite::Subscriber { group, client_id: &request.consumer.client_id, partition, epoch })
    } else {
        lite::leave(service, &term, reader, &mut queue, popped.parked_until).await?;
        None
    };
    // Read under the lock: the previous holder may have acquired and released messages that are newer than this poll.
    let EndOffsets { high_watermark, last_stable_offset: stable_end, .. } = reader.leader_offsets(term.number)?;
    if let Some(again) = previous_delivery(&queue, request) {
        let first = queue.pop.delivery(again).iter().map(|message| message.offset).min().unwrap_or(stable_end);
        let read = || read_again(reader, &queue, stable_end, again);
        // Unreadable messages wait out their invisible time, or this consumer would retry forever.
        let messages = reader.run(first, read).await.unwrap_or_default();
        if let Some((delivery, messages)) = messages {
            let update = queue.pop.resend(again, delivery, service.after(request.invisible_ms));
            record_connection(&mut queue, delivery, request);
            queue.remove_attempt(again);
            queue.remember(request.attempt_id.clone().unwrap_or_default(), delivery);
            let applied = term.update_queue(&queue, update);
            drop(queue);
            undelivered.extend_again(messages.iter().map(|message| message.receipt), request.invisible_ms);
            popped.held_bytes += messages.iter().map(|message| records::size_bytes(&message.record)).sum::<usize>();
            let exhausted = Vec::new();
            popped.proposed.push(ProposedDelivery { applied, messages, exhausted });
            return Ok(());
        }
    }
    let capacity = count_max(request) - popped.count();
    let now = replica.clock().now();
    let first = match subscriber {
        Some(subscriber) if !service.lite.has_ready(subscriber, lite_scan::is_ready(&queue, now, popped)) => {
            return Ok(());
        }
        // The index is read too, and it may be on the disk.
        Some(_) => Offset(0),
        None => queue.pop.first_to_take(now, capacity),
    };
    if subscriber.is_none() && first == queue.pop.cursor() && first >= high_watermark {
        // No message is due again, and none is new.
        popped.next_due = popped.next_due.into_iter().chain(queue.pop.next_due(now)).min();
        return Ok(());
    }
    let log_start = reader.log_start()?;
    let counted_bytes = popped.memory.held_bytes();
    popped.bytes_max = counted_bytes + popped.memory.allow(DECOMPRESSED_BYTES_MAX.saturating_sub(counted_bytes));
    // Nothing may await between `take` and `submit`: a cancelled request would lose the acquired messages.
    let acquire = || {
        let attempts_max = request.attempts_max.max(1);
        let acquisition = match subscriber {
            Some(_) => queue.pop.begin(now, capacity, attempts_max),
            None => queue.pop.take(now, capacity, attempts_max),
        };
        let mut scan =
            QueueScan { reader, request: pop_request, popped, stable_end, acquisition, records: HashMap::new() };
        scan.read_due(&mut queue, log_start);
        queue.pop.skip_to(log_start);
        // Deliver the readable records; report the error only if there are none.
        let error = match subscriber {
            Some(subscriber) => scan.read_lite(&mut queue, &service.lite, subscriber, log_start, now).err(),
            None => scan.read_new(&mut queue).err().and_then(|error| scan.popped.keep_miss(error)),
        };
        (scan.acquisition, scan.records, error)
    };
    let (acquisition, mut records, error) = reader.run(first, acquire).await;
    popped.memory.hold(popped.held_bytes);
    popped.has_more |= !popped.has_memory();
    let is_full = !acquisition.has_capacity() || !popped.has_memory();
    let taken: Vec<Taken> = acquisition.taken().filter(|taken| records.contains_key(&taken.offset)).collect();
    let exhausted: Vec<Offset> = acquisition.exhausted().collect();
    let [delivery, aside, released] = rand::random::<[u128; 3]>().map(DeliveryId);
    let renewer = request.auto_renew.then(|| request.consumer.client_id.clone());
    let out = NewDelivery { id: delivery, due: service.after(request.invisible_ms), renewer };
    let update = queue.pop.deliver(acquisition, out, aside, service.after(RETRY_MS), released);
    popped.next_due = popped.next_due.into_iter().chain(queue.pop.next_due(now)).min();
    let Some(update) = update else {
        return error.map_or(Ok(()), Err);
    };
    if let Some(attempt_id) = request.attempt_id.clone().filter(|_| !taken.is_empty()) {
        queue.remember(attempt_id, delivery);
    }
    record_connection(&mut queue, delivery, request);
    let applied = term.update_queue(&queue, update);
    drop(queue);
    if is_full {
        // There may be more than this request takes.
        replica.purgatory().wake_one(partition, group);
    }
    undelivered.extend(taken.iter().map(|taken| ReceiptHandle { partition, offset: taken.offset, delivery }));
    let exhausted = exhausted
        .into_iter()
        .filter_map(|offset| Some((ReceiptHandle { partition, offset, delivery: aside }, records.remove(&offset)?)))
        .collect();
    let messages = taken.into_iter().filter_map(|taken| {
        let record = records.remove(&taken.offset)?;
        let receipt = ReceiptHandle { partition, offset: taken.offset, delivery };
        Some(DeliveredMessage { partition, record, attempt: taken.attempt, receipt, lite_offset: None })
    });
    let messages = messages.collect();
    popped.proposed.push(ProposedDelivery { applied, messages, exhausted });
    Ok(())
}

fn record_connection(queue: &mut Queue, delivery: DeliveryId, request: &Receive) {
    if let Some(connection) = request.connection {
        queue.pop.delivered_over(delivery, connection);
    }
}

/// The reads that fill one delivery.
struct QueueScan<'a> {
    reader: &'a PartitionReader,
    request: &'a PopRequest<'a>,
    popped: &'a mut PopResult,
    stable_end: Offset,
    acquisition: Acquisition,
    /// The records of the acquired messages.
    records: HashMap<Offset, Record>,
}

impl QueueScan<'_> {
    /// Reads the records of the acquired messages that are due again.
    fn read_due(&mut self, queue: &mut Queue, log_start: Offset) {
        let Self { reader, request, popped, acquisition, records, .. } = self;
        // In order, so that any excess stays behind the delivered messages.
        let acquired = acquisition.exhausted().chain(acquisition.taken().map(|taken| taken.offset));
        let due_again: Vec<Offset> = acquired.filter(|offset| !records.contains_key(offset)).collect();
        let mut has_miss = false;
        for offset in due_again {
            if offset < log_start {
                // The record was deleted, although its batch may still exist.
                queue.pop.drop_taken(acquisition, offset);
                popped.has_more = true;
                continue;
            }
            if has_miss || !popped.has_memory() {
                acquisition.release_message(offset);
                continue;
            }
            match reader.record_at(offset, self.stable_end) {
                Ok(Some(record)) if request.filter.matches(&reader.topic.row.config, &record) => {
                    popped.held_bytes += records::size_bytes(&record);
                    records.insert(offset, record);
                }
                // The record was deleted, or the filter has changed since its delivery.
                Ok(_) => {
                    queue.pop.drop_taken(acquisition, offset);
                    popped.has_more = true;
                }
                // It stays due and keeps its attempts. So do the later ones, which must not overtake it.
                Err(ReadError::Miss(miss)) if miss.failure().is_none() => {
                    acquisition.release_message(offset);
                    popped.misses.push(miss);
                    has_miss = true;
                }
                // It may be repaired from another node, or the bucket may recover.
                Err(_) => {
                    acquisition.miss(offset);
                    popped.has_more = true;
                }
            }
        }
    }

    /// Offers records from the cursor until the delivery is full. Sets `has_more` if a byte limit stops the scan.
    fn read_new(&mut self, queue: &mut Queue) -> ReadResult<()> {
        let Self { reader, request, popped, acquisition, records, .. } = self;
        if queue.is_full() {
            // Redeliveries free capacity.
            return Ok(());
        }
        if request.order == ConsumptionOrder::Fifo && queue.pop.waits(acquisition, Some(QUEUE_ORDER)) {
            // Every record would only be held.
            return Ok(());
        }
        let mut scan = RecordScan::new(reader, request.filter, self.stable_end);
        while acquisition.has_capacity() && queue.pop.cursor() < self.stable_end {
            if !popped.has_memory() || !scan.has_budget(popped.held_bytes) {
                popped.has_more = true;
                return Ok(());
            }
            let from = queue.pop.cursor();
            scan.limit_page(popped.bytes_max - popped.held_bytes);
            let (reached, page) = scan.read(from, acquisition.room())?;
            queue.pop.skip_to(reached);
            for record in page {
                let offset = record.offset;
                let is_match = request.filter.matches(&reader.topic.row.config, &record);
                let order = ordering_key(&reader.topic.row.config, request, &record);
                if queue.pop.offer(acquisition, offset, order, is_match) == Offer::Full {
                    return Ok(());
                }
                if is_match {
                    popped.held_bytes += records::size_bytes(&record);
                    records.insert(offset, record);
                }
            }
            if queue.pop.cursor() == from {
                // The remaining range is deleted or has no records.
                break;
            }
        }
        Ok(())
    }
}

/// The ordering key of a record; `None` if it is unordered.
fn ordering_key(config: &TopicConfig, request: &PopRequest<'_>, record: &Record) -> Option<u64> {
    if request.binding == Binding::Wildcard {
        return text(record, LITE_TOPIC_HEADER).map(|name| order_of(name.as_bytes()));
    }
    match request.order {
        ConsumptionOrder::Fifo => Some(QUEUE_ORDER),
        ConsumptionOrder::Concurrent => None,
        ConsumptionOrder::Topic => match config.message_type() {
            MessageType::Fifo => Some(message_group(record, true).map_or(QUEUE_ORDER, order_of)),
            MessageType::Mixed => message_group(record, false).map(order_of),
            MessageType::Normal
            | MessageType::Delay
            | MessageType::Transaction
            | MessageType::Priority
            | MessageType::Lite => None,
        },
    }
}

/// The delivery returned for the same attempt id, if it is still in flight and next in order.
fn previous_delivery(queue: &Queue, request: &Receive) -> Option<DeliveryId> {
    let delivery = queue.delivery_of_attempt(request.attempt_id.as_deref()?)?;
    queue.pop.may_resend(delivery).then_some(delivery)
}

/// Rereads the messages of a lost response under a new delivery id. The old receipts must become invalid, because
/// detecting the loss releases their messages. `None` if all were deleted.
fn read_again(
    reader: &PartitionReader,
    queue: &Queue,
    stable_end: Offset,
    before: DeliveryId,
) -> ReadResult<Option<(DeliveryId, Vec<DeliveredMessage>)>> {
    let delivery = DeliveryId(rand::random());
    let partition = reader.partition;
    let mut again = Vec::new();
    for message in queue.pop.delivery(before) {
        if let Some(record) = reader.record_at(message.offset, stable_end)? {
            let receipt = ReceiptHandle { partition, offset: message.offset, delivery };
            again.push(DeliveredMessage { partition, record, attempt: message.attempts, receipt, lite_offset: None });
        }
    }
    Ok((!again.is_empty()).then_some((delivery, again)))
}
