//! A background produce load.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use super::{Cluster, wait_for};

const RECORD_INTERVAL: Duration = Duration::from_millis(20);
/// The acknowledgements that [`Load::wait_for_records`] awaits.
const RECORDS_MIN: usize = 10;

/// Stops a load on drop, even after a failed assertion.
pub struct Ending<'a>(pub &'a AtomicBool);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The number of records that a running load has had acknowledged.
#[derive(Default)]
pub struct Load(AtomicUsize);

impl Load {
    /// Shows that the cluster accepts records in its present state.
    pub fn wait_for_records(&self) {
        let before = self.0.load(Ordering::Relaxed);
        wait_for("records are acknowledged", || self.0.load(Ordering::Relaxed) > before + RECORDS_MIN);
    }
}

impl Cluster {
    /// Runs `work` while a topic gets records. Returns its result and the acknowledged values.
    pub fn under_load<T>(&self, topic: &str, work: impl FnOnce(&Load) -> T) -> (T, Vec<String>) {
        let (stop, load) = (AtomicBool::new(false), Load::default());
        std::thread::scope(|scope| {
            let producer = scope.spawn(|| produce_until(self, topic, &stop, &load.0));
            let ending = Ending(&stop);
            load.wait_for_records();
            let result = work(&load);
            load.wait_for_records();
            drop(ending);
            (result, producer.join().expect("the load ends"))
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
