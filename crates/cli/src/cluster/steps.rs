//! The steps of a membership change. Each step is an idempotent request, so it is repeated while a node
//! or a leader is missing, and an interrupted command resumes when it is run again.

use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};
use duolog_admin_api::{AddLearner, Announcement, BrokerGroup, ChangeVoters, Cluster, Error, Outcome, Replica};
use serde::Serialize;

use super::CommonArgs;
use crate::connection::{Api, Retry, is_outage};
use crate::terminal::arguments::OutputArgs;
use crate::terminal::output::Out;

/// The time limit of a step, with all its requests.
pub(super) const STEP_LIMIT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(300);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// A node within this many entries of the leader has caught up. The leader checks this again.
const LAG_ENTRIES_MAX: u64 = 1_000;

/// A membership change in progress.
pub(super) struct Steps {
    api: Api,
    /// The system group comes last, because it defines cluster membership.
    groups: Vec<u32>,
    output: OutputArgs,
    /// What was done so far.
    lines: Vec<String>,
}

impl Steps {
    /// Also returns the cluster as it is now. `leaving` is the node that the change removes.
    pub(super) async fn begin(common: &CommonArgs, leaving: Option<u64>) -> anyhow::Result<(Self, Cluster)> {
        let (api, mut cluster) = common.connect().await?;
        ensure!(
            !cluster.nodes.is_empty(),
            "node {} has not joined a cluster yet: name a member with -b",
            cluster.node_id
        );
        let api = api.with(STEP_LIMIT, Retry::Always);
        // A node has a stale view of the broker groups that it has left. It may have two addresses: given and advertised.
        for _ in 0..2 {
            if Some(cluster.node_id) != leaving {
                break;
            }
            api.prefer_next_node();
            cluster = api.get("/cluster").await?;
        }
        let mut groups: Vec<u32> = cluster.broker_groups.iter().map(|group| group.id).collect();
        groups.sort_unstable_by_key(|group| (*group == 0, *group));
        Ok((Self { api, groups, output: common.output, lines: Vec::new() }, cluster))
    }

    /// Reports progress. With JSON output, it goes to standard error.
    fn say(&mut self, line: String) -> anyhow::Result<()> {
        match self.output.is_json() {
            true => crate::note!("{line}\n"),
            false => Out::default().line(&line)?,
        }
        self.lines.push(line);
        Ok(())
    }

    /// Prints the result.
    pub(super) fn end(mut self, line: &str) -> anyhow::Result<()> {
        self.lines.push(line.to_owned());
        self.output.print(&Outcome { lines: self.lines }, line)
    }

    async fn step(&mut self, path: &str, request: &impl Serialize) -> anyhow::Result<()> {
        let Outcome { lines } = self.api.post(path, request).await.map_err(resumable)?;
        lines.into_iter().try_for_each(|line| self.say(line))
    }

    /// Waits until a learner has caught up with the leader, and prints its progress.
    async fn catch_up(&mut self, id: u32, node: u64) -> anyhow::Result<()> {
        let (mut printed_at, mut reached_at) = (Instant::now(), Instant::now());
        loop {
            let left = STEP_LIMIT.saturating_sub(reached_at.elapsed());
            if left < POLL_INTERVAL {
                bail!(
                    "node {node}, or the leader of broker group {id}, has been unreachable for {} s. When both are \
                     reachable, run the command again to resume",
                    STEP_LIMIT.as_secs()
                );
            }
            let cluster: Cluster = self.api.with(left, Retry::Always).get("/cluster").await.map_err(resumable)?;
            let group = cluster.broker_groups.iter().find(|group| group.id == id);
            let group = group.with_context(|| format!("node {} has no broker group {id}", cluster.node_id))?;
            let entries = |index: Option<u64>| index.map_or(0, |index| index + 1);
            let of = |id| group.replicas.iter().find(|replica| Some(replica.node_id) == id && replica.reachable);
            if let (Some(leader), Some(replica)) = (of(group.leader), of(Some(node))) {
                reached_at = Instant::now();
                let (has, goal) = (entries(replica.flushed_index), entries(leader.last_index));
                if has + LAG_ENTRIES_MAX >= goal {
                    return Ok(());
                }
                if printed_at.elapsed() >= PROGRESS_INTERVAL {
                    printed_at = Instant::now();
                    self.say(format!("broker group {id}: node {node} has {has} of {goal} entries"))?;
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Retires a node id, so that it is never reused.
    pub(super) async fn retire(&mut self, node: u64) -> anyhow::Result<()> {
        self.step(&format!("/nodes/{node}/retirement"), &()).await
    }

    /// Adds a node as a learner to every broker group, and waits until it has caught up.
    pub(super) async fn join(&mut self, node: u64) -> anyhow::Result<()> {
        let Announcement { address, .. } = self.api.get(&format!("/nodes/{node}/announcement")).await?;
        self.say(format!("node {node} is waiting to join at {address}"))?;
        // Add it to all groups first, so that they replicate concurrently. The system group is first.
        for group in self.groups.clone().into_iter().rev() {
            self.step(&format!("/broker-groups/{group}/learners"), &AddLearner { node_id: node }).await?;
        }
        for group in self.groups.clone() {
            self.catch_up(group, node).await?;
        }
        Ok(())
    }

    /// Changes the voters of every broker group.
    pub(super) async fn change(&mut self, add: Option<u64>, remove: Option<u64>) -> anyhow::Result<()> {
        for group in self.groups.clone() {
            self.step(&format!("/broker-groups/{group}/voters"), &ChangeVoters { add, remove }).await?;
        }
        Ok(())
    }
}

fn resumable(error: Error) -> anyhow::Error {
    match is_outage(&error) {
        true => {
            anyhow!("a step did not end within {} s: {error}. Run the command again to resume", STEP_LIMIT.as_secs())
        }
        false => error.into(),
    }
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

/// The lowest voter count of any broker group, without one node.
pub(super) fn fewest_voters(cluster: &Cluster, without: u64) -> usize {
    let counts = |replica: &&Replica| replica.voter && replica.node_id != without;
    let voters = |group: &BrokerGroup| group.replicas.iter().filter(counts).count();
    cluster.broker_groups.iter().map(voters).min().unwrap_or(0)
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
