//! Delivery of delayed messages. The leader sleeps until one is due, then submits a reference for each due message.
//!
//! Delivery is never early by the confirmed cluster time. A message is not resubmitted until its reference is applied or has
//! failed. The sequencer prevents duplicate delivery.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use duolog_leader::sequencer::DeferredEnd;
use duolog_record::entry::Address;
use duolog_state::StateError;
use duolog_state::keys::TimerKind;
use duolog_state::reader::{self, Timer};
use duolog_state::tables::TableReader;
use duolog_types::TimestampMs;
use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::time::Instant;

use super::end_transaction::{locate, submit_end};
use crate::deferred::DeferredService;
use crate::error::ItemResult;
use crate::message::DeferredHandle;
use crate::replica::term::LeaderTerm;
use crate::replica::{Replica, Sequenced};

/// How many of the oldest messages are submitted before they are applied.
const SUBMITTED_MAX: usize = 1_024;
/// How many more may overtake a backlog, and how many timers a scan reads to find them.
const TURNS_MAX: usize = 256;
const TURN_ROWS: usize = 8_192;
/// Initial number of timers to read; grows if all are due.
const PAGE: usize = 16;
/// Minimum pause after a scan that submitted messages, so that those due meanwhile share one entry.
const LINGER: Duration = Duration::from_millis(10);
/// Backoff after a failed delivery, and while the time is not confirmed.
const RETRY_AFTER: Duration = Duration::from_millis(100);
/// Longest sleep while a message is waiting, so that clock adjustments are noticed.
const SLEEP_MAX_MS: i64 = 1_000;
/// Sleep while no message is waiting. A new timer ends it.
const IDLE_SLEEP: Duration = Duration::from_secs(30);

/// Runs until the term ends.
pub(crate) async fn deliver(service: DeferredService, term: Arc<LeaderTerm>) {
    let mut task = Task {
        service,
        term: term.clone(),
        submitted: BTreeSet::new(),
        quiet_until: Instant::now(),
        ends: FuturesUnordered::new(),
    };
    loop {
        let sleep = task.poll_due();
        tokio::select! {
            Some(address) = task.ends.next(), if !task.ends.is_empty() => task.ended(address),
            () = term.timers.earlier() => {}
            () = tokio::time::sleep(sleep) => {}
        }
    }
}

struct Task {
    service: DeferredService,
    term: Arc<LeaderTerm>,
    submitted: BTreeSet<Address>,
    quiet_until: Instant,
    /// One future per submitted message; ready when its reference is applied or a retry is due.
    ends: FuturesUnordered<BoxFuture<'static, Address>>,
}

impl Task {
    /// Removes a finished delivery and all others that are ready.
    fn ended(&mut self, address: Address) {
        self.submitted.remove(&address);
        while let Some(Some(address)) = self.ends.next().now_or_never() {
            self.submitted.remove(&address);
        }
    }

    /// Submits the due messages and returns the time to sleep.
    fn poll_due(&mut self) -> Duration {
        let started_at = Instant::now();
        if started_at < self.quiet_until {
            return self.quiet_until - started_at;
        }
        let Some(now) = self.term.replica.clock().confirmed() else { return RETRY_AFTER };
        self.term.timers.wake_up();
        let before = self.submitted.len();
        match self.submit_due(now) {
            Ok(next) => {
                if self.submitted.len() > before {
                    self.quiet_until = started_at + LINGER;
                }
                self.term.timers.fall_asleep(next);
                if next == TimestampMs(i64::MAX) {
                    return IDLE_SLEEP;
                }
                let sleep_ms = next.0.saturating_sub(self.term.replica.clock().now().0).clamp(1, SLEEP_MAX_MS);
                let quiet = self.quiet_until.saturating_duration_since(Instant::now());
                Duration::from_millis(sleep_ms.unsigned_abs()).max(quiet)
            }
            Err(error) => {
                tracing::error!(broker_group = %self.term.replica.id(), %error, "failed to scan for delayed messages");
                RETRY_AFTER
            }
        }
    }

    /// Returns the time of the first message that is not yet due.
    fn submit_due(&mut self, now: TimestampMs) -> ItemResult<TimestampMs> {
        let tables = self.term.replica.unchecked_tables();
        // The timers of submitted messages come first.
        let read = |from| due(&*tables, from, now, self.submitted.len() + PAGE);
        let timers = self.term.timers.deliveries.scan(read)?;
        let read = |from| reader::timers_from(&*tables, TimerKind::Delivery, from, TURN_ROWS);
        let count = TURNS_MAX.saturating_sub(self.submitted.len().saturating_sub(SUBMITTED_MAX));
        let turns = self.term.timers.deliveries.take_turns(timers.get(SUBMITTED_MAX - 1), now, count, read)?;
        for timer in timers.into_iter().chain(turns) {
            if timer.time > now {
                return Ok(timer.time);
            }
            if !self.submitted.contains(&timer.address) {
                self.submit(&timer)?;
            }
        }
        // After a full page, the next completion triggers another scan.
        Ok(TimestampMs(i64::MAX))
    }

    fn submit(&mut self, timer: &Timer) -> ItemResult<()> {
        let partition = timer.partition;
        let address = timer.address;
        // The message was just recalled.
        let Some(row) = reader::deferred(&*self.term.replica.unchecked_tables(), partition, address)? else {
            return Ok(());
        };
        let handle = DeferredHandle { partition, index: address.index, term: row.term, slot: address.slot };
        let response = locate(&self.service, &handle)
            .and_then(|location| submit_end(&self.term.replica, &location, &handle, DeferredEnd::Deliver));
        let replica = self.term.replica.clone();
        self.submitted.insert(address);
        self.ends.push(Box::pin(async move {
            let sequenced = match response {
                Ok(response) => response.await.unwrap_or_else(|_| Err(replica.not_leader())),
                Err(error) => Err(error),
            };
            match sequenced {
                Ok(sequenced) => applied(&replica, sequenced).await,
                // Usually the message was recalled or the term ended.
                Err(error) => {
                    tracing::debug!(broker_group = %replica.id(), %partition, %error, "failed to deliver a delayed message");
                    tokio::time::sleep(RETRY_AFTER).await;
                }
            }
            address
        }));
        Ok(())
    }
}

/// Reads timers up to the first that is not due, within the submission limit. `page` is the initial read size.
fn due(
    tables: &dyn TableReader,
    from: (TimestampMs, Address),
    now: TimestampMs,
    mut page: usize,
) -> Result<Vec<Timer>, StateError> {
    loop {
        let timers = reader::timers_from(tables, TimerKind::Delivery, from, page.min(SUBMITTED_MAX))?;
        let is_enough =
            page >= SUBMITTED_MAX || timers.len() < page || timers.last().is_some_and(|last| last.time > now);
        if is_enough {
            return Ok(timers);
        }
        page *= 2;
    }
}

/// Waits until an acknowledged item is applied. That may never happen if it is not committed and the term ends.
pub(super) async fn applied(replica: &Replica, sequenced: Sequenced) {
    if let Some((_, index)) = sequenced.entry {
        replica.group().wait_applied(index).await;
    }
}
