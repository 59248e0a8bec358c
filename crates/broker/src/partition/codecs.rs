//! Keeps the validation and the recompression of batches from stalling the async workers.
//!
//! Costly work needs a reservation in the pool of codecs. Its size also bounds how many threads do such work.
//! What a batch has grown by stays reserved until its ack point. No holder waits for another pool, so the pools cannot deadlock.

use duolog_net::visitor;
use duolog_record::CodecCost;
use duolog_resources::{Client, PoolKind, Reservation, Resources};
use duolog_types::{TopicPartition, fnv1a};
use tokio::runtime::Handle;
use tokio::sync::{Mutex, MutexGuard};
use tokio::task::coop::unconstrained;

use crate::metadata::produce_config::ProduceConfig;
use crate::replica::disk_read;

/// More work leaves the worker. This much takes some milliseconds, and ordinary records need far less than their bound.
const INLINE_WORK_BYTES_MAX: usize = 16 << 20;
const TURNS: usize = 256;

/// The codecs of the records that do not come from a Kafka connection.
pub(crate) struct Codecs {
    client: Client,
    /// They keep the messages of a partition in order while one waits for a codec.
    turns: [Mutex<()>; TURNS],
}

/// Waits for a reservation. Its work must not run on a shard.
pub(crate) async fn reserve(client: &Client, bytes: usize) -> Reservation {
    visitor::go_home().await;
    client.reserve(PoolKind::Codecs, bytes).await
}

/// Runs `work`. With a reservation, another thread first takes over this worker's tasks.
pub(crate) fn run<T>(reservation: Option<&Reservation>, work: impl FnOnce() -> T) -> T {
    if reservation.is_some() { disk_read::leave_worker(work) } else { work() }
}

/// The cost of a batch for a topic's codec. The stored batch has at most `batch_bytes_max`.
pub(crate) fn cost(batch: &[u8], config: &ProduceConfig, batch_bytes_max: usize) -> CodecCost {
    let cost = CodecCost::of(batch, config.compression);
    CodecCost { growth_bytes: cost.growth_bytes.min(batch_bytes_max), ..cost }
}

/// Reduces a reservation to what its batches have grown by.
pub(crate) fn keep_growth(reservation: Option<Reservation>, growth_bytes: usize) -> Option<Reservation> {
    let mut reservation = reservation.filter(|_| growth_bytes > 0)?;
    reservation.resize(growth_bytes);
    Some(reservation)
}

impl Codecs {
    pub(crate) fn new(resources: &Resources) -> Self {
        Self { client: resources.unlisted(), turns: std::array::from_fn(|_| Mutex::new(())) }
    }

    /// The size of the reservation; `None` if the work is cheap.
    pub(crate) fn reservation_bytes(&self, cost: CodecCost) -> Option<usize> {
        (cost.work_bytes > INLINE_WORK_BYTES_MAX).then(|| {
            // A larger reservation leaves room for smaller ones, so recompression never stops validation.
            let workers = Handle::current().metrics().num_workers();
            let parts = if cost.recompresses { workers + 2 } else { 4 * (workers + 1) };
            cost.memory_bytes.saturating_add(cost.growth_bytes).max(self.client.limit_bytes(PoolKind::Codecs) / parts)
        })
    }

    pub(crate) async fn reserve(&self, bytes: Option<usize>) -> Option<Reservation> {
        Some(reserve(&self.client, bytes?).await)
    }

    /// Takes a position in the first poll, and waits for the partition's earlier messages.
    pub(crate) async fn turn(&self, partition: TopicPartition) -> MutexGuard<'_, ()> {
        let index = (fnv1a(&partition.topic.0) as usize).wrapping_add(partition.partition as usize) % TURNS;
        unconstrained(self.turns[index].lock()).await
    }
}
