//! RocketMQ's delay levels (`messageDelayLevel`).

use std::fmt;
use std::str::FromStr;

use duolog_types::limits;

const UNITS_MS: [(char, i64); 4] = [('s', 1_000), ('m', 60_000), ('h', 3_600_000), ('d', 86_400_000)];

/// The delays that classic producers and retries select by a number from 1. There is at least one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DelayLevels(Vec<i64>);

impl DelayLevels {
    /// The default of RocketMQ 5.5.0.
    pub const DEFAULT: &str = "1s 5s 10s 30s 1m 2m 3m 4m 5m 6m 7m 8m 9m 10m 20m 30m 1h 2h";

    /// The nearest level that exists.
    #[must_use]
    pub fn nearest(&self, level: u32) -> u32 {
        level.clamp(1, self.0.len() as u32)
    }

    /// The delay of the nearest level, in milliseconds.
    #[must_use]
    pub fn delay_ms(&self, level: u32) -> i64 {
        self.0[self.nearest(level) as usize - 1]
    }
}

impl Default for DelayLevels {
    fn default() -> Self {
        Self::DEFAULT.parse().expect("the default is valid")
    }
}

/// A text is not a list of [`DelayLevels`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected delays such as \"5s 10m 2h 1d\", each of at most {}d", limits::DELAY_MS_MAX / 86_400_000)]
pub struct InvalidDelayLevels;

impl FromStr for DelayLevels {
    type Err = InvalidDelayLevels;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let delays_ms: Option<Vec<i64>> = text.split_whitespace().map(parse_delay_ms).collect();
        delays_ms.filter(|delays_ms| !delays_ms.is_empty()).map(Self).ok_or(InvalidDelayLevels)
    }
}

/// Each delay in its largest whole unit.
impl fmt::Display for DelayLevels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |delay_ms: &i64| {
            let (unit, ms) = UNITS_MS.into_iter().rfind(|(_, ms)| delay_ms % ms == 0).unwrap_or(UNITS_MS[0]);
            format!("{}{unit}", delay_ms / ms)
        };
        f.write_str(&self.0.iter().map(text).collect::<Vec<_>>().join(" "))
    }
}

fn parse_delay_ms(text: &str) -> Option<i64> {
    let (count, unit_ms) = UNITS_MS.iter().find_map(|(unit, ms)| Some((text.strip_suffix(*unit)?, ms)))?;
    Some(i64::from(count.parse::<u32>().ok()?) * unit_ms).filter(|delay_ms| *delay_ms <= limits::DELAY_MS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_beyond_the_list_are_its_last() {
        let levels: DelayLevels = "3s  2m 1h 40d".parse().unwrap();
        assert_eq!([1, 2, 3, 4, 5].map(|level| levels.delay_ms(level) / 1_000), [3, 120, 3_600, 3_456_000, 3_456_000]);
    }

    #[test]
    fn levels_are_shown_as_they_are_configured() {
        assert_eq!(DelayLevels::default().to_string(), DelayLevels::DEFAULT);
    }

    #[test]
    fn invalid_lists_are_rejected() {
        for text in ["", "1s 5", "1s,5s", "-1s", "5ms", "41d"] {
            assert!(text.parse::<DelayLevels>().is_err(), "{text}");
        }
    }
}
