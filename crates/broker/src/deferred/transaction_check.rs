//! Transaction checks: queries the producers of overdue half messages, and eventually parks the messages.
//!
//! ```text
//! due ─▶ claim: other scans skip the message for a short time ─▶ sent ─▶ counted: again after the topic's interval
//!                                                             └▶ no producer: again when the claim expires
//! ```
//!
//! Unlike RocketMQ, only checks that reach a producer count. Without producers, a message is parked by its age.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use duolog_record::Record;
use duolog_state::command::{CheckBack, Command, DeferredCommand};
use duolog_state::keys::TimerKind;
use duolog_state::rows::{DeferredRow, DeferredState};
use duolog_state::{Response, TableReader, reader};
use duolog_types::{BrokerGroupId, TimestampMs};
use futures_util::future::{OptionFuture, join_all};
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Instant, timeout};

use super::end_transaction::locate;
use super::record;
use crate::deferred::DeferredService;
use crate::error::{BrokerError, ItemResult};
use crate::message::DeferredHandle;
use crate::message::properties::store_time;
use crate::metadata::image::{MetadataImage, Topic};
use crate::replica::term::LeaderTerm;
use crate::replica::{PARK_MAX, Replica, disk_read};

/// The longest duration of a claim, and so the delay before the next search for a producer.
const CLAIM_TIME_MAX: Duration = Duration::from_secs(10);
/// A late claim or count is harmless: it is skipped once the message was claimed or counted again.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum messages per scan of a broker group.
const SCAN_MESSAGES_MAX: usize = 128;
/// Timers that a scan reads behind a backlog, to find those of other topics.
const TURN_ROWS: usize = 32_768;
/// Approximate byte limit per scan.
const SCAN_BYTES_MAX: usize = 8 << 20;

/// A half message that is due for a transaction check.
#[derive(Debug, Clone)]
pub struct TransactionCheck {
    /// Its handle.
    pub handle: DeferredHandle,
    /// The topic's name.
    pub topic: String,
    /// The message.
    pub record: Record,
    /// The number of earlier checks.
    pub checks: u32,
}

/// A half message that is due.
struct Due {
    handle: DeferredHandle,
    row: DeferredRow,
    checks: u32,
    resumed_at: Option<TimestampMs>,
    topic: Arc<Topic>,
}

impl Due {
    fn again_in(&self, now: TimestampMs, time_max: Duration) -> CheckBack {
        check(self.handle, self.checks, now, self.topic.row.config.transaction_check_interval().min(time_max))
    }

    fn is_too_old(&self, record: &Record, now: TimestampMs) -> bool {
        let since = self.resumed_at.unwrap_or_else(|| store_time(record));
        now.0.saturating_sub(since.0) >= self.topic.row.config.check_park_ms()
    }
}

impl DeferredService {
    /// Waits until a partition that this node leads may have an unresolved half message. Until then,
    /// [`Self::due_checks`] finds nothing. Only one task may wait at a time.
    pub async fn wait_for_half_messages(&self) {
        loop {
            let changed = self.replicas.changed();
            let mut groups: FuturesUnordered<_> = self.replicas.all().map(wait_in_group).collect();
            tokio::select! {
                biased;
                _ = groups.next() => return,
                () = changed => {}
            }
        }
    }

    /// Half messages that are due for a transaction check, in partitions that this node leads. An unresolved message is
    /// returned again after at most 10 s, or the topic's interval after a [recorded check](Self::record_checks).
    pub async fn due_checks(&self) -> Vec<TransactionCheck> {
        // Concurrently, so that a broker group without a quorum does not block the others.
        let scan_group = |term: Arc<LeaderTerm>| async move {
            of_group(self, &term).await.unwrap_or_else(|error| {
                tracing::debug!(broker_group = %term.replica.id(), %error, "failed to scan for half messages");
                Vec::new()
            })
        };
        join_all(self.replicas.terms().map(scan_group)).await.into_iter().flatten().collect()
    }

    /// Records checks that were sent to producers, each with its previous check count. A message with too many checks
    /// is parked when it is due again.
    pub async fn record_checks(&self, sent: &[(DeferredHandle, u32)]) {
        let now = self.replicas.clock().now();
        let mut by_group: BTreeMap<BrokerGroupId, Vec<CheckBack>> = BTreeMap::new();
        for (handle, checks) in sent.iter().copied() {
            // Deleting a topic also deletes its half messages.
            if let Ok(location) = locate(self, &handle) {
                let interval = location.topic.row.config.transaction_check_interval();
                by_group.entry(location.group).or_default().push(check(handle, checks, now, interval));
            }
        }
        for (group, due) in by_group {
            let counted = async {
                let term = self.replicas.get(group)?.served_term(Instant::now() + PARK_MAX).await?;
                count(&term, due).await
            };
            if let Err(error) = counted.await {
                tracing::debug!(broker_group = %group, %error, "failed to record transaction checks");
            }
        }
    }
}

/// Waits until this node leads the broker group, and a half message may exist in it.
async fn wait_in_group(replica: Arc<Replica>) {
    let mut terms = replica.subscribe_term();
    loop {
        let term = terms.borrow_and_update().clone();
        let timer = OptionFuture::from(term.as_ref().map(|term| term.timers.check_backs.wait_for_timer()));
        tokio::select! {
            biased;
            _ = terms.changed() => {}
            Some(()) = timer => return,
        }
    }
}

async fn of_group(service: &DeferredService, term: &LeaderTerm) -> ItemResult<Vec<TransactionCheck>> {
    let Some(now) = term.replica.clock().confirmed() else { return Ok(Vec::new()) };
    let is_exhausted = |due: &Due| due.checks >= due.topic.row.config.transaction_checks_max();
    let (mut to_park, mut due): (Vec<Due>, Vec<Due>) =
        disk_read::cold(|| due(&service.metadata.catalog(), term, now)).await?.into_iter().partition(is_exhausted);
    let claims: Vec<CheckBack> = due.iter().map(|due| due.again_in(now, CLAIM_TIME_MAX)).collect();
    let claimed = propose(term, claims, |due| DeferredCommand::Claim { due }).await?;
    let mut numbers = 0_u32..;
    due.retain(|_| numbers.next().is_some_and(|number| claimed.binary_search(&number).is_ok()));
    let mut due_checks = Vec::new();
    let mut unreadable = Vec::new();
    for due in due {
        match disk_read::cold(|| record(&term.replica, due.handle, &due.row)).await {
            Ok(record) if service.replicas.expiry_time().is_some_and(|now| due.is_too_old(&record, now)) => {
                to_park.push(due)
            }
            Ok(record) => {
                let topic = due.topic.row.name.clone();
                due_checks.push(TransactionCheck { handle: due.handle, topic, record, checks: due.checks });
            }
            Err(error) => {
                let DeferredHandle { partition, index, .. } = due.handle;
                tracing::error!(%partition, log_index = %index, %error, "failed to read a half message");
                unreadable.push(due.again_in(now, Duration::MAX));
            }
        }
    }
    park(term, &to_park, now).await?;
    // Unreadable messages cannot be checked, but counting them gets them parked.
    count(term, unreadable).await?;
    Ok(due_checks)
}

/// Due half messages, up to the limits of one scan: the oldest, and as many that overtake a backlog.
fn due(catalog: &MetadataImage, term: &LeaderTerm, now: TimestampMs) -> ItemResult<Vec<Due>> {
    let tables = term.replica.unchecked_tables();
    let read = |from| reader::timers_from(&*tables, TimerKind::CheckBack, from, SCAN_MESSAGES_MAX);
    let timers = term.timers.check_backs.scan(read)?;
    let (mut due, count) = with_rows(catalog, &*tables, &timers, now)?;
    let last = timers[..count].last().filter(|_| count < timers.len() || count == SCAN_MESSAGES_MAX);
    let last = last.filter(|_| timers.get(count).is_none_or(|next| next.time <= now));
    let read = |from| reader::timers_from(&*tables, TimerKind::CheckBack, from, TURN_ROWS);
    due.extend(with_rows(catalog, &*tables, &term.timers.check_backs.take_turns(last, now, count, read)?, now)?.0);
    Ok(due)
}

/// The open half messages of the first timers, up to the byte limit. Also returns the number of these timers.
fn with_rows(
    catalog: &MetadataImage,
    tables: &dyn TableReader,
    timers: &[reader::Timer],
    now: TimestampMs,
) -> ItemResult<(Vec<Due>, usize)> {
    let mut due = Vec::new();
    let mut bytes = 0;
    let mut count = 0;
    for timer in timers.iter().take_while(|timer| timer.time <= now) {
        count += 1;
        let row = reader::deferred(tables, timer.partition, timer.address)?;
        let Some(row) = row else { continue };
        let DeferredState::Half { checks, resumed_at, .. } = row.state else { continue };
        // Its topic was deleted, or is missing from this node's catalog for now.
        let Some(topic) = catalog.by_id(timer.partition.topic).cloned() else { continue };
        bytes += row.size_bytes as usize;
        if bytes > SCAN_BYTES_MAX && !due.is_empty() {
            return Ok((due, count - 1));
        }
        let partition = timer.partition;
        let address = timer.address;
        let handle = DeferredHandle { partition, index: address.index, term: row.term, slot: address.slot };
        due.push(Due { handle, row, checks, resumed_at, topic });
    }
    Ok((due, count))
}

async fn park(term: &LeaderTerm, due: &[Due], now: TimestampMs) -> ItemResult<()> {
    let checks = due.iter().map(|due| due.again_in(now, Duration::ZERO)).collect();
    let mut counts = BTreeMap::<&str, usize>::new();
    for number in propose(term, checks, |due| DeferredCommand::Park { due }).await? {
        *counts.entry(&due[number as usize].topic.row.name).or_default() += 1;
    }
    for (topic, count) in counts {
        tracing::warn!(
            topic,
            count,
            "parked half messages that have no outcome: find them with `duolog transaction list`, and resume or decide them"
        );
    }
    Ok(())
}

fn check(handle: DeferredHandle, checks: u32, now: TimestampMs, again_in: Duration) -> CheckBack {
    let next = now + again_in;
    CheckBack { partition: handle.partition, address: handle.address(), checks, next }
}

async fn count(term: &LeaderTerm, due: Vec<CheckBack>) -> ItemResult<()> {
    propose(term, due, |due| DeferredCommand::CheckBack { due }).await.map(drop)
}

/// Returns the positions in `due` that were updated.
async fn propose(
    term: &LeaderTerm,
    due: Vec<CheckBack>,
    command: impl FnOnce(Vec<CheckBack>) -> DeferredCommand,
) -> ItemResult<Vec<u32>> {
    if due.is_empty() {
        return Ok(Vec::new());
    }
    let next = due.iter().map(|check| check.next).min();
    let command = Command::Deferred(command(due));
    let proposed = timeout(PROPOSE_TIMEOUT, term.propose(&command)).await;
    // The clock may have been set back since the last scan.
    next.into_iter().for_each(|next| term.timers.check_backs.lower_to(next));
    let proposed = proposed.map_err(|_| BrokerError::RequestTimedOut("no quorum in time".to_owned()))?;
    match proposed.map_err(|error| BrokerError::RequestTimedOut(error.to_string()))? {
        Response::CheckBacks { counted } => Ok(counted),
        other => Err(BrokerError::storage_failed(format!("unexpected response from the broker group: {other}"))),
    }
}
