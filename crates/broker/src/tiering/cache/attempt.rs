//! The result of one load, and the handles that readers hold. A run is not evicted while it has a handle.

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use duolog_state::StateError;
use duolog_state::rows::TieredRunRow;
use duolog_state::tiered_run::TieredBatch;
use duolog_types::{Offset, TopicPartition};
use tokio::sync::Notify;

use crate::error::{BrokerError, ItemResult, StorageError};

/// How a reader moves through a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    /// It reads a few records. Its loads go first.
    Lookup,
    /// It continues where it stopped. Its run is kept for it, and the next ones are read ahead.
    Sequential,
}

/// How much of a run is loaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Part {
    /// Only the rows. The bytes of its batches are empty.
    Index,
    Whole,
}

/// What a reader needs from the bucket.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Wanted {
    pub(crate) partition: TopicPartition,
    pub(crate) run: TieredRunRow,
    pub(crate) part: Part,
}

impl Wanted {
    /// Its bytes in the object.
    pub(super) fn byte_range(&self) -> Range<u64> {
        match self.part {
            Part::Index => self.run.index_range(),
            Part::Whole => self.run.byte_range(),
        }
    }

    pub(super) fn error(&self, kind: fn(String) -> StorageError, cause: &str) -> BrokerError {
        let TieredRunRow { base_offset, end_offset, .. } = self.run;
        let partition = self.partition;
        kind(format!("cannot read offsets {base_offset}..{end_offset} of {partition} from the bucket: {cause}")).into()
    }
}

/// Why a read has no result. Neither case means that the records are deleted.
#[derive(Debug)]
pub(crate) enum ReadError {
    /// Read again after [`Miss::wait`].
    Miss(Miss),
    Failed(BrokerError),
}

/// The result of a read that may need the bucket.
pub(crate) type ReadResult<T> = Result<T, ReadError>;

impl From<BrokerError> for ReadError {
    fn from(error: BrokerError) -> Self {
        Self::Failed(error)
    }
}

impl From<StateError> for ReadError {
    fn from(error: StateError) -> Self {
        Self::Failed(error.into())
    }
}

/// One attempt to load a run.
#[derive(Debug)]
pub(super) struct Attempt {
    pub(super) wanted: Wanted,
    /// The error of the previous attempt.
    failure: Option<BrokerError>,
    result: OnceLock<ItemResult<Vec<TieredBatch>>>,
    done: Notify,
}

impl Attempt {
    pub(super) fn new(wanted: Wanted, failure: Option<BrokerError>) -> Arc<Self> {
        Arc::new(Self { wanted, failure, result: OnceLock::new(), done: Notify::new() })
    }

    pub(super) fn is_retry(&self) -> bool {
        self.failure.is_some()
    }

    pub(super) fn complete(&self, result: ItemResult<Vec<TieredBatch>>) {
        assert!(self.result.set(result).is_ok(), "a attempt is loaded once");
        self.done.notify_waiters();
    }

    pub(super) fn read(self: &Arc<Self>) -> ReadResult<CachedRun> {
        match self.result.get() {
            Some(Ok(_)) => Ok(CachedRun(self.clone())),
            Some(Err(error)) => Err(error.clone().into()),
            None => Err(ReadError::Miss(Miss(self.clone()))),
        }
    }
}

/// A loaded and verified run.
pub(crate) struct CachedRun(pub(super) Arc<Attempt>);

impl CachedRun {
    /// The batches from the one that holds `offset`, or from the first one after it.
    pub(crate) fn batches_from(&self, offset: Offset) -> &[TieredBatch] {
        let batches = self.0.result.get().and_then(|result| result.as_ref().ok()).expect("the run is loaded");
        &batches[batches.partition_point(|each| each.batch.end_offset() <= offset)..]
    }
}

/// A run whose load is queued or in flight. The load continues if this is dropped.
#[derive(Debug, Clone)]
pub(crate) struct Miss(Arc<Attempt>);

impl Miss {
    /// Whether the load has succeeded or failed.
    pub(crate) fn is_done(&self) -> bool {
        self.0.result.get().is_some()
    }

    /// Waits until [`Self::is_done`]. It is cancel safe.
    pub(crate) async fn wait(&self) {
        let done = self.0.done.notified();
        if !self.is_done() {
            done.await;
        }
    }

    /// Why the previous load of this run failed, if it did. A request that ends first reports this.
    pub(crate) fn failure(&self) -> Option<BrokerError> {
        self.0.failure.clone()
    }

    /// The error of a request that cannot wait longer.
    pub(crate) fn timed_out(&self) -> BrokerError {
        let wanted = &self.0.wanted;
        let id = self.0.wanted.run.object.id;
        self.failure().unwrap_or_else(|| {
            wanted.error(
                StorageError::Loading,
                &format!("object {id} is still loading: retry, check the bucket, or raise bucket.cache_bytes"),
            )
        })
    }
}
