//! A node's process, separate from its machine: a runtime that the world steps or pauses.
//!
//! ```text
//!   process (this runtime, may be paused)          machine (a turmoil host, runs while it is up)
//!   broker, Raft, logs, ... ── Net ── pipes ────── sockets ── network
//! ```
//!
//! A paused process (SIGSTOP) runs nothing, while its machine receives data until the socket buffers are full. All its
//! clocks jump forward when it resumes.

use std::future::Future;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::task::LocalSet;
use tokio::time::{advance, sleep};

/// The time step. Every node polls its timers in each step, so halving it costs a fifth more CPU time.
pub const TICK: Duration = Duration::from_millis(2);

/// A simulated process. Dropping it cancels its tasks.
pub struct Process {
    // Dropped before the thread-local tasks, as in turmoil.
    runtime: Runtime,
    local: LocalSet,
    name: String,
    /// The simulated time at which the process was paused.
    paused_at: Option<Duration>,
}

impl Process {
    /// Starts a process that runs `task`.
    pub fn start(name: String, task: impl Future<Output = ()> + 'static) -> Self {
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build().expect("a runtime");
        let local = LocalSet::new();
        // Rounds the clock up to a millisecond.
        runtime.block_on(async { sleep(Duration::from_millis(1)).await });
        local.spawn_local(task);
        Self { runtime, local, name, paused_at: None }
    }

    /// Runs the process for `time`, unless it is paused.
    pub fn run_for(&self, time: Duration) {
        if self.paused_at.is_none() {
            let _span = tracing::info_span!("node", name = self.name).entered();
            self.runtime.block_on(self.local.run_until(async { sleep(time).await }));
        }
    }

    pub fn is_paused(&self) -> bool {
        self.paused_at.is_some()
    }

    /// Pauses all tasks.
    pub fn pause(&mut self, now: Duration) {
        self.paused_at = Some(now);
    }

    /// Resumes the process and advances its timers by the length of the pause.
    pub fn resume(&mut self, now: Duration) {
        if let Some(paused_at) = self.paused_at.take() {
            self.runtime.block_on(self.local.run_until(advance(now - paused_at)));
        }
    }
}
