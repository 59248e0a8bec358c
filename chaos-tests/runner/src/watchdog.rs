//! Names the slow steps after the faults, and ends a run that is stuck in one. A blocked client call cannot be cancelled.

use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::Duration;

use crate::report::progress;

const REPORT_INTERVAL: Duration = Duration::from_secs(30);
/// The exit code of a run that could not be carried out.
const EXIT_CODE: i32 = 2;

/// Its thread ends when it is dropped.
pub struct Watchdog(Sender<&'static str>);

impl Watchdog {
    /// The process exits if one step takes `limit`. The kernel then kills its nodes. `remains` says what is left behind.
    pub fn start(limit: Duration, remains: String) -> Self {
        let (sender, steps) = mpsc::channel();
        std::thread::spawn(move || {
            if let Some(step) = find_stuck(&steps, REPORT_INTERVAL, limit) {
                progress(&format!("FAILED: timed out after {} s waiting for {step}; {remains}", limit.as_secs()));
                std::process::exit(EXIT_CODE);
            }
        });
        Self(sender)
    }

    /// Ends the previous step. The name follows "waiting for".
    pub fn begin(&self, step: &'static str) {
        self.0.send(step).expect("the thread outlives the watchdog");
    }
}

/// The first step that reaches the limit. `None` if the steps end before that.
fn find_stuck(steps: &Receiver<&'static str>, interval: Duration, limit: Duration) -> Option<&'static str> {
    let (mut step, mut waited) = (steps.recv().ok()?, Duration::ZERO);
    while waited < limit {
        match steps.recv_timeout(interval) {
            Ok(next) => (step, waited) = (next, Duration::ZERO),
            Err(RecvTimeoutError::Disconnected) => return None,
            Err(RecvTimeoutError::Timeout) => {
                waited += interval;
                progress(&format!("still waiting for {step} after {} s", waited.as_secs()));
            }
        }
    }
    Some(step)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_step_that_does_not_end_is_stuck() {
        let ((sender, steps), interval) = (mpsc::channel(), Duration::from_millis(1));
        sender.send("first").unwrap();
        sender.send("second").unwrap();
        assert_eq!(find_stuck(&steps, interval, interval * 2), Some("second"));
        sender.send("last").unwrap();
        drop(sender);
        assert_eq!(find_stuck(&steps, interval, interval * 2), None);
    }
}
