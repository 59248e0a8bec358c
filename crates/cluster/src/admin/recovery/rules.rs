//! The rules of a rebuild: which broker groups have lost their quorum, and which survivor continues each.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use duolog_types::topology::{Departure, Move, MoveReason, Placement, ReplicaId, Topology};
use duolog_types::{BrokerGroupId, LogIndex, Term};
use serde::{Deserialize, Serialize};

/// Far more than the elections that a survivor can have missed.
const SKIPPED_TERMS: u64 = 1 << 16;

/// A replica on a node that responds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survivor {
    /// Its id.
    pub replica: ReplicaId,
    /// Its last entry; `None` if its log is empty.
    pub last: Option<(Term, LogIndex)>,
    /// Whether it leads the newest term that it knows, with or without a quorum.
    pub is_leader: bool,
    /// The time since it heard from a leader; `None` if it has not since its node started.
    pub leader_silence_ms: Option<u64>,
    pub(crate) is_guarded: bool,
    /// Those of its effective membership.
    pub(crate) voter_sets: Vec<BTreeSet<ReplicaId>>,
}

/// Sorts the survivors of a group, the best first. The newest log has every committed entry that the others have (Raft §5.4.1).
pub(crate) fn rank(survivors: &mut [Survivor]) {
    survivors.sort_by_key(|survivor| (Reverse(survivor.last), !survivor.is_leader, survivor.replica));
}

/// Whether the survivors of a group can keep or elect a leader by themselves.
pub(crate) fn has_quorum(survivors: &[Survivor]) -> bool {
    let find = |id: &ReplicaId| survivors.iter().find(|survivor| survivor.replica == *id);
    survivors.iter().any(|candidate| {
        let voters = || candidate.voter_sets.iter().flatten();
        let all_respond = voters().all(|id| find(id).is_some());
        let supports = |voter: &&Survivor| {
            candidate.is_leader || voter.last <= candidate.last && (all_respond || !voter.is_guarded)
        };
        voters().any(|id| *id == candidate.replica)
            && supports(&candidate)
            && candidate
                .voter_sets
                .iter()
                .all(|set| 2 * set.iter().filter_map(find).filter(supports).count() > set.len())
    })
}

/// The term of a rebuild. It grows with each lost node, because a group without a survivor has forgotten its earlier rebuilds.
pub(crate) fn next_term(highest: Term, topology: &Topology) -> Term {
    let lost = topology.departed.values().filter(|departure| **departure == Departure::Lost).count();
    Term(highest.0 + SKIPPED_TERMS * (1 + lost as u64))
}

/// Whether a group may have been rebuilt between two of its terms. The same log index may then name different entries.
pub(crate) fn is_between(earlier: Term, later: Term) -> bool {
    earlier.0.abs_diff(later.0) >= SKIPPED_TERMS / 2
}

/// Makes the first replica the only voter of a group. The others keep their data, and vote once they have caught up.
pub(crate) fn place(topology: &mut Topology, group: BrokerGroupId, target: Vec<ReplicaId>) {
    let placement = &topology.groups[&group];
    let replicas = vec![target[0]];
    if placement.replicas != replicas || placement.target() != target {
        let moving = (target.len() > 1).then(|| Move { target, abandoned: Vec::new(), reason: MoveReason::Repair });
        let placement = Placement { epoch: placement.epoch + 1, replicas, moving, founders: Default::default() };
        topology.groups.insert(group, placement);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn survivor(id: u64, (term, index): (u64, u64), voter_sets: &[&[u64]]) -> Survivor {
        let voter_sets = voter_sets.iter().map(|set| set.iter().copied().map(ReplicaId).collect()).collect();
        Survivor {
            replica: ReplicaId(id),
            last: Some((Term(term), LogIndex(index))),
            voter_sets,
            ..Survivor::default()
        }
    }

    #[test]
    fn only_a_group_that_cannot_elect_a_leader_is_rebuilt() {
        let voter = |id| survivor(id, (1, 5), &[&[1, 2, 3]]);
        let guarded = |id| Survivor { is_guarded: true, ..voter(id) };
        let leader = Survivor { is_leader: true, ..voter(1) };
        let joint = |index| survivor(1, (1, index), &[&[1, 2, 3], &[1, 3, 4]]);
        for (case, survivors, expected) in [
            ("none", vec![], false),
            ("a leader alone", vec![leader.clone()], false),
            ("two voters", vec![voter(1), voter(2)], true),
            ("a voter and a learner", vec![voter(1), voter(4)], false),
            ("one of two has lost power", vec![voter(1), guarded(2)], false),
            ("it catches up with a leader", vec![leader, guarded(2)], true),
            ("all have lost power", vec![guarded(1), guarded(2), guarded(3)], true),
            ("the newer log needs lost voters", vec![joint(6), voter(2)], false),
            ("the older log does", vec![joint(4), voter(2)], true),
        ] {
            assert_eq!(has_quorum(&survivors), expected, "{case}");
        }
    }

    #[test]
    fn a_later_term_beats_a_longer_log() {
        let mut survivors = [survivor(1, (1, 9), &[]), survivor(2, (2, 6), &[]), survivor(3, (2, 7), &[])];
        rank(&mut survivors);
        assert_eq!(survivors.map(|survivor| survivor.replica.0), [3, 2, 1]);
    }
}
