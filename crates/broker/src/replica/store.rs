//! The state backend: adapts a replica's tables to the replication layer. Tables are stored in RocksDB, except in the
//! simulation.

use std::io;
use std::ops::{Range, RangeInclusive};
use std::path::Path;
use std::sync::{Arc, Weak};

use duolog_events::EventHistory;
use duolog_raft::storage::state_dir::{ReplicatedState, StateFactory, StateFiles};
use duolog_raft::types::type_config::CommandResponse;
use duolog_raft::types::watermarks::Mark;
use duolog_record::entry::EntryView;
use duolog_state::command::Command;
use duolog_state::rows::{Applied, MembershipRow};
use duolog_state::{
    AppliedEntry, EntryKind, Machine, RecentBatch, StateError, TableId, TableReader, TableWriter, reader,
};
use duolog_state_store::{RocksFiles, RocksReader, RocksTables, StoreBudget};
use duolog_types::bucket::{BucketState, ObjectRef};
use duolog_types::events::AppliedEvent;
use duolog_types::split::SplitIntent;
use duolog_types::topology::Topology;
use duolog_types::{BrokerGroupId, FeatureLevel, LogIndex};

use crate::clock::wall_time;
use crate::replica::Replica;

/// More released ranges than this are merged.
const RELEASED_RANGES_MAX: usize = 4_096;
/// The most batches that are applied at once on a shard. Each takes tens of microseconds, so thousands would delay the
/// heartbeats until the leader's lease expires.
const SHARD_BATCHES_MAX: u64 = 256;

/// Storage for the tables of replicas.
pub trait StateStore: Send + Sync + 'static {
    /// The type of the opened tables.
    type Tables: StoredTables;

    /// Opens a replica's tables in a directory, or creates empty ones.
    ///
    /// # Errors
    /// The tables are corrupt or have a newer version.
    fn open(&self, group: BrokerGroupId, dir: &Path) -> io::Result<Self::Tables>;
}

/// The tables of a replica.
pub trait StoredTables: TableWriter + 'static {
    /// A handle that reads the newest state.
    fn reader(&self) -> Arc<dyn StateReader>;

    /// A handle that flushes the tables concurrently with writes.
    fn files(&self) -> Arc<dyn StateFiles>;

    /// Whether the next write may block or be delayed. It does no I/O and is cheap enough to call before every chunk.
    fn is_write_stalled(&self) -> bool {
        false
    }
}

/// Reads the newest state of a replica.
pub trait StateReader: TableReader {
    /// The applied position and the state hash at that position, for comparing replicas.
    ///
    /// # Errors
    /// The tables cannot be read.
    fn state_hash(&self) -> Result<(Option<Applied>, u64), StateError>;

    /// Corruption detected since the tables were opened.
    fn corruption(&self) -> Option<String> {
        None
    }

    /// Verifies about `bytes_max` on-disk bytes of a table, starting at a row. Returns the bytes read and the key to
    /// resume at; `None` at the end of the table.
    ///
    /// # Errors
    /// The table is corrupt or unreadable.
    fn verify(&self, _: TableId, _: &[u8], _: usize) -> Result<(usize, Option<Vec<u8>>), StateError> {
        Ok((0, None))
    }
}

/// Opens the states of one replica.
pub(crate) struct Factory<S> {
    pub(crate) store: Arc<S>,
    pub(crate) cached_producers_max: usize,
    pub(crate) events: Arc<EventHistory>,
    /// Weak, because the replica owns its state.
    pub(crate) replica: Weak<Replica>,
}

struct StoredState<T> {
    machine: Machine<T>,
    /// A copy of the row. A snapshot reads it under a lock that the shard takes.
    membership: Option<MembershipRow>,
    /// `None` in a private copy.
    replica: Option<Weak<Replica>>,
    events: Arc<EventHistory>,
    released: Vec<RangeInclusive<LogIndex>>,
}

impl<S: StateStore> Factory<S> {
    fn open_for(
        &self,
        replica: Option<Weak<Replica>>,
        group: BrokerGroupId,
        dir: &Path,
    ) -> io::Result<Box<dyn ReplicatedState>> {
        let tables = self.store.open(group, dir)?;
        if let Some(replica) = replica.as_ref().and_then(Weak::upgrade) {
            replica.opened(tables.reader());
        }
        let mut machine = Machine::open(tables)?;
        machine.set_cached_producers_max(self.cached_producers_max);
        let membership = machine.membership()?;
        let events = self.events.clone();
        if let Some(replica) = replica.as_ref().and_then(Weak::upgrade) {
            let next = LogIndex(machine.applied().map_or(0, |applied| applied.index.0 + 1));
            record(&events, &replica, next..next, &[]);
        }
        Ok(Box::new(StoredState {
            machine,
            membership,
            replica,
            events,
            released: vec![LogIndex(0)..=LogIndex(u64::MAX)],
        }))
    }
}

impl<S: StateStore> StateFactory for Factory<S> {
    fn open(&self, group: BrokerGroupId, dir: &Path) -> io::Result<Box<dyn ReplicatedState>> {
        self.open_for(Some(self.replica.clone()), group, dir)
    }

    fn open_copy(&self, group: BrokerGroupId, dir: &Path) -> io::Result<Box<dyn ReplicatedState>> {
        self.open_for(None, group, dir)
    }
}

/// Adds applied entries to the event history. A data group takes no lock unless they have events.
fn record(history: &EventHistory, replica: &Replica, entries: Range<LogIndex>, events: &[AppliedEvent]) {
    if replica.id().is_system() || !events.is_empty() {
        let now = replica.group.get().map_or_else(wall_time, |group| group.clock().now());
        history.record_applied(now, replica.id(), entries, events);
    }
}

fn mark(applied: Applied) -> Mark {
    Mark { term: applied.term.0, index: applied.index.0 }
}

/// Whether applying these entries may take more than a few milliseconds.
fn is_slow(chunk: &[AppliedEntry]) -> bool {
    let bodies = |kind| chunk.iter().filter(move |entry| entry.kind == kind).map(|entry| &entry.body[..]);
    let batches: u64 = bodies(EntryKind::Batches).filter_map(EntryView::peek_slot_count).map(u64::from).sum();
    batches > SHARD_BATCHES_MAX || bodies(EntryKind::Command).any(Command::may_be_slow)
}

/// Merges the ranges with the smallest gaps between them, until at most `count_max` remain.
fn merge_closest(ranges: &mut Vec<RangeInclusive<LogIndex>>, count_max: usize) {
    ranges.sort_unstable_by_key(|range| *range.start());
    let mut gap_max = 1_u64;
    while ranges.len() > count_max {
        ranges.dedup_by(|next, kept| {
            let is_close = next.start().0.saturating_sub(kept.end().0) <= gap_max;
            if is_close {
                *kept = *kept.start()..=*kept.end().max(next.end());
            }
            is_close
        });
        gap_max = gap_max.saturating_mul(4);
    }
}

impl<T: StoredTables> ReplicatedState for StoredState<T> {
    fn applied(&self) -> Option<Mark> {
        self.machine.applied().map(mark)
    }

    fn membership(&self) -> Option<(Mark, Vec<u8>)> {
        let row = self.membership.as_ref()?;
        Some((mark(row.position), row.body.clone()))
    }

    fn topology(&self) -> Arc<Topology> {
        // If the tables are unreadable, the replica fails on its next entry.
        Arc::new(reader::topology(self.machine.tables()).unwrap_or_default())
    }

    fn feature_level(&self) -> FeatureLevel {
        self.machine.feature_level()
    }

    fn bucket_state(&self) -> io::Result<BucketState> {
        Ok(reader::bucket_state(self.machine.tables())?)
    }

    fn tiered_objects(&self) -> io::Result<Vec<ObjectRef>> {
        Ok(reader::tiered_objects(self.machine.tables())?)
    }

    fn pending_split(&self, entry: &AppliedEntry) -> io::Result<Option<SplitIntent>> {
        Ok(self.machine.pending_split(entry)?)
    }

    fn apply(&mut self, chunk: &[AppliedEntry]) -> io::Result<Vec<CommandResponse>> {
        let applied = self.machine.apply(chunk)?;
        if chunk.iter().any(|entry| entry.kind == EntryKind::Membership) {
            self.membership = self.machine.membership()?;
        }
        if let Some((last, replica)) = chunk.last().zip(self.replica.as_ref().and_then(Weak::upgrade)) {
            record(&self.events, &replica, chunk[0].index..LogIndex(last.index.0 + 1), &applied.history);
            replica.applied(last.index, &applied.events);
        }
        self.released.extend(applied.released);
        if self.released.len() > RELEASED_RANGES_MAX {
            merge_closest(&mut self.released, RELEASED_RANGES_MAX / 2);
        }
        Ok(applied.responses.into_iter().map(CommandResponse).collect())
    }

    fn may_block(&self, chunk: &[AppliedEntry]) -> bool {
        is_slow(chunk) || self.machine.tables().is_write_stalled()
    }

    fn take_released(&mut self) -> Vec<RangeInclusive<LogIndex>> {
        std::mem::take(&mut self.released)
    }

    fn take_recent_batches(&mut self, range: Range<LogIndex>) -> Option<Vec<RecentBatch>> {
        self.machine.take_recent_batches(range)
    }

    fn files(&self) -> Arc<dyn StateFiles> {
        self.machine.tables().files()
    }
}

/// Tables in RocksDB.
pub(crate) struct RocksStore(pub(crate) StoreBudget);

impl StateStore for RocksStore {
    type Tables = RocksTables;

    fn open(&self, _: BrokerGroupId, dir: &Path) -> io::Result<RocksTables> {
        Ok(RocksTables::open(dir, &self.0)?)
    }
}

impl StoredTables for RocksTables {
    fn reader(&self) -> Arc<dyn StateReader> {
        Arc::new(Self::reader(self))
    }

    fn files(&self) -> Arc<dyn StateFiles> {
        Arc::new(Files(Self::files(self), Self::reader(self)))
    }

    fn is_write_stalled(&self) -> bool {
        Self::is_write_stalled(self)
    }
}

/// The files of tables in RocksDB.
struct Files(RocksFiles, RocksReader);

impl StateFiles for Files {
    fn make_durable(&self) -> io::Result<Option<Mark>> {
        Ok(self.0.make_durable()?.map(mark))
    }

    fn checkpoint(&self, dir: &Path) -> io::Result<Option<Mark>> {
        Ok(self.0.checkpoint(dir)?.map(mark))
    }

    fn tables(&self) -> &dyn TableReader {
        &self.1
    }
}

impl StateReader for RocksReader {
    fn state_hash(&self) -> Result<(Option<Applied>, u64), StateError> {
        self.snapshot().state_hash()
    }

    fn corruption(&self) -> Option<String> {
        Self::corruption(self).map(str::to_owned)
    }

    fn verify(&self, table: TableId, from: &[u8], bytes_max: usize) -> Result<(usize, Option<Vec<u8>>), StateError> {
        Ok(Self::verify(self, table, from, bytes_max)?)
    }
}

#[cfg(test)]
mod tests {
    use duolog_record::entry::ENTRY_HEADER_BYTES;
    use duolog_types::Term;

    use super::*;

    #[test]
    fn merged_releases_skip_the_files_between_distant_ranges() {
        let range = |(first, last)| LogIndex(first)..=LogIndex(last);
        let mut ranges = [(9_000, 9_001), (0, 50), (7, 8), (60, 61), (9_003, 9_003)].map(range).to_vec();
        merge_closest(&mut ranges, 2);
        assert_eq!(ranges, [(0, 61), (9_000, 9_003)].map(range));
    }

    #[test]
    fn many_batches_are_not_applied_on_the_shard() {
        let entry = |slot_count: u32| {
            let mut header = vec![0; ENTRY_HEADER_BYTES];
            header[4..8].copy_from_slice(&slot_count.to_be_bytes());
            AppliedEntry { index: LogIndex(1), term: Term(1), kind: EntryKind::Batches, body: header.into() }
        };
        assert!(!is_slow(&[entry(200)]));
        assert!(is_slow(&[entry(200), entry(200)]));
        assert!(is_slow(&[entry(3_000)]));
    }
}
