//! The quorums that this node has lost, and what its clients are told.
//!
//! A node cannot tell a cut from the death of the other nodes. It assumes a cut, because only then can its clients be served.

use duolog_cluster::CallError;
use duolog_node::fitness::UnfitReason;
use duolog_types::{BrokerGroupId, NodeId};

use crate::error::{BrokerError, ItemResult};
use crate::metadata::cache::MetadataCache;

impl MetadataCache {
    /// Checks that a request for a broker group is worth holding or forwarding. It passes during an election.
    ///
    /// # Errors
    /// [`CallError::NoQuorum`].
    pub fn check_quorum(&self, group: BrokerGroupId) -> ItemResult<()> {
        if self.replicas.cluster.has_lost_quorum(group) { Err(CallError::NoQuorum(group).into()) } else { Ok(()) }
    }

    /// Runs a request to the catalog. If the quorum is lost meanwhile, it fails as after its timeout, and may still take effect.
    pub(crate) async fn with_catalog_quorum<T>(&self, request: impl Future<Output = ItemResult<T>>) -> ItemResult<T> {
        self.check_quorum(BrokerGroupId::SYSTEM)?;
        let cluster = &self.replicas.cluster;
        let mut rounds = cluster.watch_silent();
        let lost = async { while !cluster.has_lost_quorum(BrokerGroupId::SYSTEM) && rounds.changed().await.is_ok() {} };
        tokio::select! {
            biased;
            () = lost => Err(BrokerError::RequestTimedOut(CallError::NoQuorum(BrokerGroupId::SYSTEM).to_string())),
            result = request => result,
        }
    }

    /// Whether this node has lost a quorum, and reaches no majority of the nodes. Other nodes may know more leaders.
    pub fn is_cut_off(&self) -> bool {
        let cluster = &self.replicas.cluster;
        cluster.group_ids().into_iter().any(|group| cluster.has_lost_quorum(group)) && !self.reaches_majority()
    }

    /// Whether this node may miss changes that other nodes know: it is cut off, or its disk hangs.
    pub fn is_stale(&self) -> bool {
        self.is_cut_off() || self.replicas.cluster.fitness().has(UnfitReason::Flush)
    }

    /// Whether this node has lost the quorums of all broker groups.
    pub fn is_isolated(&self) -> bool {
        let cluster = &self.replicas.cluster;
        cluster.group_ids().into_iter().all(|group| cluster.has_lost_quorum(group))
    }

    /// The voters of a broker group beyond a cut, its last known leader first. Empty unless this node is cut off from that group.
    pub fn voters_beyond_cut(&self, group: BrokerGroupId) -> Vec<NodeId> {
        if !self.replicas.cluster.has_lost_quorum(group) || self.reaches_majority() {
            return Vec::new();
        }
        let mut route = self.replicas.cluster.route(group);
        route.replicas.retain(|node| !self.is_alive(*node));
        route.replicas.sort_by_key(|node| Some(*node) != route.leader);
        route.replicas
    }

    fn reaches_majority(&self) -> bool {
        let members = self.replicas.cluster.calls().members();
        2 * members.iter().filter(|node| self.is_alive(**node)).count() > members.len()
    }
}
