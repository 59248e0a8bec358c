//! The configs of check-back, and of the checks of half messages.

use std::time::Duration;

use super::TopicConfig;
use crate::{AclOperation, Action};

/// How often the interval between checks doubles.
const DOUBLINGS_MAX: u32 = 5;

impl TopicConfig {
    pub(super) const CHECK_TOPIC: &str = "duolog.check.topic";

    /// The topic that gets the checks; `None` if the topic has no check-back.
    #[must_use]
    pub fn check_topic(&self) -> Option<&str> {
        self.set_value(Self::CHECK_TOPIC).filter(|name| !name.is_empty())
    }

    /// Milliseconds until the next check of a record that has had `checks` checks.
    #[must_use]
    pub fn check_interval_ms(&self, checks: u32) -> i64 {
        self.integer("duolog.check.interval.ms") << checks.min(DOUBLINGS_MAX)
    }

    /// The age in milliseconds at which a half message or a record without a verdict is parked.
    #[must_use]
    pub fn check_park_ms(&self) -> i64 {
        self.integer("duolog.check.park.ms")
    }

    /// The time between two checks of a half message.
    #[must_use]
    pub fn transaction_check_interval(&self) -> Duration {
        Duration::from_millis(self.integer("duolog.transaction.check.interval.ms").unsigned_abs())
    }

    /// The number of checks after which a half message is parked.
    #[must_use]
    pub fn transaction_checks_max(&self) -> u32 {
        u32::try_from(self.integer("duolog.transaction.check.max")).expect("checked to be in range")
    }

    /// The further permission that setting a config of a topic or a group needs, because it makes the broker write to another topic.
    #[must_use]
    pub fn action_to_set<'a>(key: &str, value: &'a str) -> Option<Action<'a>> {
        // The stored value is trimmed too.
        let topic = value.trim();
        let names_topic = [Self::CHECK_TOPIC, "errors.deadletterqueue.topic.name"].contains(&key);
        (names_topic && !topic.is_empty()).then(|| Action::on_topic(AclOperation::Write, topic))
    }
}
