//! The pauses between the attempts of a request while there is no leader.

use std::time::Duration;

use tokio::time::{Instant, sleep};

const PAUSE_FIRST: Duration = Duration::from_millis(20);
const PAUSE_LONGEST: Duration = Duration::from_millis(200);

/// Exponential backoff up to a deadline.
pub struct Backoff {
    deadline: Instant,
    pause: Duration,
}

impl Backoff {
    /// Allows attempts that start before `deadline`.
    #[must_use]
    pub fn until(deadline: Instant) -> Self {
        Self { deadline, pause: PAUSE_FIRST }
    }

    /// Waits before the next attempt. Returns `false` if the deadline allows none.
    pub async fn wait(&mut self) -> bool {
        if Instant::now() + self.pause >= self.deadline {
            return false;
        }
        sleep(self.pause).await;
        self.pause = (self.pause * 2).min(PAUSE_LONGEST);
        true
    }

    /// Repeats `attempt` while it fails with a transient error and the deadline allows. Returns the last result.
    pub async fn retry<T, E, F: Future<Output = Result<T, E>>>(
        mut self,
        attempt: impl Fn() -> F,
        is_transient: impl Fn(&E) -> bool,
    ) -> Result<T, E> {
        loop {
            let error = match attempt().await {
                Err(error) if is_transient(&error) => error,
                result => return result,
            };
            if !self.wait().await {
                return Err(error);
            }
        }
    }
}
