//! The series of the lag metrics, for the partitions that this node leads.

use std::collections::BTreeMap;
use std::sync::Arc;

use duolog_record::group::GroupId;
use duolog_state::reader;
use duolog_types::{BrokerGroupId, TopicPartition};

use super::backlog::{self, Backlog, Detail};
use super::basis::Basis;
use super::lag_time::LOOKUPS_MAX;
use crate::metadata::image::{MetadataImage, Topic};
use crate::operations::Operations;
use crate::replica::term::LeaderTerm;

/// Byte limit for the lines of consumer groups, and again for those of share groups. Any offset commit creates a group, and
/// group names may be long.
const BYTES_MAX: usize = 8 << 20;
/// Estimated bytes of a line without the names of its group and topic.
const LINE_BYTES: usize = 70;

type Labels = Vec<(&'static str, String)>;
type Series = BTreeMap<Labels, u64>;
/// The data groups that this node leads.
type Terms = BTreeMap<BrokerGroupId, Arc<LeaderTerm>>;

/// The lags of all kinds of groups. The times have one series per group and topic.
#[derive(Default)]
pub(crate) struct LagSeries {
    pub(crate) records: Series,
    pub(crate) in_flight: Series,
    pub(crate) seconds: Series,
    /// Seconds since 1970.
    pub(crate) last_commits: Series,
    /// The unread records that retention has recently deleted.
    pub(crate) deleted: Series,
    /// Whether some lags are missing.
    pub(crate) is_cut: bool,
    per_partition: bool,
    bytes: usize,
    lookups: usize,
}

impl LagSeries {
    /// Blocks on the tables.
    pub(crate) fn collect(operations: &Operations, catalog: &MetadataImage, per_partition: bool) -> Self {
        let terms = operations.replicas.terms().map(|term| (term.replica.id(), term));
        // Without its quorum, a leader may have a successor and outdated commits.
        let (suspended, terms): (Terms, Terms) =
            terms.filter(|(id, _)| !id.is_system()).partition(|(_, term)| term.replica.group().is_suspended());
        let mut series = Self { per_partition, is_cut: !suspended.is_empty(), ..Self::default() };
        if !terms.is_empty() && series.add_groups(operations, catalog, &terms).is_none() {
            series.is_cut = true;
        }
        let mut shares = Self { per_partition, ..Self::default() };
        if shares.add_shares(catalog, &terms).is_none() || shares.is_cut {
            series.is_cut = true;
        }
        let mut deleted = Self::default();
        if deleted.add_deleted(operations, catalog).is_none() {
            series.is_cut = true;
        }
        // A share fetch may name a consumer group, and a series must not occur twice.
        shares.records.append(&mut series.records);
        shares.seconds.append(&mut series.seconds);
        let Self { records, seconds, in_flight, .. } = shares;
        Self { records, seconds, in_flight, deleted: deleted.deleted, ..series }
    }

    /// Like all methods that add, it returns `None` if it stops early.
    fn add_groups(&mut self, operations: &Operations, catalog: &MetadataImage, terms: &Terms) -> Option<()> {
        let sources = operations.0.lag_sources.lock().clone();
        sources.visit(&operations.replicas, catalog, &mut |group, stored, partitions| {
            for (at, basis) in partitions {
                let Some(topic) = catalog.by_id(at.topic) else { continue };
                let host = topic.row.partitions.get(at.partition as usize);
                let Some(term) = host.and_then(|host| terms.get(host)) else { continue };
                let Some(backlog) = self.read(term, group, at, basis) else { continue };
                let labels = labels_of(group, topic);
                self.add_lag(&labels, at, backlog)?;
                if let Some(commit) = stored.commits.get(&at) {
                    let newest = value_of(&mut self.last_commits, &labels, &mut self.bytes)?;
                    *newest = (*newest).max(commit.time.0.max(0).unsigned_abs() / 1_000);
                }
            }
            Some(())
        })
    }

    fn add_shares(&mut self, catalog: &MetadataImage, terms: &Terms) -> Option<()> {
        for term in terms.values() {
            for (group, at) in reader::share_queues(&*term.replica.tables()).unwrap_or_default() {
                let Some(topic) = catalog.by_id(at.topic) else { continue };
                let Some(backlog) = self.read(term, &group, at, Basis::SHARE) else { continue };
                let labels = labels_of(&group, topic);
                self.add_lag(&labels, at, backlog)?;
                let labels = self.with_partition(&labels, at);
                *value_of(&mut self.in_flight, &labels, &mut self.bytes)? += backlog.in_flight;
            }
        }
        Some(())
    }

    fn add_deleted(&mut self, operations: &Operations, catalog: &MetadataImage) -> Option<()> {
        for (group, topic, records) in operations.0.unread_deletions.recent() {
            let Some(topic) = catalog.by_id(topic) else { continue };
            *value_of(&mut self.deleted, &labels_of(&group, topic), &mut self.bytes)? += records;
        }
        Some(())
    }

    /// `None` if the partition cannot be read.
    fn read(&mut self, term: &LeaderTerm, group: &GroupId, at: TopicPartition, basis: Basis) -> Option<Backlog> {
        let detail = if self.lookups < LOOKUPS_MAX { Detail::Time } else { Detail::None };
        let backlog = backlog::read(term, group, at, basis, detail).ok()?.backlog?;
        if backlog.lag > 0 {
            self.lookups += 1;
            self.is_cut |= detail == Detail::None;
        }
        Some(backlog)
    }

    fn add_lag(&mut self, labels: &Labels, at: TopicPartition, backlog: Backlog) -> Option<()> {
        let of_partition = self.with_partition(labels, at);
        let sum = value_of(&mut self.records, &of_partition, &mut self.bytes)?;
        *sum = sum.saturating_add(backlog.lag);
        if let Some(lag_ms) = backlog.lag_ms {
            let longest = value_of(&mut self.seconds, labels, &mut self.bytes)?;
            *longest = (*longest).max(lag_ms / 1_000);
        }
        Some(())
    }

    fn with_partition(&self, labels: &Labels, at: TopicPartition) -> Labels {
        let partition = self.per_partition.then(|| ("partition", at.partition.to_string()));
        labels.iter().cloned().chain(partition).collect()
    }
}

fn labels_of(group: &GroupId, topic: &Topic) -> Labels {
    vec![("group", group.0.clone()), ("topic", topic.row.name.clone())]
}

/// The value of a series. A new series adds its line to `bytes`; `None` if that exceeds the limit.
fn value_of<'a>(series: &'a mut Series, labels: &Labels, bytes: &mut usize) -> Option<&'a mut u64> {
    if !series.contains_key(labels) {
        let escaped = labels.iter().map(|(_, value)| value.len() + value.matches(['\\', '"', '\n']).count());
        *bytes += LINE_BYTES + escaped.sum::<usize>();
        if *bytes > BYTES_MAX {
            return None;
        }
        series.insert(labels.clone(), 0);
    }
    series.get_mut(labels)
}
