//! Watches the running nodes, and checks what must hold while leaders change and replicas move:
//!
//! - No leader has a lease after the election of a successor.
//! - No process announces a lower leader epoch than before, for a broker group or a partition.
//! - No replica id returns, after its deletion or in another data directory.
//! - No deleted replica is a voter.
//! - No partition changes its broker, which would rename the queues of classic RocketMQ clients.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use duolog_broker::Broker;
use duolog_broker::api::TopicRef;
use duolog_raft::group::{Leadership, RaftGroup};
use duolog_types::topology::{Placement, ReplicaId, Topology};
use duolog_types::{BrokerGroupId, LeaderEpoch, NodeId, Term, TopicPartition};

type Replica = (BrokerGroupId, ReplicaId);

/// What the nodes have shown so far.
#[derive(Default)]
pub struct Observer {
    /// The newest topology that any node has applied.
    pub topology: Arc<Topology>,
    /// The steps of joins and moves that the world has not handled, each with the node that showed it.
    pub steps: Vec<(u32, String)>,
    pub violations: BTreeSet<String>,
    pub deleted: BTreeSet<Replica>,
    /// The incarnation of each replica's data directory.
    directories: BTreeMap<Replica, String>,
    /// The highest term that has had a leader in each group.
    elected: BTreeMap<BrokerGroupId, Term>,
    /// The newest leader's term and membership in each group.
    memberships: BTreeMap<BrokerGroupId, (u64, Membership)>,
    /// The broker of each partition.
    queues: BTreeMap<(String, u32), BrokerGroupId>,
    /// The open replicas of each process.
    open: BTreeMap<u32, BTreeSet<Replica>>,
    /// The last leader epochs that each process has announced.
    epochs: BTreeMap<(u32, BrokerGroupId), LeaderEpoch>,
    /// The same for each partition, across splits.
    partition_epochs: BTreeMap<(u32, TopicPartition), LeaderEpoch>,
}

/// The voter sets, and all replicas.
type Membership = (Vec<BTreeSet<NodeId>>, Vec<ReplicaId>);

impl Observer {
    /// Forgets what only the node's process knew.
    pub fn end_process(&mut self, node: u32) {
        self.open.remove(&node);
        self.epochs.retain(|(of, _), _| *of != node);
        self.partition_epochs.retain(|(of, _), _| *of != node);
    }

    /// Checks a node, and its metadata of one topic.
    pub fn observe(&mut self, node: u32, broker: &Broker, topic: &str) {
        self.follow_topology(node, broker.replication().topology());
        self.check_replicas(node, broker);
        for replica in broker.replication().groups() {
            self.check_lease(node, &replica);
            self.check_voters(node, &replica);
        }
        self.check_metadata(node, broker, topic);
    }

    fn follow_topology(&mut self, node: u32, topology: Arc<Topology>) {
        if topology.version <= self.topology.version {
            return;
        }
        for (id, record) in &topology.nodes {
            if !self.topology.is_member(*id, &record.member.incarnation) {
                self.steps.push((id.0 as u32, format!("node {id} is registered")));
            }
        }
        for id in self.topology.nodes.keys().filter(|id| !topology.nodes.contains_key(id)) {
            self.steps.push((id.0 as u32, format!("node {id} is removed")));
        }
        for (group, placement) in &topology.groups {
            if self.topology.groups.get(group).map(describe) != Some(describe(placement)) {
                self.steps.push((node, format!("broker group {group} is placed on {}", describe(placement))));
            }
        }
        self.topology = topology;
    }

    fn check_replicas(&mut self, node: u32, broker: &Broker) {
        let open: BTreeSet<Replica> =
            broker.replication().groups().map(|replica| (replica.id(), replica.replica_id())).collect();
        let before = self.open.insert(node, open.clone()).unwrap_or_default();
        for &(group, id) in open.difference(&before) {
            let incarnation = broker.replication().own_member().incarnation;
            match self.directories.insert((group, id), incarnation.clone()) {
                None => self.steps.push((node, format!("replica {id} of broker group {group} is created"))),
                Some(first) if first == incarnation && !self.deleted.contains(&(group, id)) => {}
                Some(_) => {
                    self.violations.insert(format!("the replica id {id} of broker group {group} has returned"));
                }
            }
        }
        for &(group, id) in before.difference(&open) {
            self.deleted.insert((group, id));
            self.steps.push((node, format!("replica {id} of broker group {group} is deleted")));
        }
    }

    /// This excludes overlapping leases, and `async` acknowledgements by a replaced leader.
    fn check_lease(&mut self, node: u32, replica: &RaftGroup) {
        let (group, Leadership { term, is_self, .. }) = (replica.id(), replica.current_leadership());
        if !is_self {
            return;
        }
        let newest = self.elected.entry(group).or_default();
        *newest = term.max(*newest);
        if term < *newest && replica.lease_is_valid(term) {
            let text = format!(
                "node {node} has a lease of broker group {group} in term {term}, but term {newest} has a leader"
            );
            self.violations.insert(text);
        }
    }

    /// Only the newest leader certainly has the committed membership.
    fn check_voters(&mut self, node: u32, replica: &RaftGroup) {
        let (group, leadership) = (replica.id(), replica.current_leadership());
        let (term, known) = self.memberships.entry(group).or_default();
        if !leadership.is_self || leadership.term.0 < *term || !replica.lease_is_valid(leadership.term) {
            return;
        }
        let members = replica.members();
        for member in members.iter().filter(|member| member.voter && self.deleted.contains(&(group, member.replica))) {
            self.violations.insert(format!("the voter {} of broker group {group} was deleted", member.replica));
        }
        let membership: Membership = (replica.voter_sets(), members.iter().map(|member| member.replica).collect());
        if membership != *known {
            let text = format!("node {node} leads broker group {group} with {}", describe_membership(replica));
            self.steps.push((node, text));
        }
        (*term, *known) = (leadership.term.0, membership);
    }

    fn check_metadata(&mut self, node: u32, broker: &Broker, topic: &str) {
        let Ok(view) = broker.metadata().topic(&TopicRef::Name(topic.to_owned())) else { return };
        for partition in view.partitions {
            let (number, group, epoch) = (partition.partition, partition.broker_group, partition.leader_epoch);
            let root = partition.broker;
            let first = *self.queues.entry((topic.to_owned(), number)).or_insert(root);
            if first != root {
                self.violations.insert(format!("{topic}-{number} was renamed from broker-{first} to broker-{root}"));
            }
            // A node announces no leader and epoch 0 until it has heard of the child of a split.
            let key = (node, TopicPartition { topic: view.id, partition: number });
            if (partition.leader.is_some() || epoch.0 > 0)
                && let Some(before) = self.partition_epochs.insert(key, epoch).filter(|before| *before > epoch)
            {
                self.violations
                    .insert(format!("node {node} announced {epoch:?} after {before:?} for {topic}-{number}"));
            }
            if let Some(before) = self.epochs.insert((node, group), epoch).filter(|before| *before > epoch) {
                let text = format!("node {node} announced {epoch:?} after {before:?} for broker group {group}");
                self.violations.insert(text);
            }
        }
    }
}

/// The voter sets of a replica, as node numbers.
pub fn voter_sets(replica: &RaftGroup) -> Vec<Vec<u32>> {
    replica.voter_sets().iter().map(|voters| voters.iter().map(|node| node.0 as u32).collect()).collect()
}

pub fn describe_membership(replica: &RaftGroup) -> String {
    let all: Vec<ReplicaId> = replica.members().iter().map(|member| member.replica).collect();
    format!("the voters {:?} of {}", voter_sets(replica), list(&all))
}

pub fn describe(placement: &Placement) -> String {
    let replicas = list(&placement.replicas);
    match &placement.moving {
        Some(moving) => format!("{replicas}, moving to {} ({})", list(&moving.target), moving.reason.name()),
        None => replicas,
    }
}

fn list(replicas: &[ReplicaId]) -> String {
    format!("[{}]", replicas.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "))
}
