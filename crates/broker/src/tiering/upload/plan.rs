//! Which records are due for an upload, and which of them share objects.

use std::collections::{BTreeMap, VecDeque};

use duolog_state::rows::TopicRow;
use duolog_state::{StateError, TableReader, reader};
use duolog_types::{Offset, TieringConfig, TimestampMs, TopicId, TopicPartition};

use crate::replica::Replica;

/// A run ends with the batch that reaches this size. Readers load whole runs.
pub(super) const RUN_BYTES: u64 = 4 << 20;
/// An object ends with the run that reaches this size.
pub(super) const OBJECT_BYTES: u64 = 32 << 20;

/// The records that share objects. An object is garbage only when all its runs are deleted, so they should expire together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Sharing {
    /// All topics that only this `retention.ms` limits.
    RetentionMs(i64),
    /// The partitions of any other topic.
    Topic(TopicId),
}

/// A topic that uploads, with its partitions in this broker group.
pub(super) struct TieredTopic {
    id: TopicId,
    pub(super) partitions: Vec<u32>,
    pub(super) config: TieringConfig,
    sharing: Sharing,
}

impl TieredTopic {
    pub(super) fn topic_partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.partitions.iter().map(|&partition| TopicPartition { topic: self.id, partition })
    }
}

/// The stable batches of a partition that are not uploaded.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pending {
    pub(super) partition: TopicPartition,
    pub(super) end: Offset,
    pub(super) bytes: u64,
}

/// The pending batches that share objects, by partition.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    pending: VecDeque<Pending>,
    /// Whether a batch is beyond its local retention. All others then go with it, so that slow partitions share requests.
    is_overdue: bool,
}

impl Backlog {
    /// Whether an object is due. Unless the backlog is overdue, it takes enough full runs to fill one.
    pub(super) fn is_due(&self) -> bool {
        let full_bytes = || self.pending.iter().map(|pending| pending.bytes / RUN_BYTES * RUN_BYTES).sum::<u64>();
        if self.is_overdue { !self.pending.is_empty() } else { full_bytes() >= OBJECT_BYTES }
    }

    /// Takes the next partition that has a run to upload.
    pub(super) fn take_next(&mut self) -> Option<Pending> {
        let bytes_min = if self.is_overdue { 1 } else { RUN_BYTES };
        std::iter::from_fn(|| self.pending.pop_front()).find(|pending| pending.bytes >= bytes_min)
    }

    /// Puts back what a run of `run_bytes` has left of a partition. Its runs thus are neighbours in the object.
    pub(super) fn put_back(&mut self, pending: Pending, run_bytes: u64) {
        if pending.bytes > run_bytes {
            self.pending.push_front(Pending { bytes: pending.bytes - run_bytes, ..pending });
        }
    }
}

pub(super) fn tiered_topics(replica: &Replica) -> Result<Vec<TieredTopic>, StateError> {
    let tiered = replica.live_topics()?.into_iter().filter_map(|(id, row)| {
        let TopicRow::Live { partitions, config, .. } = row else { return None };
        let tiering = config.tiering()?;
        let sharing = match (config.retention_ms(), config.retention_bytes()) {
            (Some(ms), None) => Sharing::RetentionMs(ms),
            _ => Sharing::Topic(id),
        };
        Some(TieredTopic { id, partitions, config: tiering, sharing })
    });
    Ok(tiered.collect())
}

/// The backlogs of the applied state. None is overdue without `now`.
pub(super) fn backlogs(
    tables: &dyn TableReader,
    topics: &[TieredTopic],
    now: Option<TimestampMs>,
) -> Result<Vec<Backlog>, StateError> {
    let mut backlogs = BTreeMap::<Sharing, Backlog>::new();
    for topic in topics {
        for partition in topic.topic_partitions() {
            let Some(row) = reader::partition_row(tables, partition)? else { continue };
            let Some(pending) = pending(tables, partition, row.upload_start())? else { continue };
            let backlog = backlogs.entry(topic.sharing).or_default();
            backlog.pending.push_back(pending);
            if let Some(now) = now.filter(|_| !backlog.is_overdue) {
                backlog.is_overdue =
                    reader::local_retention_end(tables, partition, topic.config, now)? > row.upload_start();
            }
        }
    }
    Ok(backlogs.into_values().collect())
}

fn pending(tables: &dyn TableReader, partition: TopicPartition, from: Offset) -> Result<Option<Pending>, StateError> {
    let Some(first) = reader::find_batch(tables, partition, from)? else { return Ok(None) };
    // The end is read first, so that every transaction below it is either open or has ended.
    let Some(mut last) = reader::last_batch(tables, partition)? else { return Ok(None) };
    if let Some(open) = reader::open_transactions(tables, partition)?.first()
        && open.first_offset < last.end_offset()
    {
        let Some(stable) = reader::find_batch(tables, partition, open.first_offset.plus(-1))? else { return Ok(None) };
        last = stable;
    }
    let bytes = (last.row.position_bytes + u64::from(last.row.size_bytes)).saturating_sub(first.row.position_bytes);
    Ok((bytes > 0).then_some(Pending { partition, end: last.end_offset(), bytes }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_overdue_backlog_uploads_small_runs_and_objects() {
        let cases: [(&[u64], bool, &[u32]); 5] = [
            (&[3; 20], false, &[]),
            (&[19, 15], false, &[]),
            (&[21, 3, 12], false, &[0, 0, 0, 0, 0, 2, 2, 2]),
            (&[5, 1, 4], true, &[0, 0, 1, 2]),
            (&[], true, &[]),
        ];
        for (sizes_mib, is_overdue, expected) in cases {
            let pending = sizes_mib.iter().zip(0..).map(|(size_mib, partition)| Pending {
                partition: TopicPartition { topic: TopicId([1; 16]), partition },
                end: Offset(1),
                bytes: size_mib << 20,
            });
            let mut backlog = Backlog { pending: pending.collect(), is_overdue };
            let mut runs = Vec::new();
            if backlog.is_due() {
                while let Some(pending) = backlog.take_next() {
                    runs.push(pending.partition.partition);
                    backlog.put_back(pending, RUN_BYTES);
                }
            }
            assert_eq!((runs.as_slice(), backlog.is_due()), (expected, false), "{sizes_mib:?}");
        }
    }
}
