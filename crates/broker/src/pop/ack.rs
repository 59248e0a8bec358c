//! Acknowledgements and changes of the invisible time.

use std::collections::BTreeMap;
use std::sync::Arc;

use duolog_coordinator::pop::{ConnectionId, PopQueue, Renewal};
use duolog_record::group::GroupId;
use duolog_state::command::PopUpdate;
use duolog_types::{DeliveryId, Offset, TimestampMs, TopicPartition};
use tokio::time::Instant;

use super::queues::{Queue, QueueHandle};
use super::{after, bad_receipt, place_of, start_position};
use crate::api::messages::ReceiptHandle;
use crate::api::{EpochCheck, ItemResult};
use crate::node::broker::Broker;
use crate::partition::fetch::{PARK_MAX, serve};
use crate::partition::produce::now;
use crate::replica::Replica;

/// A live consumer keeps its messages for this long after its last heartbeat.
const KEEP_MS: i64 = 60_000;
/// Only deliveries due within this time are renewed, which keeps heartbeats cheap.
const KEEP_BELOW_MS: i64 = 40_000;
/// Redelivery delay after a consumer stops; its last acknowledgements may be in flight.
const RELEASE_MS: u64 = 1_000;

/// See [`crate::api::messages::MessageApi::acknowledge`].
pub(crate) async fn acknowledge(broker: &Broker, group: &GroupId, receipts: &[ReceiptHandle]) -> Vec<ItemResult<()>> {
    let mut by_partition: BTreeMap<TopicPartition, Vec<usize>> = BTreeMap::new();
    for (at, receipt) in receipts.iter().enumerate() {
        by_partition.entry(receipt.partition).or_default().push(at);
    }
    let mut results = vec![Ok(()); receipts.len()];
    for (partition, places) in by_partition {
        let wanted: Vec<ReceiptHandle> = places.iter().map(|at| receipts[*at]).collect();
        match settle(broker, group, partition, &wanted).await {
            Ok(good) => {
                for (at, is_good) in places.into_iter().zip(good) {
                    results[at] = if is_good { Ok(()) } else { Err(bad_receipt()) };
                }
            }
            Err(error) => places.into_iter().for_each(|at| results[at] = Err(error.clone())),
        }
    }
    results
}

/// Settles messages of one partition. Once that is committed, returns which receipts were valid.
pub(super) async fn settle(
    broker: &Broker,
    group: &GroupId,
    partition: TopicPartition,
    receipts: &[ReceiptHandle],
) -> ItemResult<Vec<bool>> {
    let Led { runtime, handle } = led(broker, group, partition).await?;
    let receipts: Vec<_> = receipts.iter().map(|receipt| (receipt.delivery, receipt.offset)).collect();
    let mut queue = handle.lock().await;
    let has_orders = queue.pop.has_orders();
    let (mut good, update) = queue.pop.settle(&receipts);
    let settled = receipts.iter().zip(&good).filter(|(_, is_good)| **is_good);
    runtime.pop().remember_settled(&queue, settled.map(|(receipt, _)| *receipt));
    for (is_good, receipt) in good.iter_mut().zip(&receipts) {
        *is_good = *is_good || runtime.pop().was_settled(*receipt);
    }
    if !good.contains(&true) {
        return Ok(good);
    }
    // The update of a repeated acknowledgement is empty. It waits for the first acknowledgement, which may still be in flight.
    let applied = runtime.pop().submit(&queue, update);
    drop(queue);
    applied.await.map_err(|_| runtime.not_leader())??;
    if has_orders {
        // Later messages may have waited for it.
        runtime.wakeups().wake_one(partition, group);
    }
    Ok(good)
}

/// See [`crate::api::messages::MessageApi::attempts`].
pub(crate) async fn attempts(broker: &Broker, group: &GroupId, receipt: ReceiptHandle) -> ItemResult<u32> {
    let Led { handle, .. } = led(broker, group, receipt.partition).await?;
    let queue = handle.lock().await;
    queue.pop.attempts(receipt.delivery, receipt.offset).ok_or_else(bad_receipt)
}

/// See [`crate::api::messages::MessageApi::change_invisible`].
pub(crate) async fn change_invisible(
    broker: &Broker,
    group: &GroupId,
    receipt: ReceiptHandle,
    invisible_ms: u64,
) -> ItemResult<ReceiptHandle> {
    let change = |queue: &mut Queue, at, new| {
        queue.forget_answer(receipt.delivery);
        queue.pop.move_message(at, new, after(invisible_ms))
    };
    move_to_new_delivery(broker, group, receipt, change).await
}

/// See [`crate::api::messages::MessageApi::suspend`].
pub(crate) async fn suspend(
    broker: &Broker,
    group: &GroupId,
    receipt: ReceiptHandle,
    invisible_ms: u64,
) -> ItemResult<ReceiptHandle> {
    let change = |queue: &mut Queue, at, new| {
        queue.forget_answer(receipt.delivery);
        queue.pop.suspend(at, new, after(invisible_ms))
    };
    move_to_new_delivery(broker, group, receipt, change).await
}

/// See [`crate::api::messages::MessageApi::give_back`].
pub(crate) async fn give_back(broker: &Broker, group: &GroupId, receipt: ReceiptHandle) -> ItemResult<ReceiptHandle> {
    move_to_new_delivery(broker, group, receipt, |queue, at, new| queue.pop.give_back(at, new, now())).await
}

/// Moves an in-flight message to its own delivery.
async fn move_to_new_delivery(
    broker: &Broker,
    group: &GroupId,
    receipt: ReceiptHandle,
    change: impl FnOnce(&mut Queue, (DeliveryId, Offset), DeliveryId) -> Option<PopUpdate>,
) -> ItemResult<ReceiptHandle> {
    let Led { runtime, handle } = led(broker, group, receipt.partition).await?;
    let delivery = DeliveryId(rand::random());
    let mut queue = handle.lock().await;
    if !queue.pop.is_out(receipt.delivery, receipt.offset) {
        // A renewal may race with the acknowledgement of its message and is then a no-op.
        let was_settled = runtime.pop().was_settled((receipt.delivery, receipt.offset));
        drop(queue);
        let is_done = was_settled && settle(broker, group, receipt.partition, &[receipt]).await? == [true];
        return if is_done { Ok(receipt) } else { Err(bad_receipt()) };
    }
    let update = change(&mut queue, (receipt.delivery, receipt.offset), delivery);
    let applied = runtime.pop().submit(&queue, update.ok_or_else(bad_receipt)?);
    drop(queue);
    applied.await.map_err(|_| runtime.not_leader())??;
    // Wake a waiting poll to pick up the new due time.
    runtime.wakeups().wake_one(receipt.partition, group);
    Ok(ReceiptHandle { delivery, ..receipt })
}

/// See [`crate::api::messages::MessageApi::renew`].
pub(crate) async fn renew(broker: &Broker, client_id: &str, connection: ConnectionId) {
    let now = now();
    let at = |ms: i64| TimestampMs(now.0.saturating_add(ms));
    let ms_max = i64::try_from(broker.settings().renew_max_ms).unwrap_or(i64::MAX);
    let renewal = Renewal { now, before: at(KEEP_BELOW_MS), due: at(KEEP_MS), ms_max };
    change_all(broker, |queue, _| queue.keep(client_id, connection, renewal)).await;
}

/// See [`crate::api::messages::MessageApi::release`].
pub(crate) async fn release(broker: &Broker, client_id: &str) {
    let due = after(RELEASE_MS);
    let release = |queue: &mut PopQueue, runtime: &Replica| {
        let update = queue.release(client_id, due);
        if !update.is_empty() {
            // Wake a waiting poll to pick up the new due time.
            runtime.wakeups().wake_one(queue.partition(), queue.group());
        }
        update
    };
    change_all(broker, release).await;
}

/// Updates all queues that this node leads. Ignores updates that fail to commit.
async fn change_all(broker: &Broker, change: impl Fn(&mut PopQueue, &Replica) -> PopUpdate) {
    for runtime in broker.runtimes() {
        let Some(term) = *runtime.subscribe_serving().borrow() else { continue };
        let mut in_flight = Vec::new();
        for handle in runtime.pop().all(term) {
            let mut queue = handle.lock().await;
            let update = change(&mut queue.pop, runtime);
            if !update.is_empty() {
                in_flight.push(runtime.pop().submit(&queue, update));
            }
        }
        for applied in in_flight {
            // A failed renewal is retried by the next heartbeat; a failed release only delays redelivery.
            let _ = applied.await;
        }
    }
}

/// A queue of a partition that this node leads.
pub(super) struct Led {
    pub(super) runtime: Arc<Replica>,
    pub(super) handle: QueueHandle,
}

pub(super) async fn led(broker: &Broker, group: &GroupId, partition: TopicPartition) -> ItemResult<Led> {
    let (located, runtime) = place_of(broker, partition)?;
    let served = serve(&located, &runtime, EpochCheck::default()).await?;
    let handle = start_position::queue(broker, &runtime, &served, (group, &located), Instant::now() + PARK_MAX).await?;
    Ok(Led { runtime, handle })
}
