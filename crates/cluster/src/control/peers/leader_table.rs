//! The leader table: what the leaders of all broker groups have announced to this node.
//!
//! The term of a group never falls. It is the highest one that had a known leader: a candidate's term does not count, because
//! a replica that was cut off or removed may have raised it alone.

use std::collections::BTreeMap;

use duolog_types::{BrokerGroupId, NodeId, Term};
use tokio::time::Instant;

/// A leader is lost if it has not confirmed its quorum in this many consecutive rounds of probes.
pub const LEADER_MISSED_MAX: u32 = 6;

/// Where a broker group is served. The default is that of an unknown group.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct GroupRoute {
    /// The highest term that had a known leader.
    pub term: Term,
    /// The leader of that term, unless it has resigned or is lost.
    pub leader: Option<NodeId>,
    /// The voters, the preferred leader first.
    pub replicas: Vec<NodeId>,
    /// The voters that the leader finds in sync.
    pub in_sync: Vec<NodeId>,
}

/// A leader's description of its group.
pub(crate) struct Announcement {
    pub(crate) group: BrokerGroupId,
    pub(crate) route: GroupRoute,
    /// Whether its lease is valid. If not, another leader may have been elected.
    pub(crate) has_quorum: bool,
}

#[derive(Default)]
struct Row {
    route: GroupRoute,
    confirmed_at: Option<Instant>,
    missed_rounds: u32,
}

impl Row {
    /// Returns whether there was a leader.
    fn drop_leader(&mut self) -> bool {
        self.route.in_sync.clear();
        self.route.leader.take().is_some()
    }
}

/// The latest announcement of each broker group.
#[derive(Default)]
pub(crate) struct LeaderTable(BTreeMap<BrokerGroupId, Row>);

impl LeaderTable {
    pub(crate) fn route(&self, group: BrokerGroupId) -> Option<&GroupRoute> {
        self.0.get(&group).map(|row| &row.route)
    }

    pub(crate) fn missed_rounds(&self, group: BrokerGroupId) -> u32 {
        self.0.get(&group).map_or(0, |row| row.missed_rounds)
    }

    /// Records that a local replica knows a leader of `term`. The table outlives the replica.
    pub(crate) fn raise_term(&mut self, group: BrokerGroupId, term: Term) {
        let route = &mut self.0.entry(group).or_default().route;
        if term > route.term {
            (route.term, route.leader) = (term, None);
        }
    }

    /// Takes all announcements of a node, which has resigned from any other group. `at` orders those of one term, because a
    /// push can overtake the response to a probe. Returns whether a route has changed.
    pub(crate) fn learn(&mut self, node: NodeId, announcements: Vec<Announcement>, at: Instant) -> bool {
        let mut has_changed = false;
        for (group, row) in &mut self.0 {
            let has_resigned = row.route.leader == Some(node) && announcements.iter().all(|new| new.group != *group);
            if has_resigned && row.confirmed_at < Some(at) {
                has_changed |= row.drop_leader();
            }
        }
        for Announcement { group, route, .. } in announcements.into_iter().filter(|new| new.has_quorum) {
            let row = self.0.entry(group).or_default();
            if (route.term, Some(at)) >= (row.route.term, row.confirmed_at) {
                has_changed |= route != row.route;
                *row = Row { route, confirmed_at: Some(at), missed_rounds: 0 };
            }
        }
        has_changed
    }

    /// Ends the round of probes that began at `started_at`. Returns whether a leader was lost.
    pub(crate) fn end_round(&mut self, groups: &[BrokerGroupId], started_at: Instant) -> bool {
        for group in groups {
            self.0.entry(*group).or_default();
        }
        let mut has_changed = false;
        for row in self.0.values_mut().filter(|row| row.confirmed_at < Some(started_at)) {
            row.missed_rounds = row.missed_rounds.saturating_add(1);
            has_changed |= row.missed_rounds >= LEADER_MISSED_MAX && row.drop_leader();
        }
        has_changed
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use self::Event::{Leads, LeadsNothing, LocalTerm, Rounds, WithoutQuorum};
    use super::*;

    const GROUP: BrokerGroupId = BrokerGroupId(1);

    #[derive(Clone, Copy)]
    enum Event {
        /// A node and its term.
        Leads(u64, u64),
        WithoutQuorum(u64, u64),
        LeadsNothing(u64),
        LocalTerm(u64),
        Rounds(u32),
    }

    /// A step is the second, the event, and the term and the leader afterwards.
    #[track_caller]
    fn check(steps: &[(u64, Event, u64, Option<u64>)]) {
        let mut table = LeaderTable::default();
        let start = Instant::now();
        for (step, &(second, event, term, leader)) in steps.iter().enumerate() {
            let at = start + Duration::from_secs(second);
            match event {
                Leads(node, term) | WithoutQuorum(node, term) => {
                    let route = GroupRoute { term: Term(term), leader: Some(NodeId(node)), ..GroupRoute::default() };
                    let has_quorum = matches!(event, Leads(..));
                    table.learn(NodeId(node), vec![Announcement { group: GROUP, route, has_quorum }], at);
                }
                LeadsNothing(node) => _ = table.learn(NodeId(node), Vec::new(), at),
                LocalTerm(term) => table.raise_term(GROUP, Term(term)),
                Rounds(count) => (0..count).for_each(|_| _ = table.end_round(&[GROUP], at)),
            }
            let route = table.route(GROUP).unwrap();
            assert_eq!((route.term, route.leader), (Term(term), leader.map(NodeId)), "step {step}");
        }
    }

    #[test]
    fn highest_term_wins() {
        check(&[
            (1, Leads(1, 3), 3, Some(1)),
            (2, Leads(2, 2), 3, Some(1)),
            (0, Leads(2, 4), 4, Some(2)),
            (3, LocalTerm(3), 4, Some(2)),
            (4, LocalTerm(5), 5, None),
            (5, Leads(2, 4), 5, None),
            (6, Leads(3, 5), 5, Some(3)),
        ]);
    }

    #[test]
    fn only_a_newer_message_of_the_leader_withdraws_it() {
        check(&[
            (1, Leads(1, 3), 3, Some(1)),
            (0, LeadsNothing(1), 3, Some(1)),
            (2, LeadsNothing(2), 3, Some(1)),
            (2, LeadsNothing(1), 3, None),
        ]);
    }

    #[test]
    fn leader_without_a_quorum_is_lost_and_can_return() {
        check(&[
            (1, Leads(1, 3), 3, Some(1)),
            (2, Rounds(LEADER_MISSED_MAX - 1), 3, Some(1)),
            (3, WithoutQuorum(1, 3), 3, Some(1)),
            (3, Rounds(1), 3, None),
            (4, Leads(1, 3), 3, Some(1)),
            (5, Rounds(1), 3, Some(1)),
        ]);
    }
}
