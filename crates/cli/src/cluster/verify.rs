//! Online comparison of replica states, which must be equal at the same applied index.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::ensure;
use clap::Args;
use duolog_admin_api::{BrokerGroup, Cluster, StateHash, StateHashes};
use serde::Serialize;

use crate::connection::{Api, ConnectionArgs, Retry};
use crate::terminal::arguments::OutputArgs;
use crate::terminal::exit::Exit;
use crate::terminal::output::{Out, Table};
use crate::terminal::run;

/// Under load, replicas are rarely at the same index in any one poll.
const POLLS: usize = 20;
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A node reads its entire state to hash it: about one second per million rows.
const HASH_LIMIT: Duration = Duration::from_secs(600);

/// The part of `duolog verify` that needs a running cluster.
#[derive(Debug, Args)]
pub struct ReplicaComparison {
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl ReplicaComparison {
    /// Compares the replicas and prints the result.
    ///
    /// # Errors
    /// The comparison could not run. Replicas that differ are not an error: the exit code is 1.
    pub fn run(self, output: OutputArgs) -> anyhow::Result<Exit> {
        let report = run::block_on(async { compare(&self.connection.api().await?).await })?;
        let mut out = Out::default();
        if output.is_json() {
            out.json(&report)?;
        } else {
            show(&mut out, &report)?;
        }
        Ok(if report.are_equal { Exit::Success } else { Exit::Degraded })
    }
}

#[derive(Debug, Serialize)]
struct ReplicasReport {
    are_equal: bool,
    /// Nodes that were compared.
    nodes: BTreeSet<u64>,
    /// The errors of the other nodes.
    silent: Vec<String>,
    groups: Vec<GroupReport>,
}

#[derive(Debug, Serialize, PartialEq, Eq)]
struct GroupReport {
    broker_group: u32,
    /// The applied log index at which most nodes were compared; `None` when no two were ever at the same one.
    applied_index: Option<u64>,
    /// Each node's hash at that index.
    hashes: BTreeMap<u64, String>,
    /// `None` if no difference was found, but not all replicas were compared.
    are_equal: Option<bool>,
}

/// Hashes by broker group, applied index and node.
type HashesByGroup = BTreeMap<u32, BTreeMap<u64, BTreeMap<u64, String>>>;

/// The nodes that a complete comparison includes, by broker group.
type NodesByGroup = BTreeMap<u32, Vec<u64>>;

/// # Errors
/// No node is reachable, or the reachable nodes know no members.
async fn compare(api: &Api) -> anyhow::Result<ReplicasReport> {
    let cluster: Cluster = api.get("/cluster").await?;
    ensure!(
        !cluster.nodes.is_empty(),
        "node {} is reachable, but knows no member; check that it has joined with `duolog cluster status`",
        cluster.node_id
    );
    let expected: NodesByGroup = cluster.broker_groups.iter().map(|group| (group.id, compared_nodes(group))).collect();
    let mut seen = HashesByGroup::new();
    let mut nodes = BTreeSet::new();
    let mut silent = Vec::new();
    for _ in 0..POLLS {
        let hashes: StateHashes = api.with(HASH_LIMIT, Retry::Never).get("/cluster/state-hashes").await?;
        silent = hashes.warnings;
        for node in hashes.nodes {
            nodes.insert(node.node_id);
            note(&mut seen, node.node_id, node.broker_groups);
        }
        let groups = group_reports(&seen, &expected);
        if !silent.is_empty() || groups.iter().all(|group| group.are_equal.is_some()) {
            break;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let groups = group_reports(&seen, &expected);
    let are_equal = silent.is_empty() && groups.iter().all(|group| group.are_equal == Some(true));
    Ok(ReplicasReport { are_equal, nodes, silent, groups })
}

/// A learner of a data group is still receiving its replica. It is compared only if it is at the same index.
fn compared_nodes(group: &BrokerGroup) -> Vec<u64> {
    group.replicas.iter().filter(|replica| replica.voter || group.id == 0).map(|replica| replica.node_id).collect()
}

fn note(seen: &mut HashesByGroup, node: u64, hashes: Vec<StateHash>) {
    for StateHash { broker_group, applied_index, hash } in hashes {
        seen.entry(broker_group).or_default().entry(applied_index.unwrap_or(0)).or_default().insert(node, hash);
    }
}

/// Selects per group the index at which replicas differ, or else the one at which most were seen.
fn group_reports(seen: &HashesByGroup, expected: &NodesByGroup) -> Vec<GroupReport> {
    let unseen = BTreeMap::new();
    let report = |(group, nodes): (&u32, &Vec<u64>)| {
        let by_index = seen.get(group).unwrap_or(&unseen);
        let has_all = |hashes: &BTreeMap<u64, String>| nodes.iter().all(|node| hashes.contains_key(node));
        let differ = |hashes: &BTreeMap<u64, String>| hashes.values().collect::<BTreeSet<_>>().len() > 1;
        let different = by_index.iter().find(|(_, hashes)| differ(hashes));
        let most = by_index.iter().max_by_key(|(index, hashes)| (has_all(hashes), hashes.len(), **index));
        let chosen =
            different.or(most).filter(|(_, hashes)| hashes.len() > 1 || has_all(hashes) || by_index.len() == 1);
        let is_complete = chosen.is_some_and(|(_, hashes)| has_all(hashes));
        GroupReport {
            broker_group: *group,
            applied_index: chosen.map(|(index, _)| *index),
            hashes: chosen.map(|(_, hashes)| hashes.clone()).unwrap_or_default(),
            are_equal: if different.is_some() { Some(false) } else { is_complete.then_some(true) },
        }
    };
    expected.iter().map(report).collect()
}

/// # Errors
/// Standard output is closed.
fn show(out: &mut Out, report: &ReplicasReport) -> anyhow::Result<()> {
    let mut table = Table::new(&["GROUP", ">APPLIED", "NODES", "STATE HASH", "VERDICT"]);
    for group in &report.groups {
        let nodes: Vec<String> = group.hashes.keys().map(ToString::to_string).collect();
        let hashes: BTreeSet<&String> = group.hashes.values().collect();
        let verdict = match group.are_equal {
            Some(false) => "DIFFERENT",
            Some(true) => "equal",
            None if report.silent.is_empty() => "not all at the same index: try again with less load",
            None => "unknown: not all nodes were compared",
        };
        table.row(vec![
            group.broker_group.to_string(),
            group.applied_index.map_or_else(|| "-".to_owned(), |index| index.to_string()),
            nodes.join(","),
            hashes.into_iter().cloned().collect::<Vec<_>>().join(" "),
            verdict.to_owned(),
        ]);
    }
    out.table(&table)?;
    report.silent.iter().try_for_each(|line| out.line(line))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(of: &[(u64, u64, &str)]) -> Vec<GroupReport> {
        let mut seen = HashesByGroup::new();
        for (node, index, hash) in of {
            let hash = StateHash { broker_group: 0, applied_index: Some(*index), hash: (*hash).to_owned() };
            note(&mut seen, *node, vec![hash]);
        }
        group_reports(&seen, &[(0, vec![0, 1, 2])].into())
    }

    #[test]
    fn replicas_are_compared_at_the_same_index_only() {
        let equal = &seen(&[(0, 5, "a"), (1, 5, "a"), (2, 6, "b"), (2, 5, "a")])[0];
        assert!(
            equal.are_equal == Some(true) && equal.applied_index == Some(5) && equal.hashes.len() == 3,
            "{equal:?}"
        );
        let different = &seen(&[(0, 5, "a"), (1, 5, "x"), (0, 6, "b"), (1, 6, "b"), (2, 6, "b")])[0];
        assert!(different.are_equal == Some(false) && different.applied_index == Some(5), "{different:?}");
        let apart = &seen(&[(0, 5, "a"), (1, 6, "b"), (2, 7, "c")])[0];
        assert!(apart.are_equal.is_none() && apart.applied_index.is_none() && apart.hashes.is_empty(), "{apart:?}");
        let with_learner = &seen(&[(0, 5, "a"), (1, 5, "a"), (2, 6, "b"), (3, 5, "a")])[0];
        assert!(with_learner.are_equal.is_none(), "{with_learner:?}");
        let alone = &seen(&[(0, 5, "a")])[0];
        assert!(alone.are_equal.is_none() && alone.hashes.len() == 1, "{alone:?}");
    }
}
