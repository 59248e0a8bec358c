//! The flush monitor: a node is unfit while its disk hangs.
//!
//! A disk hangs if a log completes no flush for a second, although a quorum has flushed later entries. A flush that only trails
//! the quorum is a busy disk. If all disks stall, nothing commits, and no node is unfit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use duolog_node::fitness::UnfitReason;
use duolog_raft::group::RaftGroup;
use duolog_raft::storage::log_store::flushed;
use tokio::time::sleep;

use crate::control::Shared;

const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// The intervals that a requested flush may take. A pause of the process counts as one.
const FLUSH_INTERVALS_MAX: u32 = 4;

/// Runs until shutdown.
pub(crate) async fn run(shared: Arc<Shared>) {
    // The last flushed entry of each log that trailed its quorum at the previous check.
    let mut trailing = BTreeMap::new();
    loop {
        sleep(CHECK_INTERVAL).await;
        let before = std::mem::take(&mut trailing);
        for group in shared.groups().filter(|group| group.flush_trails_commit()) {
            let last_flushed = group.log().flushed();
            trailing.insert(group.id(), last_flushed);
            if before.get(&group.id()) == Some(&last_flushed) {
                check(&shared, &group).await;
            }
        }
    }
}

/// Keeps the node unfit until the log completes a flush in time.
async fn check(shared: &Shared, group: &RaftGroup) {
    while !completes_flush(group).await {
        let description = format!(
            "its disk has completed no flush of broker group {} for a second, although other nodes have; check the disk of data_dir",
            group.id()
        );
        shared.fitness.set(UnfitReason::Flush, description);
        // A failed flush stops the node.
        let _ = flushed(group.log()).await;
    }
    shared.fitness.clear(UnfitReason::Flush);
}

/// Whether any flush completes in time. It requests one, because the entries may allow a delay.
async fn completes_flush(group: &RaftGroup) -> bool {
    let mut progress = group.progress.flushed.clone();
    progress.mark_unchanged();
    let limit = async {
        for _ in 0..FLUSH_INTERVALS_MAX {
            sleep(CHECK_INTERVAL).await;
        }
    };
    tokio::select! {
        biased;
        _ = progress.changed() => true,
        _ = flushed(group.log()) => true,
        () = limit => false,
    }
}
