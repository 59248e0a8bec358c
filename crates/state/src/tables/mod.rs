//! The state's tables: traits with in-memory and RocksDB implementations, and the overlay of one applied chunk.

mod memory;
mod overlay;

use std::ops::ControlFlow;

pub use memory::{MemorySnapshot, MemoryTables};
pub use overlay::{Overlay, WriteSet};

use crate::StateError;

/// A table: a column family in RocksDB.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum TableId {
    /// Applied position, membership, current run, bucket epoch.
    Meta = 0,
    /// The catalog (system group only).
    Catalog = 1,
    /// The topics and partitions of a data group.
    Topics = 2,
    /// One row per batch, with its location in the log.
    ConsumeQueue = 3,
    /// Sparse: running maximum timestamp → batch.
    TimeIndex = 4,
    /// Partition, term → first offset.
    LeaderEpochs = 5,
    /// Idempotent producers per partition.
    Producers = 6,
    /// Classic groups.
    Groups = 7,
    /// Committed offsets.
    Offsets = 8,
    /// Pop cursors and unacknowledged deliveries.
    Pop = 9,
    /// Half and delayed messages, including those that became visible.
    DeferredMessages = 10,
    /// Partition, offset → the deferred message that became visible there.
    References = 11,
    /// Timers of deferred messages, by time.
    Timers = 12,
    /// Kafka transactions: transactional ids, open and aborted transactions of partitions, and pending offsets.
    Transactions = 13,
    /// Groups of the consumer protocol (KIP-848) and their members.
    ConsumerGroups = 14,
    /// The progress of compaction per partition, and the batches that it rewrote.
    Compaction = 15,
    /// The owners of the queue locks of orderly consumers.
    QueueLocks = 16,
    /// The indexes of lite topics and light message queues.
    LightQueues = 17,
    /// One row per run of batches in the bucket.
    TieredRuns = 18,
    /// The ids of check-back: those in doubt, and those that were decided lately.
    PreparedIds = 19,
}

impl TableId {
    /// All tables, in the order of the state hash.
    pub const ALL: [Self; 20] = [
        Self::Meta,
        Self::Catalog,
        Self::Topics,
        Self::ConsumeQueue,
        Self::TimeIndex,
        Self::LeaderEpochs,
        Self::Producers,
        Self::Groups,
        Self::Offsets,
        Self::Pop,
        Self::DeferredMessages,
        Self::References,
        Self::Timers,
        Self::Transactions,
        Self::ConsumerGroups,
        Self::Compaction,
        Self::QueueLocks,
        Self::LightQueues,
        Self::TieredRuns,
        Self::PreparedIds,
    ];

    /// The name on disk. Never change one.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Meta => "meta",
            Self::Catalog => "catalog",
            Self::Topics => "topics",
            Self::ConsumeQueue => "consume_queue",
            Self::TimeIndex => "time_index",
            Self::LeaderEpochs => "leader_epochs",
            Self::Producers => "producers",
            Self::Groups => "groups",
            Self::Offsets => "offsets",
            Self::Pop => "pop",
            Self::DeferredMessages => "hidden_messages",
            Self::References => "references",
            Self::Timers => "timers",
            Self::Transactions => "transactions",
            Self::ConsumerGroups => "consumer_groups",
            Self::Compaction => "compaction",
            Self::QueueLocks => "queue_locks",
            Self::LightQueues => "light_queues",
            Self::TieredRuns => "tiered_runs",
            Self::PreparedIds => "prepared_ids",
        }
    }
}

/// A key and its value.
pub type Row = (Vec<u8>, Vec<u8>);

/// Gets the key and the value of each row of [`TableReader::visit`].
pub type Visitor<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, StateError>;

/// Reads of one state. Keys are ordered as bytes.
///
/// Every implementation MUST pass `conformance::check`.
pub trait TableReader: Send + Sync {
    /// The value of a key.
    ///
    /// # Errors
    /// `Storage`.
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Vec<u8>>, StateError>;

    /// The last row of `from .. to_exclusive`.
    ///
    /// Keep the range narrow: RocksDB steps over each deleted row in it that it has not compacted yet.
    ///
    /// # Errors
    /// `Storage`.
    fn last(&self, table: TableId, from: &[u8], to_exclusive: &[u8]) -> Result<Option<Row>, StateError>;

    /// Rows of `from .. to_exclusive` in order, at most `limit`. `None` means to the end of the table.
    ///
    /// # Errors
    /// `Storage`.
    fn scan(
        &self,
        table: TableId,
        from: &[u8],
        to_exclusive: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>, StateError>;

    /// Passes the rows of `from .. to_exclusive` to `each` in order, until it breaks. `each` must not use the tables.
    ///
    /// Unlike [`Self::scan`], it need not copy the rows, and it may see the writes that happen during the call.
    ///
    /// # Errors
    /// `Storage`, or the error of `each`.
    fn visit(&self, table: TableId, from: &[u8], to_exclusive: &[u8], each: Visitor<'_>) -> Result<(), StateError> {
        // Pages grow, because most visits stop early.
        let mut from = from.to_vec();
        let mut page_rows = 4;
        loop {
            let page = self.scan(table, &from, Some(to_exclusive), page_rows)?;
            for (key, value) in &page {
                if each(key, value)?.is_break() {
                    return Ok(());
                }
            }
            let Some((last, _)) = page.get(page_rows - 1) else { return Ok(()) };
            (from, page_rows) = ([last, &[0][..]].concat(), (page_rows * 4).min(1_024));
        }
    }

    /// The work of all handles to these tables so far: one per call, plus the rows of each scan. 0 if it is not counted.
    fn rows_read(&self) -> u64 {
        0
    }
}

/// Tables that can be written: one [`WriteSet`] per applied chunk.
pub trait TableWriter: TableReader {
    /// Writes all changes atomically. They MUST be visible to every reader on return. They need not be durable, because
    /// the commit log is the write-ahead log, but the durable state MUST be a prefix of the write sets.
    ///
    /// # Errors
    /// `Storage`; the replica stops.
    fn write(&mut self, changes: &WriteSet) -> Result<(), StateError>;
}

impl<R: TableReader + ?Sized> TableReader for &R {
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        (**self).get(table, key)
    }

    fn last(&self, table: TableId, from: &[u8], to_exclusive: &[u8]) -> Result<Option<Row>, StateError> {
        (**self).last(table, from, to_exclusive)
    }

    fn scan(
        &self,
        table: TableId,
        from: &[u8],
        to_exclusive: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>, StateError> {
        (**self).scan(table, from, to_exclusive, limit)
    }

    fn visit(&self, table: TableId, from: &[u8], to_exclusive: &[u8], each: Visitor<'_>) -> Result<(), StateError> {
        (**self).visit(table, from, to_exclusive, each)
    }

    fn rows_read(&self) -> u64 {
        (**self).rows_read()
    }
}
