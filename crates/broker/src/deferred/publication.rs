//! Publication of committed records. The leader gives them their offsets in the order of their verdicts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use duolog_leader::sequencer::{DeferredEnd, EndItem};
use duolog_state::keys::TimerKind;
use duolog_state::reader;
use duolog_types::{Durability, FlushPolicy};

use super::delivery::applied;
use super::end_transaction::END_BYTES;
use crate::error::ItemResult;
use crate::partition::produce::{PendingResponse, submit};
use crate::replica::term::LeaderTerm;

/// Maximum records per round. That is more verdicts than fit into one entry.
const ROUND_RECORDS_MAX: usize = 8_192;
/// Backoff after a failed round.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// Runs until the term ends.
pub(crate) async fn publish(term: Arc<LeaderTerm>) {
    loop {
        term.timers.publications.wait_for_timer().await;
        if let Err(error) = run_round(&term).await {
            tracing::debug!(broker_group = %term.replica.id(), %error, "failed to publish committed records");
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }
}

async fn run_round(term: &LeaderTerm) -> ItemResult<()> {
    let mut published = Vec::new();
    for response in submit_committed(term)? {
        published.push(response.await.map_err(|_| term.replica.not_leader())??);
    }
    if let Some(last) = published.into_iter().max_by_key(|sequenced| sequenced.entry) {
        // Until then, the next scan would find the same records.
        applied(&term.replica, last).await;
    }
    Ok(())
}

fn submit_committed(term: &LeaderTerm) -> ItemResult<Vec<PendingResponse>> {
    let tables = term.replica.unchecked_tables();
    let now = term.replica.clock().now();
    let read = |from| reader::timers_from(&*tables, TimerKind::Publication, from, ROUND_RECORDS_MAX);
    let mut items = Vec::new();
    let mut predecessors = BTreeMap::new();
    for reader::Timer { partition, address, .. } in term.timers.publications.scan(read)? {
        // Its topic was just deleted.
        let Some(row) = reader::deferred(&*tables, partition, address)? else { continue };
        items.push(EndItem {
            waiter: term.replica.inbox().waiter(),
            partition,
            address,
            term: row.term,
            end: DeferredEnd::Publish { after: predecessors.insert(partition, address) },
            now,
            keep_until: now,
            // In a weaker mode, a consumer could see the record before a failover and again after it.
            durability: Durability::SYNC_SYNC,
            flush: FlushPolicy::Now,
            flush_records: None,
        });
    }
    // The rows are read first, so that the items arrive together and share an entry.
    items.into_iter().map(|item| submit(&term.replica, item.into(), END_BYTES)).collect()
}
