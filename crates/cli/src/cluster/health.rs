//! `duolog cluster health`: a status, its reasons, and an exit code for scripts and probes.

use clap::Args;
use duolog_replication::DiskState;
use duolog_replication::admin::{GroupStatus, ReplicaStatus, StatusReply};
use serde_json::json;

use super::NodeArgs;
use crate::arguments::OutputArgs;
use crate::exit::Exit;
use crate::output::{Out, OutputFormat};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog cluster health
  duolog cluster health --node 10.0.0.1:7070,10.0.0.2:7070 || page-oncall

Exit codes:
  0  healthy: every broker group has a leader, every voter is reachable, caught up and has free disk space, no node is guarded
  1  degraded: all groups are available, but a node is unreachable, lagging, guarded or low on disk; another failure may cause an outage
  2  unavailable: a broker group has no leader, no quorum, or is read-only because disks are full; or no node is reachable")]
pub struct HealthCommand {
    #[command(flatten)]
    node: NodeArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// The lag at which a voter counts as behind. Under load every voter lags slightly.
const BEHIND_ENTRIES_MIN: u64 = 10_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Health {
    Healthy,
    Degraded,
    Unavailable,
}

impl Health {
    fn word(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Degraded => "degraded",
            Self::Unavailable => "unavailable",
        }
    }

    fn exit(self) -> Exit {
        match self {
            Self::Healthy => Exit::Success,
            Self::Degraded => Exit::Degraded,
            Self::Unavailable => Exit::Unavailable,
        }
    }
}

pub async fn run(command: HealthCommand) -> anyhow::Result<Exit> {
    let (health, reasons) = match command.node.client()?.status().await {
        Ok(status) => evaluate(&status),
        Err(error) => (Health::Unavailable, vec![format!("{error:#}")]),
    };
    let mut out = Out::default();
    match command.output.output {
        OutputFormat::Json => out.json(&json!({"health": health.word(), "reasons": reasons}))?,
        OutputFormat::Table => {
            out.line(health.word())?;
            for reason in reasons {
                out.line(&format!("  {reason}"))?;
            }
        }
    }
    Ok(health.exit())
}

/// Returns the worst health of all broker groups, and the reasons.
fn evaluate(status: &StatusReply) -> (Health, Vec<String>) {
    let findings: Vec<(Health, String)> = status.groups.iter().flat_map(findings).collect();
    let worst = findings.iter().map(|(health, _)| *health).max().unwrap_or(Health::Healthy);
    (worst, findings.into_iter().map(|(_, reason)| reason).collect())
}

fn findings(group: &GroupStatus) -> Vec<(Health, String)> {
    let id = group.id;
    let voters: Vec<&ReplicaStatus> = group.replicas.iter().filter(|replica| replica.voter).collect();
    let reachable = voters.iter().filter(|replica| replica.reachable).count();
    let quorum = voters.len() / 2 + 1;
    let mut findings = Vec::new();
    if reachable < quorum {
        let reason =
            format!("broker group {id}: {reachable} of {} voters are reachable, {quorum} are needed", voters.len());
        findings.push((Health::Unavailable, reason));
    }
    let writable = voters.iter().filter(|replica| replica.reachable && replica.disk == DiskState::Writable).count();
    if writable < reachable && writable < quorum && reachable >= quorum {
        let reason = format!(
            "broker group {id} is read-only: {writable} of {} voters have free disk space, {quorum} are needed",
            voters.len()
        );
        findings.push((Health::Unavailable, reason));
    }
    let last_of_leader =
        voters.iter().find(|replica| group.leader == Some(replica.node_id)).and_then(|leader| leader.last_index);
    match group.leader {
        None => findings.push((Health::Unavailable, format!("broker group {id} has no leader"))),
        Some(leader) if voters.iter().any(|replica| replica.node_id == leader && !replica.reachable) => {
            let reason = format!("broker group {id} has no reachable leader: node {leader} was the last leader");
            findings.push((Health::Unavailable, reason));
        }
        Some(_) => {}
    }
    for replica in voters {
        let (node, address) = (replica.node_id, &replica.address);
        if !replica.reachable {
            findings.push((Health::Degraded, format!("broker group {id}: node {node} ({address}) is unreachable")));
        }
        if replica.guarded {
            let reason = format!(
                "broker group {id}: node {node} ({address}) is guarded: it lost power and does not vote until it has caught up"
            );
            findings.push((Health::Degraded, reason));
        }
        let behind = last_of_leader.unwrap_or(0).saturating_sub(replica.last_index.unwrap_or(0));
        if replica.reachable && behind >= BEHIND_ENTRIES_MIN {
            let reason =
                format!("broker group {id}: node {node} ({address}) has not caught up: it is {behind} entries behind");
            findings.push((Health::Degraded, reason));
        }
        findings.extend(disk_finding(group, replica));
    }
    findings
}

/// A leader that is low on disk space rejects writes. A follower keeps replicating until its disk is full.
fn disk_finding(group: &GroupStatus, replica: &ReplicaStatus) -> Option<(Health, String)> {
    let (id, node, address) = (group.id, replica.node_id, &replica.address);
    let is_leader = group.leader == Some(node);
    let (health, what) = match (replica.disk, is_leader) {
        (DiskState::Writable, _) => return None,
        (DiskState::ReadOnly | DiskState::Exhausted, true) => (Health::Unavailable, "is the leader and rejects writes"),
        (DiskState::ReadOnly, false) => (Health::Degraded, "is a follower, and would reject writes as leader"),
        (DiskState::Exhausted, false) => (Health::Degraded, "has stopped replicating from the leader"),
    };
    let how = if replica.disk == DiskState::Exhausted { "full" } else { "nearly full" };
    Some((health, format!("broker group {id}: the disk of node {node} ({address}) is {how}: it {what}")))
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in super::super) fn replica(node_id: u64) -> ReplicaStatus {
        ReplicaStatus {
            node_id,
            address: format!("host-{node_id}:7070"),
            voter: true,
            reachable: true,
            guarded: false,
            drained: false,
            disk: DiskState::Writable,
            last_index: Some(9),
            flushed_index: Some(9),
            applied_next: 10,
            live_bytes: Some(0),
            reclaimable_bytes: Some(0),
        }
    }

    pub(in super::super) fn group(id: u32, leader: Option<u64>, replicas: Vec<ReplicaStatus>) -> GroupStatus {
        GroupStatus { id, term: 3, leader, replicas }
    }

    fn check(groups: Vec<GroupStatus>, expected: Health, words: &[&str]) {
        let status = StatusReply { cluster_name: "c".into(), cluster_id: None, node_id: 0, groups };
        let (health, reasons) = evaluate(&status);
        assert_eq!(health, expected, "{reasons:?}");
        assert_eq!(reasons.len(), words.len(), "{reasons:?}");
        for (reason, word) in reasons.iter().zip(words) {
            assert!(reason.contains(word), "{reason}");
        }
    }

    fn unreachable_replica(node_id: u64) -> ReplicaStatus {
        ReplicaStatus { reachable: false, ..replica(node_id) }
    }

    #[test]
    fn worst_finding_sets_status() {
        let all = || vec![replica(0), replica(1), replica(2)];
        check(vec![group(0, Some(1), all()), group(1, Some(0), all())], Health::Healthy, &[]);
        check(vec![group(0, Some(0), vec![replica(0)])], Health::Healthy, &[]);
        check(
            vec![group(0, Some(0), vec![replica(0), replica(1), unreachable_replica(2)])],
            Health::Degraded,
            &["node 2 (host-2:7070) is unreachable"],
        );
        let guarded = ReplicaStatus { guarded: true, ..replica(1) };
        check(vec![group(0, Some(0), vec![replica(0), guarded, replica(2)])], Health::Degraded, &["node 1"]);
        check(
            vec![group(0, Some(1), all()), group(1, None, all())],
            Health::Unavailable,
            &["broker group 1 has no leader"],
        );
        check(
            vec![group(0, Some(2), vec![replica(0), replica(1), unreachable_replica(2)])],
            Health::Unavailable,
            &["node 2 was the last leader", "is unreachable"],
        );
        check(
            vec![group(0, Some(0), vec![replica(0), unreachable_replica(1), unreachable_replica(2)])],
            Health::Unavailable,
            &["1 of 3 voters are reachable, 2 are needed", "node 1", "node 2"],
        );
    }

    #[test]
    fn full_disk_blocks_producers_only_on_leader() {
        let with = |disk, leader| {
            let replicas = vec![replica(0), ReplicaStatus { disk, ..replica(1) }, replica(2)];
            vec![group(0, Some(leader), replicas)]
        };
        check(
            with(DiskState::ReadOnly, 0),
            Health::Degraded,
            &["node 1 (host-1:7070) is nearly full: it is a follower"],
        );
        check(with(DiskState::Exhausted, 0), Health::Degraded, &["is full: it has stopped replicating"]);
        check(
            with(DiskState::ReadOnly, 1),
            Health::Unavailable,
            &["is nearly full: it is the leader and rejects writes"],
        );
        check(with(DiskState::Exhausted, 1), Health::Unavailable, &["is full: it is the leader"]);
        let full = |id| ReplicaStatus { disk: DiskState::Exhausted, ..replica(id) };
        check(
            vec![group(0, Some(0), vec![replica(0), full(1), full(2)])],
            Health::Unavailable,
            &["1 of 3 voters have free disk space, 2 are needed", "node 1", "node 2"],
        );
    }

    #[test]
    fn lagging_replica_does_not_count_toward_quorum() {
        let at = |id, index| ReplicaStatus { last_index: Some(index), ..replica(id) };
        let with = |index| vec![group(0, Some(0), vec![at(0, 50_000), at(1, 49_000), at(2, index)])];
        check(with(49_000), Health::Healthy, &[]);
        check(with(20_000), Health::Degraded, &["node 2 (host-2:7070) has not caught up: it is 30000 entries behind"]);
    }

    #[test]
    fn learners_do_not_count() {
        let learner = ReplicaStatus { voter: false, ..unreachable_replica(3) };
        check(vec![group(0, Some(0), vec![replica(0), learner])], Health::Healthy, &[]);
    }
}
