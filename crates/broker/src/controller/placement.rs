//! Manual replica assignments, as sent by Kafka's tools.
//!
//! All partitions of a broker group share its voters and its preferred leader. An assignment therefore selects a broker
//! group that prefers the first listed node and contains all the others. Unlisted voters also get replicas.

use duolog_types::{BrokerGroupId, NodeId};

use crate::controller::Controller;
use crate::error::{BrokerError, ItemResult};

/// A broker group and its voters, the preferred leader first.
pub(crate) type Voters = (BrokerGroupId, Vec<NodeId>);

/// The data groups with the voters that they have or move to.
pub(crate) fn voters(controller: &Controller) -> Vec<Voters> {
    let topology = controller.replicas.cluster.topology();
    let nodes = |group: BrokerGroupId| topology.groups[&group].target().iter().map(|replica| replica.node()).collect();
    topology.data_groups().map(|group| (group, nodes(group))).collect()
}

/// Maps replica lists to broker groups; `first_partition` is the partition number of the first list.
///
/// # Errors
/// [`BrokerError::InvalidReplicaAssignment`] if a list is empty, has a duplicate, or matches no broker group.
pub(crate) fn assigned(
    lists: &[Vec<i32>],
    first_partition: usize,
    groups: &[Voters],
) -> ItemResult<Vec<BrokerGroupId>> {
    let partitions = first_partition..;
    lists.iter().zip(partitions).map(|(list, partition)| choose(list, partition, groups)).collect()
}

/// The lists in the order of their partitions.
///
/// # Errors
/// [`BrokerError::InvalidReplicaAssignment`] unless partitions are numbered consecutively from 0.
pub(crate) fn in_order(mut assignments: Vec<(i32, Vec<i32>)>) -> ItemResult<Vec<Vec<i32>>> {
    assignments.sort_by_key(|(partition, _)| *partition);
    let numbers: Vec<i32> = assignments.iter().map(|(partition, _)| *partition).collect();
    if !numbers.iter().copied().eq(0..numbers.len() as i32) {
        return rejected(format!(
            "expected a list of replicas for each partition from 0 on, found partitions {numbers:?}"
        ));
    }
    Ok(assignments.into_iter().map(|(_, list)| list).collect())
}

fn choose(list: &[i32], partition: usize, groups: &[Voters]) -> ItemResult<BrokerGroupId> {
    let Some(leader) = list.first() else {
        return rejected(format!("the list of replicas of partition {partition} is empty"));
    };
    if list.iter().enumerate().any(|(at, node)| list[..at].contains(node)) {
        return rejected(format!("the replicas {list:?} of partition {partition} contain a duplicate node"));
    }
    let has = |voters: &[NodeId], node: i32| voters.iter().any(|voter| voter.0 == node as u64 && node >= 0);
    if let Some(unknown) = list.iter().find(|node| !groups.iter().any(|(_, voters)| has(voters, **node))) {
        return rejected(format!("partition {partition}: node {unknown} has no replicas; {}", valid_lists(groups)));
    }
    let fitting: Vec<BrokerGroupId> = groups
        .iter()
        .filter(|(_, voters)| voters.first().is_some_and(|first| has(&[*first], *leader)))
        .filter(|(_, voters)| list.iter().all(|node| has(voters, *node)))
        .map(|(group, _)| *group)
        .collect();
    match fitting.as_slice() {
        [] => rejected(format!(
            "partition {partition}: no broker group has the replicas {list:?}; {}",
            valid_lists(groups)
        )),
        // Round-robin over the matching groups.
        fitting => Ok(fitting[partition % fitting.len()]),
    }
}

/// Describes the valid replica lists.
fn valid_lists(groups: &[Voters]) -> String {
    let mut lists: Vec<String> = groups
        .iter()
        .map(|(_, voters)| voters.iter().map(|node| node.0.to_string()).collect::<Vec<_>>().join(":"))
        .collect();
    lists.sort_unstable();
    lists.dedup();
    format!(
        "a partition has the replicas of its broker group, so the list must be a prefix of one of {}",
        lists.join(", ")
    )
}

fn rejected<T>(message: String) -> ItemResult<T> {
    Err(BrokerError::InvalidReplicaAssignment(message))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn groups() -> Vec<Voters> {
        let group = |id, voters: [u64; 3]| (BrokerGroupId(id), voters.map(NodeId).to_vec());
        vec![group(1, [1, 2, 0]), group(2, [2, 0, 1]), group(3, [0, 1, 2]), group(4, [1, 2, 0])]
    }

    fn chosen(lists: &[&[i32]]) -> Result<Vec<u32>, String> {
        let lists: Vec<Vec<i32>> = lists.iter().map(|list| list.to_vec()).collect();
        match assigned(&lists, 0, &groups()) {
            Ok(groups) => Ok(groups.into_iter().map(|group| group.0).collect()),
            Err(BrokerError::InvalidReplicaAssignment(message)) => Err(message),
            Err(other) => panic!("{other:?}"),
        }
    }

    #[test]
    fn the_first_replica_is_the_preferred_leader() {
        assert_eq!(chosen(&[&[0, 1, 2], &[2, 1, 0], &[0], &[2, 0]]), Ok(vec![3, 2, 3, 2]));
    }

    #[test]
    fn partitions_are_round_robin_over_eligible_broker_groups() {
        assert_eq!(chosen(&[&[1], &[1], &[1]]), Ok(vec![1, 4, 1]));
    }

    #[test]
    fn unsatisfiable_placement_is_rejected_with_reason() {
        for (list, text) in [
            (&[][..], "is empty"),
            (&[0, 1, 0], "contain a duplicate node"),
            (
                &[0, 7],
                "node 7 has no replicas; a partition has the replicas of its broker group, so the list must be a prefix of one of",
            ),
            (&[-1], "node -1 has no replicas"),
        ] {
            let message = chosen(&[list]).unwrap_err();
            assert!(message.contains(text), "{message}");
        }
        let two = [(BrokerGroupId(1), vec![NodeId(0), NodeId(1)]), (BrokerGroupId(2), vec![NodeId(2), NodeId(3)])];
        let Err(BrokerError::InvalidReplicaAssignment(text)) = assigned(&[vec![0, 2]], 0, &two) else {
            panic!("accepted")
        };
        assert!(text.contains("no broker group has the replicas [0, 2]") && text.ends_with("0:1, 2:3"), "{text}");
    }

    #[test]
    fn each_partition_has_one_replica_list() {
        assert_eq!(in_order(vec![(1, vec![2]), (0, vec![1])]), Ok(vec![vec![1], vec![2]]));
        for wrong in [vec![1], vec![0, 2], vec![0, 0], vec![-1, 0]] {
            let assignments = wrong.into_iter().map(|partition| (partition, vec![0])).collect();
            assert!(matches!(in_order(assignments), Err(BrokerError::InvalidReplicaAssignment(_))));
        }
    }
}
