//! The steps that make a replica run: its recovery, its Raft core, and its tasks.

use std::io;
use std::path::Path;
use std::sync::Arc;

use duolog_types::topology::Topology;
use futures_util::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::group::election::FitnessCheck;
use crate::group::open::GroupOptions;
use crate::group::{RaftGroup, election, heartbeat, suspension};
use crate::maintenance::scrubber::Scrubber;
use crate::maintenance::{cleaner, holes};

/// Recovers a replica, or creates its files. Its Raft core does not run yet.
pub fn open(dir: &Path, options: GroupOptions) -> BoxFuture<'_, io::Result<Arc<RaftGroup>>> {
    Box::pin(async move {
        let id = options.id;
        let tasks = options.tasks.clone();
        let spawn_scrubber = |state, peers, scrub, schedule| {
            tasks.spawn("log-scrubber", Some(id), Scrubber::new(id, state, peers, scrub, schedule).run());
        };
        let opened = RaftGroup::open(dir, options, spawn_scrubber).await;
        if opened.is_err() {
            tasks.end().await;
        }
        opened
    })
}

/// Runs the Raft core on its shard. `on_open` gets the replica before the core handles any entry.
pub fn start_core(
    group: &Arc<RaftGroup>,
    topology: watch::Receiver<Arc<Topology>>,
    on_open: Box<dyn FnOnce(Arc<RaftGroup>) + Send>,
) {
    group.topology.get_or_init(|| topology.clone());
    group.transfers.throttle.topology.get_or_init(|| topology);
    if group.id().is_system() {
        group.transfers.throttle.catalog_caught_up.get_or_init(|| group.caught_up.clone());
    }
    on_open(group.clone());
    group.run_core();
}

/// Starts the timers and the maintenance. The replicas of a node share `epoch`, from which they time their heartbeats.
pub fn start_tasks(group: &Arc<RaftGroup>, epoch: Instant, is_fit: FitnessCheck) {
    group.spawn("heartbeat", heartbeat::run(group.clone(), epoch));
    group.spawn("election-timer", election::timer::run(group.clone(), is_fit));
    group.spawn("quorum-check", suspension::run(group.clone()));
    let tasks = group.tasks();
    let id = Some(group.id());
    tasks.spawn("log-failure-watcher", id, watch_failure(group.clone()));
    tasks.spawn("raft-core-watcher", id, watch_core(group.clone()));
    tasks.spawn("log-recovery", id, holes::fill(group.clone()));
    tasks.spawn("log-cleaner", id, cleaner::run(group.clone()));
}

/// Stops the node on the first failed write or flush, which is treated as a power loss.
async fn watch_failure(group: Arc<RaftGroup>) {
    let mut failed = group.progress.failed.clone();
    if let Ok(reason) = failed.wait_for(Option::is_some).await {
        let reason = reason.clone().unwrap_or_default();
        group.guard.mark_io_error();
        group.fail(format!("the commit log of broker group {} failed: {reason}", group.id()));
    }
}

/// Stops the node if a Raft core fails, for example on a full disk or a corrupt state.
async fn watch_core(group: Arc<RaftGroup>) {
    if let Some(reason) = group.core_failure().await {
        // This task may see an I/O error before `watch_failure`, and the process exits on the first reason.
        if group.log().failure().is_some() {
            group.guard.mark_io_error();
        }
        group.fail(format!("the Raft core of broker group {} has stopped: {reason}", group.id()));
    }
}
