//! The liveness probe. Each node asks every other node for a report twice per second.
//!
//! One response carries the node's state, its clocks and the groups that it leads. So the number of messages does not grow with
//! the number of broker groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use duolog_node::clock::monotonic_us;
use duolog_node::disk_space::DiskState;
use duolog_raft::transport::client;
use duolog_raft::transport::codec::{self, proto};
use duolog_raft::types::type_config::Member;
use duolog_types::{BrokerGroupId, NodeId};
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};
use tonic::{Code, Request};

use crate::control::Shared;
use crate::control::membership::decommission;
use crate::control::peers::partial_cut::{CutMonitor, Reach, cut_peers};

/// The interval between rounds of probes. A round lasts longer while it waits for a response.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// A node's response to a liveness probe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeReport {
    /// The incarnation of its data directory.
    pub incarnation: String,
    /// Whether an operator has drained it.
    pub is_drained: bool,
    /// Whether its shutdown has started.
    pub is_stopping: bool,
    /// Whether it is fit to lead and has no corrupt log.
    pub is_healthy: bool,
    /// The writes that its disk accepts.
    pub disk: DiskState,
    /// The size of its data directory's file system.
    pub disk_total_bytes: u64,
    /// The free space there.
    pub disk_free_bytes: u64,
    /// The [`duolog_raft::group::RaftGroup::stored_bytes`] of each open replica.
    pub replica_bytes: BTreeMap<BrokerGroupId, u64>,
    /// What each replica has appended to its log since it was opened.
    pub appended_bytes: BTreeMap<BrokerGroupId, u64>,
}

/// The results of the probes.
#[derive(Default)]
pub(crate) struct Reports {
    latest: Mutex<BTreeMap<NodeId, (NodeReport, Instant)>>,
    /// The members that did not respond in the last round. It is sent after every round.
    pub(crate) silent: watch::Sender<BTreeSet<NodeId>>,
    reach: Mutex<Reach>,
    /// When each node has last probed this one.
    pub(crate) probed_at: Mutex<BTreeMap<NodeId, Instant>>,
}

/// The result of one probe.
enum Probe {
    Responded(Reach),
    /// The network works, but the node has another identity, or does not accept this one.
    Rejected,
    Failed,
}

impl Shared {
    /// The last report of each member that has responded, this node included, and when it arrived.
    pub(crate) fn reports(&self) -> BTreeMap<NodeId, (NodeReport, Instant)> {
        self.reports.latest.lock().clone()
    }

    pub(crate) fn own_report(&self) -> proto::ReportReply {
        let disk = self.disk_space();
        let reach = self.reports.reach.lock().clone();
        let sizes = self.groups().map(|group| proto::ReplicaSize {
            group: group.id().0,
            bytes: group.stored_bytes(),
            appended_bytes: group.log().appended_bytes(),
        });
        proto::ReportReply {
            drained: self.drain.is_on(),
            stopping: self.drain.is_stopping(),
            healthy: self.fitness.is_fit() && self.groups().all(|group| group.maintenance.log_corruption().is_none()),
            disk: codec::disk_to_wire(disk.state).into(),
            disk_total_bytes: disk.usage.total_bytes,
            disk_free_bytes: disk.usage.free_bytes,
            replicas: sizes.collect(),
            leaderships: Some(self.leaderships()),
            clocks: Some(codec::clocks_to_wire(self.clock.report())),
            reached: reach.reached.iter().map(|node| node.0).collect(),
            unreached: reach.unreached.iter().map(|node| node.0).collect(),
        }
    }
}

/// Runs until shutdown.
pub(crate) async fn run(shared: Arc<Shared>) {
    let (shared, incarnation) = (&shared, shared.identity.get().incarnation.0);
    let mut tick = tokio::time::interval(PROBE_INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut cut_monitor = CutMonitor::default();
    loop {
        tick.tick().await;
        let started_at = Instant::now();
        let mut peers = shared.members();
        peers.remove(&shared.node_id());
        record(shared, shared.node_id(), incarnation.clone(), shared.own_report(), started_at);
        shared.reports.latest.lock().retain(|node, _| *node == shared.node_id() || peers.contains_key(node));
        let probes = peers.into_iter().map(|(node, member)| async move { (node, probe(shared, node, member).await) });
        let probes = join_all(probes).await;
        let silent = probes.iter().filter(|(_, probe)| !matches!(probe, Probe::Responded(_))).map(|(node, _)| *node);
        shared.routes.end_round(&shared.group_ids(), started_at);
        shared.reports.silent.send_replace(silent.collect());
        check_links(shared, &mut cut_monitor, probes);
    }
}

/// Publishes which nodes this one reaches, and compares that with what they reach.
fn check_links(shared: &Shared, monitor: &mut CutMonitor, probes: Vec<(NodeId, Probe)>) {
    let mut own = Reach::default();
    let mut reaches = BTreeMap::new();
    for (node, probe) in probes {
        match probe {
            Probe::Responded(reach) => {
                own.reached.insert(node);
                reaches.insert(node, reach);
            }
            Probe::Rejected => {}
            Probe::Failed => _ = own.unreached.insert(node),
        }
    }
    shared.reports.reach.lock().clone_from(&own);
    reaches.insert(shared.node_id(), own);
    let heard =
        shared.groups().filter(|group| group.hears_leader()).filter_map(|group| group.current_leadership().leader);
    monitor.update(&shared.fitness, cut_peers(shared.node_id(), &reaches, heard.collect()));
}

async fn probe(shared: &Arc<Shared>, node: NodeId, member: Member) -> Probe {
    // A response from before the notice must not cancel it.
    let had_announced_stop = shared.peers.stopping.lock().contains(&node);
    let mut client = shared.dialer.connect(node, &member);
    let mut request = Request::new(proto::ReportRequest {});
    shared.identity.sign(&mut request, node, &member.incarnation);
    let sent_at = Instant::now();
    let sent_at_us = monotonic_us();
    let reply =
        match client::within(shared.options.times.query_timeout(), request, |request| client.report(request)).await {
            Ok(reply) => reply,
            // The node has another data directory, which must learn of this cluster. Or it no longer accepts this node.
            Err(status) if status.code() == Code::FailedPrecondition => {
                decommission::poll(shared, shared.dialer.address(node, &member));
                return Probe::Rejected;
            }
            Err(_) => return Probe::Failed,
        };
    shared.dialer.keep_connection(node, &member);
    if let Some(clocks) = reply.clocks {
        shared.clock.observe(node, sent_at_us, codec::clocks_from_wire(clocks));
    }
    if had_announced_stop && !reply.stopping {
        shared.peers.stopping.lock().remove(&node);
    }
    let ids = |nodes: &[u64]| nodes.iter().copied().map(NodeId).collect();
    let reach = Reach { reached: ids(&reply.reached), unreached: ids(&reply.unreached) };
    // The node was down when this one joined. Without a quorum, only an announcement tells it of this node.
    if !reach.reached.contains(&shared.node_id()) && !reach.unreached.contains(&shared.node_id()) {
        decommission::poll(shared, shared.dialer.address(node, &member));
    }
    record(shared, node, member.incarnation, reply, sent_at);
    Probe::Responded(reach)
}

fn record(shared: &Shared, node: NodeId, incarnation: String, reply: proto::ReportReply, sent_at: Instant) {
    let report = NodeReport {
        incarnation,
        is_drained: reply.drained,
        is_stopping: reply.stopping,
        is_healthy: reply.healthy,
        disk: codec::disk_from_wire(reply.disk()),
        disk_total_bytes: reply.disk_total_bytes,
        disk_free_bytes: reply.disk_free_bytes,
        replica_bytes: reply.replicas.iter().map(|size| (BrokerGroupId(size.group), size.bytes)).collect(),
        appended_bytes: reply.replicas.iter().map(|size| (BrokerGroupId(size.group), size.appended_bytes)).collect(),
    };
    shared.reports.latest.lock().insert(node, (report, Instant::now()));
    shared.learn_leaders(node, reply.leaderships.unwrap_or_default(), sent_at);
}
