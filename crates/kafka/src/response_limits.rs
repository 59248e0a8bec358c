//! Response size limits. A name of a few bytes can expand to megabytes, and a request can repeat it 100,000 times.
//!
//! - Duplicate names get one result, because clients look results up by name.
//! - Once a response reaches its size limit, each remaining item is rejected.

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::protocol::Encodable;

use crate::server_state::{Failure, ServerState};

/// Response size after which further items are rejected.
const RESPONSE_BYTES_MAX: usize = 32 << 20;
/// Items processed concurrently, and therefore the most that can overshoot the limit.
const ITEMS_AT_A_TIME: usize = 128;

/// Keeps the first item of each name.
pub(crate) fn dedup_by_key<T, K: Ord>(items: &mut Vec<T>, name: impl Fn(&T) -> K) {
    let mut seen = BTreeSet::new();
    items.retain(|item| seen.insert(name(item)));
}

/// Keeps the first item of each partition, across all topics of a request.
pub(crate) fn each_partition_once<'a, K: Ord + Clone, P: 'a>(
    topics: impl Iterator<Item = (K, &'a mut Vec<P>)>,
    index: impl Fn(&P) -> i32,
) {
    let mut seen = BTreeSet::new();
    for (topic, partitions) in topics {
        partitions.retain(|partition| seen.insert((topic.clone(), index(partition))));
    }
}

/// Processes items in concurrent chunks and returns the results in order.
pub(crate) async fn map_in_chunks<T, F: Future>(items: Vec<T>, mut process: impl FnMut(T) -> F) -> Vec<F::Output> {
    let mut results = Vec::with_capacity(items.len());
    let mut items = items.into_iter();
    loop {
        let few: Vec<F> = items.by_ref().take(ITEMS_AT_A_TIME).map(&mut process).collect();
        if few.is_empty() {
            return results;
        }
        results.extend(join_all(few).await);
    }
}

/// Tracks the size of a response against its limit.
#[derive(Debug, Default)]
pub(crate) struct ResponseSizeLimit {
    used_bytes: AtomicUsize,
}

impl ResponseSizeLimit {
    /// Returns an error code and message once the response is full.
    pub(crate) fn rejection(&self, server: &ServerState) -> Option<Failure> {
        let is_full = self.used_bytes.load(Ordering::Relaxed) >= RESPONSE_BYTES_MAX;
        is_full.then(|| {
            let message = format!("response limit of {RESPONSE_BYTES_MAX} bytes reached: request fewer items");
            server.rejection(ResponseError::InvalidRequest, message)
        })
    }

    /// Adds an item's encoded size.
    pub(crate) fn count<M: Encodable>(&self, version: i16, item: &M) {
        // If sizing fails here, encoding the response fails too and reports the error.
        self.used_bytes.fetch_add(item.compute_size(version).unwrap_or(0), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn items_are_served_in_order_with_bounded_concurrency() {
        let count = 3 * ITEMS_AT_A_TIME + 1;
        let started = AtomicUsize::new(0);
        let finished = AtomicUsize::new(0);
        let started = &started;
        let finished = &finished;
        let process = |item: usize| async move {
            started.fetch_add(1, Ordering::Relaxed);
            tokio::task::yield_now().await;
            let ahead = started.load(Ordering::Relaxed) - finished.fetch_add(1, Ordering::Relaxed);
            assert!(ahead <= ITEMS_AT_A_TIME, "{ahead} at a time");
            item
        };
        let results = map_in_chunks((0..count).collect(), process).await;
        assert_eq!(results, (0..count).collect::<Vec<_>>());
    }
}
