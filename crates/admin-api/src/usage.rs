//! The heaviest clients, and the memory pools that they share.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// Selects the heaviest clients.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ClientQuery {
    /// Default: `memory`.
    pub sort: Option<ClientOrder>,
    /// The maximum number of clients. Default: 20. At most 1,000.
    pub limit: Option<u32>,
}

/// The figure that ranks the clients. Traffic counts both directions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ClientOrder {
    #[default]
    Memory,
    Traffic,
    Requests,
    Connections,
}

/// The heaviest clients of all nodes, measured for one second.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClientList {
    pub sort: ClientOrder,
    /// The heaviest first.
    pub clients: Vec<ClientLoad>,
    /// Whether there are more clients.
    pub truncated: bool,
    /// Ordered by node.
    pub pools: Vec<MemoryPool>,
    /// Why nodes are missing.
    pub warnings: Vec<String>,
}

/// The open connections to one node that have the same user, host, protocol and client id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClientLoad {
    pub node_id: u64,
    pub user: String,
    pub host: String,
    pub protocol: ClientProtocol,
    /// Null if the client has named none.
    pub client_id: Option<String>,
    /// A request that another node has forwarded counts as one.
    pub connections: u64,
    /// By pool. Unused pools are absent.
    pub reserved_bytes: BTreeMap<String, u64>,
    pub requests_per_second: u64,
    /// From the client.
    pub received_bytes_per_second: u64,
    /// To the client.
    pub sent_bytes_per_second: u64,
    /// The requests that waited for memory or were rejected, since these connections opened.
    pub shortages: u64,
}

/// The protocol of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ClientProtocol {
    Kafka,
    Grpc,
    Remoting,
    Http,
}

/// A memory pool of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MemoryPool {
    pub node_id: u64,
    /// `requests`, `slow_requests`, `long_polls`, `responses` or `codecs`.
    pub name: String,
    pub limit_bytes: u64,
    /// It can exceed the limit, for example during a very large request.
    pub reserved_bytes: u64,
    /// The requests that wait for memory now.
    pub waiting: u64,
    /// The requests that waited for memory or were rejected, since the node started.
    pub shortages: u64,
}
