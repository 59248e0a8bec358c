//! Rate-limited scrubber for a replica's tables. On corruption the node exits; after a restart it copies the tables
//! from another node.
//!
//! Ordinary reads also verify data and also stop the node. Another node then becomes leader, and corrupt data is never
//! served.

use std::sync::Arc;
use std::time::Duration;

use duolog_rate_limiter::RateLimiter;
use duolog_state::{StateError, TableId};
use tokio::time::sleep;

use crate::replica::Replica;

/// Bytes verified per step.
const CHUNK_BYTES: usize = 64 << 10;
/// Poll interval for corruption found by readers.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Verifies all tables periodically until the replica stops.
pub(crate) async fn verify(replica: Arc<Replica>) {
    let options = replica.group().scrub_options();
    if options.bytes_per_second == 0 {
        return;
    }
    sleep(options.first_pass()).await;
    loop {
        if let Err(error) = pass(&replica).await {
            let broker_group = replica.id();
            tracing::warn!(%broker_group, %error, "failed to verify the state; the next pass retries");
        }
        sleep(options.interval()).await;
    }
}

async fn pass(replica: &Replica) -> Result<(), StateError> {
    let limiter = RateLimiter::default();
    for table in TableId::ALL {
        let mut from = Some(Vec::new());
        while let Some(row) = from {
            // If a snapshot has replaced the tables, the pass continues on the new ones.
            let (bytes, next) = replica.tables().verify(table, &row, CHUNK_BYTES)?;
            from = next;
            limiter.wait(bytes as u64, || replica.group().scrub_options().bytes_per_second).await;
        }
    }
    Ok(())
}

/// Stops the node when its tables are found corrupt.
pub(crate) async fn watch(replica: Arc<Replica>) {
    loop {
        sleep(POLL_INTERVAL).await;
        if let Some(corruption) = replica.tables().corruption() {
            let broker_group = replica.id();
            return replica.fail(format!(
                "the state of broker group {broker_group} is corrupt: {corruption}. Restart the node to copy the state from another node"
            ));
        }
    }
}
