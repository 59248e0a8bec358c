//! The report of records that retention deletes before a consumer group has read them.
//!
//! A consumer that finds its offset deleted moves on, which leaves no trace. So the positions are read before the deletion.
//! The counts are upper bounds: a consumer may have read beyond its commit, and offsets may have no records.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use duolog_leader::pop::Position;
use duolog_record::group::GroupId;
use duolog_state::reader;
use duolog_types::events::Event;
use duolog_types::{BrokerGroupId, Offset, TopicId, TopicPartition};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::backlog;
use super::basis::Basis;
use super::lag_time::first_arrival;
use super::sources::LagSources;
use crate::error::ItemResult;
use crate::metadata::cache::MetadataCache;
use crate::partition::retention::RetentionObserver;
use crate::replica::disk_read;
use crate::replica::manager::ReplicaManager;
use crate::replica::term::LeaderTerm;

/// An abandoned group is overtaken at every check. It gets one event per period, and its metric lasts for one.
const PERIOD: Duration = Duration::from_secs(3_600);
/// The most groups and topics that a node counts for. Further ones get an event at each check, and no metric.
const TALLIES_MAX: usize = 50_000;

type Readers = BTreeMap<TopicPartition, Vec<(GroupId, Basis)>>;

/// The deletions that have overtaken one group in one topic, without a pause of a whole period.
struct Tally {
    records: u64,
    /// The part of `records` that no event has named yet.
    unreported: u64,
    deleted_at: Instant,
    reported_at: Option<Instant>,
}

/// The unread records that this node has recently deleted.
#[derive(Default)]
pub(crate) struct UnreadDeletions(Mutex<BTreeMap<(GroupId, TopicId, BrokerGroupId), Tally>>);

impl UnreadDeletions {
    /// The counts of the last period. A group and a topic occur once per broker group.
    pub(super) fn recent(&self) -> Vec<(GroupId, TopicId, u64)> {
        let tallies = self.0.lock();
        let recent = tallies.iter().filter(|(_, tally)| tally.deleted_at.elapsed() < PERIOD);
        recent.map(|((group, topic, _), tally)| (group.clone(), *topic, tally.records)).collect()
    }

    /// Adds the counts of one check, and returns those that are due for an event.
    fn add(&self, host: BrokerGroupId, counts: BTreeMap<(GroupId, TopicId), u64>) -> Vec<(GroupId, TopicId, u64)> {
        let now = Instant::now();
        let mut tallies = self.0.lock();
        let mut due = Vec::new();
        for ((group, topic), records) in counts {
            let key = (group, topic, host);
            if tallies.len() >= TALLIES_MAX && !tallies.contains_key(&key) {
                due.push((key.0, topic, records));
                continue;
            }
            let tally =
                tallies.entry(key).or_insert(Tally { records: 0, unreported: 0, deleted_at: now, reported_at: None });
            tally.records += records;
            tally.unreported += records;
            tally.deleted_at = now;
        }
        tallies.retain(|(group, topic, _), tally| {
            if tally.unreported > 0 && tally.reported_at.is_none_or(|time| now - time >= PERIOD) {
                due.push((group.clone(), *topic, std::mem::take(&mut tally.unreported)));
                tally.reported_at = Some(now);
            }
            tally.unreported > 0 || now - tally.deleted_at < PERIOD
        });
        due
    }
}

/// Follows the retention checks of one leader.
pub(crate) struct UnreadObserver {
    replicas: Arc<ReplicaManager>,
    metadata: Arc<MetadataCache>,
    deletions: Arc<UnreadDeletions>,
    /// The groups of each partition. A check reads them before its first deletion.
    readers: Option<Readers>,
    /// The groups that the check is going to overtake, with the offsets that it is going to delete.
    overtaken: Vec<(GroupId, TopicPartition, Position, Range<Offset>)>,
}

impl UnreadObserver {
    pub(crate) fn new(
        replicas: Arc<ReplicaManager>,
        metadata: Arc<MetadataCache>,
        deletions: Arc<UnreadDeletions>,
    ) -> Self {
        Self { replicas, metadata, deletions, readers: None, overtaken: Vec::new() }
    }

    async fn read_groups(&self, term: &LeaderTerm) -> Readers {
        let sources = LagSources::fetch(&self.replicas).await;
        let read = || {
            let mut readers = Readers::new();
            let is_hosted = |at| self.metadata.host_of(at) == Ok(term.replica.id());
            // Retention does not wait for a coordinator, whose groups are then not reported.
            sources.visit(&self.replicas, &self.metadata.catalog(), &mut |group, _, partitions| {
                for (at, basis) in partitions.into_iter().filter(|(at, _)| is_hosted(*at)) {
                    readers.entry(at).or_default().push((group.clone(), basis));
                }
                Some(())
            });
            for (group, at) in reader::share_queues(&*term.replica.tables()).unwrap_or_default() {
                readers.entry(at).or_default().push((group, Basis::SHARE));
            }
            readers
        };
        disk_read::cold(read).await
    }
}

impl RetentionObserver for UnreadObserver {
    async fn before_deletion(&mut self, term: &LeaderTerm, starts: &[(TopicPartition, Offset)]) {
        if self.readers.is_none() {
            self.readers = Some(self.read_groups(term).await);
        }
        let Self { readers: Some(readers), overtaken, .. } = self else { return };
        disk_read::cold(|| {
            for &(at, start) in starts {
                for (group, basis) in readers.remove(&at).unwrap_or_default() {
                    // Retention fails too for a partition that cannot be read.
                    if let Ok(Some((position, offsets))) = behind(term, &group, at, basis, start) {
                        overtaken.push((group, at, position, offsets));
                    }
                }
            }
        })
        .await;
    }

    fn after_check(&mut self, term: &LeaderTerm) {
        self.readers = None;
        let mut counts: BTreeMap<(GroupId, TopicId), u64> = BTreeMap::new();
        for (group, at, position, offsets) in std::mem::take(&mut self.overtaken) {
            // The check may have deleted less than it planned.
            let Ok(log_start) = reader::log_start(&*term.replica.tables(), at) else { continue };
            let records = position.unsettled(offsets.start..offsets.end.min(log_start));
            if records > 0 {
                *counts.entry((group, at.topic)).or_default() += records;
            }
        }
        for (group, topic, records) in self.deletions.add(term.replica.id(), counts) {
            let Ok(topic) = self.metadata.topic_name(topic) else { continue };
            tracing::warn!(consumer_group = %group, %topic, records, "retention deleted records that a consumer group had not read");
            self.replicas.record(&Event::UnreadDeleted { group: group.0, topic, records });
        }
    }
}

/// A group's position and the offsets that are deleted, if a log start at `start` deletes records that it has not read.
fn behind(
    term: &LeaderTerm,
    group: &GroupId,
    at: TopicPartition,
    basis: Basis,
    start: Offset,
) -> ItemResult<Option<(Position, Range<Offset>)>> {
    let Some(located) = backlog::locate(term, group, at, basis)? else { return Ok(None) };
    let log_start = term.replica.log_start(at)?;
    let first = located.position.first_from(log_start);
    // Many consumers never commit past the marker that ends a partition.
    let is_behind = first < start && first_arrival(&*term.replica.tables(), at, first)?.is_some();
    Ok(is_behind.then_some((located.position, log_start..start)))
}
