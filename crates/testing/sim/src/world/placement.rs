//! Observes the nodes during a run, and checks the placement of the replicas at its end.

use std::collections::BTreeSet;
use std::time::Duration;

use super::World;
use crate::node::{MembershipStatus, node_id};
use crate::observer::{describe, describe_membership, voter_sets};

/// The time for which the traffic of an idle cluster is measured.
const TRAFFIC_TIME: Duration = Duration::from_secs(10);
/// The time for removed nodes to exit, and for removed replicas to be deleted.
const CLEANUP_LIMIT: Duration = Duration::from_secs(30);

impl World {
    /// Shows each running node to the observer. The topics take turns.
    pub(super) fn observe(&mut self, turn: u64) {
        let cluster = &self.clients.cluster;
        let topic = &cluster.topics[turn as usize % cluster.topics.len()].name;
        let rolled_back = self.lost_disk.as_ref().and_then(|lost| lost.rolled_back.as_ref());
        for node in cluster.nodes.iter() {
            // A paused node answers no client. An older disk has deleted replicas until its node notices that.
            if !self.reach.is_up(node.id) || rolled_back.is_some() && node.incarnation().as_ref() == rolled_back {
                continue;
            }
            node.inspect(|broker| {
                self.observer.observe(node.id, broker, topic);
                let replicas = broker.replication().groups().filter(|replica| !replica.id().is_system());
                self.reach.set_configurations(node.id, replicas.flat_map(|replica| voter_sets(&replica)).collect());
            });
        }
    }

    /// The number of moves that have started.
    pub(super) fn move_count(&self) -> u64 {
        self.observer.topology.groups.values().map(|placement| placement.epoch).sum()
    }

    /// Checks that the nodes, their replicas and the Raft memberships become what the topology says.
    pub(super) fn check_placement(&mut self) -> duolog_simulator::Result {
        let end = self.sim.elapsed() + CLEANUP_LIMIT;
        while let Some(problem) = self.misplacement() {
            if self.sim.elapsed() >= end {
                return Err(problem.into());
            }
            self.for_time(Duration::from_millis(200))?;
        }
        Ok(())
    }

    fn misplacement(&self) -> Option<String> {
        let (topology, nodes, staying) = (&self.observer.topology, &self.clients.cluster.nodes, self.staying());
        if let Some(node) = nodes.iter().find(|node| node.membership() == MembershipStatus::Leaving) {
            return Some(format!("node {} was removed from the cluster but has not exited", node.id));
        }
        if !topology.nodes.keys().copied().eq(staying.iter().copied().map(node_id)) {
            return Some(format!("the members are {:?}, expected {staying:?}", topology.nodes.keys()));
        }
        let racks = BTreeSet::from_iter(topology.nodes.values().map(|node| &node.member.rack));
        for (group, placement) in &topology.groups {
            let expected = BTreeSet::from_iter(placement.replicas.iter().copied());
            let used = BTreeSet::from_iter(expected.iter().map(|replica| &topology.nodes[&replica.node()].member.rack));
            if placement.moving.is_some() || expected.len() != topology.replica_count() || used != racks {
                return Some(format!("broker group {group} is on {}, in the racks {used:?}", describe(placement)));
            }
            for &node in &staying {
                let replica = nodes[node as usize].replica(*group);
                let has_voters = replica.iter().all(|replica| {
                    let voters = replica.members().into_iter().filter(|member| member.voter);
                    BTreeSet::from_iter(voters.map(|member| member.replica)) == expected
                        && replica.voter_sets().len() == 1
                });
                let id = replica.map(|replica| replica.replica_id());
                if !has_voters || id != topology.replica_on(*group, node_id(node)) {
                    return Some(format!("node {node} disagrees with the placement of broker group {group}"));
                }
            }
        }
        None
    }

    /// Measures what the nodes send to each other without clients.
    pub(super) fn measure_traffic(&mut self) -> duolog_simulator::Result {
        // The sessions of the clients expire, and the leaders return to their preferred nodes.
        self.for_time(3 * TRAFFIC_TIME)?;
        self.links.take_traffic();
        self.for_time(TRAFFIC_TIME)?;
        let traffic = self.links.take_traffic();
        let seconds = TRAFFIC_TIME.as_secs();
        let (mut bytes, mut writes): (Vec<u64>, Vec<u64>) =
            traffic.values().map(|sent| (sent.bytes / seconds, sent.writes / seconds)).unzip();
        bytes.sort_unstable();
        writes.sort_unstable();
        let (median, last) = (traffic.len() / 2, traffic.len() - 1);
        self.faults.extend([
            ("control traffic: bytes per second of the median node", bytes[median]),
            ("control traffic: bytes per second of the busiest node", bytes[last]),
            ("control traffic: writes per second of the median node", writes[median]),
            ("control traffic: writes per second of the busiest node", writes[last]),
        ]);
        Ok(())
    }

    /// The placements and the state of each replica, for the report of a failure.
    pub(super) fn describe_cluster(&self) -> Vec<String> {
        let groups = self.observer.topology.groups.iter();
        let mut lines: Vec<String> = groups
            .map(|(group, placement)| format!("end: broker group {group} is on {}", describe(placement)))
            .collect();
        for node in self.clients.cluster.nodes.iter().filter(|node| node.is_present()) {
            let state = node.inspect(|broker| {
                let (version, guarded) = (broker.replication().topology().version, broker.is_guarded());
                format!("topology {version}, guarded: {guarded}, not ready: {:?}", broker.unready())
            });
            lines.push(format!("end: node {}: {}", node.id, state.as_deref().unwrap_or("down or starting")));
            for replica in node.replicas() {
                let (group, leadership, last) = (replica.id(), replica.current_leadership(), replica.log().last());
                let (id, membership) = (replica.replica_id(), describe_membership(&replica));
                lines.push(format!(
                    "end:   replica {id} of broker group {group}: {leadership:?}, {last:?}, {membership}"
                ));
            }
        }
        lines
    }
}
