//! RPC client for the members of a broker group: status queries, and proposals forwarded to the leader.

use std::time::{Duration, Instant};

use bytes::Bytes;
use duolog_node::clock::monotonic_us;
use duolog_raft::group::RaftGroup;
use duolog_raft::group::proposals::ProposeError;
use duolog_raft::transport::client;
use duolog_raft::transport::codec::{self, proto};
use duolog_raft::types::type_config::{CommandResponse, Member};
use duolog_types::{BrokerGroupId, FlushPolicy, LogIndex, NodeId, format_address};
use tonic::Request;

use crate::control::Shared;
use crate::control::membership::{decommission, rollback};

/// Timeout of a replica status query. It does not follow the Raft timeouts, because calls of one second wait for such a query.
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);

impl Shared {
    /// Queries a member's replica status.
    pub(crate) async fn query_status(
        &self,
        group: BrokerGroupId,
        node: NodeId,
        member: &Member,
    ) -> Option<proto::ReplicaStatusReply> {
        if node == self.node_id() {
            // A membership can still hold the replica of an earlier data directory.
            let is_own = member.incarnation == self.identity.get().incarnation.0;
            return self.group(group).filter(|_| is_own).map(|group| self.replica_status(&group));
        }
        let request = proto::ReplicaStatusRequest { group: group.0, with_flush: false };
        self.query_replica(request, node, member, STATUS_TIMEOUT).await
    }

    /// Whether a member may vote and can persist its vote in time.
    pub(crate) async fn flushes_in_time(&self, group: &RaftGroup, node: NodeId, member: &Member) -> bool {
        if node == self.node_id() {
            return !group.guard.is_guarded(group.id()) && group.flushes_in_time().await;
        }
        let request = proto::ReplicaStatusRequest { group: group.id().0, with_flush: true };
        let timeout = STATUS_TIMEOUT + group.flush_limit();
        self.query_replica(request, node, member, timeout)
            .await
            .is_some_and(|status| !status.flushes_slowly && !status.guarded)
    }

    async fn query_replica(
        &self,
        request: proto::ReplicaStatusRequest,
        node: NodeId,
        member: &Member,
        timeout: Duration,
    ) -> Option<proto::ReplicaStatusReply> {
        let mut client = self.dialer.connect(node, member);
        let mut request = Request::new(request);
        self.identity.sign(&mut request, node, &member.incarnation);
        let sent_at_us = monotonic_us();
        let status = client::within(timeout, request, |request| client.replica_status(request)).await.ok()?;
        if let Some(clocks) = status.clocks {
            self.clock.observe(node, sent_at_us, codec::clocks_from_wire(clocks));
        }
        Some(status)
    }

    /// Queries a node's identity and announces this node.
    ///
    /// # Errors
    /// The node is unreachable.
    pub(crate) async fn probe(&self, host: &str, grpc_port: u16) -> Result<proto::ProbeReply, String> {
        let address = (host.to_owned(), grpc_port);
        let reply = client::probe(self.dialer.connect_to(address.clone()), self.probe_request(None)).await;
        if reply.is_err()
            && let Some(reason) = self.dialer.tls_mismatch(host, grpc_port).await
        {
            if self.peers.tls_mismatches.lock().insert(address, reason.clone()).is_none() {
                tracing::warn!(reason, "TLS mismatch with another node");
            }
            return Err(reason);
        }
        self.peers.tls_mismatches.lock().remove(&address);
        let address = format_address(host, grpc_port);
        let reply = reply.map_err(|status| format!("{address} is unreachable: {}", status.message()))?;
        if self.is_fenced(&reply.incarnation) {
            return Err(format!("{address} has a data directory that was declared lost"));
        }
        decommission::stop_if_departed(self, &reply);
        if self.identity.get().cluster_id.as_ref() == Some(&reply.cluster_id) {
            self.accept_level(codec::level_from_wire(reply.stored_level))?;
        }
        if let (Some(peer), Some(directories)) = (&reply.own, &reply.directories) {
            rollback::compare(self, peer, directories);
        }
        if self.identity.get().cluster_id.is_none_or(|id| id == reply.cluster_id) {
            self.peers.probe_replies.lock().insert(NodeId(reply.node_id), (reply.clone(), tokio::time::Instant::now()));
        }
        self.dialer.learn_from(&self.identity.get(), &reply, self.known_member(NodeId(reply.node_id)).as_ref()).await;
        Ok(reply)
    }

    pub(crate) async fn propose(
        &self,
        group_id: BrokerGroupId,
        command: Bytes,
        flush: FlushPolicy,
        deadline: Instant,
    ) -> Result<(LogIndex, CommandResponse), ProposeError> {
        let mut routes = self.watch_routes();
        // Retries are safe, even after an append in a term that has ended: every command is idempotent or returns the
        // existing result. A retry may undo an opposite change made between the attempts, as if it had been ordered
        // after that change.
        loop {
            routes.mark_unchanged();
            let attempt = async {
                let no_leader = || ProposeError::NotLeader { leader: None };
                let leader = self.leader_of(group_id).1.ok_or_else(no_leader)?;
                if leader != self.node_id() {
                    return self.propose_at(group_id, leader, command.clone(), flush).await;
                }
                let group = self.group(group_id).ok_or_else(no_leader)?;
                group.propose_command(command.clone(), flush).await.map_err(|_| no_leader())
            };
            match tokio::time::timeout_at(deadline.into(), attempt).await {
                Ok(Err(ProposeError::NotLeader { .. })) => {}
                Ok(result) => return result,
                Err(_) => return Err(ProposeError::Unknown("timed out waiting for a response".to_owned())),
            }
            if Instant::now() >= deadline {
                return Err(ProposeError::Unknown("timed out waiting for a leader".to_owned()));
            }
            if self.system().leadership().has_changed().is_err() {
                return Err(ProposeError::Unknown("this node is shutting down".to_owned()));
            }
            // Wait for another leader, or for this one's first quorum.
            let _ = tokio::time::timeout(Duration::from_millis(20), routes.changed()).await;
        }
    }

    /// The leader of a broker group as a member. A local replica of that group knows it even if the catalog lags.
    pub(crate) fn leader_member(&self, group: BrokerGroupId, leader: NodeId) -> Option<Member> {
        let of_replica = || Some(self.group(group)?.members().into_iter().find(|view| view.node_id == leader)?.member);
        self.known_member(leader).or_else(of_replica)
    }

    async fn propose_at(
        &self,
        group: BrokerGroupId,
        leader: NodeId,
        command: Bytes,
        flush: FlushPolicy,
    ) -> Result<(LogIndex, CommandResponse), ProposeError> {
        let not_leader = || ProposeError::NotLeader { leader: None };
        let member = self.leader_member(group, leader).ok_or_else(not_leader)?;
        let mut client = self.dialer.connect(leader, &member);
        let message = proto::ProposeRequest { group: group.0, command, flush: codec::flush_to_wire(flush) };
        let mut request = Request::new(message);
        self.identity.sign(&mut request, leader, &member.incarnation);
        match client.propose(request).await {
            Ok(reply) => {
                let reply = reply.into_inner();
                match reply.kind {
                    Some(proto::propose_reply::Kind::Response(json)) => {
                        serde_json::from_slice(&json).map(|response| (LogIndex(reply.index), response)).map_err(
                            |error| ProposeError::Unknown(format!("invalid response from node {leader}: {error}")),
                        )
                    }
                    Some(proto::propose_reply::Kind::NotLeader(_)) | None => Err(not_leader()),
                }
            }
            // tonic reports a connection that breaks mid-request as `Unknown` or `Cancelled`. A deposed leader also
            // returns `Unknown`.
            Err(status) => match status.code() {
                tonic::Code::Unavailable | tonic::Code::Unknown | tonic::Code::Cancelled => Err(not_leader()),
                // The replica has moved away, or the node has another data directory.
                tonic::Code::NotFound | tonic::Code::FailedPrecondition => Err(not_leader()),
                _ => Err(ProposeError::Unknown(status.message().to_owned())),
            },
        }
    }
}
