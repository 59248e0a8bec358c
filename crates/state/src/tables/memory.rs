//! Tables in memory, for tests and for the simulation. Clones share their rows.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use super::{Row, TableId, TableReader, TableWriter, Visitor, WriteSet};
use crate::StateError;

/// Rows are shared with snapshots. Empty tables are removed, so that equal states compare equal.
type Rows = BTreeMap<TableId, BTreeMap<Arc<[u8]>, Arc<[u8]>>>;

/// Tables in memory. A clone is a second handle to the same rows.
#[derive(Debug, Clone, Default)]
pub struct MemoryTables {
    rows: Arc<RwLock<Rows>>,
    rows_read: Arc<AtomicU64>,
}

/// A copy of [`MemoryTables`] at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemorySnapshot {
    rows: Rows,
}

impl MemoryTables {
    /// Empty tables.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// A copy of all rows.
    #[must_use]
    pub fn snapshot(&self) -> MemorySnapshot {
        MemorySnapshot { rows: self.read().clone() }
    }

    /// Independent tables with the rows of a snapshot, as a replica finds them after a crash.
    #[must_use]
    pub fn restore(snapshot: MemorySnapshot) -> Self {
        Self { rows: Arc::new(RwLock::new(snapshot.rows)), rows_read: Arc::default() }
    }

    // A write cannot panic halfway, so the rows behind a poisoned lock are consistent.
    fn read(&self) -> RwLockReadGuard<'_, Rows> {
        self.rows.read().unwrap_or_else(PoisonError::into_inner)
    }
}

impl TableReader for MemoryTables {
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        self.rows_read.fetch_add(1, Ordering::Relaxed);
        Ok(get(&self.read(), table, key))
    }

    fn last(&self, table: TableId, from: &[u8], to_exclusive: &[u8]) -> Result<Option<Row>, StateError> {
        self.rows_read.fetch_add(1, Ordering::Relaxed);
        Ok(last(&self.read(), table, from, to_exclusive))
    }

    fn scan(
        &self,
        table: TableId,
        from: &[u8],
        to_exclusive: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>, StateError> {
        let rows = scan(&self.read(), table, from, to_exclusive, limit);
        self.rows_read.fetch_add(1 + rows.len() as u64, Ordering::Relaxed);
        Ok(rows)
    }

    fn visit(&self, table: TableId, from: &[u8], to_exclusive: &[u8], each: Visitor<'_>) -> Result<(), StateError> {
        self.rows_read.fetch_add(1, Ordering::Relaxed);
        for (key, value) in range(&self.read(), table, from, Some(to_exclusive)) {
            self.rows_read.fetch_add(1, Ordering::Relaxed);
            if each(key, value)?.is_break() {
                break;
            }
        }
        Ok(())
    }

    fn rows_read(&self) -> u64 {
        self.rows_read.load(Ordering::Relaxed)
    }
}

impl TableWriter for MemoryTables {
    fn write(&mut self, changes: &WriteSet) -> Result<(), StateError> {
        let mut rows = self.rows.write().unwrap_or_else(PoisonError::into_inner);
        for (table, from, to_exclusive) in changes.ranges() {
            let Some(table) = rows.get_mut(table) else { continue };
            let range = (Included(from.as_slice()), Excluded(to_exclusive.as_slice()));
            let dropped: Vec<_> = table.range::<[u8], _>(range).map(|(key, _)| key.clone()).collect();
            for key in dropped {
                table.remove(&key);
            }
        }
        for (table, key, value) in changes.rows() {
            let table = rows.entry(table).or_default();
            match value {
                Some(value) => table.insert(key.into(), value.into()),
                None => table.remove(key),
            };
        }
        rows.retain(|_, table| !table.is_empty());
        Ok(())
    }
}

impl TableReader for MemorySnapshot {
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        Ok(get(&self.rows, table, key))
    }

    fn last(&self, table: TableId, from: &[u8], to_exclusive: &[u8]) -> Result<Option<Row>, StateError> {
        Ok(last(&self.rows, table, from, to_exclusive))
    }

    fn scan(
        &self,
        table: TableId,
        from: &[u8],
        to_exclusive: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>, StateError> {
        Ok(scan(&self.rows, table, from, to_exclusive, limit))
    }
}

fn get(rows: &Rows, table: TableId, key: &[u8]) -> Option<Vec<u8>> {
    rows.get(&table)?.get(key).map(|value| value.to_vec())
}

fn last(rows: &Rows, table: TableId, from: &[u8], to_exclusive: &[u8]) -> Option<Row> {
    let last = rows.get(&table)?.range::<[u8], _>((Unbounded, Excluded(to_exclusive))).next_back();
    last.filter(|(key, _)| &***key >= from).map(row)
}

fn scan(rows: &Rows, table: TableId, from: &[u8], to_exclusive: Option<&[u8]>, limit: usize) -> Vec<Row> {
    range(rows, table, from, to_exclusive).take(limit).map(row).collect()
}

fn range<'a>(
    rows: &'a Rows,
    table: TableId,
    from: &[u8],
    to_exclusive: Option<&[u8]>,
) -> impl Iterator<Item = (&'a Arc<[u8]>, &'a Arc<[u8]>)> {
    let rows = rows.get(&table).into_iter().flat_map(move |table| table.range::<[u8], _>((Included(from), Unbounded)));
    rows.take_while(move |(key, _)| to_exclusive.is_none_or(|end| &***key < end))
}

fn row((key, value): (&Arc<[u8]>, &Arc<[u8]>)) -> Row {
    (key.to_vec(), value.to_vec())
}
