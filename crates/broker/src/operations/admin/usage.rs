//! The heaviest clients and the memory pools of all nodes.
//!
//! Each node compares two samples of its connections. A connection that closes between them is not counted.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use duolog_cluster::{Call, CallOptions, CallResult};
use duolog_resources::{ClientUsage, PoolKind, PoolUsage};
use duolog_types::{NodeId, Protocol};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::Admin;
use crate::operations::Operations;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// The figure that ranks the clients.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub enum Order {
    /// Reserved bytes in all pools.
    Memory,
    /// Bytes per second in both directions.
    Traffic,
    /// Requests per second.
    Requests,
    /// Open connections.
    Connections,
}

/// What the connections of one client have in common.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClientKey {
    /// The node that serves them. Limits apply per node.
    pub node: NodeId,
    /// The name of the principal.
    pub user: String,
    /// The IP address.
    pub host: String,
    /// The protocol.
    pub protocol: Protocol,
    /// Empty if the client has named none.
    pub client_id: String,
}

/// What a client uses of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Load {
    /// Its connections, and its requests that other nodes have forwarded.
    pub connections: u64,
    /// By the name of the pool. Unused pools are absent.
    pub reserved_bytes: BTreeMap<String, u64>,
    /// The rate of its requests.
    pub requests_per_second: u64,
    /// The traffic from the client.
    pub received_bytes_per_second: u64,
    /// The traffic to the client.
    pub sent_bytes_per_second: u64,
    /// The requests that lacked memory, since its connections opened.
    pub shortages: u64,
}

/// A memory pool of a node.
#[derive(Debug, Serialize, Deserialize)]
pub struct Pool {
    /// Its node.
    pub node: NodeId,
    /// See [`PoolKind::name`].
    pub name: String,
    /// Its size.
    pub limit_bytes: u64,
    /// The sum of its reservations.
    pub reserved_bytes: u64,
    /// The requests that wait for it now.
    pub waiting: u64,
    /// The requests that lacked memory, since the node started.
    pub shortages: u64,
}

/// The clients and the pools of one node or of all.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Usage {
    /// The heaviest first.
    pub clients: Vec<(ClientKey, Load)>,
    /// Whether there are more clients.
    pub is_truncated: bool,
    /// Ordered by node.
    pub pools: Vec<Pool>,
}

/// Measures the clients for one second.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct MeasureUsage {
    /// What ranks them.
    pub order: Order,
    /// The most clients in the result.
    pub limit: usize,
}

impl MeasureUsage {
    /// The usage of all nodes, and a warning for each that did not respond.
    pub async fn on_all_nodes(self, operations: &Operations) -> (Usage, Vec<String>) {
        let gathered = operations.calls().call_all(self).await;
        let mut all = Usage::default();
        for usage in gathered.responses.into_values() {
            all.clients.extend(usage.clients);
            all.is_truncated |= usage.is_truncated;
            all.pools.extend(usage.pools);
        }
        (self.keep_heaviest(all), gathered.warnings)
    }

    fn keep_heaviest(self, mut usage: Usage) -> Usage {
        let orders = [self.order, Order::Memory, Order::Traffic, Order::Connections];
        usage.clients.sort_by_cached_key(|(_, load)| Reverse(orders.map(|order| load.figure(order))));
        usage.is_truncated |= usage.clients.len() > self.limit;
        usage.clients.truncate(self.limit);
        usage
    }
}

impl Call for MeasureUsage {
    const NAME: &'static str = "admin.measure_usage";
    type Service = Admin;
    type Response = Usage;

    fn options(&self) -> CallOptions {
        CallOptions::idempotent(SAMPLE_INTERVAL + Duration::from_secs(2))
    }

    async fn serve(self, Admin(operations): &Admin) -> CallResult<Self> {
        let node = operations.node_id();
        let resources = operations.resources();
        let first = resources.clients();
        let started_at = Instant::now();
        sleep(SAMPLE_INTERVAL).await;
        let clients = loads(node, &first, resources.clients(), started_at.elapsed());
        let pools = PoolKind::ALL.map(|kind| {
            let PoolUsage { limit_bytes, reserved_bytes, waiting, shortages } = resources.usage(kind);
            let [limit_bytes, reserved_bytes, waiting] = [limit_bytes, reserved_bytes, waiting].map(|n| n as u64);
            Pool { node, name: kind.name().to_owned(), limit_bytes, reserved_bytes, waiting, shortages }
        });
        Ok(self.keep_heaviest(Usage { clients, is_truncated: false, pools: pools.into() }))
    }
}

impl Load {
    fn figure(&self, order: Order) -> u64 {
        match order {
            Order::Memory => self.reserved_bytes.values().sum(),
            Order::Traffic => self.received_bytes_per_second + self.sent_bytes_per_second,
            Order::Requests => self.requests_per_second,
            Order::Connections => self.connections,
        }
    }
}

/// Sums the connections of the second sample by client.
fn loads(node: NodeId, first: &[ClientUsage], second: Vec<ClientUsage>, elapsed: Duration) -> Vec<(ClientKey, Load)> {
    let first: BTreeMap<u64, &ClientUsage> = first.iter().map(|connection| (connection.id, connection)).collect();
    let mut loads: BTreeMap<ClientKey, Load> = BTreeMap::new();
    for connection in second {
        let rate = |counter: fn(&ClientUsage) -> u64| {
            let increase = counter(&connection) - first.get(&connection.id).copied().map_or(0, counter);
            (increase as f64 / elapsed.as_secs_f64()).round() as u64
        };
        let key = ClientKey {
            node,
            user: connection.session.principal.name().to_owned(),
            host: connection.session.host.to_string(),
            protocol: connection.protocol,
            client_id: connection.client_id.clone(),
        };
        let load = loads.entry(key).or_default();
        load.connections += 1;
        load.requests_per_second += rate(|sample| sample.requests);
        load.received_bytes_per_second += rate(|sample| sample.received_bytes);
        load.sent_bytes_per_second += rate(|sample| sample.sent_bytes);
        load.shortages += connection.shortages;
        for (pool, bytes) in PoolKind::ALL.into_iter().zip(connection.reserved_bytes).filter(|(_, bytes)| *bytes > 0) {
            *load.reserved_bytes.entry(pool.name().to_owned()).or_default() += bytes as u64;
        }
    }
    loads.into_iter().collect()
}
