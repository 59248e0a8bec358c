//! The repair of holes: log files below the purge mark that are missing at startup.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use duolog_commit_log::Hole;
use duolog_node::blocking;
use duolog_scheduler::Work;
use tokio::time::sleep;

use crate::group::RaftGroup;
use crate::maintenance::cleaner;

/// Pause between two attempts to fill the holes.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Copies the live batches that the log lacks from other replicas, and ends when none is missing.
pub(crate) async fn fill(group: Arc<RaftGroup>) {
    // Until then, the state may not reflect the deletions by retention.
    if !group.wait_caught_up().await {
        return;
    }
    let broker_group = group.id();
    let mut is_first_attempt = true;
    let mut is_failure_logged = false;
    loop {
        let holes = match needed_holes(&group).await {
            Ok(holes) if holes.is_empty() => break,
            Ok(holes) => holes,
            Err(error) => return tracing::warn!(%broker_group, %error, "failed to check the log for missing files"),
        };
        *group.maintenance.scrub.hole.lock() = holes.first().map(ToString::to_string);
        let mut failures = Vec::new();
        for hole in holes {
            if is_first_attempt {
                tracing::warn!(%broker_group, %hole, "a log file is missing; copying its entries from another node");
            }
            match cleaner::repair(&group, hole.range.start).await {
                Ok(()) => tracing::info!(%broker_group, log_index = %hole.range.start, "restored missing log entries"),
                Err(error) => failures.push((hole, error.to_string())),
            }
        }
        is_first_attempt = false;
        *group.maintenance.cleaner.missing.lock() = failures.first().map(|(hole, reason)| format!("{hole}: {reason}"));
        if failures.is_empty() {
            continue;
        }
        if !std::mem::replace(&mut is_failure_logged, true) {
            for (hole, reason) in failures {
                tracing::error!(
                    %broker_group, %hole, reason,
                    "failed to restore missing log entries; their records are not served. If no other node has them, stop this node \
                     and restore the files, or restore a backup (duolog backup restore)"
                );
            }
        }
        sleep(RETRY_INTERVAL).await;
    }
    *group.maintenance.scrub.hole.lock() = None;
    *group.maintenance.cleaner.missing.lock() = None;
    let log = group.log().clone();
    if let Err(error) = blocking(move || log.remove_leftovers().map_err(io::Error::other)).await {
        tracing::warn!(%broker_group, %error, "failed to delete unused log files");
    }
}

/// The holes with a live batch. The cleaner leaves the others.
async fn needed_holes(group: &RaftGroup) -> io::Result<Vec<Hole>> {
    // The repair restores redundancy, so its search does not yield to clients.
    let live = group.maintenance.live_batches(Work::UrgentCleaning);
    let mut needed = Vec::new();
    for hole in live.step(|live| live.sources.log.holes().map_err(io::Error::other)).await? {
        if live.measure(hole.range.clone(), 0).await?.batches > 0 {
            needed.push(hole);
        }
    }
    Ok(needed)
}
