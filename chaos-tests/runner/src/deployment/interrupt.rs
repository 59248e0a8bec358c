//! The signals that end a run early.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::Result;
use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP};

use crate::report::progress;
use crate::workload::Stop;

/// The exit code of an inconclusive run.
const EXIT_CODE: i32 = 3;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Clone, Default)]
pub struct Interrupt {
    /// Set by the first signal. The fault is undone, and the run ends in order.
    pub stop: Stop,
    /// Set by a further Ctrl-C during a fault, to skip all waits except that for the undo command. At other times, the process exits.
    pub hurry: Stop,
    has_fault: Arc<AtomicBool>,
}

impl Interrupt {
    /// Handles the signals from now on. Ctrl-Z is among them, because a suspended runner would prolong its fault.
    pub fn listen(prefix: String) -> Result<Self> {
        let pending = Arc::new(AtomicUsize::new(0));
        // SAFETY: a plain system call, and SIGHUP has no handler yet.
        let is_under_nohup = unsafe { libc::signal(SIGHUP, libc::SIG_IGN) } == libc::SIG_IGN;
        for signal in [SIGINT, SIGTERM, SIGQUIT, SIGTSTP].into_iter().chain((!is_under_nohup).then_some(SIGHUP)) {
            signal_hook::flag::register_usize(signal, Arc::clone(&pending), signal as usize)?;
        }
        let interrupt = Self::default();
        let Self { stop, hurry, has_fault } = interrupt.clone();
        std::thread::spawn(move || {
            loop {
                std::thread::sleep(POLL_INTERVAL);
                let signal = pending.swap(0, Ordering::SeqCst) as i32;
                if signal != 0 && !stop.is_requested() {
                    stop.now();
                    progress("interrupted: undoing the fault, checking and cleaning up; Ctrl-C skips the wait");
                } else if signal == SIGINT && has_fault.load(Ordering::SeqCst) {
                    hurry.now();
                } else if signal == SIGINT {
                    progress(&format!("inconclusive; the topics and groups {prefix}… remain"));
                    std::process::exit(EXIT_CODE);
                }
            }
        });
        Ok(interrupt)
    }

    /// Runs `fault`, during which no handled signal exits the process.
    pub fn protect<T>(&self, fault: impl FnOnce() -> T) -> T {
        self.has_fault.store(true, Ordering::SeqCst);
        let result = fault();
        self.has_fault.store(false, Ordering::SeqCst);
        result
    }
}
