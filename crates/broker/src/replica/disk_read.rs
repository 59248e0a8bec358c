//! Keeps reads that may touch the disk from stalling the async workers (ADR 0030).
//!
//! Both functions can be cancelled only before `read` starts. They return in the same poll that runs it.

use duolog_types::{Offset, TopicPartition};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;

use crate::replica::Replica;

/// Bounds the concurrent cold reads of the process. Each occupies one of a runtime's 512 blocking threads.
static COLD_READS: Semaphore = Semaphore::const_new(64);

/// Runs `read` after another thread has taken over this worker's tasks. On a single-threaded runtime it runs inline,
/// because a simulation allows no other threads.
pub(crate) async fn cold<T>(read: impl FnOnce() -> T) -> T {
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        return read();
    }
    let _permit = COLD_READS.acquire().await.expect("the semaphore is never closed");
    tokio::task::block_in_place(read)
}

/// Runs `read`, which reads a partition from `offset` on: inline if those batches are in memory, otherwise as [`cold`].
pub(crate) async fn from_offset<T>(
    replica: &Replica,
    partition: TopicPartition,
    offset: Offset,
    read: impl FnOnce() -> T,
) -> T {
    if is_in_memory(replica, partition, offset) { read() } else { cold(read).await }
}

fn is_in_memory(replica: &Replica, partition: TopicPartition, offset: Offset) -> bool {
    let oldest = {
        let leader = replica.leader().lock();
        let Some(log) = leader.as_ref() else { return false };
        if log.ends(partition).is_some_and(|(high_watermark, _)| offset >= high_watermark) {
            return true;
        }
        log.oldest_entry_from(partition, offset)
    };
    // The tail cache evicts in log order, so it also holds all later entries.
    oldest.is_some_and(|index| replica.group().log().is_cached(index))
}
