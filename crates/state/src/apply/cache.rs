//! Caches of partition ends and idempotent producers, so that applying a batch reads no table.
//!
//! Between applied chunks the caches match the tables. Within a chunk, cached producers are ahead of the overlay, because
//! they are written once at its end.
//!
//! Producer ids ascend, so a new producer is usually above all stored ones of a partition. Its first batch then reads no table either.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use duolog_types::{FeatureLevel, Offset, ProducerId, Term, TopicId, TopicPartition};

use super::recent::RecentBatches;
use crate::rows::{ProducerRow, Tail};
use crate::tables::{Overlay, TableId, TableReader};
use crate::{StateError, codec, keys, reader};

/// The default limit of cached producers; about 200 bytes each.
const PRODUCERS_MAX: usize = 32_768;
/// Maximum cached partitions; about 100 bytes each.
const PARTITIONS_MAX: usize = 65_536;

#[derive(Default)]
pub(super) struct Caches {
    partitions: BTreeMap<TopicPartition, PartitionEnd>,
    producers: BTreeMap<(TopicPartition, ProducerId), CachedProducer>,
    dirty_producers: BTreeSet<(TopicPartition, ProducerId)>,
    /// By partition, the last key of a producer that may have a row and not be cached.
    last_uncached: BTreeMap<TopicPartition, Option<u64>>,
    /// `None` for the default.
    pub(super) producers_max: Option<usize>,
    /// The last evicted producer.
    eviction_cursor: Option<(TopicPartition, ProducerId)>,
    pub(super) recent: RecentBatches,
}

struct CachedProducer {
    row: ProducerRow,
    /// Whether it is in `dirty_producers`. This saves a search for each further batch of a chunk.
    is_dirty: bool,
}

impl CachedProducer {
    fn clean(row: ProducerRow) -> Self {
        Self { row, is_dirty: false }
    }
}

/// The end of a partition, for the next batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PartitionEnd {
    pub(super) tail: Tail,
    /// The last leader epoch that has a row.
    pub(super) last_term: Option<Term>,
    /// The byte position in the partition of the last time index row.
    pub(super) last_time_position_bytes: Option<u64>,
}

impl Caches {
    /// The end of a partition; `None` when it is not hosted here.
    pub(super) fn partition(
        &mut self,
        tables: &dyn TableReader,
        tp: TopicPartition,
    ) -> Result<Option<PartitionEnd>, StateError> {
        if let Some(end) = self.partitions.get(&tp) {
            return Ok(Some(*end));
        }
        let Some(tail) = reader::tail(tables, tp)? else {
            return Ok(None);
        };
        let mut end = PartitionEnd { tail, last_term: None, last_time_position_bytes: None };
        if tail.end > Offset(0) {
            end.last_term = reader::last_epoch(tables, tp)?.map(|(term, _)| term);
            end.last_time_position_bytes = reader::last_time_row(tables, tp)?.map(|row| row.position_bytes);
        }
        self.partitions.insert(tp, end);
        Ok(Some(end))
    }

    pub(super) fn set_partition(&mut self, tp: TopicPartition, end: PartitionEnd) {
        self.partitions.insert(tp, end);
    }

    /// Invalidates a partition whose rows were changed by something other than a batch.
    pub(super) fn evict_partition(&mut self, tp: TopicPartition) {
        self.partitions.remove(&tp);
    }

    /// A producer to modify. It is written at the end of the chunk.
    pub(super) fn producer_mut(
        &mut self,
        tables: &dyn TableReader,
        tp: TopicPartition,
        id: ProducerId,
        new: impl FnOnce() -> ProducerRow,
    ) -> Result<&mut ProducerRow, StateError> {
        let cached = match self.producers.entry((tp, id)) {
            Entry::Occupied(cached) => cached.into_mut(),
            Entry::Vacant(vacant) => {
                let last_uncached = match self.last_uncached.entry(tp) {
                    Entry::Occupied(known) => *known.get(),
                    Entry::Vacant(unknown) => *unknown.insert(reader::last_producer(tables, tp)?.map(key_of)),
                };
                let stored = if Some(key_of(id)) > last_uncached { None } else { reader::producer(tables, tp, id)? };
                vacant.insert(CachedProducer::clean(stored.unwrap_or_else(new)))
            }
        };
        if !std::mem::replace(&mut cached.is_dirty, true) {
            self.dirty_producers.insert((tp, id));
        }
        Ok(&mut cached.row)
    }

    /// A producer as the chunk sees it.
    pub(super) fn producer(
        &self,
        tables: &dyn TableReader,
        tp: TopicPartition,
        id: ProducerId,
    ) -> Result<Option<ProducerRow>, StateError> {
        match self.producers.get(&(tp, id)) {
            Some(cached) => Ok(Some(cached.row.clone())),
            None => reader::producer(tables, tp, id),
        }
    }

    /// Evicts a producer whose row is deleted.
    pub(super) fn evict_producer(&mut self, tp: TopicPartition, id: ProducerId) {
        self.producers.remove(&(tp, id));
        self.dirty_producers.remove(&(tp, id));
    }

    /// Evicts a deleted topic.
    pub(super) fn evict_topic(&mut self, topic: TopicId) {
        let [first, last] = [0, u32::MAX].map(|partition| TopicPartition { topic, partition });
        let producers = (first, ProducerId(i64::MIN))..=(last, ProducerId(i64::MAX));
        self.partitions.extract_if(first..=last, |_, _| true).for_each(drop);
        self.last_uncached.extract_if(first..=last, |_, _| true).for_each(drop);
        self.producers.extract_if(producers, |_, _| true).for_each(drop);
        self.dirty_producers.retain(|(tp, _)| tp.topic != topic);
    }

    /// Writes the producers that changed, once each.
    pub(super) fn write_producers(&mut self, tables: &mut Overlay<'_>, level: FeatureLevel) {
        for (tp, id) in std::mem::take(&mut self.dirty_producers) {
            let cached = self.producers.get_mut(&(tp, id)).expect("dirty producers are cached");
            cached.is_dirty = false;
            tables.put(TableId::Producers, keys::producer(tp, id), codec::encode(&cached.row, level));
        }
    }

    /// Keeps the caches within their limits, between two chunks.
    pub(super) fn trim(&mut self) {
        // The cursor descends. Producers tend to visit partitions in ascending order, and an ascending cursor could stay just
        // ahead of them.
        while self.producers.len() > self.producers_max.unwrap_or(PRODUCERS_MAX) {
            let below = self.eviction_cursor.and_then(|cursor| self.producers.range(..cursor).next_back());
            let key = *below.or_else(|| self.producers.last_key_value()).expect("the cache is not empty").0;
            self.producers.remove(&key);
            self.eviction_cursor = Some(key);
            self.last_uncached.entry(key.0).and_modify(|last| *last = (*last).max(Some(key_of(key.1))));
        }
        if self.last_uncached.len() > PARTITIONS_MAX {
            self.last_uncached.clear();
        }
        if self.partitions.len() > PARTITIONS_MAX {
            self.partitions.clear();
        }
    }
}

/// The part of a row's key after its partition.
fn key_of(id: ProducerId) -> u64 {
    id.0.cast_unsigned()
}

#[cfg(test)]
mod tests {
    use duolog_types::ProducerEpoch;

    use super::*;
    use crate::tables::{MemoryTables, TableWriter};

    #[test]
    fn only_a_producer_that_may_be_stored_is_read() {
        let tp = TopicPartition { topic: TopicId([1; 16]), partition: 0 };
        let mut tables = MemoryTables::default();
        // Raises the epoch of a producer. Returns the former one, and whether the tables were read.
        let mut write = |caches: &mut Caches, id| {
            let new = || ProducerRow {
                epoch: ProducerEpoch(0),
                batches: Vec::new(),
                transaction_start: None,
                last_marker: None,
            };
            let (mut overlay, before) = (Overlay::new(&tables), tables.rows_read());
            let row = caches.producer_mut(&overlay, tp, ProducerId(id), new).unwrap();
            row.epoch.0 += 1;
            let found = (row.epoch.0 - 1, tables.rows_read() > before);
            caches.write_producers(&mut overlay, FeatureLevel::LATEST);
            tables.write(&overlay.into_changes()).unwrap();
            caches.trim();
            found
        };
        let mut caches = Caches::default();
        assert_eq!([5, 7, 6].map(|id| write(&mut caches, id)), [(0, true), (0, false), (0, false)]);
        let mut caches = Caches { producers_max: Some(0), ..Caches::default() };
        assert_eq!([7, 9, 8, 9].map(|id| write(&mut caches, id)), [(1, true), (0, false), (0, true), (1, true)]);
    }

    #[test]
    fn most_producers_stay_cached_just_above_the_limit() {
        let row =
            ProducerRow { epoch: ProducerEpoch(0), batches: Vec::new(), transaction_start: None, last_marker: None };
        let mut caches = Caches::default();
        let mut hits = 0;
        let partitions = 0..PRODUCERS_MAX as u32 + 100;
        for partition in partitions.clone().chain(partitions) {
            let key = (TopicPartition { topic: TopicId([1; 16]), partition }, ProducerId(1));
            hits += usize::from(caches.producers.insert(key, CachedProducer::clean(row.clone())).is_some());
            caches.trim();
        }
        assert_eq!(caches.producers.len(), PRODUCERS_MAX);
        assert!(hits > PRODUCERS_MAX - 1_000, "{hits}");
        caches.producers_max = Some(10);
        caches.trim();
        assert_eq!(caches.producers.len(), 10);
    }
}
