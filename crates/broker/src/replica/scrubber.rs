//! The scrubber of a replica's tables. On corruption the node exits; after a restart it copies the tables
//! from another node.
//!
//! Ordinary reads also verify data and also stop the node. Another node then becomes leader, and corrupt data is never
//! served.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use duolog_node::blocking;
use duolog_node::clock::until_tick;
use duolog_raft::storage::scrub_schedule::{ScrubPass, ScrubPosition, ScrubTarget};
use duolog_state::TableId;
use tokio::time::sleep;

use crate::replica::Replica;

/// Bytes verified per step.
const CHUNK_BYTES: usize = 256 << 10;
/// The pause after a failed step.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// Poll interval for corruption found by readers.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Verifies all tables, pass after pass, until the replica stops.
pub(crate) async fn verify(replica: Arc<Replica>) {
    let group = replica.group();
    let Some(mut pass) = group.maintenance.scrub_schedule().resume(ScrubTarget::State, group.log().clone()).await
    else {
        return;
    };
    loop {
        match verify_tables(&replica, &mut pass).await {
            Ok(()) => pass.finish().await,
            Err(error) => {
                let broker_group = replica.id();
                tracing::warn!(%broker_group, %error, "failed to verify the state; retrying");
                sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

async fn verify_tables(replica: &Arc<Replica>, pass: &mut ScrubPass<'_>) -> io::Result<()> {
    let mut position = pass.begin().await;
    while let Some(&table) = TableId::ALL.get(position.index as usize) {
        let ScrubPosition { index, key } = position;
        let owner = replica.clone();
        // If a snapshot has replaced the tables, the pass continues on the new ones.
        let read =
            blocking(move || owner.unchecked_tables().verify(table, &key, CHUNK_BYTES).map_err(io::Error::other));
        let (bytes, next) = replica.group().scheduler().step(pass.work(), read).await?;
        position = match next {
            Some(key) => ScrubPosition { index, key },
            None => ScrubPosition { index: index + 1, key: Vec::new() },
        };
        pass.pace(bytes as u64).await;
        pass.advance(position.clone()).await;
    }
    Ok(())
}

/// Stops the node when its tables are found corrupt.
pub(crate) async fn watch(replica: Arc<Replica>) {
    loop {
        sleep(until_tick(POLL_INTERVAL)).await;
        if let Some(corruption) = replica.unchecked_tables().corruption() {
            let broker_group = replica.id();
            return replica.fail(format!(
                "the state of broker group {broker_group} is corrupt: {corruption}. Restart the node to copy the state from another node"
            ));
        }
    }
}
