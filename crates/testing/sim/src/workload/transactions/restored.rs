//! The transactions of a restored cluster. Each is complete or absent, and none stays open.

use std::collections::{BTreeMap, BTreeSet};

use duolog_checker::history::Event;
use duolog_checker::history::transactions::{Posting, TransactionEvent};
use futures_util::future::join_all;
use tokio::time::sleep;

use super::readers;
use crate::cluster::PAUSE;
use crate::workload::Clients;

/// The transactions that were committed before `before_ms` must be present. It never returns if one stays open.
pub async fn check(source: &Clients, restored: &Clients, before_ms: u64) -> Result<(), String> {
    let found = read_postings(restored).await;
    let mut uncommitted: BTreeSet<u64> = found.keys().copied().collect();
    let compare = |event: &Event| {
        match event {
            Event::Transaction(TransactionEvent::Began { transaction, postings, .. }) => {
                if let Some(part) = found.get(transaction).filter(|part| part.len() != postings.len()) {
                    return Err(format!("transaction {transaction} has the records {part:?}, expected {postings:?}"));
                }
            }
            Event::Transaction(TransactionEvent::Committed { time_ms, transaction })
                if *time_ms < before_ms && !found.contains_key(transaction) =>
            {
                return Err(format!("transaction {transaction} was committed at {time_ms} ms, but is absent"));
            }
            Event::Transaction(TransactionEvent::Read { posting: Some(posting), .. }) => {
                uncommitted.remove(&posting.transaction);
            }
            _ => {}
        }
        Ok(())
    };
    source.recorder.with_events(0, |events| events.iter().try_for_each(compare))?;
    uncommitted
        .first()
        .map_or(Ok(()), |transaction| Err(format!("transaction {transaction} is visible, but was aborted")))
}

/// The committed records by transaction, once no transaction is open.
async fn read_postings(restored: &Clients) -> BTreeMap<u64, Vec<Posting>> {
    let accounts = restored.accounts();
    loop {
        join_all(accounts.iter().map(|account| readers::read_back(restored, *account))).await;
        let (mut found, mut stable_count) = (BTreeMap::<_, Vec<_>>::new(), 0);
        for event in restored.recorder.take() {
            match event {
                Event::Transaction(TransactionEvent::Read { posting: Some(posting), .. }) => {
                    found.entry(posting.transaction).or_default().push(posting);
                }
                Event::Transaction(TransactionEvent::FinalEnd { last_stable_offset, high_watermark, .. }) => {
                    stable_count += usize::from(last_stable_offset == high_watermark);
                }
                _ => {}
            }
        }
        if stable_count == accounts.len() {
            return found;
        }
        sleep(25 * PAUSE).await;
    }
}
