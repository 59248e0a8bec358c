//! Whether a node can stop now: without it, every broker group must keep enough voters that accept writes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use duolog_cluster::admin::{GroupStatus, ReplicaStatus};
use duolog_node::disk_space::DiskState;
use duolog_node::fitness::UnfitReason;
use duolog_types::NodeId;
use futures_util::future::join;

use crate::operations::Operations;
use crate::operations::admin::health::{leader, named, quorum, voters};
use crate::operations::admin::survey::survey;

/// The pairs of a broker group and the `min.insync.replicas` of one of its topics.
type Minimums = BTreeSet<(u32, usize)>;

/// The result of [`check`].
#[derive(Debug)]
pub struct StopCheck {
    /// Whether there are no reasons against it.
    pub can_stop: bool,
    /// Why the node is needed.
    pub reasons: Vec<String>,
    /// What fails while the node is stopped.
    pub warnings: Vec<String>,
    /// How long RocketMQ clients may still need to refresh their routes.
    pub route_refresh_wait: Duration,
}

/// Queries the leaders of all broker groups.
pub async fn check(operations: &Operations, id: u64, route_refresh_interval: Duration) -> StopCheck {
    let mut minimums = Minimums::new();
    for topic in operations.metadata().topics().await {
        if let Some(minimum) = topic.config.min_insync_replicas() {
            minimums.extend(topic.partitions.iter().map(|partition| (partition.broker_group.0, minimum)));
        }
    }
    let wait = operations.metadata().route_refresh_wait(NodeId(id), route_refresh_interval);
    let (surveyed, wait) = join(survey(operations), wait).await;
    StopCheck { route_refresh_wait: wait, ..evaluate(id, &surveyed.1, &minimums) }
}

fn evaluate(node_id: u64, groups: &[GroupStatus], minimums: &Minimums) -> StopCheck {
    let mut reasons = BTreeMap::<String, Vec<u32>>::new();
    let mut warnings = BTreeMap::<String, Vec<u32>>::new();
    // A group whose voters are unknown may need the node.
    let may_need =
        |group: &&GroupStatus| voters(group).count() == 0 || voters(group).any(|voter| voter.node_id == node_id);
    for group in groups.iter().filter(may_need) {
        let count = voters(group).count();
        let minimums = || minimums.iter().filter(|(id, _)| *id == group.id).map(|(_, minimum)| *minimum);
        // A topic that needs all voters would forbid every restart.
        let needed = minimums().filter(|minimum| *minimum < count).fold(quorum(count), usize::max);
        if let Some(reason) = obstacle(node_id, group, needed) {
            reasons.entry(reason).or_default().push(group.id);
        } else if minimums().any(|minimum| minimum >= count) {
            let warning =
                format!("a topic's min.insync.replicas needs all {count} voters, so it rejects acks=all meanwhile");
            warnings.entry(warning).or_default().push(group.id);
        }
    }
    StopCheck {
        can_stop: reasons.is_empty(),
        reasons: lines(&reasons),
        warnings: lines(&warnings),
        route_refresh_wait: Duration::ZERO,
    }
}

fn lines(found: &BTreeMap<String, Vec<u32>>) -> Vec<String> {
    found.iter().map(|(text, ids)| format!("in {}, {text}", named("broker group", ids))).collect()
}

/// Why the group would have fewer than `needed` working voters without the node.
fn obstacle(node_id: u64, group: &GroupStatus, needed: usize) -> Option<String> {
    if leader(group).is_none() {
        return Some("no leader has a quorum".to_owned());
    }
    let others = || voters(group).filter(|voter| voter.node_id != node_id);
    let faults: Vec<String> =
        others().filter_map(|voter| Some(format!("node {} {}", voter.node_id, fault(voter)?))).collect();
    let count = voters(group).count();
    let left = others().count() - faults.len();
    if left >= needed {
        return unusable_successor(node_id, group);
    }
    let rule = if needed > quorum(count) { "a topic's min.insync.replicas" } else { "a quorum" };
    let cause =
        if faults.is_empty() { "only three or more nodes tolerate a stop".to_owned() } else { faults.join(", ") };
    Some(format!("{left} of {count} voters would be left, and {rule} needs {needed}: {cause}"))
}

/// Clients may be unable to reach a node with a wrong config. Stopping such a node makes nothing worse.
fn unusable_successor(node_id: u64, group: &GroupStatus) -> Option<String> {
    let (wrong, usable): (Vec<_>, Vec<_>) = voters(group)
        .filter(|voter| !voter.drained && fault(voter).is_none())
        .partition(|voter| voter.unfit.contains_key(&UnfitReason::Config));
    let successor = wrong.first()?.node_id;
    matches!(usable[..], [last] if last.node_id == node_id).then(|| {
        format!("node {successor} would lead, but its config is wrong: correct it, or undo the drain of another node")
    })
}

/// Why a broker group cannot rely on a voter.
fn fault(voter: &ReplicaStatus) -> Option<&'static str> {
    let faults = [
        (!voter.reachable, "is unreachable"),
        (voter.stopping, "is stopping"),
        (!voter.in_sync, "is not in sync"),
        (voter.guarded, "is guarded after a power loss"),
        (voter.disk != DiskState::Writable, "is short of disk space"),
        (voter.log_corruption.is_some(), "has a corrupt log"),
    ];
    faults.into_iter().find_map(|(applies, fault)| applies.then_some(fault))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operations::admin::health::tests::group;

    fn stoppable(groups: &[GroupStatus], minimums: &Minimums) -> Vec<u64> {
        let nodes = groups[0].replicas.iter().map(|replica| replica.node_id);
        nodes.filter(|node| evaluate(*node, groups, minimums).can_stop).collect()
    }

    #[test]
    fn only_the_faulty_node_of_three_can_stop() {
        assert_eq!(stoppable(&[group(0, |_| {})], &Minimums::new()), [0, 1, 2]);
        let faults: [fn(&mut ReplicaStatus); 7] = [
            |replica| replica.reachable = false,
            |replica| replica.stopping = true,
            |replica| replica.in_sync = false,
            |replica| replica.guarded = true,
            |replica| replica.disk = DiskState::ReadOnly,
            |replica| replica.log_corruption = Some(String::new()),
            |replica| replica.voter = false,
        ];
        for (number, fault) in faults.into_iter().enumerate() {
            let groups = [group(0, |_| {}), group(1, |group| fault(&mut group.replicas[2]))];
            assert_eq!(stoppable(&groups, &Minimums::new()), [2], "fault {number}");
        }
    }

    #[test]
    fn last_usable_leader_cannot_stop() {
        for (drained, expected) in [(false, vec![0, 1, 2]), (true, vec![0, 1])] {
            let mut group = group(0, |_| {});
            group.replicas[0].drained = drained;
            group.replicas[1].unfit = [(UnfitReason::Config, String::new())].into();
            assert_eq!(stoppable(&[group], &Minimums::new()), expected);
        }
    }

    #[test]
    fn reasons_name_the_groups_and_the_cause() {
        let lagging = |id| group(id, |group| group.replicas[2].in_sync = false);
        let groups =
            [lagging(0), lagging(1), group(2, |group| group.leader = None), group(3, |group| group.replicas.clear())];
        let expected = [
            "in broker groups 0 and 1, 1 of 3 voters would be left, and a quorum needs 2: node 2 is not in sync",
            "in broker groups 2 and 3, no leader has a quorum",
        ];
        assert_eq!(evaluate(1, &groups, &Minimums::new()).reasons, expected);
    }

    #[test]
    fn min_insync_replicas_counts_unless_it_needs_all_voters() {
        let five = [group(0, |group| {
            let more =
                [3, 4].map(|node_id| ReplicaStatus { node_id, in_sync: node_id == 3, ..group.replicas[0].clone() });
            group.replicas.extend(more);
        })];
        assert_eq!(stoppable(&five, &Minimums::from([(0, 1), (1, 4)])), [0, 1, 2, 3, 4]);
        assert_eq!(stoppable(&five, &Minimums::from([(0, 4), (0, 5)])), [4]);
        let check = evaluate(0, &five, &Minimums::from([(0, 5)]));
        assert_eq!((check.can_stop, check.warnings.len()), (true, 1));
    }
}
