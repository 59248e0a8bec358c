//! Receive: redeliveries first, then new messages.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use duolog_coordinator::pop::{Acquisition, NewDelivery, Offer, QUEUE_ORDER, Taken};
use duolog_record::Record;
use duolog_record::group::GroupId;
use duolog_state::reader;
use duolog_types::{ConsumptionOrder, DeliveryId, MessageType, Offset, TimestampMs, TopicPartition};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use super::queues::{Queue, QueueHandle};
use super::records::filter::Compiled;
use super::records::read::{self, DECOMPRESSED_BYTES_MAX, READ_BYTES, SCAN_BYTES_MAX};
use super::trace::TraceKind;
use super::undelivered::Undelivered;
use super::{after, dead_letters, locate, start_position};
use crate::activity::Volume;
use crate::api::messages::{DeliveredMessage, ReceiptHandle, Receive};
use crate::api::{EpochCheck, ItemResult};
use crate::clock::now;
use crate::error::BrokerError;
use crate::metadata::consumers;
use crate::metadata::image::PartitionLocation;
use crate::partition::fetch::serve;
use crate::pop::PopService;
use crate::replica::purgatory::Registration;
use crate::replica::{PARK_MAX, Replica, disk_read, storage};

/// Maximum messages per response.
const COUNT_MAX: usize = 1_024;
/// Maximum in-flight deliveries per queue; at the limit no new messages are offered. Each failed message awaiting
/// redelivery is its own delivery and takes a few hundred bytes.
const DELIVERIES_MAX: usize = 1_000_000;
/// Retry delay for a message that is unreadable or moving to the dead-letter topic.
const RETRY_MS: u64 = 10_000;
/// Longest sleep between polls, which bounds the cost of a missed wakeup.
const SLEEP_MAX: Duration = Duration::from_secs(5);

/// The starting position of the next request, so that no partition is always last.
static TURN: AtomicUsize = AtomicUsize::new(0);

type Location = (PartitionLocation, Arc<Replica>);

impl PopService {
    /// Delivers messages and makes them invisible to the group's other consumers. Empty on timeout.
    ///
    /// # Errors
    /// `InvalidRequest` for a filter that cannot be parsed.
    pub async fn receive(&self, request: Receive) -> ItemResult<Vec<DeliveredMessage>> {
        let filter = Compiled::new(&request.filter)?;
        let group = self.metadata.group_of(&request.consumer);
        let (_, config) = consumers::configured(&self.metadata.catalog(), &group);
        let consumer = PopRequest { group: &group, order: config.order(), request: &request, filter: &filter };
        let deadline = Instant::now() + Duration::from_millis(request.wait_ms_max);
        let poll = Arc::new(Notify::new());
        let mut registrations: Vec<Registration> = Vec::new();
        let mut undelivered = Undelivered::new(self, &group);
        loop {
            let mut locations = poll_order(locations(self, &request)?);
            if registrations.is_empty() {
                retried_first(self, &mut locations, &group, &request);
            }
            let mut popped = PopResult {
                delivered: Vec::new(),
                proposed: Vec::new(),
                next_due: None,
                has_more: false,
                held_bytes: 0,
                parked_until: Instant::now() + PARK_MAX,
            };
            let mut failed = Vec::new();
            for location in &locations {
                // An unreadable partition does not block the others.
                failed.extend(pop_partition(self, location, &consumer, &mut popped, &mut undelivered).await.err());
                if popped.is_full(&request) {
                    // A delivery that fails leaves room for the remaining partitions.
                    popped.wait_for_commits(self, &group, &mut failed).await;
                    if popped.is_full(&request) {
                        break;
                    }
                }
            }
            popped.wait_for_commits(self, &group, &mut failed).await;
            if popped.delivered.is_empty()
                && (failed.len() == locations.len() || Instant::now() >= deadline)
                && let Some(error) = failed.pop()
            {
                return Err(error);
            }
            if !popped.delivered.is_empty() || Instant::now() >= deadline {
                undelivered.disarm();
                // All partitions belong to one topic.
                if let Some((located, _)) = locations.first() {
                    let volumes = popped.delivered.iter().map(|message| Volume::of_record(&message.record));
                    self.partitions.counters.count_consumed(&located.topic.counters, volumes);
                }
                for message in &popped.delivered {
                    let (consumer, attempt) = (&request.consumer, message.attempt);
                    let kind = || TraceKind::Delivered { client_id: consumer.client_id.clone(), attempt };
                    self.trace(&consumer.group, (message.partition, message.record.offset), kind);
                }
                return Ok(popped.delivered);
            }
            if registrations.is_empty() {
                registrations = locations
                    .iter()
                    .map(|(located, replica)| replica.purgatory().register_member(located.partition, &group, &poll))
                    .collect();
                continue;
            }
            if popped.has_more {
                tokio::task::yield_now().await;
                continue;
            }
            let sleep = popped.next_due.map_or(SLEEP_MAX, |due| until(due).min(SLEEP_MAX));
            let wake_at = deadline.min(Instant::now() + sleep);
            // The loop handles both a wakeup and a timeout.
            let _ = tokio::time::timeout_at(wake_at, poll.notified()).await;
        }
    }
}

fn until(due: TimestampMs) -> Duration {
    Duration::from_millis(u64::try_from(due.0 - now().0).unwrap_or(0).max(1))
}

fn count_max(request: &Receive) -> usize {
    usize::try_from(request.count_max).unwrap_or(COUNT_MAX).clamp(1, COUNT_MAX)
}

/// The partitions of the request that this node leads.
fn locations(service: &PopService, request: &Receive) -> ItemResult<Vec<Location>> {
    if let Some(partition) = request.partition {
        let located = service.metadata.locate(&request.topic, partition)?;
        let replica = service.replicas.get(located.group)?;
        return Ok(vec![(located, replica)]);
    }
    let first = service.metadata.locate(&request.topic, 0)?;
    let mut led = Vec::new();
    for number in 0..first.topic.row.partitions.len() {
        let number = u32::try_from(number).unwrap_or(u32::MAX);
        let location = locate(service, TopicPartition { topic: first.topic.id, partition: number })?;
        if location.1.leadership().is_self {
            led.push(location);
        }
    }
    if led.is_empty() { Err(service.replicas.get(first.group)?.not_leader()) } else { Ok(led) }
}

/// The poll order: highest priority first for priority topics, otherwise round-robin.
fn poll_order(mut locations: Vec<Location>) -> Vec<Location> {
    match locations.first().map(|(located, _)| located.topic.row.config.message_type()) {
        Some(MessageType::Priority) => locations.sort_by_key(|(located, _)| Reverse(located.partition)),
        _ => {
            let turn = TURN.fetch_add(1, Ordering::Relaxed) % locations.len().max(1);
            locations.rotate_left(turn);
        }
    }
    locations
}

/// Moves the partitions of a lost response to the front: if others filled this response, no retry would fetch them. A
/// locked queue has just been polled.
fn retried_first(service: &PopService, locations: &mut [Location], group: &GroupId, request: &Receive) {
    let Some(attempt_id) = request.attempt_id.as_deref().filter(|_| locations.len() > 1) else { return };
    locations.sort_by_key(|(located, replica)| {
        let queue = service.queues(replica).find(replica.leadership().term, group, located.partition);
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
    request: &'a Receive,
    filter: &'a Compiled,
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
    /// Memory held by the records read.
    held_bytes: usize,
    /// The deadline, shared by all partitions, for waiting on a new group's coordinator.
    parked_until: Instant,
}

/// A delivery that was submitted to the proposer.
struct ProposedDelivery {
    replica: Arc<Replica>,
    applied: oneshot::Receiver<ItemResult<()>>,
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
        self.count() >= count_max(request) || self.held_bytes >= DECOMPRESSED_BYTES_MAX
    }

    /// Moves the messages of each proposed delivery to `delivered`, or adds its error to `failed`.
    async fn wait_for_commits(&mut self, service: &PopService, group: &GroupId, failed: &mut Vec<BrokerError>) {
        for ProposedDelivery { replica, applied, messages, exhausted } in std::mem::take(&mut self.proposed) {
            if let Err(error) = applied.await.unwrap_or_else(|_| Err(replica.not_leader())) {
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
    (located, replica): &Location,
    pop_request: &PopRequest<'_>,
    popped: &mut PopResult,
    undelivered: &mut Undelivered<'_>,
) -> ItemResult<()> {
    let PopRequest { group, request, .. } = *pop_request;
    let served = serve(located, replica, EpochCheck::default()).await?;
    let partition = located.partition;
    let handle = start_position::queue(service, replica, &served, (group, located), popped.parked_until).await?;
    let mut queue = handle.lock().await;
    queue.is_used = true;
    // Read under the lock: the previous holder may have acquired and released messages that are newer than this poll.
    let (high_watermark, _) = replica.ends(partition)?.ok_or_else(|| replica.not_leader())?;
    let stable_end = replica.last_stable_offset(partition, high_watermark)?;
    if let Some(again) = previous_delivery(&queue, request) {
        let first = queue.pop.delivery(again).iter().map(|message| message.offset).min().unwrap_or(stable_end);
        let read = || read_again(replica, &queue, partition, stable_end, again);
        // Unreadable messages wait out their invisible time, or this consumer would retry forever.
        let messages = disk_read::from_offset(replica, partition, first, read).await.unwrap_or_default();
        if let Some((delivery, messages)) = messages {
            let update = queue.pop.resend(again, delivery, after(request.invisible_ms));
            delivery_of_attempt(&mut queue, delivery, request);
            queue.remove_attempt(again);
            queue.remember(request.attempt_id.clone().unwrap_or_default(), delivery);
            let applied = service.queues(replica).submit(&queue, update);
            drop(queue);
            undelivered.extend_again(messages.iter().map(|message| message.receipt), request.invisible_ms);
            popped.held_bytes += messages.iter().map(|message| read::size_bytes(&message.record)).sum::<usize>();
            let (replica, exhausted) = (replica.clone(), Vec::new());
            popped.proposed.push(ProposedDelivery { replica, applied, messages, exhausted });
            return Ok(());
        }
    }
    let (capacity, now) = (count_max(request) - popped.count(), now());
    let first = queue.pop.first_to_take(now, capacity);
    if first == queue.pop.cursor() && first >= high_watermark {
        // No message is due again, and none is new.
        popped.next_due = popped.next_due.into_iter().chain(queue.pop.next_due(now)).min();
        return Ok(());
    }
    let log_start = reader::log_start(&*replica.tables(), partition).map_err(storage)?;
    let mut found = Found::new();
    // Nothing may await between `take` and `submit`: a cancelled request would lose the acquired messages.
    let acquire = || {
        let mut acquisition = queue.pop.take(now, capacity, request.attempts_max.max(1));
        read_due(
            (located, replica),
            pop_request,
            &mut queue,
            (&mut acquisition, &mut found),
            (log_start, stable_end, popped),
        );
        queue.pop.skip_to(log_start);
        // Deliver the readable records; report the error only if there are none.
        let error =
            fill((located, replica), pop_request, &mut queue, (&mut acquisition, &mut found), (stable_end, popped))
                .err();
        (acquisition, error)
    };
    let (acquisition, error) = disk_read::from_offset(replica, partition, first, acquire).await;
    popped.has_more |= popped.held_bytes >= DECOMPRESSED_BYTES_MAX;
    let is_full = !acquisition.has_capacity() || popped.held_bytes >= DECOMPRESSED_BYTES_MAX;
    let taken: Vec<Taken> = acquisition.taken().filter(|taken| found.contains_key(&taken.offset)).collect();
    let exhausted: Vec<Offset> = acquisition.exhausted().collect();
    let [delivery, aside, released] = rand::random::<[u128; 3]>().map(DeliveryId);
    let renewer = request.auto_renew.then(|| request.consumer.client_id.clone());
    let out = NewDelivery { id: delivery, due: after(request.invisible_ms), renewer };
    let update = queue.pop.deliver(acquisition, out, aside, after(RETRY_MS), released);
    popped.next_due = popped.next_due.into_iter().chain(queue.pop.next_due(now)).min();
    let Some(update) = update else {
        return error.map_or(Ok(()), Err);
    };
    if let Some(attempt_id) = request.attempt_id.clone().filter(|_| !taken.is_empty()) {
        queue.remember(attempt_id, delivery);
    }
    delivery_of_attempt(&mut queue, delivery, request);
    let applied = service.queues(replica).submit(&queue, update);
    drop(queue);
    if is_full {
        // There may be more than this request takes.
        replica.purgatory().wake_one(partition, group);
    }
    undelivered.extend(taken.iter().map(|taken| ReceiptHandle { partition, offset: taken.offset, delivery }));
    let exhausted = exhausted
        .into_iter()
        .filter_map(|offset| Some((ReceiptHandle { partition, offset, delivery: aside }, found.remove(&offset)?)))
        .collect();
    let messages = taken.into_iter().filter_map(|taken| {
        let record = found.remove(&taken.offset)?;
        let receipt = ReceiptHandle { partition, offset: taken.offset, delivery };
        Some(DeliveredMessage { partition, record, attempt: taken.attempt, receipt })
    });
    let messages = messages.collect();
    popped.proposed.push(ProposedDelivery { replica: replica.clone(), applied, messages, exhausted });
    Ok(())
}

fn delivery_of_attempt(queue: &mut Queue, delivery: DeliveryId, request: &Receive) {
    if let Some(connection) = request.connection {
        queue.pop.delivered_over(delivery, connection);
    }
}

type Found = HashMap<Offset, Record>;

/// Reads the records of the acquired messages that are due again.
fn read_due(
    (located, replica): (&PartitionLocation, &Replica),
    pop_request: &PopRequest<'_>,
    queue: &mut Queue,
    (acquisition, found): (&mut Acquisition, &mut Found),
    (log_start, stable_end, popped): (Offset, Offset, &mut PopResult),
) {
    // In order, so that any excess stays behind the delivered messages.
    let due_again: Vec<Offset> = acquisition.exhausted().chain(acquisition.taken().map(|taken| taken.offset)).collect();
    for offset in due_again {
        if offset < log_start {
            // The record was deleted, although its batch may still exist.
            queue.pop.drop_taken(acquisition, offset);
            popped.has_more = true;
            continue;
        }
        if popped.held_bytes >= DECOMPRESSED_BYTES_MAX {
            acquisition.release_message(offset);
            continue;
        }
        match read::at(replica, located.partition, offset, stable_end) {
            Ok(Some(record)) if pop_request.filter.wants(&located.topic.row.config, &record) => {
                popped.held_bytes += read::size_bytes(&record);
                found.insert(offset, record);
            }
            // The record was deleted, or the filter has changed since its delivery.
            Ok(_) => {
                queue.pop.drop_taken(acquisition, offset);
                popped.has_more = true;
            }
            // It may be repaired from another node.
            Err(_) => {
                acquisition.miss(offset);
                popped.has_more = true;
            }
        }
    }
}

/// Offers records from the cursor until the delivery is full. Sets `has_more` if a byte limit stops the scan.
fn fill(
    (located, replica): (&PartitionLocation, &Replica),
    pop_request: &PopRequest<'_>,
    queue: &mut Queue,
    (acquisition, found): (&mut Acquisition, &mut Found),
    (stable_end, popped): (Offset, &mut PopResult),
) -> ItemResult<()> {
    let mut scanned = 0;
    if queue.pop.deliveries().len() >= DELIVERIES_MAX {
        // Redeliveries free capacity.
        return Ok(());
    }
    if pop_request.order == ConsumptionOrder::Fifo && queue.pop.waits(acquisition, Some(QUEUE_ORDER)) {
        // Every record would only be held.
        return Ok(());
    }
    while acquisition.has_capacity() && queue.pop.cursor() < stable_end {
        if scanned >= SCAN_BYTES_MAX || popped.held_bytes >= DECOMPRESSED_BYTES_MAX {
            popped.has_more = true;
            return Ok(());
        }
        let from = queue.pop.cursor();
        let wanted = (pop_request.filter, acquisition.room());
        if scanned > 0 {
            // The expected number of batches was not enough.
            queue.batch_records = 1;
        }
        let (reached, records) =
            read::wanted(replica, located.partition, (from, stable_end), wanted, &mut queue.batch_records)?;
        scanned += READ_BYTES + records.len() * pop_request.filter.cost_bytes();
        queue.pop.skip_to(reached);
        for record in records {
            let (offset, is_wanted) = (record.offset, pop_request.filter.wants(&located.topic.row.config, &record));
            let order = read::order(&located.topic.row.config, pop_request.order, &record);
            if queue.pop.offer(acquisition, offset, order, is_wanted) == Offer::Full {
                return Ok(());
            }
            if is_wanted {
                popped.held_bytes += read::size_bytes(&record);
                found.insert(offset, record);
            }
        }
        if queue.pop.cursor() == from {
            // The remaining range is deleted or has no records.
            break;
        }
    }
    Ok(())
}

/// The delivery returned for the same attempt id, if it is still in flight and next in order.
fn previous_delivery(queue: &Queue, request: &Receive) -> Option<DeliveryId> {
    let delivery = queue.delivery_of_attempt(request.attempt_id.as_deref()?)?;
    queue.pop.may_resend(delivery).then_some(delivery)
}

/// Rereads the messages of a lost response under a new delivery id. The old receipts must become invalid, because
/// detecting the loss releases their messages. `None` if all were deleted.
fn read_again(
    replica: &Replica,
    queue: &Queue,
    partition: TopicPartition,
    stable_end: Offset,
    before: DeliveryId,
) -> ItemResult<Option<(DeliveryId, Vec<DeliveredMessage>)>> {
    let delivery = DeliveryId(rand::random());
    let mut again = Vec::new();
    for message in queue.pop.delivery(before) {
        if let Some(record) = read::at(replica, partition, message.offset, stable_end)? {
            let receipt = ReceiptHandle { partition, offset: message.offset, delivery };
            again.push(DeliveredMessage { partition, record, attempt: message.attempts, receipt });
        }
    }
    Ok((!again.is_empty()).then_some((delivery, again)))
}
