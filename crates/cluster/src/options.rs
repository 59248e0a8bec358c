//! What a node starts with, and why a start fails.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use duolog_bucket::Bucket;
use duolog_commit_log::{Disk, LogOptions};
use duolog_node::identity::IdentityError;
use duolog_raft::group::RaftGroup;
use duolog_raft::storage::cleaning::CleanerOptions;
use duolog_raft::storage::log_store::AppendListener;
use duolog_raft::storage::scrub::ScrubOptions;
use duolog_raft::storage::state_dir::StateFactory;
use duolog_raft::transport::tls::NodeTls;
use duolog_raft::types::raft_times::RaftTimes;
use duolog_raft::types::type_config::Member;
use duolog_types::{BrokerGroupId, Endpoint, NodeId};

/// A configured node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeAddress {
    /// Its id.
    pub id: NodeId,
    /// Host for inter-node RPCs.
    pub host: String,
    /// Port for inter-node RPCs.
    pub grpc_port: u16,
    /// The addresses of its client listeners. Those of another node matter only until it announces its own.
    pub endpoints: Vec<Endpoint>,
}

impl NodeAddress {
    /// The node as a member, with the incarnation of its data directory. Only the node itself knows its rack.
    pub(crate) fn member(&self, incarnation: String) -> Member {
        Member {
            host: self.host.clone(),
            grpc_port: self.grpc_port,
            endpoints: self.endpoints.clone(),
            incarnation,
            rack: None,
        }
    }
}

/// The options with which a node starts.
pub struct ClusterOptions {
    /// Name of the cluster.
    pub cluster_name: String,
    /// This node.
    pub node_id: NodeId,
    /// Its data directory.
    pub data_dir: PathBuf,
    /// The number of broker groups of a new cluster, the system group included.
    pub broker_groups: u32,
    /// Whether its data groups are multiplied on large machines. The founders do not compare their cores.
    pub scales_broker_groups: bool,
    /// The replication factor of a new cluster.
    pub replication_factor: u32,
    /// This node's rack.
    pub rack: Option<String>,
    /// The hosts and inter-node ports of members. A node that has any never founds a cluster.
    pub join: Vec<(String, u16)>,
    /// Whether this node admits new nodes without an operator's command.
    pub auto_join: bool,
    /// Where the boot id is read.
    pub boot_id_path: PathBuf,
    /// Listen address for inter-node RPCs.
    pub grpc_listen: SocketAddr,
    /// Mutual TLS for inter-node RPCs. Without it, anyone who reaches the port can act as a node.
    pub tls: Option<NodeTls>,
    /// The bucket for backups and tiered storage.
    pub bucket: Option<Bucket>,
    /// The cluster id from [`crate::backup::plan_restore`]. An empty node downloads its replicas, once, and never founds a cluster.
    pub restore: Option<String>,
    /// All configured nodes, this one included.
    pub nodes: Vec<NodeAddress>,
    /// The commit logs' options. The node's replicas share [`LogOptions::tail_cache_bytes`] equally.
    pub log: LogOptions,
    /// The advertised endpoints whose listener has another port, and which therefore need a port mapping.
    pub mapped_endpoints: Vec<Endpoint>,
    /// The file layer.
    pub disk: Arc<dyn Disk>,
    /// The node is read-only while the data directory's disk has fewer free bytes.
    pub disk_free_bytes_min: u64,
    /// Scrubber options.
    pub scrub: ScrubOptions,
    /// Log cleaner options.
    pub cleaner: CleanerOptions,
    /// Raft timeouts.
    pub times: RaftTimes,
    /// Test only: do not send *received* marks.
    pub drop_received_marks: bool,
    /// Test only: the most shards. `None` means half of the cores.
    pub shards_max: Option<usize>,
    /// Test only: the bytes in 250 ms at which a lane leaves its shard. `None` means 4 MiB.
    pub busy_lane_bytes: Option<usize>,
}

impl ClusterOptions {
    /// The broker groups of a cluster whose first leader is this node. The nodes of one host share its cores.
    #[must_use]
    pub fn founding_groups(&self, cores: usize) -> u32 {
        /// A busy group's shard, log and clients take over two cores, and the default is three data groups.
        const CORES_PER_STEP: usize = 8;
        let host = self.nodes.iter().find(|node| node.id == self.node_id).map(|node| &node.host);
        let sharers = self.nodes.iter().filter(|node| Some(&node.host) == host).count().max(1);
        let factor = if self.scales_broker_groups { (cores / sharers / CORES_PER_STEP).clamp(1, 4) } else { 1 };
        1 + (self.broker_groups - 1) * factor as u32
    }

    /// The directory of this node's replica of a broker group.
    pub(crate) fn group_dir(&self, id: BrokerGroupId) -> PathBuf {
        self.data_dir.join("groups").join(id.to_string())
    }
}

/// A startup failure.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Another process uses the data directory.
    #[error("{0} is in use by another process; stop it first, or choose another data_dir")]
    InUse(PathBuf),
    /// The data directory belongs to another node or cluster, or cannot be used.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// This node is not in its own list of nodes.
    #[error("node {0} is not in the list of [[nodes]]")]
    NotListed(NodeId),
    /// A replica's log or the list of replicas is missing. Creating it again could make this node vote twice in a term.
    #[error(
        "{0} is missing, so this node has lost its votes. Restore it, or start with an empty data_dir: the other nodes then refill \
         this one. Without other nodes, restore a backup (duolog backup restore)"
    )]
    Missing(PathBuf),
    /// The inter-node address cannot be bound.
    #[error(
        "cannot listen on {address} (config key listen.grpc): check that the port is free and the address is local"
    )]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The cause.
        source: io::Error,
    },
    /// An I/O error in the data directory, the log or the state.
    #[error("{context}")]
    Io {
        /// The failed operation.
        context: String,
        /// The cause.
        source: io::Error,
    },
}

pub(crate) fn context(what: impl Into<String>) -> impl FnOnce(io::Error) -> StartError {
    move |source| StartError::Io { context: what.into(), source }
}

/// What the layer above contributes to one replica.
pub struct ReplicaParts {
    /// Opens its state. The replica owns the state, so the state must not own the replica.
    pub factory: Arc<dyn StateFactory>,
    /// Sees the entries that are appended to its log.
    pub append_hook: Arc<dyn AppendListener>,
    /// Gets the open replica before its Raft core runs. Drop the handle when [`RaftGroup::tasks`] end: the files of a
    /// replica are deleted only after its last handle is gone.
    pub on_open: Box<dyn FnOnce(Arc<RaftGroup>) + Send>,
}

/// Called for every attempt to open a replica. A broker group may leave the node and return.
pub type PrepareReplica = Box<dyn Fn(BrokerGroupId) -> ReplicaParts + Send + Sync>;
