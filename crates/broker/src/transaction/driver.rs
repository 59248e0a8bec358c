//! The task of the transaction coordinator. It proposes the updates, sends the markers, and aborts and expires by its clock.
//!
//! Invariant: in a term, only this task proposes updates of the broker group's ids. It starts from the applied state and reads
//! a row after each update, so it knows every active transaction.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use duolog_state::command::{Command, TransactionAction, TransactionCommand, TransactionResult};
use duolog_state::rows::TransactionRow;
use duolog_state::{Response, StateError, reader};
use duolog_types::{TransactionOutcome, TransactionalId};
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{MissedTickBehavior, interval};

use super::{TransactionService, coordinator, markers};
use crate::replica::disk_read;
use crate::replica::term::LeaderTerm;
use crate::replica::term::transactions::QueuedUpdate;

/// Interval of the check for timeouts and for transactions to complete.
const TICK_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum updates per log entry.
const UPDATES_PER_ENTRY: usize = 64;
/// Maximum entries in flight. Further updates wait in the queue and then share an entry.
const ENTRIES_MAX: usize = 8;
/// Maximum rows of each kind that one scan expires.
const EXPIRED_MAX: usize = 10_000;

/// The waiters of an entry's updates, and the results if it was applied.
type Outcome = (Vec<(TransactionalId, oneshot::Sender<TransactionResult>)>, Vec<TransactionResult>);

/// The coordinator in one term.
struct Driver<'a> {
    service: &'a TransactionService,
    term: &'a LeaderTerm,
    /// The applied rows with an ongoing or prepared transaction.
    active: BTreeMap<TransactionalId, TransactionRow>,
    entries: FuturesUnordered<BoxFuture<'static, Outcome>>,
    /// One per prepared transaction whose participants may lack their marker.
    markers: FuturesUnordered<BoxFuture<'a, ()>>,
    /// Completions, timeouts and expiries in flight.
    maintenance: FuturesUnordered<BoxFuture<'a, ()>>,
}

pub(crate) async fn run(
    service: Arc<TransactionService>,
    term: Arc<LeaderTerm>,
    mut queue: mpsc::Receiver<QueuedUpdate>,
) {
    if let Err(error) = Driver::new(&service, &term).lead(&mut queue).await {
        term.replica.fail(format!("the transactions of broker group {} cannot be read: {error}", term.replica.id()));
    }
}

impl<'a> Driver<'a> {
    fn new(service: &'a TransactionService, term: &'a LeaderTerm) -> Self {
        let (entries, markers, maintenance) = Default::default();
        Self { service, term, active: BTreeMap::new(), entries, markers, maintenance }
    }

    async fn lead(mut self, queue: &mut mpsc::Receiver<QueuedUpdate>) -> Result<(), StateError> {
        let tables = self.term.replica.tables();
        for (id, row) in disk_read::cold(|| reader::transactions(&*tables)).await? {
            if let Some(marker) = row.marker().filter(|_| self.term.replica.group().injected_bugs().markers()) {
                self.term.transactions.set_written(marker);
                self.active.insert(id.clone(), row.clone());
            }
            self.track(id, Some(row));
        }
        drop(tables);
        let expiry_interval = self.service.settings.producer_id_expiration_check_interval;
        let mut ticks = interval(TICK_INTERVAL);
        let mut scans = self.term.ticks(expiry_interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut updates = Vec::new();
        // An idle coordinator does not wake up.
        let mut is_idle = false;
        loop {
            is_idle &= self.active.is_empty();
            tokio::select! {
                biased;
                Some(outcome) = self.entries.next() => self.on_outcome(outcome)?,
                Some(()) = self.markers.next() => {}
                Some(()) = self.maintenance.next() => {}
                _ = ticks.tick(), if !is_idle => {
                    self.tick();
                    is_idle = self.active.is_empty();
                }
                _ = scans.tick() => self.expire().await?,
                count = queue.recv_many(&mut updates, UPDATES_PER_ENTRY), if self.entries.len() < ENTRIES_MAX => {
                    if count == 0 {
                        return Ok(());
                    }
                    self.propose(std::mem::take(&mut updates)).await;
                }
            }
        }
    }

    async fn propose(&mut self, queued: Vec<QueuedUpdate>) {
        let (updates, waiters) = queued.into_iter().map(|(update, reply)| (update.clone(), (update.id, reply))).unzip();
        let proposal = self.term.replica.group().proposal(&Command::Transactions(TransactionCommand::Update(updates)));
        let submitted = self.term.submit(proposal).await;
        self.entries.push(Box::pin(async move {
            match submitted.applied().await {
                Ok(Response::Transactions(results)) => (waiters, results),
                Ok(_) | Err(_) => (waiters, Vec::new()),
            }
        }));
    }

    fn on_outcome(&mut self, (waiters, results): Outcome) -> Result<(), StateError> {
        let tables = self.term.replica.tables();
        let mut results = results.into_iter();
        for (id, reply) in waiters {
            if let Some(result) = results.next() {
                // The connection may be closed.
                let _ = reply.send(result);
            }
            let row = reader::transaction(&*tables, &id)?;
            self.track(id, row);
        }
        Ok(())
    }

    /// Records an applied row, and starts sending the marker of a newly prepared transaction.
    fn track(&mut self, id: TransactionalId, row: Option<TransactionRow>) {
        let known = self.active.remove(&id).and_then(|row| row.marker());
        let Some(row) = row.filter(TransactionRow::is_active) else { return };
        if let Some(marker) = row.marker().filter(|marker| Some(*marker) != known) {
            let service = self.service;
            let term = self.term;
            let participants = row.participants.clone();
            let coordinator_epoch = term.number.leader_epoch();
            self.markers.push(Box::pin(async move {
                markers::send(service, marker, coordinator_epoch, participants).await;
                term.transactions.set_written(marker);
                match marker.outcome {
                    TransactionOutcome::Commit => term.replica.counters.transaction_commits.inc(),
                    TransactionOutcome::Abort => term.replica.counters.transaction_aborts.inc(),
                };
            }));
        }
        self.active.insert(id, row);
    }

    fn tick(&mut self) {
        let markers: BTreeSet<_> = self.active.values().filter_map(TransactionRow::marker).collect();
        self.term.transactions.retain_markers(|marker| markers.contains(marker));
        let (written, open): (Vec<_>, Vec<_>) =
            self.active.iter().partition(|(_, row)| self.term.transactions.written(row).is_some());
        let mut stats = self.term.transactions.stats.lock();
        (stats.open, stats.oldest) = (open.len() as u64, open.iter().filter_map(|(_, row)| row.started).min());
        drop(stats);
        if !self.maintenance.is_empty() {
            return;
        }
        for (id, _) in written {
            self.maintain(id.clone(), TransactionAction::Complete);
        }
        let Some(now) = self.term.replica.clock().confirmed() else { return };
        for (id, row) in open.into_iter().filter(|(_, row)| row.has_timed_out(now)) {
            tracing::info!(transactional_id = %id, timeout_ms = row.timeout_ms, "aborting a transaction that timed out");
            self.maintain(id.clone(), TransactionAction::Abort(row.number));
        }
    }

    /// Expires idle transactional ids, and the idle producers of pending offsets.
    async fn expire(&mut self) -> Result<(), StateError> {
        let term = self.term;
        let tables = self.term.replica.tables();
        let Some(now) = self.service.replicas.expiry_time() else { return Ok(()) };
        let settings = &self.service.settings;
        let is_older = |time, age| now.since(time) >= Some(age);
        let (ids, producers) =
            disk_read::cold(|| (reader::transactions(&*tables), reader::offset_producers(&*tables))).await;
        let is_idle =
            |row: &TransactionRow| !row.is_active() && is_older(row.updated, settings.transactional_id_expiration);
        for (id, row) in ids?.into_iter().filter(|(_, row)| is_idle(row)).take(EXPIRED_MAX) {
            self.maintain(id, TransactionAction::Expire(row.updated));
        }
        let idle = producers?
            .into_iter()
            .filter(|(_, row)| row.pending.is_empty() && is_older(row.ended_at, settings.producer_id_expiration));
        let seen: Vec<_> = idle.map(|(id, row)| (id, row.ended)).take(EXPIRED_MAX).collect();
        if !seen.is_empty() {
            let command = Command::Transactions(TransactionCommand::ExpireOffsetProducers(seen));
            self.maintenance.push(Box::pin(async move {
                // The next scan retries.
                let _ = term.propose(&command).await;
            }));
        }
        Ok(())
    }

    /// Runs an action in the background. A later tick or scan retries it.
    fn maintain(&self, id: TransactionalId, action: TransactionAction) {
        let service = self.service;
        self.maintenance.push(Box::pin(async move {
            if let Err(error) = coordinator::update(service, id.clone(), action).await {
                tracing::debug!(transactional_id = %id, %error, "failed to update a transaction");
            }
        }));
    }
}
