//! Acknowledgements and changes of the invisible time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use duolog_leader::pop::{ConnectionId, PopQueue, Renewal};
use duolog_record::group::GroupId;
use duolog_state::command::PopUpdate;
use duolog_types::{DeliveryId, Offset, TimestampMs, TopicPartition, millis};
use tokio::time::Instant;

use super::trace::TraceKind;
use crate::delivery::queue::start_position;
use crate::delivery::{PopService, bad_receipt};
use crate::error::ItemResult;
use crate::message::ReceiptHandle;
use crate::metadata::consumers::Consumer;
use crate::partition::read::reader::PartitionReader;
use crate::replica::term::LeaderTerm;
use crate::replica::term::queues::{Queue, QueueHandle};
use crate::replica::{PARK_MAX, Replica};

/// A live consumer keeps its messages for this long after its last heartbeat.
const KEEP: Duration = Duration::from_secs(60);
/// Only deliveries due within this time are renewed, which keeps heartbeats cheap.
const KEEP_BELOW: Duration = Duration::from_secs(40);
/// Redelivery delay after a consumer stops; its last acknowledgements may be in flight.
const RELEASE_MS: u64 = 1_000;

impl PopService {
    /// Acknowledges messages. Results in order. A retry succeeds while the leader still has the receipt cached.
    ///
    /// # Errors
    /// `InvalidReceipt`.
    pub async fn acknowledge(&self, consumer: Consumer, receipts: Vec<ReceiptHandle>) -> Vec<ItemResult<()>> {
        let group = &self.metadata.group_of(&consumer);
        let mut by_partition: BTreeMap<TopicPartition, Vec<usize>> = BTreeMap::new();
        for (at, receipt) in receipts.iter().enumerate() {
            by_partition.entry(receipt.partition).or_default().push(at);
        }
        let mut results = vec![Ok(()); receipts.len()];
        for (partition, indexes) in by_partition {
            let of_partition: Vec<ReceiptHandle> = indexes.iter().map(|at| receipts[*at]).collect();
            match acknowledge_partition(self, group, partition, &of_partition).await {
                Ok(validity) => {
                    for (at, is_valid) in indexes.into_iter().zip(validity) {
                        results[at] = if is_valid { Ok(()) } else { Err(bad_receipt()) };
                    }
                }
                Err(error) => indexes.into_iter().for_each(|at| results[at] = Err(error.clone())),
            }
        }
        for (receipt, _) in receipts.iter().zip(&results).filter(|(_, result)| result.is_ok()) {
            let kind = || TraceKind::Acknowledged { client_id: consumer.client_id.clone() };
            self.trace(&consumer.group, *receipt, kind);
        }
        results
    }

    /// The number of delivery attempts of an in-flight message.
    ///
    /// # Errors
    /// `InvalidReceipt`.
    pub async fn attempts(&self, consumer: Consumer, receipt: ReceiptHandle) -> ItemResult<u32> {
        let group = &self.metadata.group_of(&consumer);
        let LedQueue { handle, .. } = led(self, group, receipt.partition).await?;
        let queue = handle.lock().await;
        queue.pop.attempts(receipt.delivery, receipt.offset).ok_or_else(bad_receipt)
    }

    /// Makes an in-flight message visible after `invisible_ms`. Returns the new receipt.
    ///
    /// # Errors
    /// `InvalidReceipt`.
    pub async fn change_invisible(
        &self,
        consumer: Consumer,
        receipt: ReceiptHandle,
        invisible_ms: u64,
    ) -> ItemResult<ReceiptHandle> {
        let group = &self.metadata.group_of(&consumer);
        postpone(self, group, receipt, invisible_ms, PopQueue::move_message).await
    }

    /// As [`Self::change_invisible`], but the last delivery does not count as an attempt.
    ///
    /// # Errors
    /// `InvalidReceipt`.
    pub async fn suspend(
        &self,
        consumer: Consumer,
        receipt: ReceiptHandle,
        invisible_ms: u64,
    ) -> ItemResult<ReceiptHandle> {
        let group = &self.metadata.group_of(&consumer);
        postpone(self, group, receipt, invisible_ms, PopQueue::suspend).await
    }

    /// Releases a message that never reached its consumer. It is visible again at once, and the delivery does not count
    /// as an attempt. Returns the new receipt.
    ///
    /// # Errors
    /// `InvalidReceipt`.
    pub async fn release_message(&self, consumer: Consumer, receipt: ReceiptHandle) -> ItemResult<ReceiptHandle> {
        let group = &self.metadata.group_of(&consumer);
        make_visible(self, group, receipt).await
    }

    /// Handles a consumer heartbeat: renews its `auto_renew` deliveries in partitions that this node leads. A delivery
    /// is renewed only if its response used this connection or one of that response's messages is settled. Any other
    /// response may have been lost.
    pub async fn renew(&self, client_id: &str, connection: ConnectionId) {
        let now = self.replicas.clock().now();
        let ms_max = millis(self.settings.renew_max);
        let renewal = Renewal { now, before: now + KEEP_BELOW, due: now + KEEP, ms_max };
        change_all(self, |queue, _| queue.keep(client_id, connection, renewal)).await;
    }

    /// Handles a consumer shutdown: its unsettled `auto_renew` deliveries in partitions that this node leads become
    /// visible in one second. Its subscriptions to lite topics end.
    pub async fn release(&self, client_id: &str) {
        self.lite.remove_client(client_id);
        let due = self.after(RELEASE_MS);
        let release = |queue: &mut PopQueue, replica: &Replica| {
            let update = queue.release(client_id, due);
            if !update.is_empty() {
                // Wake a waiting poll to pick up the new due time.
                replica.purgatory().wake_one(queue.partition(), queue.group());
                self.lite.wake_group(queue.partition().topic, queue.group());
            }
            update
        };
        change_all(self, release).await;
    }
}

/// Settles messages of one partition. Once that is committed, returns which receipts were valid.
pub(crate) async fn acknowledge_partition(
    service: &PopService,
    group: &GroupId,
    partition: TopicPartition,
    receipts: &[ReceiptHandle],
) -> ItemResult<Vec<bool>> {
    let LedQueue { reader: PartitionReader { replica, .. }, term, handle } = led(service, group, partition).await?;
    let receipts: Vec<_> = receipts.iter().map(|receipt| (receipt.delivery, receipt.offset)).collect();
    let mut queue = handle.lock().await;
    let has_orders = queue.pop.has_orders();
    let lite_orders = queue.pop.lite_orders(&receipts);
    let (mut validity, update) = queue.pop.acknowledge(&receipts);
    let acknowledged = receipts.iter().zip(&validity).filter(|(_, is_valid)| **is_valid);
    term.queues.record_acked(&queue, acknowledged.map(|(receipt, _)| *receipt));
    for (is_valid, receipt) in validity.iter_mut().zip(&receipts) {
        *is_valid = *is_valid || term.queues.was_acked(*receipt);
    }
    if !validity.contains(&true) {
        // The receipts may be those of the child of a split, unless this leader still serves the partition.
        replica.ends(partition)?;
        return Ok(validity);
    }
    // The update of a repeated acknowledgement is empty. It waits for the first acknowledgement, which may still be in flight.
    let applied = term.update_queue(&queue, update);
    drop(queue);
    applied.wait().await?;
    if has_orders {
        // Later messages may have waited for it.
        replica.purgatory().wake_one(partition, group);
        service.lite.wake_subscribers(partition.topic, group, &lite_orders);
    }
    Ok(validity)
}

/// Makes a message invisible with `change`. A retry of the original request no longer gets its response.
pub(crate) async fn postpone(
    service: &PopService,
    group: &GroupId,
    receipt: ReceiptHandle,
    invisible_ms: u64,
    change: impl FnOnce(&mut PopQueue, (DeliveryId, Offset), DeliveryId, TimestampMs) -> Option<PopUpdate>,
) -> ItemResult<ReceiptHandle> {
    let change = |queue: &mut Queue, at, new| {
        queue.remove_attempt(receipt.delivery);
        change(&mut queue.pop, at, new, service.after(invisible_ms))
    };
    move_to_new_delivery(service, group, receipt, change).await
}

/// Makes a message visible at once, without counting its delivery as an attempt.
pub(crate) async fn make_visible(
    service: &PopService,
    group: &GroupId,
    receipt: ReceiptHandle,
) -> ItemResult<ReceiptHandle> {
    move_to_new_delivery(service, group, receipt, |queue, at, new| {
        queue.pop.release_message(at, new, service.replicas.clock().now())
    })
    .await
}

/// Moves an in-flight message to its own delivery.
async fn move_to_new_delivery(
    service: &PopService,
    group: &GroupId,
    receipt: ReceiptHandle,
    change: impl FnOnce(&mut Queue, (DeliveryId, Offset), DeliveryId) -> Option<PopUpdate>,
) -> ItemResult<ReceiptHandle> {
    let LedQueue { reader: PartitionReader { replica, .. }, term, handle } =
        led(service, group, receipt.partition).await?;
    let delivery = DeliveryId(rand::random());
    let mut queue = handle.lock().await;
    if !queue.pop.is_out(receipt.delivery, receipt.offset) {
        // A renewal may race with the acknowledgement of its message and is then a no-op.
        let was_acked = term.queues.was_acked((receipt.delivery, receipt.offset));
        drop(queue);
        let is_done =
            was_acked && acknowledge_partition(service, group, receipt.partition, &[receipt]).await? == [true];
        return if is_done { Ok(receipt) } else { Err(bad_receipt()) };
    }
    let lite_orders = queue.pop.lite_orders(&[(receipt.delivery, receipt.offset)]);
    let update = change(&mut queue, (receipt.delivery, receipt.offset), delivery);
    let applied = term.update_queue(&queue, update.ok_or_else(bad_receipt)?);
    drop(queue);
    applied.wait().await?;
    // Wake a waiting poll to pick up the new due time.
    replica.purgatory().wake_one(receipt.partition, group);
    service.lite.wake_subscribers(receipt.partition.topic, group, &lite_orders);
    Ok(ReceiptHandle { delivery, ..receipt })
}

/// Updates all queues that this node leads. Ignores updates that fail to commit.
async fn change_all(service: &PopService, change: impl Fn(&mut PopQueue, &Replica) -> PopUpdate) {
    for term in service.replicas.terms() {
        let mut in_flight = Vec::new();
        for handle in term.queues.all() {
            let mut queue = handle.lock().await;
            let update = change(&mut queue.pop, &term.replica);
            if !update.is_empty() {
                in_flight.push(term.update_queue(&queue, update));
            }
        }
        for applied in in_flight {
            // A failed renewal is retried by the next heartbeat; a failed release only delays redelivery.
            let _ = applied.wait().await;
        }
    }
}

/// A queue of a partition that this node leads.
pub(crate) struct LedQueue {
    pub(crate) reader: PartitionReader,
    pub(crate) term: Arc<LeaderTerm>,
    pub(crate) handle: QueueHandle,
}

pub(crate) async fn led(service: &PopService, group: &GroupId, partition: TopicPartition) -> ItemResult<LedQueue> {
    let reader = service.partitions.reader_by_id(partition)?;
    let term = reader.leader_term().await?;
    let handle = start_position::queue(service, &reader, &term, group, Instant::now() + PARK_MAX).await?;
    Ok(LedQueue { reader, term, handle })
}
