//! A background produce load.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use super::{Cluster, wait_for};

const RECORD_INTERVAL: Duration = Duration::from_millis(20);
/// The load continues until this many records are acknowledged after the start of the work.
const RECORDS_MIN: usize = 10;

/// Stops a load on drop, even after a failed assertion.
pub struct Ending<'a>(pub &'a AtomicBool);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Cluster {
    /// Runs `work` while a topic gets records. Returns its result and the acknowledged values.
    pub fn under_load<T>(&self, topic: &str, work: impl FnOnce() -> T) -> (T, Vec<String>) {
        let (stop, count) = (AtomicBool::new(false), AtomicUsize::new(0));
        std::thread::scope(|scope| {
            let load = scope.spawn(|| produce_until(self, topic, &stop, &count));
            let ending = Ending(&stop);
            wait_for("the load starts", || count.load(Ordering::Relaxed) > 0);
            let before = count.load(Ordering::Relaxed);
            let result = work();
            wait_for("the load continues", || count.load(Ordering::Relaxed) >= before + RECORDS_MIN);
            drop(ending);
            (result, load.join().expect("the load ends"))
        })
    }
}

/// Produces records sequentially at the current leader. Counts and returns the acknowledged values.
fn produce_until(cluster: &Cluster, topic: &str, stop: &AtomicBool, count: &AtomicUsize) -> Vec<String> {
    let mut acknowledged = Vec::new();
    let mut client = None;
    for number in (0_u64..).take_while(|_| !stop.load(Ordering::Relaxed)) {
        let value = number.to_string();
        client = client.or_else(|| cluster.leader_client(topic));
        match client.as_mut().map(|client| client.produce(topic, &value)) {
            Some(Ok(produced)) if produced.error_code == 0 => acknowledged.push(value),
            // Leadership moves.
            _ => client = None,
        }
        count.store(acknowledged.len(), Ordering::Relaxed);
        std::thread::sleep(RECORD_INTERVAL);
    }
    acknowledged
}
