//! What the testimonies of a gap's witnesses prove. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use duolog_state::rows::{Discarded, Evidence};
use duolog_types::TopicPartition;
use duolog_types::loss::Coverage;
use duolog_types::topology::ReplicaId;

use super::witness::Testimony;

/// The witnesses of a gap.
pub(super) struct Witnesses {
    leader: ReplicaId,
    /// Both halves of a joint configuration. A lost entry needed a quorum of one at least.
    voter_sets: Vec<BTreeSet<ReplicaId>>,
    unheard: BTreeSet<ReplicaId>,
    /// Those that never had a lost record.
    without_records: BTreeSet<ReplicaId>,
}

impl Witnesses {
    pub(super) fn new(leader: ReplicaId, voter_sets: Vec<BTreeSet<ReplicaId>>) -> Self {
        let unheard = voter_sets.iter().flatten().copied().chain([leader]).collect();
        Self { leader, voter_sets, unheard, without_records: BTreeSet::new() }
    }

    pub(super) fn unheard(&self) -> Vec<ReplicaId> {
        self.unheard.iter().copied().collect()
    }

    /// Adds a testimony. It never weakens the evidence, which an earlier leader may have begun.
    pub(super) fn add(
        &mut self,
        evidence: &mut Evidence,
        witness: ReplicaId,
        Testimony { coverage, saved }: Testimony,
    ) {
        self.unheard.remove(&witness);
        evidence.is_final = self.unheard.is_empty();
        if witness == self.leader {
            evidence.leader = evidence.leader.max(Some(coverage));
        }
        if coverage == Coverage::Written && saved.is_empty() {
            self.without_records.insert(witness);
            let has_majority =
                |voters: &BTreeSet<_>| 2 * voters.intersection(&self.without_records).count() > voters.len();
            evidence.is_unreplicated |= !self.voter_sets.is_empty() && self.voter_sets.iter().all(has_majority);
        }
        // Each log was a prefix of the leader's, so the longest saved tail contains the others. A partial one may have holes, and
        // must not replace the tail on which the leader's coverage rests.
        let is_proven = evidence.leader > Some(Coverage::Partial);
        let is_preferred = match coverage {
            Coverage::Partial if is_proven => false,
            Coverage::Flushed | Coverage::Written if witness == self.leader && evidence.has_holes => true,
            _ => count(&saved) > count(&evidence.saved),
        };
        if is_preferred && !saved.is_empty() {
            evidence.saved_by = Some(witness);
            evidence.saved = saved;
            evidence.has_holes = coverage == Coverage::Partial;
        }
    }
}

fn count(saved: &BTreeMap<TopicPartition, Discarded>) -> u64 {
    saved.values().map(|sum| sum.records + sum.deferred).sum()
}

#[cfg(test)]
mod tests {
    use duolog_types::loss::Coverage::{Flushed, Partial, Written};
    use duolog_types::{Durability, TopicId};

    use super::*;

    const PARTITION: TopicPartition = TopicPartition { topic: TopicId([1; 16]), partition: 0 };

    /// Each testimony has a replica, its coverage and its records. Replica 0 led.
    fn evidence(voter_sets: &[[u64; 3]], testimonies: &[(u64, Coverage, u64)]) -> Evidence {
        let mut witnesses =
            Witnesses::new(ReplicaId(0), voter_sets.iter().map(|set| set.map(ReplicaId).into()).collect());
        let mut evidence = Evidence::default();
        for &(replica, coverage, records) in testimonies {
            let saved = (records > 0).then_some((PARTITION, Discarded { records, ..Discarded::default() }));
            witnesses.add(
                &mut evidence,
                ReplicaId(replica),
                Testimony { coverage, saved: saved.into_iter().collect() },
            );
        }
        evidence
    }

    #[test]
    fn each_mode_needs_its_own_proof() {
        // The statuses of sync/async, async/sync and async/async.
        let cases: [(&[_], _); 8] = [
            (&[(1, Written, 0)], "possible possible possible"),
            (&[(1, Written, 0), (2, Flushed, 0), (0, Partial, 0)], "possible possible possible"),
            (&[(1, Written, 0), (2, Written, 0)], "none possible possible"),
            (&[(0, Flushed, 0)], "possible none possible"),
            (&[(0, Written, 0)], "none none none"),
            (&[(0, Written, 5), (0, Partial, 0)], "discarded discarded discarded"),
            (&[(1, Written, 0), (2, Written, 3)], "discarded discarded discarded"),
            (&[(0, Written, 5), (1, Written, 0), (2, Written, 0)], "none discarded discarded"),
        ];
        for (testimonies, expected) in cases {
            let evidence = evidence(&[[0, 1, 2]], testimonies);
            let statuses = Durability::ALL.map(|mode| evidence.status(PARTITION, mode).as_str());
            assert_eq!(statuses[1..].join(" "), expected, "{testimonies:?}");
        }
    }

    #[test]
    fn joint_configuration_needs_both_majorities() {
        let sets = [[0, 1, 2], [0, 1, 3]];
        let testimonies = [(1, Written, 0), (2, Written, 0), (3, Written, 0)];
        assert_eq!([2, 3].map(|count| evidence(&sets, &testimonies[..count]).is_unreplicated), [false, true]);
    }

    #[test]
    fn longer_tail_replaces_that_of_the_leader_only_without_holes() {
        for (coverage, expected) in [(Partial, 0), (Written, 1)] {
            for testimonies in [[(0, Flushed, 2), (1, coverage, 9)], [(1, coverage, 9), (0, Flushed, 2)]] {
                assert_eq!(evidence(&[[0, 1, 2]], &testimonies).saved_by, Some(ReplicaId(expected)));
            }
        }
    }
}
