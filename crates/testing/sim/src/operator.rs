//! The simulated operator. It sends the same requests as `duolog cluster` to random nodes, and repeats them until they succeed.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use duolog_broker::Broker;
use duolog_cluster::admin::{
    AddNode, AdminError, BalanceReport, ChangeTopology, DescribeBalance, RaiseLevel, SplitStatus, TopologyChange,
};
use duolog_simulator::Random;
use duolog_types::topology::Topology;
use duolog_types::{BrokerGroupId, FeatureLevel};
use tokio::time::{sleep, timeout};

use crate::cluster::SimCluster;
use crate::node::node_id;

/// The timeout of a request to a node.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Some faults last longer, so the balancer also replaces nodes that return.
const REPLACE_AFTER_MS: u64 = 6_000;
/// A cancellation can hit each step of a move.
const CANCELLED_AFTER_MS: std::ops::Range<u64> = 0..1_200;

/// What the operator does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Command {
    /// Shortens the time after which a node is replaced, and sets a throttle that makes moves last.
    Configure,
    /// Admits a node that was started, if necessary, and waits until it is a member.
    Add(u32),
    /// Starts the removal of a node.
    Remove(u32),
    /// Waits until a node has no replica that may vote. The balancer never replaces a drained node, which must be removed.
    AwaitReplaced(u32),
    /// Sets the number of broker groups, unless a split has reached it.
    SetGroups(u32),
    /// Splits random data groups until this many splits have ended.
    Split(usize),
    /// Does nothing for this time.
    Pause(Duration),
    /// Sets the replication factor.
    SetReplicationFactor(u32),
    /// Moves a random broker group to random nodes, and cancels that.
    CancelMove,
    /// Starts the move of a random broker group to random nodes.
    Move,
    /// Raises the feature level to that of the rehearsal.
    RaiseLevel,
    /// Waits until the topology stays the same, no split or move is in progress or planned, and no node is silent or leaving.
    AwaitRest,
}

/// What the operator waits for; `None` when it has finished.
pub type Status = Rc<RefCell<Option<String>>>;

/// Carries out the commands in order.
pub async fn run(
    cluster: SimCluster,
    commands: Vec<Command>,
    random: Random,
    status: Status,
) -> duolog_simulator::Result {
    let mut operator = Operator { cluster, random, version: 0 };
    for command in commands {
        while let Err(reason) = operator.attempt(command).await {
            status.replace(Some(format!("{command:?}: {reason}")));
            sleep(POLL_INTERVAL).await;
        }
    }
    status.take();
    Ok(())
}

struct Operator {
    cluster: SimCluster,
    random: Random,
    /// The version of the topology at the last poll.
    version: u64,
}

impl Operator {
    async fn attempt(&mut self, command: Command) -> Result<(), String> {
        let describe =
            |broker: Broker| async move { broker.calls().call_leader(BrokerGroupId::SYSTEM, DescribeBalance).await };
        let BalanceReport { topology, nodes, moves, planned, alerts, .. } = self.send_request(describe).await?;
        let is_unchanged = std::mem::replace(&mut self.version, topology.version) == topology.version;
        let is_member = |node| topology.nodes.contains_key(&node_id(node));
        let silent: Vec<_> = nodes.iter().filter_map(|(node, load)| load.silent_ms.map(|_| node)).collect();
        let require = |is_done| match is_done {
            true => Ok(()),
            false => Err(format!("moves {moves:?}, planned {planned:?}, silent {silent:?}, alerts {alerts:?}")),
        };
        match command {
            Command::Configure => {
                let throttle_bytes_per_second = Some((512 << 10) << self.random.below(6));
                let replace_after_ms = Some(REPLACE_AFTER_MS);
                self.change(TopologyChange::Configure { is_paused: None, throttle_bytes_per_second, replace_after_ms })
                    .await
            }
            Command::Add(node) if is_member(node) => Ok(()),
            Command::Add(_) if self.cluster.nodes[0].setup.auto_join => Err("it has not joined".to_owned()),
            Command::Add(node) => {
                let request = AddNode(node_id(node));
                self.send_request(|broker| async move { broker.calls().call(broker.node_id(), request).await }).await?;
                Err("it was admitted, but is no member".to_owned())
            }
            Command::Remove(node) if !is_member(node) => Ok(()),
            Command::Remove(node) => {
                // The remaining nodes may share a rack.
                let force = self.cluster.nodes[0].setup.has_racks;
                self.change(TopologyChange::RemoveNode { node: node_id(node), force }).await
            }
            Command::AwaitReplaced(node) => {
                let mut replicas = topology.groups.values().flat_map(|placement| placement.all());
                let is_drained = topology.nodes.get(&node_id(node)).is_some_and(|node| node.is_drained);
                require(is_drained || replicas.all(|replica| replica.node() != node_id(node)))
            }
            Command::Split(count) => self.split(count).await,
            Command::Pause(time) => {
                sleep(time).await;
                Ok(())
            }
            Command::SetGroups(count) if topology.groups.len() >= count as usize => Ok(()),
            Command::SetGroups(count) => self.change(TopologyChange::SetBrokerGroups(count)).await,
            Command::SetReplicationFactor(factor) => self.change(TopologyChange::SetReplicationFactor(factor)).await,
            Command::CancelMove => self.cancel_move(&topology).await,
            Command::Move => self.start_move(&topology, BrokerGroupId::SYSTEM).await.map(drop),
            Command::RaiseLevel => {
                let request = RaiseLevel { level: Some(FeatureLevel::REHEARSAL), dry_run: false };
                self.send_request(|broker| async move { broker.calls().call(broker.node_id(), request).await })
                    .await
                    .map(drop)
            }
            Command::AwaitRest => require(
                is_unchanged
                    && silent.is_empty()
                    && moves.is_empty()
                    && planned.is_empty()
                    && topology.nodes.values().all(|node| !node.is_leaving),
            )
            .and_then(|()| self.require_no_split()),
        }
    }

    /// Also fails if the topology has changed since the last report.
    fn require_no_split(&self) -> Result<(), String> {
        let nodes = self.cluster.nodes.iter();
        let statuses: Vec<_> =
            nodes.filter_map(|node| node.inspect(|broker| broker.replication().split_status())?).collect();
        let is_current = !statuses.is_empty() && self.cluster.topology().version == self.version;
        if is_current && statuses.iter().all(SplitStatus::is_at_rest) {
            Ok(())
        } else {
            Err(format!("splits {statuses:?}"))
        }
    }

    async fn split(&mut self, count: usize) -> Result<(), String> {
        let topology = self.cluster.topology();
        if let Some((parent, child)) = topology.running_split() {
            return Err(format!("broker group {parent} is splitting off broker group {child}"));
        }
        if topology.splits.children.len() >= count {
            return Ok(());
        }
        let group = BrokerGroupId(1 + self.random.below(topology.data_groups().count() as u64) as u32);
        self.send_request(|broker| async move { broker.operations().split(group, false).await }).await?;
        Err(format!("the split of broker group {group} has begun"))
    }

    /// Moves one of the groups from `first` on, and returns it.
    async fn start_move(&mut self, topology: &Topology, first: BrokerGroupId) -> Result<BrokerGroupId, String> {
        let group = BrokerGroupId(self.random.within(first.0.into()..topology.groups.len() as u64) as u32);
        let mut nodes: Vec<_> = topology.nodes.keys().copied().collect();
        while nodes.len() > topology.replica_count() {
            nodes.swap_remove(self.random.below(nodes.len() as u64) as usize);
        }
        self.change(TopologyChange::Move { group, nodes }).await.map(|()| group)
    }

    async fn cancel_move(&mut self, topology: &Topology) -> Result<(), String> {
        let group = self.start_move(topology, BrokerGroupId(1)).await?;
        sleep(self.random.ms(CANCELLED_AFTER_MS)).await;
        self.change(TopologyChange::CancelMoves(Some(group))).await
    }

    async fn change(&mut self, change: TopologyChange) -> Result<(), String> {
        let request = ChangeTopology { change, dry_run: false };
        let call = |broker: Broker| async move { broker.calls().call_leader(BrokerGroupId::SYSTEM, request).await };
        self.send_request(call).await.map(drop)
    }

    async fn send_request<T: Send + 'static, F>(&mut self, call: impl FnOnce(Broker) -> F) -> Result<T, String>
    where
        F: Future<Output = Result<T, AdminError>> + Send + 'static,
    {
        let node = self.cluster.after(self.random.below(self.cluster.nodes.len() as u64) as usize);
        match timeout(CALL_TIMEOUT, self.cluster.nodes[node].call(call)).await {
            Ok(Some(result)) => result.map_err(|error| format!("node {node}: {error}")),
            Ok(None) | Err(_) => Err(format!("node {node} did not respond")),
        }
    }
}
