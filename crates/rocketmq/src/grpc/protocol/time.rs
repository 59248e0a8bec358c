//! Conversions of protobuf timestamps and durations.

use duolog_types::TimestampMs;
use prost_types::{Duration, Timestamp};

const NANOS_PER_MS: i32 = 1_000_000;
const MS_PER_S: i64 = 1_000;

/// Truncates to milliseconds and saturates out-of-range values.
pub(crate) fn from_timestamp(time: &Timestamp) -> TimestampMs {
    TimestampMs(time.seconds.saturating_mul(MS_PER_S).saturating_add(i64::from(time.nanos / NANOS_PER_MS)))
}

pub(crate) fn to_timestamp(time: TimestampMs) -> Timestamp {
    let nanos = i32::try_from(time.0.rem_euclid(MS_PER_S)).unwrap_or(0) * NANOS_PER_MS;
    // Protobuf allows the years 1 to 9999. The Java client discards a whole response that contains any other year.
    let seconds = time.0.div_euclid(MS_PER_S).clamp(-62_135_596_800, 253_402_300_799);
    Timestamp { seconds, nanos }
}

/// A duration in milliseconds; `None` when it is negative.
pub(crate) fn from_duration(duration: &Duration) -> Option<u64> {
    let ms = duration.seconds.saturating_mul(MS_PER_S).saturating_add(i64::from(duration.nanos / NANOS_PER_MS));
    u64::try_from(ms).ok()
}

pub(crate) fn to_duration(ms: u64) -> Duration {
    let ms = i64::try_from(ms).unwrap_or(i64::MAX);
    Duration { seconds: ms / MS_PER_S, nanos: i32::try_from(ms % MS_PER_S).unwrap_or(0) * NANOS_PER_MS }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_round_trip() {
        for ms in [0, 1, 999, 1_000, 1_700_000_000_123, -1, -1_500] {
            assert_eq!(from_timestamp(&to_timestamp(TimestampMs(ms))), TimestampMs(ms));
        }
        for ms in [0, 1, 1_999, 7_200_000] {
            assert_eq!(from_duration(&to_duration(ms)), Some(ms));
        }
    }

    #[test]
    fn invalid_times_are_handled_safely() {
        assert_eq!(from_duration(&Duration { seconds: -1, nanos: 0 }), None);
        assert_eq!(from_timestamp(&Timestamp { seconds: i64::MAX, nanos: 1 }), TimestampMs(i64::MAX));
        for (ms, seconds) in [(i64::MIN, -62_135_596_800), (i64::MAX, 253_402_300_799)] {
            assert_eq!(to_timestamp(TimestampMs(ms)).seconds, seconds);
        }
    }
}
