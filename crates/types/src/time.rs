//! Arithmetic of timestamps and durations. It saturates, because clients and operators choose most of the values.

use std::ops::{Add, Sub};
use std::time::Duration;

use crate::ids::TimestampMs;

/// The whole milliseconds of a duration, at most `i64::MAX`.
#[must_use]
pub fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

impl TimestampMs {
    /// The time that has passed since `earlier`; `None` if that is later.
    #[must_use]
    pub fn since(self, earlier: Self) -> Option<Duration> {
        (self >= earlier).then(|| Duration::from_millis(self.0.abs_diff(earlier.0)))
    }
}

impl Add<Duration> for TimestampMs {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(millis(duration)))
    }
}

impl Sub<Duration> for TimestampMs {
    type Output = Self;

    fn sub(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(millis(duration)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arithmetic_saturates() {
        let min = TimestampMs(i64::MIN);
        let max = TimestampMs(i64::MAX);
        let second = Duration::from_secs(1);
        assert_eq!([TimestampMs(5) + second, TimestampMs(5) - second], [TimestampMs(1_005), TimestampMs(-995)]);
        assert_eq!([TimestampMs(5) + Duration::MAX, TimestampMs(-5) - Duration::MAX], [max, min]);
        assert_eq!([max.since(min), min.since(max)], [Some(Duration::from_millis(u64::MAX)), None]);
    }
}
