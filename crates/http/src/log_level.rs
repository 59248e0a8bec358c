//! The temporary log level of this node.

use std::sync::Arc;
use std::time::Duration;

use duolog_admin_api::LogLevel;
use duolog_security::audit;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;

/// Changes the log level, and restores the default after a period.
pub struct LogLevelSwitch {
    apply: Box<dyn Fn(LogLevel) + Send + Sync>,
    current: Mutex<Option<Temporary>>,
}

struct Temporary {
    level: LogLevel,
    until: Instant,
    _timer: AbortOnDropHandle<()>,
}

impl LogLevelSwitch {
    /// `apply` replaces the log filter.
    pub fn new(apply: impl Fn(LogLevel) + Send + Sync + 'static) -> Self {
        Self { apply: Box::new(apply), current: Mutex::new(None) }
    }

    /// The level and its remaining time; `None` at the default.
    pub(crate) async fn get(&self) -> Option<(LogLevel, Duration)> {
        let current = self.current.lock().await;
        current.as_ref().map(|current| (current.level, current.until.saturating_duration_since(Instant::now())))
    }

    /// Replaces an earlier change, and its period.
    pub(crate) async fn set(self: &Arc<Self>, level: LogLevel, period: Duration) {
        let mut current = self.current.lock().await;
        let until = Instant::now() + period;
        *current = (level != LogLevel::Default).then(|| {
            let timer = tokio::spawn(self.clone().expire(until));
            Temporary { level, until, _timer: AbortOnDropHandle::new(timer) }
        });
        self.switch_to(level);
    }

    async fn expire(self: Arc<Self>, until: Instant) {
        sleep_until(until).await;
        let mut current = self.current.lock().await;
        // An abort does not stop a task that is being polled.
        if current.take_if(|current| current.until == until).is_some() {
            self.switch_to(LogLevel::Default);
        }
    }

    fn switch_to(&self, level: LogLevel) {
        (self.apply)(level);
        tracing::info!(target: audit::TARGET, log_level = level.name(), "log level changed");
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn default_returns_after_the_period_of_the_last_change() {
        let minute = Duration::from_secs(60);
        let (sender, applied) = std::sync::mpsc::channel::<LogLevel>();
        let switch = Arc::new(LogLevelSwitch::new(move |level| sender.send(level).unwrap()));
        switch.set(LogLevel::Debug, minute).await;
        switch.set(LogLevel::Warn, 3 * minute).await;
        sleep(2 * minute).await;
        assert!(matches!(switch.get().await, Some((LogLevel::Warn, left)) if left <= minute));
        sleep(2 * minute).await;
        assert_eq!(switch.get().await, None);
        assert_eq!(applied.try_iter().collect::<Vec<_>>(), [LogLevel::Debug, LogLevel::Warn, LogLevel::Default]);
    }
}
