//! Handles to a broker group's tables: [`RocksTables`] for the writer, [`RocksFiles`] for background flushes and
//! checkpoints, and [`RocksReader`] for readers.

use std::fs::{self, File};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use duolog_state::rows::Applied;
use duolog_state::tables::{Row, Visitor};
use duolog_state::{StateError, TableId, TableReader, TableWriter, WriteSet, codec, keys};
use duolog_types::blocking::{is_on_worker, may_block};
use rocksdb::checkpoint::Checkpoint;
use rocksdb::perf::{PerfStatsLevel, set_perf_stats};
use rocksdb::{
    ColumnFamily, DB, ErrorKind, FlushOptions, Options, ReadOptions, ReadTier, WriteBatch, WriteOptions, properties,
};

use crate::error::is_unreadable;
use crate::snapshot::RocksSnapshot;
use crate::{StoreBudget, StoreError, options};

/// The tables of one broker group. There is one writer; [`RocksTables::reader`] returns read handles.
pub struct RocksTables {
    reader: RocksReader,
    /// Consume queue rows that were deleted from a memtable since the last flush for that reason. Counting stops above
    /// [`DELETED_ROWS_MAX`].
    deleted_rows: usize,
}

/// Reads the latest state. Cloning is cheap. Dropping the last handle flushes and closes the database.
#[derive(Clone)]
pub struct RocksReader {
    store: Arc<Store>,
}

/// Flushes and checkpoints the tables concurrently with the writer.
pub struct RocksFiles(RocksTables);

pub(crate) struct Store {
    pub(crate) db: DB,
    path: PathBuf,
    corruption: OnceLock<String>,
    is_read_only: bool,
    budget: StoreBudget,
    /// Bytes written since RocksDB last reported no stall. At least [`STALL_CHECK_BYTES`] if a check is due.
    unchecked_bytes: AtomicUsize,
    rows_read: AtomicU64,
}

/// Marker file with the cause of a detected corruption. Marked tables are not opened again.
const CORRUPT: &str = "CORRUPT";
/// File with one line per read error after which the tables were verified as intact.
const DOUBTED: &str = "DOUBTED";
/// Bytes of a `WriteBatch` before its first row.
const BATCH_HEADER_BYTES: usize = 12;
/// Bytes that a `WriteBatch` usually adds to a row: its type, its table and two lengths.
const ROW_OVERHEAD_BYTES: usize = 6;
/// Bytes written between two checks for a write stall. Far less than a memtable, so that at most one fills up between.
const STALL_CHECK_BYTES: usize = 64 << 10;
/// A write that empties a partition starts a flush if the consume queue's memtable may hold more deleted rows than this.
const DELETED_ROWS_MAX: usize = 500;

impl RocksTables {
    /// Opens the tables in a directory of their own, or creates them.
    ///
    /// # Errors
    /// `Corrupt`, including corruption marked earlier; `Failed`, for example if another process has the tables open.
    pub fn open(path: &Path, budget: &StoreBudget) -> Result<Self, StoreError> {
        let found = fs::read_to_string(path.join(CORRUPT)).ok();
        let is_repeated = |reason: &String| {
            fs::read_to_string(path.join(DOUBTED))
                .is_ok_and(|doubted| doubted.lines().any(|line| line == reason.trim_end()))
        };
        if let Some(reason) = found.clone().filter(|reason| !is_unreadable(reason) || is_repeated(reason)) {
            return Err(StoreError::Corrupt { path: path.to_owned(), operation: "open", reason });
        }
        let db = DB::open_cf_descriptors(&options::database(budget), path, options::tables_in(path, budget))
            .map_err(|error| StoreError::rocks(path, "open", error))?;
        let store = Store::new(db, path, budget);
        let tables = Self { reader: RocksReader { store: Arc::new(store) }, deleted_rows: 0 };
        if let Some(reason) = found {
            tables.verify_after_read_error(&reason)?;
        }
        Ok(tables)
    }

    /// Clears the marker after a read error if all tables are readable now, since a failed read returned no wrong data.
    /// Each location is cleared only once, because the scan does not reach deleted rows.
    fn verify_after_read_error(&self, reason: &str) -> Result<(), StoreError> {
        for table in TableId::ALL {
            self.reader.verify(table, &[], usize::MAX)?;
        }
        let mark = self.path().join(CORRUPT);
        let doubted = self.path().join(DOUBTED);
        let earlier = fs::read_to_string(&doubted).unwrap_or_default();
        // Remove the marker first. Otherwise a crash in between would make this error look like a repeat.
        fs::remove_file(&mark)
            .and_then(|()| fs::write(&doubted, format!("{earlier}{}\n", reason.trim_end())))
            .map_err(|error| StoreError::io(&mark, "clear the corruption marker", error))
    }

    /// A handle for reading.
    #[must_use]
    pub fn reader(&self) -> RocksReader {
        self.reader.clone()
    }

    /// A handle for slow file operations.
    #[must_use]
    pub fn files(&self) -> RocksFiles {
        RocksFiles(Self { reader: self.reader.clone(), deleted_rows: 0 })
    }

    /// Whether the next write may be delayed or blocked until a flush or compaction ends. It does no I/O.
    ///
    /// RocksDB is queried only after 64 KiB of writes, while the budget is nearly full, or while the last result was
    /// `true`. A slowdown that starts between two checks can therefore delay that many bytes by a few milliseconds.
    #[must_use]
    pub fn is_write_stalled(&self) -> bool {
        let store = &self.reader.store;
        if store.unchecked_bytes.load(Ordering::Relaxed) < STALL_CHECK_BYTES && !store.budget.is_nearly_full() {
            return false;
        }
        let is_stalled = store.is_write_stalled();
        store.unchecked_bytes.store(if is_stalled { STALL_CHECK_BYTES } else { 0 }, Ordering::Relaxed);
        is_stalled
    }

    /// The applied position on disk, which would survive a kill now; `None` if there is none. The log must not be
    /// purged above it.
    ///
    /// Read with `ReadTier::Persisted`, which skips the memtables: the row comes from an SST file that a synced
    /// MANIFEST names, and as flushes are atomic every other table is on disk up to the same position. Flushes by the
    /// memory budget are seen too, not only those of [`RocksTables::flush`].
    ///
    /// # Errors
    /// `Corrupt`, `Failed`, `State`.
    pub fn durable_applied(&self) -> Result<Option<Applied>, StoreError> {
        let mut persisted = ReadOptions::default();
        persisted.set_read_tier(ReadTier::Persisted);
        let store = &self.reader.store;
        let value = store
            .db
            .get_pinned_cf_opt(store.handle(TableId::Meta), keys::APPLIED, &persisted)
            .map_err(|error| store.error("read the durable position", error))?;
        value
            .map(|value| codec::decode(&value))
            .transpose()
            .map_err(|source| StoreError::State { path: store.path.clone(), source })
    }

    /// Makes all writes durable, atomically across tables, and waits for completion.
    ///
    /// # Errors
    /// `Failed` on a disk error; the replica must stop.
    pub fn flush(&self) -> Result<(), StoreError> {
        let store = &self.reader.store;
        store.flush(true).map_err(|error| store.error("flush", error))
    }

    /// Writes a checkpoint into `directory`, which must not exist, and fsyncs its files, itself and its parent.
    /// The position that the checkpoint holds is returned.
    ///
    /// SST files are hard links where the file system is the same.
    ///
    /// # Errors
    /// `Failed`, `Io`, `State`.
    pub fn checkpoint(&self, directory: &Path) -> Result<Option<Applied>, StoreError> {
        self.flush()?;
        let store = &self.reader.store;
        Checkpoint::new(&store.db)
            .and_then(|checkpoint| checkpoint.create_checkpoint(directory))
            .map_err(|error| StoreError::rocks(directory, "checkpoint", error))?;
        sync_tree(directory)?;
        applied_of(directory)
    }

    /// A snapshot for `state_hash` and other long reads.
    #[must_use]
    pub fn snapshot(&self) -> RocksSnapshot<'_> {
        self.reader.snapshot()
    }

    /// The directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.reader.store.path
    }
}

impl RocksFiles {
    /// Makes all earlier writes durable and returns the durable position.
    ///
    /// # Errors
    /// As [`RocksTables::flush`] and [`RocksTables::durable_applied`].
    pub fn make_durable(&self) -> Result<Option<Applied>, StoreError> {
        self.0.flush()?;
        self.0.durable_applied()
    }

    /// As [`RocksTables::checkpoint`].
    ///
    /// # Errors
    /// `Failed`, `Io`, `State`.
    pub fn checkpoint(&self, directory: &Path) -> Result<Option<Applied>, StoreError> {
        self.0.checkpoint(directory)
    }
}

impl RocksReader {
    /// Opens the tables of a stopped replica without modifying them.
    ///
    /// # Errors
    /// `Corrupt`, `Failed`.
    pub fn open_read_only(path: &Path, budget: &StoreBudget) -> Result<Self, StoreError> {
        let tables = options::tables(budget);
        let db = DB::open_cf_descriptors_read_only(&options::database(budget), path, tables, false)
            .map_err(|error| StoreError::rocks(path, "open", error))?;
        let store = Store { is_read_only: true, ..Store::new(db, path, budget) };
        Ok(Self { store: Arc::new(store) })
    }

    /// A snapshot of the current state. It keeps old rows on disk, so drop it soon.
    #[must_use]
    pub fn snapshot(&self) -> RocksSnapshot<'_> {
        RocksSnapshot::new(&self.store)
    }

    /// The corruption detected since the tables were opened, if any.
    #[must_use]
    pub fn corruption(&self) -> Option<&str> {
        self.store.corruption.get().map(String::as_str)
    }

    /// Verifies checksums by reading about `bytes_max` bytes of a table, starting at `from`. Cached blocks are not
    /// verified, and the cache is not filled. Returns the bytes read and the key to resume at (`None` at the table's
    /// end).
    ///
    /// # Errors
    /// `Corrupt`, `Failed`.
    pub fn verify(
        &self,
        table: TableId,
        from: &[u8],
        bytes_max: usize,
    ) -> Result<(usize, Option<Vec<u8>>), StoreError> {
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        let mut rows = self.store.db.raw_iterator_cf_opt(self.store.handle(table), options);
        let mut bytes = 0;
        rows.seek(from);
        while let Some((key, value)) = rows.item() {
            if bytes >= bytes_max {
                return Ok((bytes, Some(key.to_vec())));
            }
            bytes += key.len() + value.len();
            rows.next();
        }
        rows.status().map_err(|error| self.store.error("verify", error))?;
        Ok((bytes, None))
    }
}

impl Store {
    fn new(db: DB, path: &Path, budget: &StoreBudget) -> Self {
        Self {
            db,
            path: path.to_owned(),
            corruption: OnceLock::new(),
            is_read_only: false,
            budget: budget.clone(),
            unchecked_bytes: AtomicUsize::new(STALL_CHECK_BYTES),
            rows_read: AtomicU64::new(0),
        }
    }

    /// Queries RocksDB, which takes the database mutex. A property that cannot be read counts as a stall.
    fn is_write_stalled(&self) -> bool {
        // Every chunk writes the meta table and flushes are atomic, so no table has more unflushed memtables.
        let meta = self.handle(TableId::Meta);
        let limits = [
            // The write that fills a memtable is itself stopped if that memtable is the last one.
            (properties::NUM_IMMUTABLE_MEM_TABLE, u64::from(options::WRITE_BUFFERS_MAX - 1)),
            (properties::ACTUAL_DELAYED_WRITE_RATE, 1),
            (properties::IS_WRITE_STOPPED, 1),
        ];
        limits.into_iter().any(|(name, limit)| {
            self.db.property_int_value_cf(meta, name).ok().flatten().is_none_or(|value| value >= limit)
        })
    }

    pub(crate) fn handle(&self, table: TableId) -> &ColumnFamily {
        self.db.cf_handle(table.name()).expect("every table is opened as a column family")
    }

    pub(crate) fn error(&self, operation: &'static str, error: rocksdb::Error) -> StoreError {
        let error = StoreError::rocks(&self.path, operation, error);
        if let StoreError::Corrupt { reason, .. } = &error
            && self.corruption.set(reason.clone()).is_ok()
            && !self.is_read_only
        {
            // If the marker cannot be written, the next open detects the corruption again.
            let mark = self.path.join(CORRUPT);
            let _ = fs::write(&mark, reason).and_then(|()| File::open(&mark)?.sync_all());
        }
        error
    }

    fn flush(&self, wait: bool) -> Result<(), rocksdb::Error> {
        let handles = TableId::ALL.map(|table| self.handle(table));
        let mut options = FlushOptions::default();
        options.set_wait(wait);
        self.db.flush_cfs_opt(&handles, &options)
    }

    /// Counts the consume queue's rows of a key range that are in a memtable, up to `limit`. It does no I/O.
    fn count_unflushed_batches(&self, from: &[u8], to_exclusive: &[u8], limit: usize) -> Result<usize, StateError> {
        let mut options = bounded_above(Some(to_exclusive));
        options.set_read_tier(ReadTier::Memtable);
        let mut rows = self.db.raw_iterator_cf_opt(self.handle(TableId::ConsumeQueue), options);
        Ok(scan(self, &mut rows, from, limit)?.len())
    }

    fn write(&self, changes: &WriteSet) -> Result<(), StoreError> {
        // By default RocksDB counts each key comparison. The setting belongs to the thread, and any thread may write.
        set_perf_stats(PerfStatsLevel::Disable);
        let row_bytes = |(_, key, value): (TableId, &[u8], Option<&[u8]>)| {
            ROW_OVERHEAD_BYTES + key.len() + value.map_or(0, <[u8]>::len)
        };
        let mut batch =
            WriteBatch::with_capacity_bytes(BATCH_HEADER_BYTES + changes.rows().map(row_bytes).sum::<usize>());
        for (table, from, to_exclusive) in changes.ranges() {
            batch.delete_range_cf(self.handle(*table), from, to_exclusive);
        }
        // A handle is looked up by name, so each is looked up once.
        let mut handles = [None; TableId::ALL.len()];
        for (table, key, value) in changes.rows() {
            let handle = *handles[table as usize].get_or_insert_with(|| self.handle(table));
            match value {
                Some(value) => batch.put_cf(handle, key, value),
                None => batch.delete_cf(handle, key),
            }
        }
        self.unchecked_bytes.fetch_add(batch.size_in_bytes(), Ordering::Relaxed);
        let mut without_wal = WriteOptions::default();
        without_wal.disable_wal(true);
        self.db.write_opt(batch, &without_wal).map_err(|error| self.error("write", error))
    }
}

impl TableReader for RocksReader {
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        let store = &self.store;
        store.rows_read.fetch_add(1, Ordering::Relaxed);
        cache_first(ReadOptions::default, |options| {
            Ok(store.db.get_cf_opt(store.handle(table), key, &options).map_err(|error| store.error("read", error))?)
        })
    }

    fn last(&self, table: TableId, from: &[u8], to_exclusive: &[u8]) -> Result<Option<Row>, StateError> {
        let store = &self.store;
        cache_first(
            || bounded_below(from),
            |options| last(store, &mut store.db.raw_iterator_cf_opt(store.handle(table), options), to_exclusive),
        )
    }

    fn scan(
        &self,
        table: TableId,
        from: &[u8],
        to_exclusive: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>, StateError> {
        let store = &self.store;
        cache_first(
            || bounded_above(to_exclusive),
            |options| scan(store, &mut store.db.raw_iterator_cf_opt(store.handle(table), options), from, limit),
        )
    }

    fn visit(&self, table: TableId, from: &[u8], to_exclusive: &[u8], each: Visitor<'_>) -> Result<(), StateError> {
        let mut rows = self.store.db.raw_iterator_cf_opt(self.store.handle(table), bounded_above(Some(to_exclusive)));
        // A visit cannot be repeated after a miss.
        may_block(|| visit(&self.store, &mut rows, from, each))
    }

    fn rows_read(&self) -> u64 {
        self.store.rows_read.load(Ordering::Relaxed)
    }
}

impl TableReader for RocksTables {
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        self.reader.get(table, key)
    }

    fn last(&self, table: TableId, from: &[u8], to_exclusive: &[u8]) -> Result<Option<Row>, StateError> {
        self.reader.last(table, from, to_exclusive)
    }

    fn scan(
        &self,
        table: TableId,
        from: &[u8],
        to_exclusive: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>, StateError> {
        self.reader.scan(table, from, to_exclusive, limit)
    }

    fn visit(&self, table: TableId, from: &[u8], to_exclusive: &[u8], each: Visitor<'_>) -> Result<(), StateError> {
        self.reader.visit(table, from, to_exclusive, each)
    }

    fn rows_read(&self) -> u64 {
        self.reader.rows_read()
    }
}

impl TableWriter for RocksTables {
    fn write(&mut self, changes: &WriteSet) -> Result<(), StateError> {
        let store = &self.reader.store;
        for (table, from, to_exclusive) in changes.ranges() {
            if *table == TableId::ConsumeQueue && self.deleted_rows <= DELETED_ROWS_MAX {
                self.deleted_rows += store.count_unflushed_batches(from, to_exclusive, DELETED_ROWS_MAX + 1)?;
            }
        }
        store.write(changes)?;
        // A backward seek in an empty partition steps over each deleted row of a memtable, even below its lower bound
        // (RocksDB 11.8.1). A flush drops those rows.
        if changes.empties_partition() && self.deleted_rows > DELETED_ROWS_MAX {
            match store.flush(false) {
                Ok(()) => self.deleted_rows = 0,
                // Writes are stopped until a flush or a compaction ends.
                Err(error) if error.kind() == ErrorKind::TryAgain => {}
                Err(error) => return Err(store.error("flush", error).into()),
            }
        }
        Ok(())
    }
}

/// On an async worker, first tries `read` with only the memtables and the block cache. A miss fails that attempt.
fn cache_first<T>(
    options: impl Fn() -> ReadOptions,
    read: impl Fn(ReadOptions) -> Result<T, StateError>,
) -> Result<T, StateError> {
    if is_on_worker() {
        let mut cached = options();
        cached.set_read_tier(ReadTier::BlockCache);
        if let Ok(found) = read(cached) {
            return Ok(found);
        }
    }
    may_block(|| read(options()))
}

/// Read options that end before a key.
pub(crate) fn bounded_above(to_exclusive: Option<&[u8]>) -> ReadOptions {
    let mut options = ReadOptions::default();
    if let Some(end) = to_exclusive {
        options.set_iterate_upper_bound(end);
    }
    options
}

/// Read options that begin at a key.
pub(crate) fn bounded_below(from: &[u8]) -> ReadOptions {
    let mut options = ReadOptions::default();
    options.set_iterate_lower_bound(from);
    options
}

pub(crate) type Rows<'a> = rocksdb::DBRawIteratorWithThreadMode<'a, DB>;

pub(crate) fn last(store: &Store, rows: &mut Rows<'_>, to_exclusive: &[u8]) -> Result<Option<Row>, StateError> {
    store.rows_read.fetch_add(1, Ordering::Relaxed);
    rows.seek_for_prev(to_exclusive);
    if rows.key() == Some(to_exclusive) {
        rows.prev();
    }
    let found = rows.item().map(|(key, value)| (key.to_vec(), value.to_vec()));
    rows.status().map_err(|error| store.error("seek", error))?;
    Ok(found)
}

pub(crate) fn scan(store: &Store, rows: &mut Rows<'_>, from: &[u8], limit: usize) -> Result<Vec<Row>, StateError> {
    let mut found = Vec::new();
    if limit > 0 {
        visit(store, rows, from, &mut |key, value| {
            found.push((key.to_vec(), value.to_vec()));
            // The step to a row that nobody needs may pass many deleted ones.
            Ok(if found.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        })?;
    }
    Ok(found)
}

fn visit(store: &Store, rows: &mut Rows<'_>, from: &[u8], each: Visitor<'_>) -> Result<(), StateError> {
    // As in `Store::write`.
    set_perf_stats(PerfStatsLevel::Disable);
    let mut count = 1;
    rows.seek(from);
    while let Some((key, value)) = rows.item() {
        count += 1;
        if each(key, value)?.is_break() {
            break;
        }
        rows.next();
    }
    store.rows_read.fetch_add(count, Ordering::Relaxed);
    Ok(rows.status().map_err(|error| store.error("scan", error))?)
}

/// The position that a checkpoint holds, read from its files.
fn applied_of(directory: &Path) -> Result<Option<Applied>, StoreError> {
    let failed = |error| StoreError::rocks(directory, "open the checkpoint", error);
    let db =
        DB::open_cf_for_read_only(&Options::default(), directory, [TableId::Meta.name()], false).map_err(failed)?;
    let meta = db.cf_handle(TableId::Meta.name()).expect("opened above");
    db.get_cf(meta, keys::APPLIED)
        .map_err(failed)?
        .map(|value| codec::decode(&value))
        .transpose()
        .map_err(|source| StoreError::State { path: directory.to_owned(), source })
}

/// Fsyncs the files of a flat directory, the directory, and its entry in the parent.
fn sync_tree(directory: &Path) -> Result<(), StoreError> {
    let failed = |error| StoreError::io(directory, "list the checkpoint", error);
    for file in fs::read_dir(directory).map_err(failed)? {
        sync(&file.map_err(failed)?.path())?;
    }
    sync(directory)?;
    directory.parent().map_or(Ok(()), sync)
}

fn sync(path: &Path) -> Result<(), StoreError> {
    // A relative path of one component has the empty path as its parent.
    let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
    File::open(path).and_then(|file| file.sync_all()).map_err(|error| StoreError::io(path, "fsync", error))
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    /// Lowers a limit on level 0 files to one and flushes one file, which RocksDB does not compact by itself.
    fn stall(tables: &mut RocksTables, trigger: &str, value_bytes: usize) {
        let store = &tables.reader.store;
        store.db.set_options_cf(store.handle(TableId::Meta), &[(trigger, "1")]).unwrap();
        let mut changes = WriteSet::default();
        changes.put(TableId::Meta, b"key".to_vec(), vec![0; value_bytes]);
        tables.write(&changes).unwrap();
        tables.flush().unwrap();
    }

    #[test]
    fn slowdown_and_stop_are_reported_until_compaction_ends_them() {
        for trigger in ["level0_slowdown_writes_trigger", "level0_stop_writes_trigger"] {
            let directory = TempDir::new().unwrap();
            let mut tables = RocksTables::open(directory.path(), &StoreBudget::default()).unwrap();
            assert!(!tables.is_write_stalled(), "{trigger}");
            stall(&mut tables, trigger, STALL_CHECK_BYTES);
            assert!(tables.is_write_stalled(), "{trigger}");
            assert!(tables.is_write_stalled(), "{trigger}: a stall is checked again without a write");
            let store = &tables.reader.store;
            store.db.compact_range_cf(store.handle(TableId::Meta), None::<&[u8]>, None::<&[u8]>);
            assert!(!tables.is_write_stalled(), "{trigger}");
        }
    }

    #[test]
    fn full_budget_forces_a_check_after_a_small_write() {
        let directory = TempDir::new().unwrap();
        let budget = StoreBudget::default();
        let mut tables = RocksTables::open(directory.path(), &budget).unwrap();
        assert!(!tables.is_write_stalled());
        stall(&mut tables, "level0_slowdown_writes_trigger", 1);
        assert!(!tables.is_write_stalled(), "no check is due");
        budget.write_buffers.set_buffer_size(1);
        assert!(tables.is_write_stalled());
    }
}
