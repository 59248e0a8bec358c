//! Wall clock jumps and drift. Monotonic clocks are unaffected.

use std::time::Duration;

use duolog_simulator::{Random, interpose};

use super::World;

const DAY_S: u64 = 86_400;

/// The clock errors of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Skew {
    /// The maximum error of a node's cluster time.
    pub max: Duration,
    /// Whether one wall clock at a time is wrong by days. Otherwise all are wrong by up to `max`.
    has_jumps: bool,
}

impl Skew {
    /// A third of the runs have right clocks. In a run with jumps, a node that starts with a wrong clock learns the time
    /// only to within a round trip.
    pub fn choose(random: &mut Random) -> Self {
        let (max_ms, has_jumps) = match random.below(6) {
            0 | 1 => (0, false),
            2 => (300, false),
            3 => (3_000, false),
            _ => (500, true),
        };
        Self { max: Duration::from_millis(max_ms), has_jumps }
    }
}

impl World {
    /// Sometimes makes a node's clock jump or drift.
    pub(super) fn move_clock(&mut self) {
        if self.skew.has_jumps {
            return self.jump_clock();
        }
        let max_ns = self.skew.max.as_nanos() as i64;
        if max_ns == 0 || !self.random.one_in(3) {
            return;
        }
        let node = self.some_node();
        let offset_ns = self.random.below(2 * max_ns as u64 + 1) as i64 - max_ns;
        // Up to 2%, far more than any real clock.
        let drift_ppm = if self.random.one_in(2) { self.random.below(40_001) as i64 - 20_000 } else { 0 };
        self.count("fault: wrong clock");
        self.log_fault(&format!(
            "the clock of node {node} is off by {} ms and drifts by {drift_ppm} ppm",
            offset_ns / 1_000_000
        ));
        interpose::set_wall_clock(node, interpose::WallClock { offset_ns, drift_ppm, max_ns });
    }

    /// Sometimes corrects the wrong clock, and makes one jump further than records and offsets are kept.
    fn jump_clock(&mut self) {
        if self.random.one_in(2) {
            return;
        }
        self.calm_clocks();
        let (node, jump_s) = (self.some_node(), self.random.within(8 * DAY_S..40 * DAY_S) as i64);
        let offset_s = if self.random.one_in(2) { jump_s } else { -jump_s };
        self.count("fault: clock jump of days");
        self.log_fault(&format!("only the clock of node {node} is wrong, by {offset_s} s"));
        let clock = interpose::WallClock { offset_ns: offset_s * 1_000_000_000, drift_ppm: 0, max_ns: i64::MAX };
        interpose::set_wall_clock(node, clock);
    }

    pub(super) fn calm_clocks(&mut self) {
        for node in 0..self.node_count() {
            interpose::set_wall_clock(node, interpose::WallClock::default());
        }
    }
}
