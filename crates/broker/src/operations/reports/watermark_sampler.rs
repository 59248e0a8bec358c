//! The task that fills the watermark history of each leader.

use std::sync::Arc;

use duolog_node::clock::until_tick;

use crate::replica::manager::ReplicaManager;
use crate::replica::watermark_history::SAMPLE_INTERVAL;

/// Runs until shutdown.
pub(crate) async fn run(replicas: Arc<ReplicaManager>) {
    loop {
        tokio::time::sleep(until_tick(SAMPLE_INTERVAL)).await;
        for replica in replicas.all().filter(|replica| replica.term().is_some()) {
            let marks = *replica.group().watermarks().borrow();
            replica.watermark_history.record(marks);
        }
    }
}
