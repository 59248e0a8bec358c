//! Changes of the replicas in a cluster of test nodes.

use std::time::Instant;

use duolog_cluster::admin::{ChangeTopology, TopologyChange, TransferToPreferred};
use duolog_simulator::{pass, poll_interval};
use duolog_types::split::SplitReason;
use duolog_types::{BrokerGroupId, NodeId, TopicPartition};

use crate::{TIMEOUT, TestNode, until};

impl TestNode {
    /// Makes a change, and waits until this node has applied it. Its moves may still be in progress.
    pub fn change_topology(&self, change: TopologyChange) {
        let (started_at, mut version) = (Instant::now(), 0);
        until("the topology has changed", || {
            let call = ChangeTopology { change: change.clone(), dry_run: false };
            match self.run(self.calls().call_leader(BrokerGroupId::SYSTEM, call)) {
                Ok(report) => version = report.topology.version,
                Err(error) => assert!(started_at.elapsed() < TIMEOUT / 2, "{error}"),
            }
            version > 0
        });
        until("the node has the topology", || self.replication().topology().version >= version);
    }

    /// Moves partitions to a new child of their broker group, and waits until this node knows its leader and the end of the split.
    pub fn split(&self, parent: BrokerGroupId, mut partitions: Vec<TopicPartition>) -> BrokerGroupId {
        partitions.sort();
        let child = self
            .run(self.replication().begin_split(parent, partitions, SplitReason::Manual, None))
            .expect("the split begins");
        until("the split has ended", || {
            self.replication().topology().groups.get(&child).is_some_and(|placement| placement.founders.is_empty())
                && self.metadata().data_groups().is_ok_and(|groups| groups.contains(&child))
                && self.metadata().group_leader(child).is_some()
        });
        child
    }
}

/// Moves a broker group to these nodes, and waits as [`wait_for_rest`]. The first one leads it.
pub fn move_group(nodes: &[TestNode], group: u32, to: &[u64]) {
    let to = to.iter().copied().map(NodeId).collect();
    nodes[0].change_topology(TopologyChange::Move { group: BrokerGroupId(group), nodes: to });
    wait_for_rest(nodes);
}

/// Waits until no move is in progress, the removed replicas are gone, and the preferred leaders serve.
pub fn wait_for_rest(nodes: &[TestNode]) {
    let first = &nodes[0];
    until("the replicas are in place", || {
        let topology = first.replication().topology();
        let is_in_place = |node: &TestNode| {
            let placed =
                topology.groups.keys().copied().filter(|id| topology.replica_on(*id, node.node_id()).is_some());
            node.replication().topology() == topology
                && node.replication().groups().map(|group| group.id()).eq(placed)
                && node.metadata().data_groups() == Ok(topology.data_groups().collect())
        };
        topology.groups.values().all(|placement| placement.moving.is_none()) && nodes.iter().all(is_in_place)
    });
    for (&group, placement) in &first.replication().topology().groups {
        let preferred = Some(placement.replicas[0].node());
        let started_at = Instant::now();
        let leaders = || nodes.iter().map(|node| node.metadata().group_leader(group)).collect::<Vec<_>>();
        while leaders().iter().any(|leader| *leader != preferred) {
            let transfer = first.run(first.calls().call_leader_once(group, TransferToPreferred(group)));
            assert!(
                started_at.elapsed() < TIMEOUT,
                "broker group {group} has the leaders {:?}: {transfer:?}",
                leaders()
            );
            pass(poll_interval(started_at));
        }
    }
    nodes.iter().for_each(TestNode::wait_until_serving);
}
