//! The model of an application's database, for [check-back](crate::history::check_back).

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use crate::history::Event;
use crate::history::check_back::CheckBackEvent;
use crate::history::messages::End;
use crate::recorder::Recorder;

/// A table with the id as its unique key.
#[derive(Default)]
pub struct Database(Mutex<BTreeMap<u64, End>>);

impl Database {
    /// Inserts the row of `id` unless it exists. Returns the verdict that the row holds.
    pub fn insert(&self, recorder: &Recorder, id: u64, end: End) -> End {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner).entry(id).or_insert_with(|| {
            recorder.record(Event::CheckBack(CheckBackEvent::Decided { time_ms: recorder.now_ms(), id, end }));
            end
        })
    }

    /// The response to a check. A transaction that has not committed yet can no longer commit.
    pub fn check(&self, recorder: &Recorder, id: u64) -> End {
        recorder.record(Event::CheckBack(CheckBackEvent::Checked { time_ms: recorder.now_ms(), id }));
        self.insert(recorder, id, End::RollBack)
    }
}
