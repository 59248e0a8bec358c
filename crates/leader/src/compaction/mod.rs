//! Compaction by key: the leader's decisions, which [`Rewrite`] commands replicate.
//!
//! A *pass* first maps the keys of the dirty records to their last offsets. It then filters all batches from the log
//! start. If the key map fills up, the pass ends at that record and another one follows.
//!
//! Invariants:
//! - A tombstone is removed only after an earlier, completed pass has removed the older records of its key.
//! - A marker is removed only after all batches of its transaction.
//! - The last batch of a pass stays, so consumers reach the last stable offset and the log end.
//! - The last committed record of a pass stays, also if markers follow it. Consumers commit the offset after it, and some
//!   read until they get it.
//!
//! Removing a superseded record is safe at any point, so an abandoned pass needs no undo.

mod key_map;
mod plan;

use std::collections::BTreeSet;
use std::hash::BuildHasher;

use duolog_record::{KeyedRecord, RecordBatch, Retained};
use duolog_state::command::Rewrite;
use duolog_state::reader::{self, Batch};
use duolog_state::rows::{AbortedTransaction, Horizon};
use duolog_state::{StateError, TableReader};
use duolog_types::{LogIndex, Offset, ProducerId, Term, TimestampMs, limits};

use key_map::KeyMap;
pub use plan::Plan;

/// Maximum batches per step.
const STEP_BATCHES_MAX: usize = 1_024;
/// Maximum decompressed size of a batch that is compacted.
const DECOMPRESSED_BYTES_MAX: usize = 64 << 20;

/// The compaction of one partition. It must be abandoned if a step fails or its rewrite is not applied.
pub struct Compaction<S> {
    plan: Plan,
    term: Term,
    keys: KeyMap<S>,
    pass: Pass,
}

/// The state of one pass.
struct Pass {
    /// Whether the key map is complete.
    is_filtering: bool,
    /// The next offset to read.
    next: Offset,
    /// The offset at which it ends.
    end: Offset,
    /// Producers whose current transaction keeps a batch.
    kept_transactions: BTreeSet<ProducerId>,
    /// Whether a batch could not be filtered. It may hold an old value of any key, so later tombstones stay.
    keeps_tombstones: bool,
    /// Whether it is the first to cover a tombstone or marker that stays.
    needs_horizon: bool,
}

/// The result of a step.
#[derive(Debug, Default)]
pub struct Step {
    /// Bytes of the batches that it read.
    pub read_bytes: u64,
    /// Bytes by which the rewrite shrinks the partition.
    pub removed_bytes: u64,
    /// Batches that stay as they are, because they are too large when decompressed.
    pub skipped_batches: u64,
    /// The command that must be applied before the next step.
    pub rewrite: Option<Rewrite>,
    /// Whether it is the last step.
    pub is_last: bool,
}

impl Pass {
    fn new(plan: &Plan) -> Self {
        Self {
            is_filtering: false,
            next: plan.progress.clean_end,
            end: plan.end,
            kept_transactions: BTreeSet::new(),
            keeps_tombstones: false,
            needs_horizon: false,
        }
    }
}

impl<S: BuildHasher> Compaction<S> {
    /// Starts the compaction for the leader of `term`. The key map takes at most `key_map_bytes`. `hasher` must have a
    /// secret key.
    pub fn new(plan: Plan, term: Term, key_map_bytes: usize, hasher: S) -> Self {
        let dirty_offsets = usize::try_from(plan.end.0 - plan.progress.clean_end.0).unwrap_or(usize::MAX);
        Self { keys: KeyMap::new(dirty_offsets, key_map_bytes, hasher), pass: Pass::new(&plan), plan, term }
    }

    /// Processes about one entry's worth of batches. `read` returns a batch as a consumer gets it.
    ///
    /// # Errors
    /// The tables cannot be read, or `read` fails.
    pub fn step<E: From<StateError>>(
        &mut self,
        tables: &dyn TableReader,
        now: TimestampMs,
        mut read: impl FnMut(&Batch) -> Result<RecordBatch, E>,
    ) -> Result<Step, E> {
        let partition = self.plan.partition;
        let read_at = reader::applied(tables)?.map_or(LogIndex(0), |applied| applied.index);
        let mut step = Step::default();
        let mut rewrite = Rewrite::new(partition, self.term, read_at);
        let mut rows = reader::scan_batches(tables, partition, self.pass.next, STEP_BATCHES_MAX)?;
        rows.retain(|row| row.base_offset < self.pass.end);
        let rows_end = rows.last().map_or(self.pass.end, Batch::end_offset);
        let aborted = reader::aborted_transactions(tables, partition, self.pass.next..rows_end)?;
        if rows.is_empty() {
            self.pass.next = self.pass.end;
        }
        for row in &rows {
            if self.pass.next >= self.pass.end || step.read_bytes >= limits::ENTRY_BYTES_TARGET as u64 {
                break;
            }
            let batch = read(row)?;
            step.read_bytes += batch.size_bytes() as u64;
            self.pass.next = row.end_offset();
            match self.pass.is_filtering {
                false => self.map_keys(&batch, &aborted),
                true => self.filter(&batch, &aborted, &mut rewrite, &mut step),
            }
        }
        if self.pass.next >= self.pass.end && self.pass.is_filtering {
            step.is_last = self.complete_pass(now);
            rewrite.progress = Some(self.plan.progress.clone());
        } else if self.pass.next >= self.pass.end {
            (self.pass.is_filtering, self.pass.next) = (true, Offset(0));
        }
        step.rewrite = (rewrite.progress.is_some() || !rewrite.items.is_empty()).then_some(rewrite);
        Ok(step)
    }

    fn map_keys(&mut self, batch: &RecordBatch, aborted: &[AbortedTransaction]) {
        if batch.view().is_control() || is_aborted(batch, aborted) {
            return;
        }
        // `filter` handles a batch that cannot be decompressed.
        let _ = batch.retain(DECOMPRESSED_BYTES_MAX, |KeyedRecord { offset, key, .. }| {
            if (self.plan.progress.clean_end..self.pass.end).contains(&offset) {
                match key.is_none_or(|key| self.keys.insert(key, offset)) {
                    true => self.plan.progress.records_end = offset.plus(1),
                    false => self.pass.end = offset,
                }
            }
            true
        });
    }

    fn filter(&mut self, batch: &RecordBatch, aborted: &[AbortedTransaction], rewrite: &mut Rewrite, step: &mut Step) {
        let view = batch.view();
        let is_last = batch.end_offset() >= self.pass.end;
        let retained = if view.is_control() {
            let has_batches = self.pass.kept_transactions.remove(&view.producer_id());
            let stays = self.keeps_deletion(view.base_offset()) || has_batches || is_last;
            if stays { Retained::All } else { Retained::Nothing }
        } else if is_aborted(batch, aborted) {
            Retained::Nothing
        } else {
            self.retain(batch).unwrap_or_else(|| {
                self.pass.keeps_tombstones = true;
                step.skipped_batches += 1;
                Retained::All
            })
        };
        let new = match retained {
            Retained::All => Some(batch.clone()),
            Retained::Part(part) => Some(part),
            Retained::Nothing => is_last.then(|| batch.emptied()),
        };
        if new.is_some() && view.is_transactional() && !view.is_control() {
            self.pass.kept_transactions.insert(view.producer_id());
        }
        step.removed_bytes += batch.size_bytes().saturating_sub(new.as_ref().map_or(0, RecordBatch::size_bytes)) as u64;
        match new {
            Some(new) if new.view().record_count() == view.record_count() => {}
            Some(new) => rewrite.replace(&new),
            None => rewrite.delete(view.base_offset()),
        }
    }

    /// The records that stay; `None` if the batch is too large when decompressed.
    fn retain(&mut self, batch: &RecordBatch) -> Option<Retained> {
        let keep = |KeyedRecord { offset, key, is_tombstone }: KeyedRecord<'_>| {
            let is_needed = match key {
                _ if offset >= self.pass.end => true,
                Some(key) if self.keys.supersedes(key, offset) => false,
                Some(_) => !is_tombstone || self.keeps_deletion(offset) || self.pass.keeps_tombstones,
                None => false,
            };
            is_needed || offset.plus(1) == self.plan.progress.records_end
        };
        batch.retain(DECOMPRESSED_BYTES_MAX, keep).ok()
    }

    /// Whether a tombstone or marker has yet to expire. Notes if this pass starts its time.
    fn keeps_deletion(&mut self, offset: Offset) -> bool {
        self.pass.needs_horizon |= offset >= self.plan.progress.clean_end;
        offset >= self.plan.progress.expired_end
    }

    /// Records the pass and starts the next. Returns whether the plan is complete.
    fn complete_pass(&mut self, now: TimestampMs) -> bool {
        let end = self.pass.end;
        if self.pass.needs_horizon {
            plan::add_horizon(&mut self.plan.progress.horizons, Horizon { end, time: now });
        }
        self.plan.progress.clean_end = end;
        self.pass = Pass::new(&self.plan);
        self.keys.clear();
        end == self.plan.end
    }
}

fn is_aborted(batch: &RecordBatch, aborted: &[AbortedTransaction]) -> bool {
    let view = batch.view();
    view.is_transactional()
        && aborted.iter().any(|transaction| {
            transaction.producer_id == view.producer_id()
                && (transaction.first_offset..transaction.marker_offset).contains(&view.base_offset())
        })
}
