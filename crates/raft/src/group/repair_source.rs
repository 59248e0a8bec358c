//! Client for copying corrupt or missing data from other replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use duolog_node::identity::Identity;
use duolog_types::{BatchLocation, BrokerGroupId, LogIndex, NodeId};
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::{BoxStream, FuturesUnordered};
use tokio::time::Instant;
use tonic::{Request, Status};

use crate::group::RaftGroup;
use crate::group::open::GroupOptions;
use crate::storage::copy::BatchPeers;
use crate::transport::client::{self, Client};
use crate::transport::codec::{location_to_wire, member_from_wire, proto};
use crate::transport::dialer::Dialer;
use crate::types::type_config::Member;
use crate::types::watermarks::Mark;

/// Request timeout. It allows for large entries.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause after a round in which no node could help.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between warnings while waiting for a source.
const WARN_INTERVAL: Duration = Duration::from_secs(10);

/// A node that has a replica of a broker group.
pub(crate) struct Peer<'a> {
    pub(crate) client: Client,
    group: BrokerGroupId,
    identity: &'a Arc<Identity>,
    node: NodeId,
    member: &'a Member,
}

impl<'a> Peer<'a> {
    /// Creates a lazily connected client.
    pub(crate) fn new(
        dialer: &Dialer,
        identity: &'a Arc<Identity>,
        group: BrokerGroupId,
        node: NodeId,
        member: &'a Member,
    ) -> Self {
        Self { client: dialer.connect(node, member), group, identity, node, member }
    }

    /// Builds a request with the identity metadata.
    pub(crate) fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        self.identity.sign(&mut request, self.node, &self.member.incarnation);
        request
    }

    fn timed<T>(&self, message: T) -> Request<T> {
        let mut request = self.request(message);
        request.set_timeout(REQUEST_TIMEOUT);
        request
    }

    /// The peer's last applied entry.
    ///
    /// # Errors
    /// The peer is unreachable.
    pub(crate) async fn applied(&mut self) -> Result<Option<Mark>, Status> {
        Ok(self.status().await?.applied.map(|id| Mark { term: id.term, index: id.index }))
    }

    async fn status(&mut self) -> Result<proto::ReplicaStatusReply, Status> {
        let request = self.timed(proto::ReplicaStatusRequest { group: self.group.0, with_flush: false });
        Ok(self.client.replica_status(request).await?.into_inner())
    }

    /// Reads an applied entry from the peer. The reply says whether an absent entry was deleted.
    ///
    /// # Errors
    /// The peer is unreachable.
    pub(crate) async fn entry(&mut self, index: u64) -> Result<proto::ReadEntryReply, Status> {
        let request = self.timed(proto::ReadEntryRequest { group: self.group.0, index });
        Ok(self.client.read_entry(request).await?.into_inner())
    }
}

/// The other replicas of a broker group: its members, or the configured nodes while the group is being opened.
pub(crate) struct Peers {
    id: BrokerGroupId,
    node_id: NodeId,
    identity: Arc<Identity>,
    dialer: Arc<Dialer>,
    configured: Vec<(NodeId, Member)>,
    pub(crate) group: OnceLock<Weak<RaftGroup>>,
}

impl Peers {
    pub(crate) fn new(options: &GroupOptions) -> Self {
        let GroupOptions { id, node_id, identity, dialer, nodes, .. } = options;
        let identity = identity.clone();
        let dialer = dialer.clone();
        let configured = nodes.clone();
        Self { id: *id, node_id: *node_id, identity, dialer, configured, group: OnceLock::new() }
    }

    /// The local replica, once it is open.
    pub(crate) fn local(&self) -> Option<Arc<RaftGroup>> {
        self.group.get()?.upgrade()
    }

    fn others(&self) -> impl Iterator<Item = (NodeId, Member)> {
        let members = match self.local() {
            Some(group) => group.members().into_iter().map(|view| (view.node_id, view.member)).collect(),
            None => self.configured.clone(),
        };
        members.into_iter().filter(|(node, _)| *node != self.node_id)
    }

    fn connect<'a>(&'a self, node: NodeId, member: &'a Member) -> Peer<'a> {
        Peer::new(&self.dialer, &self.identity, self.id, node, member)
    }

    /// Requests an applied entry from all peers at once, so that an unreachable one delays nobody. Yields the responses.
    pub(crate) fn entry(&self, index: LogIndex) -> BoxStream<'_, (NodeId, proto::ReadEntryReply)> {
        let read = |(node, member)| async move { Some((node, self.connect(node, &member).entry(index.0).await.ok()?)) };
        self.others().map(read).collect::<FuturesUnordered<_>>().filter_map(std::future::ready).boxed()
    }

    /// The index below which `leader` allows this node to purge.
    ///
    /// # Errors
    /// The node is unreachable or does not lead.
    pub(crate) async fn purge_limit(&self, leader: NodeId) -> Result<LogIndex, String> {
        let unknown = || "the leader of the broker group does not respond".to_owned();
        let (_, member) = self.others().find(|(node, _)| *node == leader).ok_or_else(unknown)?;
        let status = self.connect(leader, &member).status().await.map_err(|_| unknown())?;
        let has_room =
            self.local().is_some_and(|group| group.maintenance.cleaner.disk_monitor.has_room_for_receivers());
        let limit = if has_room { status.purge_limit } else { status.purge_limit_without_room.or(status.purge_limit) };
        limit.map(LogIndex).ok_or_else(unknown)
    }
}

impl BatchPeers for Peers {
    fn fetch(&self, locations: Vec<BatchLocation>) -> BoxStream<'_, Vec<Option<Bytes>>> {
        let message =
            proto::ReadBatchesRequest { group: self.id.0, locations: locations.iter().map(location_to_wire).collect() };
        let read = |(node, member)| {
            let message = message.clone();
            async move {
                let mut peer = self.connect(node, &member);
                let request = peer.timed(message);
                let batches = peer.client.read_batches(request).await.ok()?.into_inner().batches;
                Some(batches.into_iter().map(|batch| batch.data).collect::<Vec<_>>())
            }
        };
        self.others().map(read).collect::<FuturesUnordered<_>>().filter_map(std::future::ready).boxed()
    }
}

/// The nodes that a replica can copy from before its Raft core runs.
pub(crate) struct Sources<'a> {
    options: &'a GroupOptions,
    nodes: BTreeMap<NodeId, Member>,
    warned_at: Instant,
}

impl<'a> Sources<'a> {
    /// The last known members and the configured nodes, without this one.
    pub(crate) fn new(options: &'a GroupOptions) -> Self {
        let nodes = options.nodes.iter().filter(|(id, _)| *id != options.node_id).cloned().collect();
        Self { options, nodes, warned_at: Instant::now() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (NodeId, &Member)> {
        self.nodes.iter().map(|(node, member)| (*node, member))
    }

    /// Discovers new members and backs off. Called when no node could provide `what`.
    ///
    /// # Errors
    /// This node was removed from the cluster or its data directory went back in time, so no node will serve it.
    pub(crate) async fn next_round(&mut self, what: &str, last_failure: &str) -> io::Result<()> {
        let dialer = &self.options.dialer;
        let known = self.nodes.iter().map(|(node, member)| dialer.address(*node, member));
        // The members may have moved to the addresses in the config.
        let addresses: BTreeSet<_> = known.chain(dialer.configured.iter().cloned()).collect();
        let replies =
            join_all(addresses.into_iter().map(|address| client::probe(dialer.open(address), Default::default())))
                .await;
        for reply in replies.into_iter().flatten().filter(|reply| !self.options.identity.is_fenced(&reply.incarnation))
        {
            let own = self.options.identity.get();
            if let Some(reason) = client::removal(&own, &reply) {
                return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
            }
            if reply.superseded.contains(&own.incarnation.0)
                || reply.directories.as_ref().is_some_and(|directories| client::remembers_more(&own, directories))
            {
                let error = self.options.identity.mark_rolled_back(NodeId(reply.node_id));
                return Err(io::Error::new(io::ErrorKind::InvalidData, error));
            }
            dialer.learn_from(&own, &reply, self.nodes.get(&NodeId(reply.node_id))).await;
            // A node that joined after the config was written may be the only one that can help.
            let members = reply.members.iter().filter(|member| member.node_id != own.node_id.0);
            for member in members.filter(|_| own.cluster_id.as_ref() == Some(&reply.cluster_id)) {
                let known = self.nodes.entry(NodeId(member.node_id)).or_insert_with(|| member_from_wire(member));
                if [&reply.superseded, &reply.removed, &reply.lost].iter().any(|list| list.contains(&known.incarnation))
                {
                    *known = member_from_wire(member);
                }
            }
        }
        if self.warned_at.elapsed() >= WARN_INTERVAL {
            self.warned_at = Instant::now();
            tracing::warn!(
                broker_group = %self.options.id, last_failure,
                "waiting for a node that can provide {what}. If no such node remains, restore a backup (duolog backup restore)"
            );
        }
        tokio::time::sleep(ROUND_INTERVAL).await;
        Ok(())
    }
}
