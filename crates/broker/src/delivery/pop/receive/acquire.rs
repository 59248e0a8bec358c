//! The poll of one partition: it acquires messages under the queue's lock, and proposes their delivery.

use std::collections::HashMap;

use duolog_leader::pop::{NewDelivery, Taken};
use duolog_types::{DeliveryId, Offset};

use super::result::{PopResult, ProposedDelivery};
use super::scan::QueueScan;
use super::{PopRequest, Receive, count_max, lite_scan};
use crate::delivery::lite::{self, Binding};
use crate::delivery::pop::undelivered::Undelivered;
use crate::delivery::queue::start_position;
use crate::delivery::{DeliveredMessage, PopService};
use crate::error::ItemResult;
use crate::message::ReceiptHandle;
use crate::partition::read::reader::{EndOffsets, PartitionReader};
use crate::partition::read::records::{self, DECOMPRESSED_BYTES_MAX};
use crate::replica::term::queues::Queue;
use crate::tiering::cache::ReadResult;

/// Retry delay for a message that is unreadable or moving to the dead-letter topic.
const RETRY_MS: u64 = 10_000;

/// Acquires messages of one partition and proposes their delivery.
pub(super) async fn pop_partition(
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
