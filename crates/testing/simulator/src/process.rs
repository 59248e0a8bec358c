//! A simulated process: a runtime whose clock moves only when the simulation steps it.
//!
//! A paused process (SIGSTOP) runs nothing, while its sockets receive data until their buffers are full. Its timers fire
//! late, when it resumes.

use std::cell::Cell;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::LocalSet;
use tokio::time::{Instant, advance, sleep};

use crate::interpose;
use crate::network::{CLIENT_HOST, Links, host};

/// The time step. Every process polls its timers in each step, so halving it costs a fifth more CPU time.
pub const TICK: Duration = Duration::from_millis(2);
/// The resolution of tokio's timers.
const RESOLUTION: Duration = Duration::from_millis(1);

/// The process of a host. Dropping it is `kill -9`: its tasks are cancelled, and its sockets close.
pub struct Process {
    /// `None` only during the drop.
    local: Option<LocalSet>,
    runtime: Runtime,
    host: u32,
    links: Links,
    span: tracing::Span,
    is_paused: Cell<bool>,
    /// Since when its clock is slow, and by how many percent.
    drift: Cell<Option<(Duration, u64)>>,
}

impl Process {
    pub(crate) fn start(id: u32, links: Links) -> Self {
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build().expect("a runtime");
        if id != CLIENT_HOST {
            interpose::assign(runtime.handle().id(), id);
        }
        let span = tracing::info_span!(parent: None, "node", name = host(id));
        Self {
            local: Some(LocalSet::new()),
            runtime,
            host: id,
            links,
            span,
            is_paused: Cell::new(false),
            drift: Cell::new(None),
        }
    }

    /// Its number in [`Links`].
    pub fn host(&self) -> u32 {
        self.host
    }

    pub fn handle(&self) -> &Handle {
        self.runtime.handle()
    }

    /// Starts a task that need not be `Send`.
    pub fn spawn_local(&self, task: impl Future<Output = ()> + 'static) {
        self.local().spawn_local(task);
    }

    pub fn is_paused(&self) -> bool {
        self.is_paused.get()
    }

    pub fn pause(&self) {
        self.is_paused.set(true);
    }

    pub fn resume(&self) {
        self.is_paused.set(false);
    }

    /// Makes tokio's clock in this process slow from now on. The clocks of the standard library stay correct.
    pub fn slow_down_clock(&self, percent: u64) {
        assert!(percent <= 50, "each step moves the clock by at least half a tick");
        assert!(self.drift.replace(Some((interpose::now(), percent))).is_none(), "the clock is already slow");
    }

    /// Runs the tasks until all wait. tokio moves its paused clock only then, and only if no blocking task runs. The
    /// sleep ends before any task sees the new time.
    pub(crate) fn run_until_idle(&self) {
        if !self.is_paused() {
            let _span = self.span.enter();
            self.runtime.block_on(self.local().run_until(async { sleep(RESOLUTION).await }));
        }
    }

    /// Sets the clock of the runtime without running a task.
    pub(crate) fn set_clock(&self, now: Instant) {
        let _runtime = self.runtime.enter();
        let lag_ms = self
            .drift
            .get()
            .map_or(0, |(since, percent)| (interpose::now() - since).as_millis() as u64 * percent / 100);
        advance(now - Duration::from_millis(lag_ms) - Instant::now()).now_or_never();
    }

    fn local(&self) -> &LocalSet {
        self.local.as_ref().expect("it is not dropped")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.links.close_sockets(self.host);
        let _runtime = self.runtime.enter();
        self.local = None;
    }
}
