//! Checks of prepared records. The leader writes them to the check topic, and parks records that are too old.
//!
//! A check is written before it is recorded, so it may be repeated but is never skipped. Nothing here decides a record.
//!
//! See "Check-back" in `docs/design/transactions.md`.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use duolog_record::check_back::{
    CHECK_ID_HEADER, CHECK_NUMBER_HEADER, CHECK_PARTITION_HEADER, CHECK_TOPIC_HEADER, ID_HEADER,
};
use duolog_record::{BatchBuilder, Record, RecordHeader};
use duolog_state::command::{CheckBack, CheckOutcome, Command, DeferredCommand};
use duolog_state::keys::TimerKind;
use duolog_state::reader;
use duolog_state::rows::{DeferredRow, DeferredState};
use duolog_types::{TimestampMs, TopicPartition};
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use crate::deferred::{DeferredService, record};
use crate::error::{BrokerError, ItemResult};
use crate::message::DeferredHandle;
use crate::message::properties::text;
use crate::metadata::image::{Topic, Writer};
use crate::partition::append::append;
use crate::replica::term::LeaderTerm;
use crate::replica::{Replica, disk_read, outcome_unknown};

/// Maximum records per round.
const ROUND_RECORDS_MAX: usize = 256;
/// How many more may overtake a backlog, and how many timers a round reads to find them.
const TURNS_MAX: usize = 64;
const TURN_ROWS: usize = 4_096;
/// Approximate byte limit per round.
const ROUND_BYTES_MAX: usize = 8 << 20;
/// A check has at most this much of a key. A round counts compressed bytes, so whole keys could take gigabytes.
const KEY_BYTES_MAX: usize = 32 << 10;
/// The pause while records are in doubt but none is due. It is the lowest `duolog.check.interval.ms`.
const PAUSE: Duration = Duration::from_millis(100);
/// Timeout for writing a check, and for recording a round.
const TIMEOUT: Duration = Duration::from_secs(3);

/// A prepared record that is due.
struct Due {
    topic: Arc<Topic>,
    handle: DeferredHandle,
    row: DeferredRow,
    prepared_at: TimestampMs,
    /// When its checks stop. That is never while expiry is paused.
    park_at: TimestampMs,
}

/// Runs until the term ends.
pub(crate) async fn check(service: DeferredService, term: Arc<LeaderTerm>) {
    loop {
        term.timers.in_doubt.wait_for_timer().await;
        match Box::pin(run_round(&service, &term)).await {
            Ok(ROUND_RECORDS_MAX..) => {}
            Ok(_) => sleep(PAUSE).await,
            Err(error) => {
                tracing::debug!(broker_group = %term.replica.id(), %error, "failed to check prepared records");
                // The next round writes the same checks again.
                sleep(TIMEOUT).await;
            }
        }
    }
}

/// Returns the number of records that it has handled.
async fn run_round(service: &DeferredService, term: &LeaderTerm) -> ItemResult<usize> {
    let bound = term.timers.in_doubt.bound();
    let Some(now) = term.replica.clock().confirmed().filter(|now| bound <= *now) else { return Ok(0) };
    let due = find_due(service, term, now)?;
    if due.is_empty() {
        return Ok(0);
    }
    let results = join_all(due.iter().map(|due| check_or_park(service, &term.replica, due, now))).await;
    if let Some((due, Err(error))) = due.iter().zip(&results).find(|(_, result)| result.is_err()) {
        tracing::warn!(topic = due.topic.row.name, %error, "failed to write a check; the record stays in doubt");
    }
    let outcomes = results.into_iter().map(|result| result.unwrap_or(CheckOutcome::Failed));
    let checks = due.iter().zip(outcomes).map(|(due, outcome)| (due.reschedule(outcome, now), outcome)).collect();
    let command = Command::Deferred(DeferredCommand::RecordChecks { checks });
    match timeout(TIMEOUT, term.propose(&command)).await {
        Ok(Ok(_)) => Ok(due.len()),
        Ok(Err(_)) | Err(_) => Err(outcome_unknown()),
    }
}

fn find_due(service: &DeferredService, term: &LeaderTerm, now: TimestampMs) -> ItemResult<Vec<Due>> {
    let tables = term.replica.unchecked_tables();
    // Most timers are deleted before they are due, so a longer scan would traverse many tombstones.
    let read = |from| match reader::timers_from(&*tables, TimerKind::InDoubt, from, 1)? {
        first if first.iter().all(|timer| timer.time > now) => Ok(first),
        _ => reader::timers_from(&*tables, TimerKind::InDoubt, from, ROUND_RECORDS_MAX),
    };
    let may_park = service.replicas.expiry_time().is_some();
    let mut due = Vec::new();
    let mut bytes = 0;
    let oldest = term.timers.in_doubt.scan(read)?;
    let read = |from| reader::timers_from(&*tables, TimerKind::InDoubt, from, TURN_ROWS);
    let turns = term.timers.in_doubt.take_turns(oldest.get(ROUND_RECORDS_MAX - 1), now, TURNS_MAX, read)?;
    // They come first, because the oldest may reach the byte limit.
    for reader::Timer { time, partition, address } in turns.into_iter().chain(oldest) {
        if time > now || bytes > ROUND_BYTES_MAX {
            break;
        }
        // A record that is skipped was just decided, or its topic is missing from this node's catalog for now.
        if let Some(row) = reader::deferred(&*tables, partition, address)?
            && let DeferredState::Prepared { prepared_at, resumed_at, .. } = row.state
            && let Ok(location) = service.metadata.locate_by_id(partition)
        {
            bytes += row.size_bytes as usize;
            let handle = DeferredHandle { partition, index: address.index, term: row.term, slot: address.slot };
            let park_ms = if may_park { location.topic.row.config.check_park_ms() } else { i64::MAX };
            let park_at = TimestampMs(resumed_at.unwrap_or(prepared_at).0.saturating_add(park_ms));
            due.push(Due { topic: location.topic, handle, row, prepared_at, park_at });
        }
    }
    Ok(due)
}

async fn check_or_park(
    service: &DeferredService,
    replica: &Replica,
    due: &Due,
    now: TimestampMs,
) -> ItemResult<CheckOutcome> {
    if due.park_at <= now {
        tracing::warn!(topic = due.topic.row.name, partition = %due.handle.partition, log_index = %due.handle.index,
            "parking a prepared record that has no verdict: find it with `duolog transaction list`, and decide it");
        return Ok(CheckOutcome::Parked);
    }
    let name = due.topic.row.config.check_topic();
    let name = name.ok_or_else(|| BrokerError::InvalidConfig("set duolog.check.topic to another topic".to_owned()))?;
    let target = service.metadata.topic_named(name)?;
    // The partition varies between attempts, so that one stuck partition or consumer does not keep a record in doubt.
    let spread = duolog_checksum::crc32c_append(due.handle.slot ^ due.handle.index.0 as u32, &now.0.to_be_bytes());
    let partition = TopicPartition { topic: target.id, partition: spread % target.row.partitions.len() as u32 };
    target.check_writer(partition.partition, Writer::RocketMq)?;
    let batch = disk_read::cold(|| due.build_check(&record(replica, due.handle, &due.row)?, now)).await?;
    timeout(TIMEOUT, append(&service.partitions, partition, batch)).await.map_err(|_| outcome_unknown())??;
    Ok(CheckOutcome::Sent)
}

impl Due {
    fn reschedule(&self, outcome: CheckOutcome, now: TimestampMs) -> CheckBack {
        let config = &self.topic.row.config;
        let checks = self.row.state.checks();
        let wait_ms = match outcome {
            CheckOutcome::Sent => config.check_interval_ms(checks.saturating_add(1)),
            // Failures are not counted per record, so they back off by its age.
            CheckOutcome::Failed | CheckOutcome::Parked => {
                (now.0 - self.prepared_at.0).clamp(config.check_interval_ms(0), config.check_interval_ms(u32::MAX))
            }
        };
        let next = TimestampMs(now.0.saturating_add(wait_ms)).min(self.park_at);
        CheckBack { partition: self.handle.partition, address: self.handle.address(), checks, next }
    }

    fn build_check(&self, record: &Record, now: TimestampMs) -> ItemResult<Bytes> {
        let id = text(record, ID_HEADER).ok_or_else(|| BrokerError::corrupt("a prepared record has no id"))?;
        let headers = [
            RecordHeader::text(CHECK_ID_HEADER, id),
            RecordHeader::text(CHECK_TOPIC_HEADER, self.topic.row.name.as_str()),
            RecordHeader::text(CHECK_PARTITION_HEADER, self.handle.partition.partition.to_string()),
            RecordHeader::text(CHECK_NUMBER_HEADER, self.row.state.checks().saturating_add(1).to_string()),
        ];
        let mut builder = BatchBuilder::new();
        let key = record.key.as_deref().map(|key| &key[..key.len().min(KEY_BYTES_MAX)]);
        builder.push_with_headers(now, key, Some(id.as_bytes()), &headers).map_err(BrokerError::storage_failed)?;
        Ok(builder.build().map_err(BrokerError::storage_failed)?.into_bytes())
    }
}
