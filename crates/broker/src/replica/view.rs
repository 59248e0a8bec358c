//! The applied state as requests see it: a partition that a split has moved never looks empty.
//!
//! One write deletes the partition's rows and adds its tombstone. So a lookup that finds a row has preceded the split, and costs
//! nothing more. A lookup that finds none reads the tombstone afterwards.
//!
//! A scan across partitions is not checked. It omits the moved ones.
//!
//! The view is no snapshot, so readers still order their lookups against retention, tiering and compaction. A RocksDB
//! snapshot would take the database's mutex twice, and pin no log file. One check after each read would cost a lookup
//! even if it finds its rows, and a reader could forget it.

use std::sync::Arc;

use duolog_state::tables::{Row, Visitor};
use duolog_state::{StateError, TableId, TableReader, keys, reader};

use crate::error::NotLeaderCause;
use crate::replica::counters::NotLeaderCounts;
use crate::replica::store::StateReader;

/// Tables whose lookups in a moved partition fail with [`StateError::Moved`].
pub(super) struct StateView {
    pub(super) unchecked: Arc<dyn StateReader>,
    /// Shared with the replica.
    pub(super) rejections: NotLeaderCounts,
}

impl StateView {
    fn check_not_moved(&self, table: TableId, from: &[u8], to: &[u8]) -> Result<(), StateError> {
        if let Some(partition) = keys::owner(table, from)
            && keys::owner(table, to) == Some(partition)
            && reader::moved_to(&*self.unchecked, partition)?.is_some()
        {
            self.rejections.count(NotLeaderCause::PartitionMoved);
            return Err(StateError::Moved(partition));
        }
        Ok(())
    }
}

impl TableReader for StateView {
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        let value = self.unchecked.get(table, key)?;
        if value.is_none() {
            self.check_not_moved(table, key, key)?;
        }
        Ok(value)
    }

    fn last(&self, table: TableId, from: &[u8], to_exclusive: &[u8]) -> Result<Option<Row>, StateError> {
        let row = self.unchecked.last(table, from, to_exclusive)?;
        if row.is_none() {
            self.check_not_moved(table, from, to_exclusive)?;
        }
        Ok(row)
    }

    fn scan(
        &self,
        table: TableId,
        from: &[u8],
        to_exclusive: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>, StateError> {
        let rows = self.unchecked.scan(table, from, to_exclusive, limit)?;
        if rows.is_empty()
            && let Some(to_exclusive) = to_exclusive
        {
            self.check_not_moved(table, from, to_exclusive)?;
        }
        Ok(rows)
    }

    fn visit(&self, table: TableId, from: &[u8], to_exclusive: &[u8], each: Visitor<'_>) -> Result<(), StateError> {
        // A visit may see a write halfway.
        self.unchecked.visit(table, from, to_exclusive, each)?;
        self.check_not_moved(table, from, to_exclusive)
    }

    fn rows_read(&self) -> u64 {
        self.unchecked.rows_read()
    }
}
