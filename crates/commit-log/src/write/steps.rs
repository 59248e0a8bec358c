//! The steps of the write path. The log's threads or a simulation drive them.

use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;

use crate::write::flusher::{self, StartedFlush};
use crate::write::shared::{InFlight, Shared};
use crate::write::writer::Writer;

/// The outcome of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// The step did work; there may be more.
    Done,
    /// There was no work. Poll again at this time, or after a change.
    Wait(Option<Instant>),
    /// The log has stopped.
    Ended,
}

/// The writer and the flusher of a log, to be driven. Clones drive the same log.
#[derive(Clone)]
pub struct LogSteps(Arc<Stepped>);

struct Stepped {
    shared: Arc<Shared>,
    writer: Mutex<Writer>,
    /// The flush in flight.
    flushing: Mutex<Option<StartedFlush>>,
}

impl LogSteps {
    pub(crate) fn new(shared: Arc<Shared>, writer: Writer) -> Self {
        Self(Arc::new(Stepped { shared, writer: Mutex::new(writer), flushing: Mutex::new(None) }))
    }

    /// Registers `wake`, only once. It is called on every change, on the caller's thread, and must not call the log.
    pub fn on_change(&self, wake: impl Fn() + Send + Sync + 'static) {
        // A second registration is a bug in the driver: it would never be woken.
        assert!(self.0.shared.on_change.set(Box::new(wake)).is_ok(), "a log has only one driver");
    }

    /// Writes the queued commands with one write, unless another thread is writing.
    #[must_use]
    pub fn write(&self) -> Step {
        self.0.writer.try_lock().map_or(Step::Wait(None), |mut writer| writer.step())
    }

    /// Starts a flush of the data written so far, if one is due and none is in flight. [`LogSteps::end_flush`] makes
    /// the data durable and notifies the waiters.
    #[must_use]
    pub fn begin_flush(&self) -> Step {
        match flusher::step(&self.0.shared) {
            Ok(flush) => {
                *self.0.flushing.lock() = Some(flush);
                Step::Done
            }
            Err(step) => step,
        }
    }

    /// The bytes that the flush in flight covers; 0 if there is none.
    #[must_use]
    pub fn flushing_bytes(&self) -> u64 {
        match self.0.shared.flush.lock().in_flight {
            InFlight::Flushing { bytes, .. } => bytes,
            InFlight::Idle => 0,
        }
    }

    /// Completes the flush in flight, if any.
    pub fn end_flush(&self) {
        let flush = self.0.flushing.lock().take();
        if let Some(flush) = flush {
            flusher::finish_step(&self.0.shared, flush);
        }
    }

    pub(super) fn shared(&self) -> &Shared {
        &self.0.shared
    }

    /// Runs steps until no work is left.
    pub(crate) fn run_dry(&self) {
        loop {
            let written = self.write();
            self.end_flush();
            if written != Step::Done && self.begin_flush() != Step::Done {
                return;
            }
        }
    }
}
