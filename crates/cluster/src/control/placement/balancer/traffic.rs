//! The write traffic of the data groups, from the counters of their leaders.

use std::collections::BTreeMap;
use std::time::Duration;

use duolog_types::{BrokerGroupId, NodeId};
use tokio::time::Instant;

const WINDOW: Duration = Duration::from_secs(60);
/// An imbalance counts once it has lasted for this many windows.
const WINDOW_COUNT: usize = 5;

/// The bytes per second of each data group in one window.
pub(crate) type Rates = BTreeMap<BrokerGroupId, u64>;
/// The bytes that each group has appended on its leader.
pub(crate) type Counters = BTreeMap<(BrokerGroupId, NodeId), u64>;

/// The latest windows in which no leader has changed.
#[derive(Default)]
pub(crate) struct TrafficHistory {
    window_start: Option<(Instant, Counters)>,
    windows: Vec<Rates>,
}

impl TrafficHistory {
    pub(crate) fn record(&mut self, counters: Counters, now: Instant) {
        match &self.window_start {
            Some((since, before)) if before.keys().eq(counters.keys()) => {
                let elapsed = now - *since;
                if elapsed < WINDOW {
                    return;
                }
                let added = counters.iter().map(|(key, bytes)| (key.0, bytes.saturating_sub(before[key])));
                self.windows.insert(0, added.map(|(group, bytes)| (group, bytes / elapsed.as_secs())).collect());
                self.windows.truncate(WINDOW_COUNT);
            }
            _ => self.windows.clear(),
        }
        self.window_start = Some((now, counters));
    }

    /// Empty until there are enough.
    pub(crate) fn windows(&self) -> Vec<Rates> {
        if self.windows.len() < WINDOW_COUNT { Vec::new() } else { self.windows.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_change_restarts_the_history() {
        let mut history = TrafficHistory::default();
        let start = Instant::now();
        let group = BrokerGroupId(1);
        for second in (0..=700).step_by(10) {
            let leader = NodeId(u64::from(second >= 400));
            history.record([((group, leader), 7 * second)].into(), start + Duration::from_secs(second));
            let count = if matches!(second, 300..400 | 700) { WINDOW_COUNT } else { 0 };
            assert_eq!(history.windows(), vec![Rates::from([(group, 7)]); count], "after {second} s");
        }
    }
}
