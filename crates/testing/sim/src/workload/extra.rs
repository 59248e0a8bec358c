//! Helpers for the workloads of which a seed has only one.

use std::time::Duration;

use duolog_record::Record;
use tokio::time::{Instant, sleep};

use super::{Clients, RECOVERY};
use crate::cluster::PAUSE;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Reads a partition from its start.
pub struct Tail {
    topic: &'static str,
    partition: i32,
    node: usize,
    offset: i64,
}

impl Tail {
    pub fn new(topic: &'static str, partition: i32) -> Self {
        Self { topic, partition, node: 0, offset: 0 }
    }

    /// The next records. `None` once the workload has ended.
    pub async fn next(&mut self, clients: &Clients) -> Option<Vec<Record>> {
        while clients.has_extra_clients.get() {
            if let Ok(read) = clients.cluster.read_topic(self.node, self.topic, self.partition, self.offset).await {
                self.offset += read.records.len() as i64;
                return Some(read.records.into_iter().map(|(record, _)| record).collect());
            }
            self.node = clients.cluster.after(self.node);
            sleep(PAUSE).await;
        }
        None
    }
}

/// Returns whether the condition became true within [`RECOVERY`].
pub async fn eventually(mut condition: impl AsyncFnMut() -> bool) -> bool {
    let end = Instant::now() + RECOVERY;
    while Instant::now() < end {
        if condition().await {
            return true;
        }
        sleep(POLL_INTERVAL).await;
    }
    false
}

pub fn header(record: &Record, key: &str) -> Option<String> {
    let value = record.headers.iter().find(|header| header.key == key)?.value.as_deref()?;
    String::from_utf8(value.to_vec()).ok()
}
