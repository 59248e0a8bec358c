//! The health of the cluster, in words.

use std::collections::BTreeMap;
use std::fmt::Display;

use duolog_cluster::admin::{GroupStatus, ReplicaStatus};
use duolog_node::disk_space::DiskState;
use duolog_node::fitness::UnfitReason;
use serde::{Deserialize, Serialize};

use self::HealthStatus::{Degraded, Healthy, Unavailable};

/// How well clients are served, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum HealthStatus {
    /// No client is affected.
    Healthy,
    /// Writes succeed, but a replica or a function is impaired.
    Degraded,
    /// A broker group accepts no writes.
    Unavailable,
}

/// A verdict and its reasons.
#[derive(Debug)]
pub struct Health {
    /// That of the worst problem.
    pub status: HealthStatus,
    /// Those of broker groups come first.
    pub problems: Vec<Problem>,
}

/// One reason for a verdict.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// How severe it is.
    pub status: HealthStatus,
    /// One sentence.
    pub message: String,
}

/// A problem of one broker group. Equal problems of several groups are reported once.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Finding {
    NoQuorum {
        unreachable: Vec<u64>,
    },
    NoLeader,
    /// Too few voters are unguarded, so the election needs the logs of all.
    GuardsWait {
        unreachable: Vec<u64>,
    },
    ReadOnly {
        writable: usize,
        voters: usize,
    },
    /// The disk of the leader, or else of a follower.
    Disk {
        is_follower: bool,
        node: String,
        is_full: bool,
    },
    Unreachable {
        node: String,
    },
    Refilling {
        node: String,
    },
    Guarded {
        node: String,
    },
    OutOfSync {
        node: String,
    },
    Unfit {
        node: String,
        cause: String,
    },
    Corrupt {
        node: String,
        corruption: String,
    },
    ScrubOverdue {
        node: String,
    },
}

impl Finding {
    fn status(&self) -> HealthStatus {
        match self {
            Self::NoQuorum { .. }
            | Self::NoLeader
            | Self::GuardsWait { .. }
            | Self::ReadOnly { .. }
            | Self::Disk { is_follower: false, .. } => Unavailable,
            _ => Degraded,
        }
    }

    fn message(&self, ids: &[u32]) -> String {
        let groups = named("broker group", ids);
        let (has, is) = if ids.len() == 1 { ("has", "is") } else { ("have", "are") };
        match self {
            Self::NoQuorum { unreachable } => {
                let is = if unreachable.len() == 1 { "is" } else { "are" };
                format!("{groups} {has} no quorum: {} {is} unreachable", named("node", unreachable))
            }
            Self::ScrubOverdue { node } => format!("{node} has not verified {groups} within log.scrub_interval_ms"),
            Self::NoLeader => format!("{groups} {has} no leader"),
            Self::GuardsWait { unreachable } => format!(
                "{groups} {has} no leader after a power loss, until the data of {} is back; if it is lost for good, run \
                 `duolog cluster recover --id N --accept-loss` for each guarded node",
                named("node", unreachable)
            ),
            Self::ReadOnly { writable, voters } => format!(
                "{groups} {is} read-only: {writable} of {voters} voters have free disk space, {} are needed",
                quorum(*voters)
            ),
            Self::Disk { is_follower, node, is_full } => {
                let how = if *is_full { "full" } else { "nearly full" };
                let what = match (is_follower, is_full) {
                    (false, _) => format!("is the leader and rejects writes to {groups}"),
                    (true, false) => format!("is a follower, and is unfit to lead {groups}"),
                    (true, true) => format!("falls behind on the records of {groups}"),
                };
                format!("the disk of {node} is {how}: it {what}")
            }
            Self::Unreachable { node } => format!("{node} is unreachable"),
            Self::Refilling { node } => {
                format!(
                    "{node} is being refilled: it lost its data, and does not vote in {groups} until it has caught up"
                )
            }
            Self::Guarded { node } => {
                format!("{node} is guarded: it lost power, and does not vote in {groups} until it has caught up")
            }
            Self::OutOfSync { node } => format!("{node} is not in sync in {groups}"),
            Self::Unfit { node, cause } => format!("{node} is unfit to lead: {cause}"),
            Self::Corrupt { node, corruption } => format!("the log of {groups} on {node} is corrupt: {corruption}"),
        }
    }
}

/// "node 1", "nodes 0 and 2", "nodes 0, 1 and 2".
pub fn named(noun: &str, items: &[impl Display]) -> String {
    let items: Vec<String> = items.iter().map(ToString::to_string).collect();
    match items.split_last() {
        Some((last, [])) => format!("{noun} {last}"),
        Some((last, others)) => format!("{noun}s {} and {last}", others.join(", ")),
        None => format!("no {noun}"),
    }
}

/// The verdict on all broker groups.
pub fn evaluate(groups: &[GroupStatus]) -> Health {
    if groups.iter().all(|group| group.replicas.is_empty()) {
        let message =
            "this node knows no member: it waits for the other nodes to start, or for `duolog cluster add-node`";
        return Health {
            status: Unavailable,
            problems: vec![Problem { status: Unavailable, message: message.into() }],
        };
    }
    let mut found: BTreeMap<Finding, Vec<u32>> = BTreeMap::new();
    for group in groups {
        for finding in findings(group) {
            found.entry(finding).or_default().push(group.id);
        }
    }
    // A description may contain a measurement, which differs between the responses of one node.
    let mut unfit = BTreeMap::new();
    for replica in groups.iter().flat_map(voters) {
        // A disk has a finding of its own, which says what it blocks.
        let is_covered = |reason: UnfitReason| reason == UnfitReason::Disk && replica.disk != DiskState::Writable;
        for (reason, cause) in replica.unfit.iter().filter(|(reason, _)| !is_covered(**reason)) {
            unfit.insert((replica.node_id, *reason), Finding::Unfit { node: name(replica), cause: cause.clone() });
        }
    }
    found.extend(unfit.into_values().map(|finding| (finding, Vec::new())));
    let problem =
        |(finding, ids): (&Finding, &Vec<u32>)| Problem { status: finding.status(), message: finding.message(ids) };
    let problems: Vec<Problem> = found.iter().map(problem).collect();
    Health { status: problems.iter().map(|problem| problem.status).max().unwrap_or(Healthy), problems }
}

/// The verdict on one broker group.
pub fn status(group: &GroupStatus) -> HealthStatus {
    findings(group).iter().map(Finding::status).max().unwrap_or(Healthy)
}

/// The leader, if it and a quorum are reachable.
pub fn leader(group: &GroupStatus) -> Option<&ReplicaStatus> {
    let leader = group.replicas.iter().find(|replica| Some(replica.node_id) == group.leader && replica.reachable);
    leader.filter(|_| has_quorum(group))
}

/// The log entries that the leader has and a replica lacks.
pub fn lag(group: &GroupStatus, replica: &ReplicaStatus) -> Option<u64> {
    let entries = |replica: &ReplicaStatus| replica.last_index.map_or(0, |index| index + 1);
    leader(group).filter(|_| replica.reachable).map(|leader| entries(leader).saturating_sub(entries(replica)))
}

/// Whether the leader finds a replica in sync. `None` without a leader.
pub fn in_sync(group: &GroupStatus, replica: &ReplicaStatus) -> Option<bool> {
    leader(group).map(|_| replica.in_sync)
}

fn name(replica: &ReplicaStatus) -> String {
    format!("node {} ({})", replica.node_id, replica.address)
}

pub(super) fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

pub(super) fn voters(group: &GroupStatus) -> impl Iterator<Item = &ReplicaStatus> {
    group.replicas.iter().filter(|replica| replica.voter)
}

fn has_quorum(group: &GroupStatus) -> bool {
    voters(group).filter(|replica| replica.reachable).count() >= quorum(voters(group).count())
}

fn findings(group: &GroupStatus) -> Vec<Finding> {
    let mut findings = Vec::new();
    let count = voters(group).count();
    let writable = voters(group).filter(|replica| replica.reachable && replica.disk == DiskState::Writable).count();
    let unreachable = Vec::from_iter(voters(group).filter(|replica| !replica.reachable).map(|replica| replica.node_id));
    if count > 0 && !has_quorum(group) {
        findings.push(Finding::NoQuorum { unreachable });
    } else if leader(group).is_none() {
        let unguarded = voters(group).filter(|replica| replica.reachable && !replica.guarded).count();
        let waits = unguarded < quorum(count) && !unreachable.is_empty();
        findings.push(if waits { Finding::GuardsWait { unreachable } } else { Finding::NoLeader });
    } else if writable < quorum(count) {
        findings.push(Finding::ReadOnly { writable, voters: count });
    }
    for replica in voters(group) {
        let node = || name(replica);
        if !replica.reachable {
            // A lost voter stays in the membership until the new replica on its node has caught up.
            let successor = group.replicas.iter().find(|other| other.node_id == replica.node_id && other.reachable);
            findings.push(match successor {
                Some(successor) => Finding::Refilling { node: name(successor) },
                None => Finding::Unreachable { node: node() },
            });
        }
        if replica.guarded {
            findings.push(Finding::Guarded { node: node() });
        }
        if replica.reachable && in_sync(group, replica) == Some(false) {
            findings.push(Finding::OutOfSync { node: node() });
        }
        if replica.disk != DiskState::Writable {
            let is_follower = group.leader != Some(replica.node_id);
            let is_full = replica.disk == DiskState::Exhausted;
            findings.push(Finding::Disk { is_follower, node: node(), is_full });
        }
        if replica.scrub_overdue {
            findings.push(Finding::ScrubOverdue { node: node() });
        }
        if let Some(corruption) = replica.log_corruption.clone() {
            findings.push(Finding::Corrupt { node: node(), corruption });
        }
    }
    findings
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// A group of nodes 0 to 2 that node 0 leads, after a change.
    pub(crate) fn group(id: u32, change: impl Fn(&mut GroupStatus)) -> GroupStatus {
        let replica = |node_id| ReplicaStatus {
            node_id,
            address: format!("h{node_id}"),
            voter: true,
            reachable: true,
            in_sync: true,
            stopping: false,
            guarded: false,
            drained: false,
            unfit: duolog_node::fitness::UnfitReasons::new(),
            disk: DiskState::Writable,
            last_index: Some(50_000),
            flushed_index: Some(50_000),
            applied_next: 50_001,
            live_bytes: None,
            reclaimable_bytes: None,
            log_corruption: None,
            scrub_overdue: false,
        };
        let mut group = GroupStatus { id, term: 3, leader: Some(0), replicas: (0..3).map(replica).collect() };
        change(&mut group);
        group
    }

    #[track_caller]
    fn check(groups: &[GroupStatus], expected: HealthStatus, starts: &[&str]) {
        let Health { status, problems } = evaluate(groups);
        assert_eq!((status, problems.len()), (expected, starts.len()), "{problems:?}");
        for (problem, start) in problems.iter().zip(starts) {
            assert!(problem.message.starts_with(start), "{problem:?}");
        }
    }

    fn down(nodes: &'static [usize]) -> impl Fn(&mut GroupStatus) {
        move |group| nodes.iter().for_each(|node| group.replicas[*node].reachable = false)
    }

    #[test]
    fn missing_nodes_are_named_once() {
        check(&[group(0, down(&[]))], Healthy, &[]);
        check(&[group(0, down(&[2])), group(1, down(&[2]))], Degraded, &["node 2 (h2) is unreachable"]);
        check(&[group(1, down(&[0]))], Unavailable, &["broker group 1 has no leader", "node 0"]);
        let lost = "broker group 2 has no quorum: nodes 0 and 2 are unreachable";
        check(&[group(2, down(&[0, 2]))], Unavailable, &[lost, "node 0", "node 2"]);
        let all = [0, 1, 2].map(|id| group(id, down(&[1, 2])));
        check(&all, Unavailable, &["broker groups 0, 1 and 2 have no quorum: nodes 1 and 2", "node 1", "node 2"]);
        assert!(leader(&all[0]).is_none());
        check(&[group(0, |group| group.replicas.clear())], Unavailable, &["this node knows no member"]);
    }

    #[test]
    fn full_disk_blocks_producers_only_on_leader_or_quorum() {
        let full = |nodes: &[usize]| {
            [group(0, |group| nodes.iter().for_each(|node| group.replicas[*node].disk = DiskState::Exhausted))]
        };
        check(&full(&[1]), Degraded, &["the disk of node 1 (h1) is full: it falls behind"]);
        check(&full(&[0]), Unavailable, &["the disk of node 0 (h0) is full: it is the leader"]);
        check(&full(&[1, 2]), Unavailable, &["broker group 0 is read-only: 1 of 3", "the disk", "the disk"]);
    }

    #[test]
    fn unfit_node_is_named_once_with_its_cause() {
        let groups = [0, 1].map(|id| {
            group(id, |group| {
                group.replicas[1].unfit = [(UnfitReason::Clock, format!("its clock is 9{id} s ahead"))].into()
            })
        });
        check(&groups, Degraded, &["node 1 (h1) is unfit to lead: its clock is 91 s ahead"]);
    }

    #[test]
    fn guards_that_wait_for_a_missing_node_name_the_remedy() {
        let waiting = group(1, |group| {
            group.leader = None;
            group.replicas[0].guarded = true;
            group.replicas[1].reachable = false;
        });
        let first = "broker group 1 has no leader after a power loss, until the data of node 1 is back; if it is lost";
        check(&[waiting], Unavailable, &[first, "node 1 (h1) is unreachable", "node 0 (h0) is guarded"]);
    }

    #[test]
    fn weak_voters_degrade_and_learners_do_not() {
        check(&[group(0, |group| group.replicas[2].last_index = Some(20_000))], Healthy, &[]);
        let lagging = [0, 1].map(|id| group(id, |group| group.replicas[2].in_sync = false));
        check(&lagging, Degraded, &["node 2 (h2) is not in sync in broker groups 0 and 1"]);
        check(&[group(0, |group| group.replicas[1].guarded = true)], Degraded, &["node 1 (h1) is guarded"]);
        let corrupt = group(0, |group| group.replicas[1].log_corruption = Some("a file is missing".into()));
        check(&[corrupt], Degraded, &["the log of broker group 0 on node 1 (h1) is corrupt: a file is missing"]);
        let overdue = group(0, |group| group.replicas[1].scrub_overdue = true);
        check(&[overdue], Degraded, &["node 1 (h1) has not verified broker group 0"]);
        let learner = group(0, |group| (group.replicas[2].voter, group.replicas[2].reachable) = (false, false));
        check(&[learner], Healthy, &[]);
        let refilling = group(1, |group| {
            group.replicas.push(ReplicaStatus { voter: false, ..group.replicas[2].clone() });
            group.replicas[2].reachable = false;
        });
        check(&[refilling], Degraded, &["node 2 (h2) is being refilled"]);
    }
}
