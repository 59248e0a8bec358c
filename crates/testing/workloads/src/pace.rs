//! The timing of producers: their rate, and how long they retry.

use std::time::Duration;

use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

use crate::context::{Context, Phase};

/// How long the end of a transaction is retried after the load has ended. Under load it is retried without limit: the broker does not
/// check a transaction that an unacknowledged request has ended.
const END_RETRY_TIMEOUT: Duration = Duration::from_secs(30);
/// Producers start at this many different times within their period, so that they do not all send at once.
const STARTS: u32 = 7;

/// A rate limiter that does not catch up on missed ticks.
pub struct Pace<'a> {
    context: &'a Context,
    ticks: Interval,
}

impl<'a> Pace<'a> {
    /// `per_second` is the rate of the full load.
    pub fn new(context: &'a Context, per_second: u64) -> Self {
        let period = Duration::from_millis(1_000 / per_second) * context.setup.slowdown;
        let mut ticks = interval_at(Instant::now() + period * (context.number() as u32 % STARTS) / STARTS, period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self { context, ticks }
    }

    /// Waits for the time of the next message. Returns `false` as soon as the load ends.
    pub async fn tick(&mut self) -> bool {
        tokio::select! {
            biased;
            () = self.context.reached(Phase::Drain) => false,
            _ = self.ticks.tick() => true,
        }
    }
}

/// The time for the attempts to end one transaction. See [`END_RETRY_TIMEOUT`].
pub struct EndRetries {
    under_load_at: Instant,
}

impl EndRetries {
    pub fn begin() -> EndRetries {
        EndRetries { under_load_at: Instant::now() }
    }

    pub fn allow_attempt(&mut self, context: &Context) -> bool {
        if context.phase() == Phase::Load {
            self.under_load_at = Instant::now();
        }
        self.under_load_at.elapsed() < context.scale(END_RETRY_TIMEOUT)
    }
}
