//! The steps of a membership change. Each step is an idempotent request to the current leader of a broker group, so an
//! interrupted command resumes when it is run again.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use duolog_replication::Member;
use duolog_replication::admin::{AdminReply, AdminRequest, GroupStatus, ReplicaStatus, StatusReply};

use super::{AdminClient, unexpected};
use crate::output::Out;

/// How long a broker group may lack a leader, or a node be unreachable, before the command fails.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(300);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// A node within this many entries of the leader has caught up. The leader checks this again.
const LAG_ENTRIES_MAX: u64 = 1_000;

/// A membership change in progress.
pub(super) struct Steps {
    /// Its list of nodes grows as members are discovered.
    client: AdminClient,
    out: Out,
}

impl Steps {
    pub(super) fn new(client: AdminClient) -> Self {
        Self { client, out: Out::default() }
    }

    pub(super) fn say(&mut self, line: &str) -> anyhow::Result<()> {
        self.out.line(line)
    }

    /// Returns the status of each broker group from its leader, or else from the node with the highest term. A node
    /// that has left a group has a stale view of it.
    pub(super) async fn status(&mut self) -> anyhow::Result<StatusReply> {
        let (mut known, mut failed): (Option<StatusReply>, _) = (None, None);
        let (mut weights, mut number) = (BTreeMap::new(), 0);
        // The loop discovers more nodes.
        while let Some(address) = self.client.nodes.get(number).cloned() {
            number += 1;
            let status = match self.client.first_reachable(&[address]).await {
                Ok((_, status)) => status,
                Err(error) => {
                    failed.get_or_insert(error);
                    continue;
                }
            };
            let first = known.as_ref().and_then(|known| known.cluster_id.as_ref());
            if first.is_some() && status.cluster_id.is_some() && first != status.cluster_id.as_ref() {
                // Another cluster may have taken over the address of a removed node.
                continue;
            }
            for replica in status.groups.iter().flat_map(|group| &group.replicas) {
                if !self.client.nodes.contains(&replica.address) {
                    self.client.nodes.push(replica.address.clone());
                }
            }
            let newest = known.get_or_insert_with(|| StatusReply { groups: Vec::new(), ..status.clone() });
            for group in status.groups {
                let weight = (group.term, group.leader == Some(status.node_id), group.leader.is_some());
                if weights.get(&group.id).is_none_or(|known| weight > *known) {
                    weights.insert(group.id, weight);
                    newest.groups.retain(|other| other.id != group.id);
                    newest.groups.push(group);
                }
            }
            if weights.values().all(|(_, is_from_leader, _)| *is_from_leader) {
                break;
            }
        }
        match (known, failed) {
            (Some(known), _) => Ok(known),
            (None, Some(error)) => Err(error),
            (None, None) => bail!("--node: expected HOST:PORT[,HOST:PORT…]"),
        }
    }

    /// Finds a started node that is waiting to join.
    pub(super) async fn announced(&mut self, node: u64) -> anyhow::Result<Member> {
        for address in self.client.nodes.clone() {
            let reply = self.client.call(&address, &AdminRequest::Announced { node }).await;
            if let Ok(AdminReply::Announced { member: Some(member) }) = reply {
                return Ok(member);
            }
        }
        bail!(
            "node {node} is unknown to the cluster: start it first, with node_id = {node}, an empty data_dir, and itself and the other nodes in \
             [[nodes]]"
        )
    }

    /// Sends a request to the leader of a broker group and prints the result.
    pub(super) async fn at_leader(&mut self, group: u32, request: &AdminRequest) -> anyhow::Result<()> {
        let end = Instant::now() + TIMEOUT;
        let mut last = "it has no leader".to_owned();
        while Instant::now() < end {
            let status = self.status().await?;
            if let Some(address) = group_of(&status, group)?.leader.and_then(|leader| address_of(&status, leader)) {
                match self.client.call(&address, request).await {
                    Ok(AdminReply::Done { lines }) => {
                        return lines.iter().try_for_each(|line| self.say(line));
                    }
                    Ok(AdminReply::Failed { reason }) => bail!("{address}: {reason}"),
                    Ok(AdminReply::NotLeader { .. }) => last = format!("{address} is not its leader"),
                    Ok(_) => return Err(unexpected(&address)),
                    Err(reason) => last = reason,
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        bail!("broker group {group} was not changed within {} s: {last}. Run the command again", TIMEOUT.as_secs())
    }

    /// Waits until a learner has caught up with the leader, and prints its progress.
    pub(super) async fn catch_up(&mut self, group: u32, node: u64) -> anyhow::Result<()> {
        let (mut printed_at, mut reached_at) = (Instant::now(), Instant::now());
        loop {
            let status = self.status().await?;
            let group_status = group_of(&status, group)?;
            let entries = |index: Option<u64>| index.map_or(0, |index| index + 1);
            let of = |id: Option<u64>| group_status.replicas.iter().find(|replica| Some(replica.node_id) == id);
            let goal =
                of(group_status.leader).filter(|leader| leader.reachable).map(|leader| entries(leader.last_index));
            let replica = of(Some(node)).filter(|replica| replica.reachable);
            if let (Some(goal), Some(replica)) = (goal, replica) {
                reached_at = Instant::now();
                let has = entries(replica.flushed_index);
                if has + LAG_ENTRIES_MAX >= goal {
                    return Ok(());
                }
                if printed_at.elapsed() >= PROGRESS_INTERVAL {
                    printed_at = Instant::now();
                    self.say(&format!("broker group {group}: node {node} has {has} of {goal} entries"))?;
                }
            }
            if reached_at.elapsed() >= TIMEOUT {
                bail!(
                    "node {node}, or the leader of broker group {group}, has been unreachable for {} s. When both are \
                     reachable, run the command again to resume",
                    TIMEOUT.as_secs()
                );
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Retires a node id, so that it is never reused.
    pub(super) async fn retire(&mut self, node: u64) -> anyhow::Result<()> {
        let mut first_error = None;
        for address in self.client.nodes.clone() {
            match self.client.send(&address, &AdminRequest::Retire { node }).await {
                Ok(AdminReply::Done { lines }) => return lines.iter().try_for_each(|line| self.say(line)),
                Ok(_) => return Err(unexpected(&address)),
                Err(error) => {
                    first_error.get_or_insert(error);
                }
            }
        }
        Err(first_error.context("no node to contact")?)
    }

    /// Adds a node as a learner to every broker group, and waits until it has caught up.
    pub(super) async fn join(&mut self, node: u64) -> anyhow::Result<()> {
        let member = self.announced(node).await?;
        self.say(&format!("node {node} is waiting to join at {member}"))?;
        let groups = group_ids(&self.status().await?);
        // Add it to all groups first, so that they replicate concurrently.
        for group in &groups {
            let request = AdminRequest::AddLearner { broker_group: *group, node, member: member.clone() };
            self.at_leader(*group, &request).await?;
        }
        for group in &groups {
            self.catch_up(*group, node).await?;
        }
        Ok(())
    }

    /// Changes the voters of every broker group. The system group comes last, because it defines cluster membership.
    pub(super) async fn change(&mut self, add: Option<u64>, remove: Option<u64>) -> anyhow::Result<()> {
        let mut groups = group_ids(&self.status().await?);
        groups.sort_unstable_by_key(|group| (*group == 0, *group));
        for group in groups {
            self.at_leader(group, &AdminRequest::ChangeVoters { broker_group: group, add, remove }).await?;
        }
        Ok(())
    }
}

fn group_ids(status: &StatusReply) -> Vec<u32> {
    status.groups.iter().map(|group| group.id).collect()
}

fn group_of(status: &StatusReply, id: u32) -> anyhow::Result<&GroupStatus> {
    let group = status.groups.iter().find(|group| group.id == id);
    group.with_context(|| format!("node {} has no broker group {id}; check broker_groups in node.toml", status.node_id))
}

/// The inter-node address of a member.
pub(super) fn address_of(status: &StatusReply, node: u64) -> Option<String> {
    let mut replicas = status.groups.iter().flat_map(|group| &group.replicas);
    replicas.find(|replica| replica.node_id == node).map(|replica| replica.address.clone())
}

/// Describes the fault tolerance of a number of voters.
pub(super) fn worth(voters: usize) -> String {
    if voters < 2 {
        return "one voter: no failure is tolerated".to_owned();
    }
    let quorum = voters / 2 + 1;
    let spare = voters - quorum;
    format!("{voters} voters: a quorum is {quorum}, so {spare} may fail at a time")
}

/// The lowest voter count of any broker group, excluding `leaving`.
pub(super) fn fewest_voters(status: &StatusReply, leaving: Option<u64>) -> usize {
    let counts = |replica: &&ReplicaStatus| replica.voter && Some(replica.node_id) != leaving;
    let voters = |group: &GroupStatus| group.replicas.iter().filter(counts).count();
    status.groups.iter().map(voters).min().unwrap_or(0)
}

/// Whether a node is a member of any broker group.
pub(super) fn is_member(status: &StatusReply, node: u64) -> bool {
    status.groups.iter().flat_map(|group| &group.replicas).any(|replica| replica.node_id == node)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn voter_fault_tolerance_follows_raft_quorum() {
        assert_eq!(worth(3), "3 voters: a quorum is 2, so 1 may fail at a time");
        assert_eq!(worth(4), "4 voters: a quorum is 3, so 1 may fail at a time");
        assert_eq!(worth(5), "5 voters: a quorum is 3, so 2 may fail at a time");
        assert_eq!(worth(1), "one voter: no failure is tolerated");
    }
}
