//! Expiry of idempotent producers (`producer.id.expiration.ms`). The leader scans by its own clock and proposes the
//! deletions. Apply deletes a producer only if its last batch is still the one that the scan saw.
//!
//! As in Kafka, a producer's age is measured from the greatest timestamp of its last batch. Copied old records make
//! that unreliable, so a producer must also have been idle since the previous scan, which is longer than a client
//! retries a batch. An expired producer may resume with any sequence. A producer with an open transaction never expires.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use duolog_scheduler::Work;
use duolog_state::command::{Command, PartitionCommand};
use duolog_state::rows::ProducerRow;
use duolog_state::{StateError, reader};
use duolog_types::{Offset, ProducerId, TimestampMs, TopicPartition, millis};

use crate::replica::manager::ReplicaManager;
use crate::replica::term::LeaderTerm;
use crate::replica::{IdleProducers, Replica, disk_read};

/// Maximum producers per command.
const PRODUCERS_PER_COMMAND: usize = 1_000;
const PARTITIONS_PER_STEP: usize = 64;
/// A partition with more producers is read again only when its oldest one can have expired.
const FEW_PRODUCERS_MAX: usize = 16;
/// A client cannot retry without a leader. So the first scan of a term expires producers only after this many short terms.
const SHORT_TERMS_MAX: u32 = 3;

/// The time of the next scan of each partition with many producers.
type NextScans = BTreeMap<TopicPartition, TimestampMs>;

/// Runs until the term ends.
pub(crate) async fn run(replicas: Arc<ReplicaManager>, term: Arc<LeaderTerm>, interval: Duration, age_max: Duration) {
    let mut tick = term.ticks(interval);
    let mut is_first = true;
    let mut next_scans = NextScans::new();
    loop {
        tick.tick().await;
        let Some(now) = replicas.expiry_time() else { continue };
        match idle(&term.replica, now, age_max, &mut next_scans).await {
            Ok(idle) => {
                let expiries = record_scan(&mut term.replica.producer_scan.lock(), idle, is_first);
                is_first = false;
                propose(&term, expiries).await;
            }
            Err(error) => {
                tracing::error!(broker_group = %term.replica.id(), %error, "failed to scan for idle producers")
            }
        }
    }
}

async fn idle(
    replica: &Replica,
    now: TimestampMs,
    age_max: Duration,
    next_scans: &mut NextScans,
) -> Result<IdleProducers, StateError> {
    next_scans.retain(|_, time| *time > now);
    let mut due = disk_read::cold(|| replica.hosted_partitions()).await;
    due.retain(|partition| !next_scans.contains_key(partition));
    let mut idle = IdleProducers::new();
    for partitions in due.chunks(PARTITIONS_PER_STEP) {
        let scan = || -> Result<(), StateError> {
            for &partition in partitions {
                let producers = reader::producers(&*replica.unchecked_tables(), partition)?;
                let old: Vec<_> = producers.iter().filter_map(|(id, row)| expired(*id, row, now, age_max)).collect();
                if !old.is_empty() {
                    idle.insert(partition, old);
                } else if producers.len() > FEW_PRODUCERS_MAX {
                    let writes = producers.iter().filter_map(|(_, row)| row.last_write());
                    let oldest = writes.fold(now, |oldest, (_, time)| oldest.min(time));
                    next_scans.insert(partition, TimestampMs(oldest.0.saturating_add(millis(age_max))));
                }
            }
            Ok(())
        };
        replica.group().scheduler().step(Work::Expiry, disk_read::cold(scan)).await?;
    }
    Ok(idle)
}

/// Returns the commands for a scan, which may be the first of its term.
fn record_scan((before, terms): &mut (IdleProducers, u32), idle: IdleProducers, is_first: bool) -> Vec<Command> {
    let expiries = commands(&idle, before);
    if is_first && !expiries.is_empty() && *terms < SHORT_TERMS_MAX {
        *terms += 1;
        return Vec::new();
    }
    (*before, *terms) = (idle, 0);
    expiries
}

/// Builds commands that expire the producers that are unchanged since the previous scan.
fn commands(idle: &IdleProducers, before: &IdleProducers) -> Vec<Command> {
    let mut commands = Vec::new();
    for (partition, producers) in idle {
        let before: BTreeMap<_, _> = before.get(partition).into_iter().flatten().copied().collect();
        let same = producers.iter().filter(|(id, last)| before.get(id) == Some(last));
        let seen: Vec<_> = same.map(|(id, (base_offset, _))| (*id, *base_offset)).collect();
        commands.extend(seen.chunks(PRODUCERS_PER_COMMAND).map(|seen| {
            Command::Partitions(PartitionCommand::ExpireProducers { partition: *partition, seen: seen.to_vec() })
        }));
    }
    commands
}

/// The producer and its last batch, if it has expired.
fn expired(
    id: ProducerId,
    row: &ProducerRow,
    now: TimestampMs,
    age_max: Duration,
) -> Option<(ProducerId, (Offset, i32))> {
    let (offset, timestamp) = row.last_write().filter(|_| row.transaction_start.is_none())?;
    (now.since(timestamp) >= Some(age_max)).then_some((id, (offset, row.last_sequence())))
}

async fn propose(term: &LeaderTerm, commands: Vec<Command>) {
    for command in commands {
        if let Err(error) = term.propose(&command).await {
            tracing::debug!(broker_group = %term.replica.id(), %error, "failed to expire idle producers");
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use duolog_record::entry::NO_OFFSET;
    use duolog_state::rows::ProducerBatch;
    use duolog_types::{ProducerEpoch, TopicId};

    use super::*;

    /// Records may be older than their producer.
    #[test]
    fn producer_active_since_last_scan_does_not_expire() {
        let partition = TopicPartition { topic: TopicId([1; 16]), partition: 0 };
        let idle = |producers: &[(i64, i64, i32)]| -> IdleProducers {
            let producer = |(id, last, sequence): &(i64, i64, i32)| (ProducerId(*id), (Offset(*last), *sequence));
            [(partition, producers.iter().map(producer).collect())].into()
        };
        let before = idle(&[(1, 10, 0), (2, 20, 0), (4, NO_OFFSET.0, 6)]);
        let expired = |now: &IdleProducers| commands(now, &before);
        let seen = vec![(ProducerId(1), Offset(10))];
        let expire = Command::Partitions(PartitionCommand::ExpireProducers { partition, seen });
        assert_eq!(expired(&idle(&[(1, 10, 0), (2, 21, 0), (3, 30, 0), (4, NO_OFFSET.0, 7)])), [expire]);
        assert_eq!(commands(&before, &IdleProducers::new()), []);
    }

    #[test]
    fn short_terms_delay_an_expiry_but_not_for_ever() {
        let partition = TopicPartition { topic: TopicId([1; 16]), partition: 0 };
        let idle: IdleProducers = [(partition, vec![(ProducerId(1), (Offset(0), 0))])].into();
        let first_expiry = |scans: &[bool]| {
            let mut earlier = (IdleProducers::new(), 0);
            scans.iter().position(|is_first| !record_scan(&mut earlier, idle.clone(), *is_first).is_empty())
        };
        assert_eq!(first_expiry(&[true, false]), Some(1));
        assert_eq!(first_expiry(&[true, true, false]), Some(2));
        assert_eq!(first_expiry(&[true; 9]), Some(4));
    }

    #[test]
    fn producer_idle_time_starts_at_last_batch() {
        let batch = |base_offset: i64, timestamp: i64| ProducerBatch {
            first_sequence: 0,
            last_sequence: 0,
            base_offset: Offset(base_offset),
            max_timestamp: TimestampMs(timestamp),
        };
        let row = ProducerRow {
            epoch: ProducerEpoch(0),
            batches: vec![batch(3, 900), batch(4, 500)],
            transaction_start: None,
            last_marker: None,
        };
        let at = |now: i64| expired(ProducerId(7), &row, TimestampMs(now), Duration::from_millis(100));
        assert_eq!((at(599), at(600)), (None, Some((ProducerId(7), (Offset(4), 0)))));
    }
}
