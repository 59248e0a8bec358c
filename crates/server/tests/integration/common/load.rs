//! A background produce load.

use std::sync::atomic::{AtomicBool, Ordering};

use super::Cluster;

/// Stops a load on drop, even after a failed assertion.
pub struct Ending<'a>(pub &'a AtomicBool);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Produces records sequentially at the current leader. Returns the acknowledged values.
pub fn produce_until(cluster: &Cluster, topic: &str, stop: &AtomicBool) -> Vec<String> {
    let mut acknowledged = Vec::new();
    let mut client = None;
    for i in 0.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let value = i.to_string();
        client = client.or_else(|| cluster.leader_client(topic));
        match client.as_mut().map(|client| client.produce(topic, &value)) {
            Some(Ok(produced)) if produced.error_code == 0 => acknowledged.push(value),
            // Leadership moves.
            _ => client = None,
        }
    }
    acknowledged
}
