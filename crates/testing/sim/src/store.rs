//! In-memory state tables of a node's replicas. Like RocksDB without a write-ahead log, after a crash they reopen at an
//! earlier applied position.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, io};

use duolog_broker::{StateReader, StateStore, StoredTables};
use duolog_raft::storage::state_dir::StateFiles;
use duolog_raft::types::watermarks::Mark;
use duolog_simulator::Random;
use duolog_state::rows::Applied;
use duolog_state::tables::{MemorySnapshot, MemoryTables, Row};
use duolog_state::{StateError, TableId, TableReader, TableWriter, WriteSet, reader, state_hash};
use duolog_types::BrokerGroupId;
use parking_lot::Mutex;

use crate::injected_bug::{self, InjectedBug};
use crate::node::LinkRole;
use crate::theme::Extra;

/// One write in this many flushes the tables, like a full write buffer.
const FLUSH_ONE_IN: u64 = 200;
const CHECKPOINT: &str = "tables";
/// A file with the path of its directory. It is missing or differs in a new directory that has the path of a deleted one.
const OPENED: &str = "opened";

/// A node's durable tables, by directory.
#[derive(Clone)]
pub struct SimStore {
    durable: Arc<Mutex<BTreeMap<PathBuf, MemorySnapshot>>>,
    /// The tables that were opened last.
    opened: Arc<Mutex<BTreeMap<PathBuf, MemoryTables>>>,
    /// The last durable log index that came from applying entries, not from a snapshot.
    applied_from_log: Arc<Mutex<BTreeMap<PathBuf, u64>>>,
    /// Directories whose tables cannot be opened any more.
    corrupted: Arc<Mutex<BTreeSet<PathBuf>>>,
    random: Arc<Mutex<Random>>,
    bug: Option<InjectedBug>,
    link_role: Option<LinkRole>,
}

impl SimStore {
    pub fn new(random: Random, bug: Option<InjectedBug>, link_role: Option<LinkRole>) -> Self {
        Self {
            durable: Arc::default(),
            opened: Arc::default(),
            applied_from_log: Arc::default(),
            corrupted: Arc::default(),
            random: Arc::new(Mutex::new(random)),
            bug,
            link_role,
        }
    }

    /// A copy of the durable tables.
    pub fn fork(&self) -> Self {
        let durable = Arc::new(Mutex::new(self.durable.lock().clone()));
        Self { durable, ..Self::new(self.random.lock().fork(), self.bug, self.link_role) }
    }

    /// The last entry that the current tables have durably applied from the local log.
    pub fn applied_from_log(&self, state_dir: &Path) -> Option<u64> {
        self.applied_from_log.lock().get(&in_use(state_dir)?).copied()
    }

    /// The current tables in a replica's `state` directory.
    pub fn tables(&self, state_dir: &Path) -> Option<MemoryTables> {
        self.opened.lock().get(&in_use(state_dir)?).cloned()
    }

    /// Corrupts the current tables in a replica's `state` directory.
    pub fn corrupt(&self, state_dir: &Path) {
        self.corrupted.lock().extend(in_use(state_dir));
    }

    /// Whether the current tables are corrupt.
    pub fn is_corrupt(&self, state_dir: &Path) -> bool {
        in_use(state_dir).is_some_and(|tables| self.corrupted.lock().contains(&tables))
    }
}

fn in_use(state_dir: &Path) -> Option<PathBuf> {
    let current = fs::read_to_string(state_dir.join("CURRENT")).ok()?;
    Some(state_dir.join(current.trim())).filter(|dir| was_opened(dir))
}

fn was_opened(dir: &Path) -> bool {
    fs::read_to_string(dir.join(OPENED)).is_ok_and(|path| Path::new(&path) == dir)
}

fn applied_index(tables: &MemoryTables) -> Option<u64> {
    reader::applied(tables).expect("the applied position is readable").map(|applied| applied.index.0)
}

/// A cluster, a broker group and an applied index.
type StateKey = (Option<LinkRole>, BrokerGroupId, u64);
/// Hashes of states. Each seed runs in its own process.
static STATES: Mutex<BTreeMap<StateKey, u64>> = Mutex::new(BTreeMap::new());
/// States are compared when a write ends at a multiple of this log index.
const COMPARED_EVERY: u64 = 512;

/// Begins another cluster, which has other entries at the same indexes.
pub fn forget_states() {
    STATES.lock().clear();
}

/// Whether two histories of the cluster exist at the same time, so that states cannot be compared.
pub static HAS_FORKED: AtomicBool = AtomicBool::new(false);

/// The tables of one replica.
#[derive(Clone)]
pub struct SimTables {
    group: BrokerGroupId,
    tables: MemoryTables,
    dir: PathBuf,
    /// The applied log index when the tables were opened.
    opened_at: Option<u64>,
    store: SimStore,
}

impl StateStore for SimStore {
    type Tables = SimTables;

    fn open(&self, group: BrokerGroupId, dir: &Path) -> io::Result<SimTables> {
        if !was_opened(dir) {
            self.durable.lock().remove(dir);
            self.applied_from_log.lock().remove(dir);
            self.corrupted.lock().remove(dir);
        }
        if self.corrupted.lock().contains(dir) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, format!("{} is corrupt", dir.display())));
        }
        let checkpoint = dir.join(CHECKPOINT);
        let known = self.durable.lock().get(dir).cloned();
        let tables = match known {
            Some(snapshot) => MemoryTables::restore(snapshot),
            None if checkpoint.exists() => read_checkpoint(&checkpoint)?,
            None => MemoryTables::new(),
        };
        fs::create_dir_all(dir)?;
        fs::write(dir.join(OPENED), dir.as_os_str().as_encoded_bytes())?;
        self.opened.lock().insert(dir.to_owned(), tables.clone());
        let opened_at = applied_index(&tables);
        Ok(SimTables { group, tables, dir: dir.to_owned(), opened_at, store: self.clone() })
    }
}

impl SimTables {
    /// Checks that all replicas have the same state at the same log index.
    fn compare(&self) -> Result<(), StateError> {
        let index = reader::applied(&self.tables)?.map_or(0, |applied| applied.index.0);
        if index > 0 && index.is_multiple_of(COMPARED_EVERY) && !HAS_FORKED.load(Ordering::Relaxed) {
            let hash = state_hash(&self.tables)?;
            let known = *STATES.lock().entry((self.store.link_role, self.group, index)).or_insert(hash);
            assert_eq!(hash, known, "the state of broker group {} at log index {index} differs", self.group);
        }
        Ok(())
    }

    fn flush(&self) {
        self.store.durable.lock().insert(self.dir.clone(), self.tables.snapshot());
        if let Some(index) = applied_index(&self.tables).filter(|index| Some(*index) > self.opened_at) {
            self.store.applied_from_log.lock().insert(self.dir.clone(), index);
        }
    }

    fn applied(&self) -> io::Result<Option<Mark>> {
        let applied = reader::applied(&self.tables).map_err(io::Error::other)?;
        Ok(applied.map(|applied| Mark { term: applied.term.0, index: applied.index.0 }))
    }
}

impl StoredTables for SimTables {
    fn reader(&self) -> Arc<dyn StateReader> {
        Arc::new(SimReader { tables: self.tables.clone(), bug: self.store.bug })
    }

    fn files(&self) -> Arc<dyn StateFiles> {
        Arc::new(self.clone())
    }
}

impl StateFiles for SimTables {
    fn make_durable(&self) -> io::Result<Option<Mark>> {
        self.flush();
        // A checkpoint that has applied more entries may be sent to another node, which receives only files.
        if self.dir.join(CHECKPOINT).exists() { self.checkpoint(&self.dir) } else { self.applied() }
    }

    fn tables(&self) -> &dyn TableReader {
        &self.tables
    }

    /// `table u8, key length u32, key, value length u32, value`, each row.
    fn checkpoint(&self, dir: &Path) -> io::Result<Option<Mark>> {
        let mut bytes = Vec::new();
        let mut put = |part: &[u8]| {
            bytes.extend_from_slice(&u32::try_from(part.len()).unwrap_or(u32::MAX).to_le_bytes());
            bytes.extend_from_slice(part);
        };
        let is_fork = dir.ends_with("state/db-1") && dir.parent() != self.dir.parent();
        let lost = self.store.bug.and_then(InjectedBug::table_lost_in_fork).filter(|_| is_fork);
        for table in TableId::ALL.into_iter().filter(|table| Some(*table) != lost) {
            for (key, value) in self.tables.scan(table, &[], None, usize::MAX).map_err(io::Error::other)? {
                put(&[table as u8]);
                put(&key);
                put(&value);
            }
        }
        fs::create_dir_all(dir)?;
        fs::write(dir.join(CHECKPOINT), bytes)?;
        self.applied()
    }
}

fn read_checkpoint(path: &Path) -> io::Result<MemoryTables> {
    let bytes = fs::read(path)?;
    let mut rest = &bytes[..];
    let mut next = || -> Option<Vec<u8>> {
        let (length, after) = rest.split_first_chunk::<4>()?;
        let (part, after) = after.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        rest = after;
        Some(part.to_vec())
    };
    let mut changes = WriteSet::default();
    while let (Some(table), Some(key), Some(value)) = (next(), next(), next()) {
        let table = TableId::ALL.into_iter().find(|id| *id as u8 == table[0]);
        changes.put(table.ok_or_else(|| io::Error::other("an unknown table"))?, key, value);
    }
    let mut tables = MemoryTables::new();
    tables.write(&changes).map_err(io::Error::other)?;
    Ok(tables)
}

impl TableReader for SimTables {
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        self.tables.get(table, key)
    }

    fn last(&self, table: TableId, from: &[u8], to_exclusive: &[u8]) -> Result<Option<Row>, StateError> {
        self.tables.last(table, from, to_exclusive)
    }

    fn scan(&self, table: TableId, from: &[u8], to: Option<&[u8]>, limit: usize) -> Result<Vec<Row>, StateError> {
        self.tables.scan(table, from, to, limit)
    }
}

impl TableWriter for SimTables {
    fn write(&mut self, changes: &WriteSet) -> Result<(), StateError> {
        match self.store.bug {
            Some(InjectedBug::ForgottenDecision) => self.tables.write(&injected_bug::forget_decisions(changes))?,
            Some(InjectedBug::EarlyLiteCursors) => self.tables.write(&injected_bug::advance_lite_cursors(changes))?,
            Some(InjectedBug::LostLiteMessages) => self.tables.write(&injected_bug::lose_lite_messages(changes))?,
            Some(InjectedBug::KeptPartitions) => self.tables.write(&injected_bug::keep_partitions(changes))?,
            Some(InjectedBug::LostTags) => self.tables.write(&injected_bug::lose_tags(changes))?,
            Some(bug) if bug.extra() == Some(Extra::ShareGroup) => {
                self.tables.write(&injected_bug::change_share_rows(bug, changes))?
            }
            Some(InjectedBug::EndlessParking) => self.tables.write(&injected_bug::keep_parked(changes))?,
            Some(bug) if bug.extra() == Some(Extra::CheckBack) => {
                self.tables.write(&injected_bug::change_check_back_rows(bug, changes))?
            }
            _ => self.tables.write(changes)?,
        }
        if self.store.bug.is_none() {
            self.compare()?;
        }
        // A state that is ahead of the log does harm only where it is durable before the log.
        let is_flushed = self.store.random.lock().one_in(FLUSH_ONE_IN);
        if is_flushed || self.store.bug == Some(InjectedBug::EarlyApply) {
            self.flush();
        }
        Ok(())
    }
}

/// Reads the tables of a replica.
struct SimReader {
    tables: MemoryTables,
    bug: Option<InjectedBug>,
}

impl SimReader {
    fn is_deferred(&self, table: TableId) -> bool {
        self.bug == Some(InjectedBug::ForgottenProducers) && table == TableId::Producers
    }
}

impl TableReader for SimReader {
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        if self.is_deferred(table) { Ok(None) } else { self.tables.get(table, key) }
    }

    fn last(&self, table: TableId, from: &[u8], to_exclusive: &[u8]) -> Result<Option<Row>, StateError> {
        if self.is_deferred(table) { Ok(None) } else { self.tables.last(table, from, to_exclusive) }
    }

    fn scan(&self, table: TableId, from: &[u8], to: Option<&[u8]>, limit: usize) -> Result<Vec<Row>, StateError> {
        if self.is_deferred(table) { Ok(Vec::new()) } else { self.tables.scan(table, from, to, limit) }
    }
}

impl StateReader for SimReader {
    fn state_hash(&self) -> Result<(Option<Applied>, u64), duolog_state::StateError> {
        Ok((reader::applied(&self.tables)?, state_hash(&self.tables)?))
    }
}
