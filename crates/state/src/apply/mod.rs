//! The state machine, which turns a chunk of log entries into one atomic write set.
//!
//! Invariants, after every [`Machine::apply`]:
//! - the tables' applied index is the index of the chunk's last entry; it grows by exactly one per entry;
//! - the tables are a pure function of the log up to that index, however the log was split into chunks;
//! - the feature level is at least that of every applied command and barrier;
//! - the caches match the tables.

mod access;
mod batches;
mod cache;
mod catalog;
mod catalog_version;
mod check_back;
mod compaction;
mod consumer_groups;
mod context;
mod deferred;
mod groups;
mod history;
mod legacy;
mod light;
mod links;
mod locks;
mod loss;
mod partition_numbers;
mod partitions;
mod pop;
mod producers;
mod rebuild;
mod recent;
mod split;
mod tiering;
mod transactions;

use std::ops::{Range, RangeInclusive};

use duolog_types::events::AppliedEvent;
use duolog_types::split::SplitIntent;
use duolog_types::{FeatureLevel, LogIndex};

use crate::codec;
use crate::command::{Command, Response};
use crate::event::StateEvent;
use crate::kinds::{AppliedEntry, EntryKind};
use crate::legacy::PauseCommand;
use crate::rows::{Applied, MembershipRow};
use crate::run::{EntryValidator, RunBarrier};
use crate::tables::{Overlay, TableId, TableWriter};
use crate::{StateError, keys, reader};
use cache::Caches;
use context::Context;
pub use recent::RecentBatch;

/// The result of applying a chunk of entries.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ApplyOutcome {
    /// One response per entry, in order.
    pub responses: Vec<Response>,
    /// The changes, in log order.
    pub events: Vec<StateEvent>,
    /// The events for the history that operators read, in log order.
    pub history: Vec<AppliedEvent>,
    /// Log entries that may have fewer live batches than before ([`reader::live_batches`]). They tell the log cleaner
    /// which files to measure again.
    pub released: Vec<RangeInclusive<LogIndex>>,
}

/// The replicated state of one broker group on one node: the tables and what is derived from them.
pub struct Machine<T> {
    tables: T,
    applied: Option<Applied>,
    level: FeatureLevel,
    validator: EntryValidator,
    caches: Caches,
    has_failed: bool,
}

impl<T: TableWriter> Machine<T> {
    /// Resumes from the state in the tables.
    ///
    /// # Errors
    /// If the tables fail or a row cannot be decoded.
    pub fn open(tables: T) -> Result<Self, StateError> {
        let applied = reader::applied(&tables)?;
        let validator = EntryValidator::new(reader::open_run(&tables)?);
        let level = reader::feature_level(&tables)?;
        let mut caches = Caches::default();
        caches.recent.drop_below(next_index(applied));
        Ok(Self { tables, applied, level, validator, caches, has_failed: false })
    }

    /// Sets how many pairs of producer and partition are cached. It does not affect the state.
    pub fn set_cached_producers_max(&mut self, count: usize) {
        self.caches.producers_max = Some(count);
    }

    /// The last applied entry; `None` when nothing was applied.
    #[must_use]
    pub fn applied(&self) -> Option<Applied> {
        self.applied
    }

    /// See [`reader::feature_level`].
    #[must_use]
    pub fn feature_level(&self) -> FeatureLevel {
        self.level
    }

    /// The last applied membership.
    ///
    /// # Errors
    /// When the tables fail.
    pub fn membership(&self) -> Result<Option<MembershipRow>, StateError> {
        reader::membership(&self.tables)
    }

    /// The tables, for readers.
    #[must_use]
    pub fn tables(&self) -> &T {
        &self.tables
    }

    /// The validator at the applied index. The leader's append hook starts from a copy.
    #[must_use]
    pub fn validator(&self) -> EntryValidator {
        self.validator
    }

    /// The locations of the [`reader::live_batches`] of a non-empty range, in log order and without reading the tables.
    ///
    /// `None` unless the entries were applied recently and neither they nor later ones have lost a batch. Later calls
    /// get only later entries.
    pub fn take_recent_batches(&mut self, range: Range<LogIndex>) -> Option<Vec<RecentBatch>> {
        if range.is_empty() || range.end > next_index(self.applied) {
            return None;
        }
        self.caches.recent.take(range)
    }

    /// The split that an entry performs if it is applied next. `None` for a repeated split and for every other entry.
    ///
    /// # Errors
    /// If the tables fail.
    pub fn pending_split(&self, entry: &AppliedEntry) -> Result<Option<SplitIntent>, StateError> {
        if entry.kind != EntryKind::Command || !Command::is_split(&entry.body) {
            return Ok(None);
        }
        // Apply reports an undecodable entry.
        let Ok(Command::Split(intent)) = Command::decode(&entry.body) else { return Ok(None) };
        Ok(split::superseding(&self.tables, &intent)?.is_none().then_some(*intent))
    }

    /// Applies entries in order and writes all their changes atomically.
    ///
    /// # Errors
    /// `Gap`, `TermWentBack`, undecodable input or failing tables. Nothing of the chunk is written, every later call
    /// returns `Stopped`, and the replica must stop serving.
    pub fn apply(&mut self, chunk: &[AppliedEntry]) -> Result<ApplyOutcome, StateError> {
        if self.has_failed {
            return Err(StateError::Stopped);
        }
        let applied = self.try_apply(chunk);
        self.has_failed = applied.is_err();
        applied
    }

    fn try_apply(&mut self, chunk: &[AppliedEntry]) -> Result<ApplyOutcome, StateError> {
        let Some(last) = chunk.last() else {
            return Ok(ApplyOutcome::default());
        };
        let before = self.validator;
        let mut context = Context::new(Overlay::new(&self.tables), &mut self.caches, self.level);
        let mut responses = Vec::with_capacity(chunk.len());
        let mut history = Vec::new();
        let mut applied = self.applied;
        for entry in chunk {
            check_follows(applied, entry)?;
            responses.push(apply_entry(&mut context, &mut self.validator, applied, entry)?);
            for (event, position) in context.recorded.drain(..).zip(0_u32..) {
                history.push(AppliedEvent { term: entry.term, index: entry.index, position, event });
            }
            applied = Some(Applied { term: entry.term, index: entry.index });
        }
        let position = Applied { term: last.term, index: last.index };
        context.put(TableId::Meta, keys::APPLIED.to_vec(), &position);
        let level = context.level;
        // Otherwise the level of this row would depend on where the chunk began.
        if let Some(open) = self.validator.open().filter(|_| self.validator != before || level != self.level) {
            context.put(TableId::Meta, keys::RUN.to_vec(), &open);
        }
        let released = std::mem::take(&mut context.released);
        let (changes, events) = context.finish();
        self.tables.write(&changes)?;
        self.caches.trim();
        if let Some(newest) = released.iter().map(|entries| *entries.end()).max() {
            self.caches.recent.drop_below(LogIndex(newest.min(last.index).0 + 1));
        }
        self.applied = Some(position);
        self.level = level;
        Ok(ApplyOutcome { responses, events, history, released })
    }
}

fn next_index(applied: Option<Applied>) -> LogIndex {
    applied.map_or(LogIndex(0), |applied| LogIndex(applied.index.0 + 1))
}

fn check_follows(applied: Option<Applied>, entry: &AppliedEntry) -> Result<(), StateError> {
    let expected = next_index(applied);
    if entry.index != expected {
        return Err(StateError::Gap { found: entry.index, expected });
    }
    match applied {
        Some(applied) if entry.term < applied.term => {
            Err(StateError::TermWentBack { index: entry.index, found: entry.term, applied: applied.term })
        }
        _ => Ok(()),
    }
}

fn apply_entry(
    context: &mut Context<'_>,
    validator: &mut EntryValidator,
    previous: Option<Applied>,
    entry: &AppliedEntry,
) -> Result<Response, StateError> {
    let bad = |error: StateError| StateError::BadEntry { index: entry.index, reason: error.to_string() };
    if matches!(entry.kind, EntryKind::Command | EntryKind::RunBarrier)
        && let Some((level, _)) = codec::split(&entry.body)
    {
        if level.is_legacy() != context.level.is_legacy() {
            legacy::choose_beginning(context, validator, level)?;
        }
        context.raise_level(level).map_err(bad)?;
    }
    if let Some(last) = previous.filter(|previous| previous.term < entry.term) {
        loss::end_term(context, last)?;
    }
    match entry.kind {
        EntryKind::Blank => Ok(Response::Ok),
        EntryKind::Membership => {
            let position = Applied { term: entry.term, index: entry.index };
            let row = MembershipRow { position, body: entry.body.to_vec() };
            context.put(TableId::Meta, keys::MEMBERSHIP.to_vec(), &row);
            Ok(Response::Ok)
        }
        EntryKind::Batches => batches::apply(context, validator, entry),
        EntryKind::Command => {
            if context.level.is_legacy()
                && let Some(command) = PauseCommand::decode(&entry.body)
            {
                return legacy::apply_pause(context, &command);
            }
            let command = Command::decode(&entry.body).map_err(bad)?;
            loss::before_command(context, previous, &command)?;
            apply_command(context, entry, command)
        }
        EntryKind::RunBarrier => {
            let barrier = RunBarrier::decode(&entry.body).map_err(bad)?;
            Ok(if validator.barrier(entry.term, barrier) { Response::RunOpened } else { Response::RunSkipped })
        }
    }
}

fn apply_command(context: &mut Context<'_>, entry: &AppliedEntry, command: Command) -> Result<Response, StateError> {
    match command {
        command if split::names_moved(context, &command)? => Ok(Response::Moved),
        Command::Catalog(command) => catalog::apply(context, command),
        Command::Partitions(command) => partitions::apply(context, entry.index, command),
        Command::Groups(command) => groups::apply(context, command),
        Command::Pop(updates) => pop::apply(context, updates),
        Command::Deferred(command) => deferred::apply(context, command),
        Command::Transactions(command) => transactions::apply(context, command),
        Command::Rewrite(rewrite) => compaction::apply(context, entry, &rewrite),
        Command::Locks(changes) => locks::apply(context, changes),
        Command::Tier(command) => tiering::apply(context, command),
        Command::RaiseLevel(level) => context.raise_level(level).map(|()| Response::Ok),
        Command::Rebuild(at) => rebuild::apply(context, entry.term, at),
        Command::Split(intent) => split::in_parent(context, entry.index, *intent),
        Command::BecomeChild(intent) => split::in_child(context, entry.index, &intent),
        Command::Loss(command) => loss::apply(context, command),
        Command::CatalogBatch(commands) => {
            let responses = commands.into_iter().map(|command| catalog::apply(context, command));
            responses.collect::<Result<_, _>>().map(Response::Each)
        }
        Command::PartitionsBatch(commands) => {
            let responses = commands.into_iter().map(|command| partitions::apply(context, entry.index, command));
            responses.collect::<Result<_, _>>().map(Response::Each)
        }
    }
}
