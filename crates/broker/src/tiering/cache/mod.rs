//! The run cache: the tiered runs that a node has loaded from the bucket.
//!
//! A read is synchronous. It gets a verified run or a [`Miss`], for which its caller waits without a lock.
//! [`policy`] decides what is loaded and evicted, and [`loader`] sends the requests.
//!
//! A response holds a copy of its batches. With slices, a client that stops reading would keep whole runs in memory and block all loads.

mod attempt;
pub(crate) mod loader;
mod policy;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use duolog_state::rows::TieredRunRow;
use duolog_state::tiered_run::TieredBatch;
use duolog_types::TopicPartition;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use self::policy::Policy;
use crate::error::ItemResult;

pub(crate) use self::attempt::{Access, CachedRun, Miss, Part, ReadError, ReadResult, Wanted};

/// How long a request waits for tiered records, if an empty response would be misleading.
pub const LOAD_WAIT: Duration = Duration::from_secs(5);
/// What a response may take when the share of the responses is used up.
const RESPONSE_BYTES_MIN: usize = 64 << 10;

/// The figures of the cache. The counters start with the node.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct CacheStats {
    /// Loaded runs, loads in flight, and the copies that responses hold.
    pub(crate) used_bytes: u64,
    pub(crate) capacity_bytes: u64,
    /// Reads that found their run.
    pub(crate) hits: u64,
    /// Loads that a read had to wait for.
    pub(crate) misses: u64,
    pub(crate) loaded_bytes: u64,
    /// Runs that could not be loaded.
    pub(crate) failures: u64,
}

/// The cache of a node.
pub(crate) struct TieredCache {
    policy: Mutex<Policy>,
    /// Wakes the loader.
    changed: Notify,
    response_bytes: Arc<Mutex<usize>>,
    response_bytes_max: usize,
}

/// Batches that count against the share of the responses until they are dropped.
struct ResponseBuffer {
    bytes: Vec<u8>,
    response_bytes: Arc<Mutex<usize>>,
}

impl AsRef<[u8]> for ResponseBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for ResponseBuffer {
    fn drop(&mut self) {
        *self.response_bytes.lock() -= self.bytes.len();
    }
}

impl TieredCache {
    /// A quarter of `memory_bytes` is left for the buffers of the HTTP client and the allocator's free blocks.
    pub(crate) fn new(memory_bytes: usize) -> Self {
        let capacity_bytes = memory_bytes / 4 * 3;
        let response_bytes_max = capacity_bytes / 4;
        let policy = Mutex::new(Policy::new((capacity_bytes - response_bytes_max) as u64));
        Self { policy, changed: Notify::new(), response_bytes: Arc::default(), response_bytes_max }
    }

    pub(crate) fn stats(&self) -> CacheStats {
        let mut stats = self.policy.lock().stats;
        stats.used_bytes += *self.response_bytes.lock() as u64;
        stats.capacity_bytes += self.response_bytes_max as u64;
        stats
    }

    /// Returns a run if it is loaded. Otherwise it queues the load.
    pub(crate) fn get(&self, wanted: &Wanted, access: Access) -> ReadResult<CachedRun> {
        let found = self.policy.lock().get(wanted, access, Instant::now());
        if found.is_err() {
            self.changed.notify_one();
        }
        found
    }

    /// Waits for a run, for at most [`LOAD_WAIT`]. Drop it before the next wait, because it cannot be evicted meanwhile.
    pub(crate) async fn load(&self, wanted: &Wanted) -> ItemResult<CachedRun> {
        until_loaded(|| std::future::ready(self.get(wanted, Access::Lookup))).await
    }

    /// Records a sequential read of a run. Returns how many of the following runs to pass to [`Self::read_ahead`].
    pub(crate) fn advance(&self, run: CachedRun, has_first: bool, has_last: bool) -> usize {
        let count = self.policy.lock().advance(run, has_first, has_last, Instant::now());
        if has_last {
            self.changed.notify_one();
        }
        count
    }

    /// Queues the runs that a consumer needs next, in order.
    pub(crate) fn read_ahead(&self, partition: TopicPartition, runs: &[TieredRunRow]) {
        self.policy.lock().read_ahead(partition, runs, Instant::now());
        self.changed.notify_one();
    }

    /// Copies the leading batches that fit `bytes_max` and the share of the responses.
    pub(crate) fn copy(&self, batches: &[TieredBatch], bytes_max: usize, at_least_one: bool) -> Vec<Bytes> {
        let mut response_bytes = self.response_bytes.lock();
        let free_bytes = self.response_bytes_max.saturating_sub(*response_bytes);
        let bytes_max = bytes_max.min(if at_least_one { free_bytes.max(RESPONSE_BYTES_MIN) } else { free_bytes });
        let mut count = 0;
        let mut total = 0;
        for batch in batches {
            if total + batch.bytes.len() > bytes_max && !(at_least_one && count == 0) {
                break;
            }
            (count, total) = (count + 1, total + batch.bytes.len());
        }
        *response_bytes += total;
        drop(response_bytes);
        let mut bytes = Vec::with_capacity(total);
        batches[..count].iter().for_each(|batch| bytes.extend_from_slice(&batch.bytes));
        let mut rest = Bytes::from_owner(ResponseBuffer { bytes, response_bytes: self.response_bytes.clone() });
        batches[..count].iter().map(|batch| rest.split_to(batch.bytes.len())).collect()
    }
}

/// Repeats a read after each miss. The read must need only one run, because the cache may have room for no more.
pub(crate) async fn until_loaded<T, F: Future<Output = ReadResult<T>>>(mut read: impl FnMut() -> F) -> ItemResult<T> {
    loop {
        let miss = match read().await {
            Ok(value) => return Ok(value),
            Err(ReadError::Failed(error)) => return Err(error),
            Err(ReadError::Miss(miss)) => miss,
        };
        timeout(LOAD_WAIT, miss.wait()).await.map_err(|_| miss.timed_out())?;
    }
}
