//! State shared by the handlers of one applied chunk: overlay, caches and events.

use std::ops::RangeInclusive;

use duolog_types::events::Event;
use duolog_types::{FeatureLevel, LogIndex};

use crate::apply::cache::Caches;
use crate::codec::{self, Versioned};
use crate::event::StateEvent;
use crate::tables::{Overlay, TableId, TableReader, WriteSet};
use crate::{StateError, keys};

pub(super) struct Context<'a> {
    /// The tables as the chunk sees them. Producer rows may be stale; see [`Caches`].
    pub(super) tables: Overlay<'a>,
    pub(super) caches: &'a mut Caches,
    /// The broker group's level. A rule that differs between releases MUST depend on it.
    pub(super) level: FeatureLevel,
    events: Vec<StateEvent>,
    /// What the current entry adds to the event history.
    pub(super) recorded: Vec<Event>,
    /// See [`super::ApplyOutcome::released`].
    pub(super) released: Vec<RangeInclusive<LogIndex>>,
}

impl<'a> Context<'a> {
    pub(super) fn new(tables: Overlay<'a>, caches: &'a mut Caches, level: FeatureLevel) -> Self {
        Self { tables, caches, level, events: Vec::new(), recorded: Vec::new(), released: Vec::new() }
    }

    pub(super) fn put<V: Versioned>(&mut self, table: TableId, key: Vec<u8>, value: &V) {
        self.tables.put(table, key, codec::encode(value, self.level));
    }

    /// Deletes the rows of `from .. end`. Each range deletion slows later reads, so there is none without a row.
    pub(super) fn delete_rows(&mut self, table: TableId, from: Vec<u8>, end: Vec<u8>) -> Result<(), StateError> {
        if !self.tables.scan(table, &from, Some(&end), 1)?.is_empty() {
            self.tables.delete_range(table, from, end);
        }
        Ok(())
    }

    /// Continues at `level`, if that is higher.
    pub(super) fn raise_level(&mut self, level: FeatureLevel) -> Result<(), StateError> {
        if level > self.level {
            level.check("the broker group")?;
            // On another replica, the chunk may have ended before this entry.
            self.caches.write_producers(&mut self.tables, self.level);
            self.level = level;
            self.put(TableId::Meta, keys::FEATURE_LEVEL.to_vec(), &level);
        }
        Ok(())
    }

    pub(super) fn emit(&mut self, event: StateEvent) {
        self.events.push(event);
    }

    /// Adds an event to the history that operators read.
    pub(super) fn record(&mut self, event: Event) {
        self.recorded.push(event);
    }

    /// Writes the producers of the chunk, once each, and closes the chunk.
    pub(super) fn finish(mut self) -> (WriteSet, Vec<StateEvent>) {
        self.caches.write_producers(&mut self.tables, self.level);
        (self.tables.into_changes(), self.events)
    }
}
