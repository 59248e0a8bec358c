//! The task that loads runs from the bucket. A load outlives the request that asked for it, so a client's retry finds the run.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use duolog_bucket::Objects;
use duolog_node::blocking;
use duolog_state::tiered_run::{self, TieredBatch};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep};

use super::TieredCache;
use super::attempt::{Part, Wanted};
use super::policy::Request;
use crate::error::{ItemResult, StorageError};
use crate::replica::manager::ReplicaManager;

const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);
/// Poll interval while loads wait for memory. No event signals the end of a hold or a dropped handle.
const BLOCKED_INTERVAL: Duration = Duration::from_millis(20);

/// Runs until the node stops. It has no timer while the cache is empty.
pub(crate) async fn run(cache: Arc<TieredCache>, replicas: Arc<ReplicaManager>) {
    let mut loads = FuturesUnordered::new();
    let mut expired_at = Instant::now();
    loop {
        let (is_empty, has_queued) = {
            let (mut policy, now) = (cache.policy.lock(), Instant::now());
            if now >= expired_at + EXPIRY_INTERVAL {
                policy.expire(now);
                expired_at = now;
            }
            while let Some(request) = policy.next_request(now) {
                loads.push(load(&cache, &replicas, request));
            }
            (policy.is_empty(), policy.has_queued())
        };
        tokio::select! {
            biased;
            Some(()) = loads.next() => {}
            () = cache.changed.notified() => {}
            () = sleep(if has_queued { BLOCKED_INTERVAL } else { EXPIRY_INTERVAL }), if !is_empty => {}
        }
    }
}

async fn load(cache: &TieredCache, replicas: &ReplicaManager, request: Request) {
    let results = match read(replicas.cluster.objects(), &request).await {
        Ok(results) => results,
        Err(cause) => {
            request.attempts.iter().map(|attempt| Err(attempt.wanted.error(StorageError::Failed, &cause))).collect()
        }
    };
    let mut first_attempts = request.attempts.iter().zip(&results).filter(|(attempt, _)| !attempt.is_retry());
    if let Some(error) = first_attempts.find_map(|(_, result)| result.as_ref().err()) {
        tracing::warn!(%error, "a read from the bucket failed; it is retried while a client needs it");
    }
    cache.policy.lock().complete(request, results, Instant::now());
}

/// Reads and verifies the runs of a request.
async fn read(objects: Option<Objects>, request: &Request) -> Result<Vec<ItemResult<Vec<TieredBatch>>>, String> {
    let runs: Vec<Wanted> = request.attempts.iter().map(|attempt| attempt.wanted).collect();
    let id = runs[0].run.object.id;
    let first = request.range.start;
    let objects =
        objects.ok_or_else(|| format!("this node has no bucket for object {id}: set bucket.url in its config"))?;
    let bytes = objects.read(id, request.range.clone()).await.map_err(|error| error.to_string())?;
    let verify = move || {
        let results = runs.iter().map(|wanted| {
            let range = wanted.byte_range();
            let own = bytes.slice((range.start - first) as usize..(range.end - first) as usize);
            // Each run is evicted on its own, so it must not share a buffer.
            let own = if runs.len() > 1 { Bytes::copy_from_slice(&own) } else { own };
            decode(wanted, &own).map_err(|cause| {
                let key = objects.key(id);
                wanted.error(
                    StorageError::Corrupt,
                    &format!("object {key} is corrupt ({cause}): restore it, or delete these records"),
                )
            })
        });
        Ok(results.collect())
    };
    blocking(verify).await.map_err(|error| format!("object {id}: {error}"))
}

fn decode(Wanted { partition, run, part }: &Wanted, bytes: &Bytes) -> Result<Vec<TieredBatch>, tiered_run::CorruptRun> {
    let without_bytes = |batch| TieredBatch { batch, checks: 0, bytes: Bytes::new() };
    match part {
        Part::Index => Ok(tiered_run::decode_rows(run, bytes)?.into_iter().map(without_bytes).collect()),
        Part::Whole => tiered_run::decode(*partition, run, bytes),
    }
}
