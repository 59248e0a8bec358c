//! The Kafka client of the workloads.
//!
//! A client that needs order or a session has its own [`Connection`]. Any other request borrows an idle one. Most clients keep their node
//! until it fails, and then try the next. So their routes are often stale.

mod connection;
mod failure;
mod fetch;
mod metadata;
mod offsets;
pub mod produce;
mod shares;
mod transactions;

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::protocol::{Request, StrBytes};
use tokio::time::{Instant, sleep};

use super::links::Reader;
use super::{PAUSE, SimCluster};
pub use connection::Connection;
pub use failure::{Failure, check};
pub use fetch::{Fetched, Read, fetch_partition, fetch_request, records_of, split_batches};
pub use metadata::LedPartition;
pub use transactions::TransactionalProducer;

/// A request is not retried after this time.
const GIVE_UP: Duration = Duration::from_secs(5);

/// The connections without a request, by node id.
pub type IdleConnections = BTreeMap<u32, Vec<Connection>>;

impl SimCluster {
    pub fn connect(&self, node: usize, reader: Reader) -> Connection {
        Connection::open(self.links.network(reader), self.nodes[node].id)
    }

    /// Sends one request to one node.
    pub async fn call<R: Request>(&self, node: usize, version: i16, request: &R) -> Result<R::Response, Failure> {
        let id = self.nodes[node].id;
        let idle = std::iter::from_fn(|| self.idle.lock().get_mut(&id)?.pop()).find(|idle| !idle.is_closed());
        let connection = idle.unwrap_or_else(|| self.connect(node, Reader::MayStop));
        let response = connection.call(version, request).await;
        match response {
            Ok(_) => self.idle.lock().entry(id).or_default().push(connection),
            // The others may be dead too.
            Err(_) => drop(self.idle.lock().remove(&id)),
        }
        response
    }

    /// Makes attempts at one node after another, until one has a final result or the time is up.
    pub async fn retry_request<T>(
        &self,
        node: &mut usize,
        attempt: impl AsyncFn(usize) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let end = Instant::now() + GIVE_UP;
        loop {
            let result = attempt(*node).await;
            match &result {
                Ok(_) | Err(Failure::Final(_) | Failure::OutOfRange { .. }) => return result,
                Err(Failure::Busy) => {}
                Err(Failure::Rejected | Failure::Unknown(_)) => *node = self.after(*node),
            }
            if Instant::now() >= end {
                return result;
            }
            sleep(PAUSE).await;
        }
    }
}

/// Converts a string to one of the protocol's string types.
pub fn text<T: From<StrBytes>>(string: &str) -> T {
    StrBytes::from_string(string.to_owned()).into()
}
