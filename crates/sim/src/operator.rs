//! The simulated operator. It sends the same requests as `duolog cluster add-node`, `remove-node` and `replace`. A
//! command may be interrupted at any moment and is then rerun.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use duolog_replication::admin::{AddLearner, AdminError, AdminService, ChangeVoters, FindMember, GroupStatus, Retire};
use duolog_replication::{Call, CallError, CallResult};
use duolog_types::{BrokerGroupId, NodeId};
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::SimCluster;
use crate::node::BROKER_GROUPS;
use crate::random::Random;

/// The timeout of a request to a node.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// A command fails if a broker group has no leader, or a node is unreachable, for this long.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A node at most this many entries behind counts as caught up. The leader verifies it.
const LAG_ENTRIES_MAX: u64 = 1_000;
/// The backoff between runs of a command.
const RETRY_BACKOFF: Duration = Duration::from_millis(300);
/// The maximum number of interruptions of a command.
const INTERRUPTIONS_MAX: u64 = 3;
const INTERRUPTED_AFTER_MS: std::ops::Range<u64> = 50..3_000;

/// A membership change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    Join { new: u32 },
    Leave { old: u32 },
    Replace { old: u32, new: u32 },
}

/// Reruns a command until it succeeds, then sets `is_done`.
pub async fn run(cluster: SimCluster, change: Change, mut random: Random, is_done: Rc<Cell<bool>>) -> turmoil::Result {
    let operator = Operator { cluster };
    let interruptions = random.below(INTERRUPTIONS_MAX + 1);
    for turn in 0.. {
        let limit = if turn < interruptions { random.ms(INTERRUPTED_AFTER_MS) } else { Duration::MAX };
        match timeout(limit, operator.command(change)).await {
            Ok(Ok(())) => break,
            Ok(Err(reason)) => tracing::info!(target: "faults", ?change, reason, "membership change failed"),
            Err(_) => tracing::info!(target: "faults", ?change, "membership change was interrupted"),
        }
        sleep(RETRY_BACKOFF).await;
    }
    is_done.set(true);
    Ok(())
}

struct Operator {
    cluster: SimCluster,
}

impl Operator {
    async fn command(&self, change: Change) -> Result<(), String> {
        match change {
            Change::Join { new } => {
                self.join(new).await?;
                self.change(Some(new), None).await
            }
            Change::Leave { old } => {
                self.retire(old).await?;
                self.change(None, Some(old)).await
            }
            Change::Replace { old, new } => {
                self.join(new).await?;
                self.retire(old).await?;
                self.change(Some(new), Some(old)).await
            }
        }
    }

    async fn send_request<C: Call<Service = AdminService>>(&self, node: usize, request: C) -> CallResult<C> {
        let id = NodeId(node as u64);
        let call = self.cluster.nodes[node].call(|broker| async move { broker.calls().call(id, request).await });
        timeout(CALL_TIMEOUT, call).await.ok().flatten().ok_or(CallError::NoResponse(id))?
    }

    /// A broker group as one node sees it.
    async fn group_at(&self, node: usize, id: u32) -> Option<GroupStatus> {
        let call = self.cluster.nodes[node]
            .call(|broker| async move { broker.replication().group_status(BrokerGroupId(id)).await });
        timeout(CALL_TIMEOUT, call).await.ok()??
    }

    /// Tries the nodes in turn, and returns the first value that `select` finds in a response.
    async fn request_any<C: Call<Service = AdminService> + Clone, T>(
        &self,
        request: C,
        select: impl Fn(C::Response) -> Option<T>,
    ) -> Result<T, String> {
        let mut last = "no node has a result".to_owned();
        for node in 0..self.cluster.nodes.len() {
            match self.send_request(node, request.clone()).await.map(&select) {
                Ok(Some(value)) => return Ok(value),
                Ok(None) => {}
                Err(error) => last = error.to_string(),
            }
        }
        Err(format!("{}: {last}", C::NAME))
    }

    /// The status of a broker group from the node with the newest term. A removed node knows no leader or a stale one.
    async fn group(&self, id: u32) -> Result<GroupStatus, String> {
        let mut known = Vec::new();
        for node in 0..self.cluster.nodes.len() {
            known.extend(self.group_at(node, id).await.filter(|group| !group.replicas.is_empty()));
        }
        let newest = known.into_iter().max_by_key(|group| (group.term, group.leader.is_some()));
        newest.ok_or_else(|| format!("no node knows broker group {id}"))
    }

    /// Retries a request at the broker group's leader until it succeeds or is rejected.
    async fn at_leader(&self, group: u32, request: impl Call<Service = AdminService> + Clone) -> Result<(), String> {
        let end = Instant::now() + COMMAND_TIMEOUT;
        let mut last = "it has no leader".to_owned();
        while Instant::now() < end {
            let leader = self.group(group).await.map(|group| group.leader);
            match leader {
                Ok(Some(leader)) => match self.send_request(leader as usize, request.clone()).await {
                    Ok(_) => return Ok(()),
                    Err(error @ (AdminError::NotLeader(_) | AdminError::Call(_))) => last = error.to_string(),
                    Err(error) => return Err(error.to_string()),
                },
                Ok(None) => {}
                Err(reason) => last = reason,
            }
            sleep(POLL_INTERVAL).await;
        }
        Err(format!("broker group {group} was not changed: {last}"))
    }

    async fn catch_up(&self, group: u32, node: u32) -> Result<(), String> {
        let end = Instant::now() + COMMAND_TIMEOUT;
        while Instant::now() < end {
            if let Ok(group) = self.group(group).await {
                let entries = |index: Option<u64>| index.map_or(0, |index| index + 1);
                let of = |id: Option<u64>| group.replicas.iter().find(|replica| Some(replica.node_id) == id);
                let leader = of(group.leader).filter(|leader| leader.reachable);
                let replica = of(Some(u64::from(node))).filter(|replica| replica.reachable);
                if let (Some(leader), Some(replica)) = (leader, replica)
                    && entries(replica.flushed_index) + LAG_ENTRIES_MAX >= entries(leader.last_index)
                {
                    return Ok(());
                }
            }
            sleep(POLL_INTERVAL).await;
        }
        Err(format!("node {node} did not catch up in broker group {group}"))
    }

    async fn retire(&self, node: u32) -> Result<(), String> {
        self.request_any(Retire(node_id(node)), |_| Some(())).await
    }

    async fn join(&self, node: u32) -> Result<(), String> {
        let member = self.request_any(FindMember(node_id(node)), |member| member).await?;
        for broker_group in 0..BROKER_GROUPS {
            let request =
                AddLearner { broker_group: BrokerGroupId(broker_group), node: node_id(node), member: member.clone() };
            self.at_leader(broker_group, request).await?;
        }
        for broker_group in 0..BROKER_GROUPS {
            self.catch_up(broker_group, node).await?;
        }
        Ok(())
    }

    /// Changes the system group last, because it defines cluster membership.
    async fn change(&self, add: Option<u32>, remove: Option<u32>) -> Result<(), String> {
        for broker_group in (1..BROKER_GROUPS).chain([0]) {
            let (add, remove) = (add.map(node_id), remove.map(node_id));
            self.at_leader(broker_group, ChangeVoters { broker_group: BrokerGroupId(broker_group), add, remove })
                .await?;
        }
        Ok(())
    }
}

/// The voters of each broker group according to its leader; `None` if no leader appears in time.
pub async fn voters(cluster: &SimCluster) -> Vec<Option<Vec<u32>>> {
    let operator = Operator { cluster: cluster.clone() };
    let mut voters = Vec::new();
    for id in 0..BROKER_GROUPS {
        let end = Instant::now() + COMMAND_TIMEOUT;
        let mut known = None;
        while known.is_none() && Instant::now() < end {
            if let Ok(Some(leader)) = operator.group(id).await.map(|group| group.leader) {
                let status = operator.group_at(leader as usize, id).await;
                known = status.filter(|group| group.leader == Some(leader)).as_ref().map(voters_of);
            }
            sleep(POLL_INTERVAL).await;
        }
        voters.push(known);
    }
    voters
}

fn node_id(node: u32) -> NodeId {
    NodeId(node.into())
}

fn voters_of(group: &GroupStatus) -> Vec<u32> {
    let mut voters: Vec<u32> =
        group.replicas.iter().filter(|replica| replica.voter).map(|replica| replica.node_id as u32).collect();
    voters.sort_unstable();
    voters
}
