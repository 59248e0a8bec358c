//! The times of the kills. A client's wait depends on its periodic timers, and so does the end of the previous recovery.
//! The kills are therefore spread evenly over the timers' period.

use std::thread::sleep;
use std::time::{Duration, Instant};

pub struct Phases {
    origin: Instant,
    period: Duration,
    /// Fractions of the period.
    unused: Vec<f64>,
}

impl Phases {
    pub fn new(period: Duration, count: u32) -> Phases {
        let unused = (0..count).map(|index| (f64::from(index) + 0.5) / f64::from(count)).collect();
        Phases { origin: Instant::now(), period, unused }
    }

    /// Sleeps until the nearest phase that has had no kill.
    pub fn await_next(&mut self) {
        sleep(self.take_delay(self.origin.elapsed()));
    }

    fn take_delay(&mut self, elapsed: Duration) -> Duration {
        let now = elapsed.div_duration_f64(self.period);
        let distance = |phase: f64| (phase - now).rem_euclid(1.0);
        self.unused.sort_by(|left, right| distance(*right).total_cmp(&distance(*left)));
        self.period.mul_f64(distance(self.unused.pop().expect("there is a phase for each kill")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recoveries_that_end_at_one_phase_lead_to_kills_at_all_phases() {
        let mut phases = Phases::new(Duration::from_secs(8), 4);
        let delays = [4, 12, 20, 28].map(|elapsed| phases.take_delay(Duration::from_secs(elapsed)).as_secs());
        assert_eq!(delays, [1, 3, 5, 7]);
    }
}
