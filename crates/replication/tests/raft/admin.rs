//! Raft rule 14, and the replacement of a wiped node.

use std::collections::{BTreeMap, BTreeSet};

use duolog_replication::admin::{AddLearner, AdminError, ChangeVoters, Drain, Retire};
use duolog_replication::{Mark, Member, quorum_received_next};
use duolog_types::{FlushPolicy, LogIndex, NodeId};

use crate::common::disk::Door;
use crate::common::nodes::{AdminResult, add_learner, admin_request, announced, body, change};
use crate::common::{GROUP, Nodes, Settings};

/// Requests a change and follows redirects to the leader. Returns the responding node and its reply.
fn change_at_any_leader(nodes: &Nodes, first: u64, add: Option<u64>, remove: Option<u64>) -> (u64, AdminResult) {
    let mut requested = first;
    nodes.until("a leader responds", || match change(nodes, requested, add, remove) {
        Err(AdminError::NotLeader(leader)) => {
            requested = leader.map_or(requested, |node| node.0);
            None
        }
        reply => Some((requested, reply)),
    })
}

#[test]
fn raft_must_14_wiped_node_is_rejected_under_old_identity() {
    let mut nodes = Nodes::led_by(1, Settings::patient());
    // The node acknowledges an entry that it is about to lose.
    nodes.stop(3);
    nodes.empty(3);
    nodes.start_node(3);
    let reason = fatal_reason(&nodes, 3);
    assert!(
        reason.contains("must not rejoin under its old identity") && reason.contains("duolog cluster replace"),
        "{reason}"
    );
    // The leader does not replicate to it either; later writes commit without it.
    for number in 0..20 {
        let (index, response) = nodes.append(1, body(&format!("without it {number}"), 0), FlushPolicy::Now);
        assert_eq!(nodes.outcome(response).unwrap().0, index);
    }
    let log = nodes.group(3).log().clone();
    assert_eq!((log.last(), log.vote()), (None, None), "nothing was taken from it and nothing given to it");
}

/// The node bootstrapped alone, so its config lists no other node.
#[test]
fn wiped_bootstrap_node_does_not_continue_alone() {
    let mut nodes = Nodes::not_started(Settings::default());
    nodes.listed = vec![1];
    nodes.start_node(1);
    nodes.write("before");
    nodes.start_node(2);
    assert!(add_learner(&nodes, 1, 2).is_ok());
    nodes.until_everywhere("before");
    nodes.until_true("it votes", || change(&nodes, 1, Some(2), None).is_ok());
    nodes.kill(1);
    nodes.empty(1);
    nodes.start_node(1);
    let reason = fatal_reason(&nodes, 1);
    assert!(reason.contains("must not rejoin under its old identity"), "{reason}");
}

/// Waits for a node's fatal error, and returns it.
fn fatal_reason(nodes: &Nodes, id: u64) -> String {
    let fatal = nodes.node(id).fatal();
    nodes.until("it is told to stop", || fatal.borrow().clone())
}

fn said(reply: &AdminResult) -> &str {
    match reply {
        Ok(lines) => &lines[0],
        Err(AdminError::Rejected(reason) | AdminError::Unavailable(reason)) => reason,
        other => panic!("{other:?}"),
    }
}

fn voters(nodes: &Nodes, id: u64) -> BTreeSet<u64> {
    nodes.group(id).members().iter().filter(|view| view.voter).map(|view| view.node_id.0).collect()
}

#[test]
fn wiped_node_is_replaced_by_new_node() {
    let mut nodes = Nodes::led_by(1, Settings::patient());
    nodes.kill(3);
    nodes.start_node(4);
    assert_eq!(
        admin_request(&nodes, 2, &ChangeVoters { broker_group: GROUP, add: Some(NodeId(4)), remove: Some(NodeId(3)) }),
        Err(AdminError::NotLeader(Some(NodeId(1))))
    );
    assert!(said(&change(&nodes, 1, Some(4), Some(3))).contains("must be a learner first"));
    assert!(said(&add_learner(&nodes, 1, 4)).contains("added as a learner"));
    assert!(said(&add_learner(&nodes, 1, 4)).contains("is already a member"));
    assert_eq!(voters(&nodes, 1), BTreeSet::from([1, 2, 3]), "it does not vote yet");
    nodes.until_everywhere("before");
    assert!(said(&change(&nodes, 1, Some(4), Some(3))).contains("its voters are 1, 2, 4"));
    nodes.write_everywhere("after");
    assert_eq!(nodes.recorder(4).texts(GROUP), ["before", "after"]);
    assert_eq!(voters(&nodes, 1), BTreeSet::from([1, 2, 4]));
    // A retry has nothing left to do. The new node votes: it completes a majority.
    assert!(said(&change(&nodes, 1, Some(4), Some(3))).contains("already"));
    nodes.kill(2);
    nodes.write_everywhere("by 1 and 4");
    // The old node restarts and is no longer a member.
    nodes.start_node(3);
    nodes.write("the end");
    assert!(!nodes.recorder(3).texts(GROUP).contains(&"the end".to_owned()));
}

#[test]
fn node_joins_only_with_current_data_directory() {
    let mut nodes = Nodes::led_by(1, Settings::patient());
    nodes.start_node(4);
    let before = announced(&nodes, 4);
    // Its announcement is still cached, but the node now has another incarnation or is down.
    nodes.stop(4);
    nodes.empty(4);
    let add = AddLearner { broker_group: GROUP, node: NodeId(4), member: before.clone() };
    let reply = admin_request(&nodes, 1, &add);
    assert!(
        matches!(&reply, Err(AdminError::Unavailable(reason)) if reason.contains("node 4 is unreachable")),
        "{reply:?}"
    );
    nodes.start_node(4);
    let reply = nodes.until("it responds", || {
        let reply = admin_request(&nodes, 1, &add);
        (!said(&reply).contains("is unreachable")).then_some(reply)
    });
    assert!(
        matches!(&reply, Err(AdminError::Rejected(reason)) if reason.contains("a different data directory")),
        "{reply:?}"
    );
    assert_eq!(nodes.group(1).members().len(), 3, "nothing was changed");
    nodes.until_true("its new directory is known", || announced(&nodes, 4) != before);
    assert!(said(&add_learner(&nodes, 1, 4)).contains("added as a learner"));
    nodes.until_everywhere("before");
}

#[test]
fn membership_change_is_complete_only_when_committed() {
    let mut nodes = Nodes::led_by(1, Settings::patient());
    nodes.start_node(4);
    let member = announced(&nodes, 4);
    // The leader knows the change, and no other voter does.
    for voter in [2, 3] {
        nodes.links.cut(1, voter);
        nodes.links.cut(voter, 1);
    }
    let (calls, first) = (nodes.node(1).calls().clone(), AddLearner { broker_group: GROUP, node: NodeId(4), member });
    let second = first.clone();
    let waiting = nodes.runtime.spawn(async move { calls.call(NodeId(1), first).await });
    nodes.until_true("the change is in the log", || nodes.group(1).members().len() == 4);
    let reply = admin_request(&nodes, 1, &second);
    assert!(reply.is_err(), "{reply:?}");
    waiting.abort();
}

#[test]
fn voter_change_without_electable_quorum_is_rejected() {
    let mut nodes = Nodes::led_by(1, Settings::patient());
    nodes.kill(3);
    let reply = change(&nodes, 1, None, Some(2));
    assert!(
        said(&reply).contains("voters 1, 3 need a quorum of 2, but the reachable, caught-up voters are 1:"),
        "{reply:?}"
    );
    assert_eq!(voters(&nodes, 1), BTreeSet::from([1, 2, 3]));
    nodes.write("still there");
}

#[test]
fn removed_node_detects_removal_and_never_rejoins() {
    let mut nodes = Nodes::led_by(1, Settings::patient());
    nodes.start_node(4);
    add_learner(&nodes, 1, 4).unwrap();
    nodes.until_everywhere("before");
    assert!(said(&change(&nodes, 1, Some(4), None)).contains("its voters are 1, 2, 3, 4"));
    assert!(admin_request(&nodes, 2, &Retire(NodeId(1))).is_ok());
    // A leader does not remove itself. It transfers leadership, and its successor removes it.
    let (leader, removed) = change_at_any_leader(&nodes, 1, None, Some(1));
    assert_ne!(leader, 1);
    assert!(said(&removed).contains("its voters are 2, 3, 4"), "{removed:?}");
    let reason = fatal_reason(&nodes, 1);
    assert!(reason.contains("node 1 was removed from the cluster") && reason.contains("add-node"), "{reason}");
    // After a restart, with or without its data, the node gets the same error.
    nodes.kill(1);
    nodes.start_node(1);
    fatal_reason(&nodes, 1);
    nodes.kill(1);
    nodes.empty(1);
    nodes.start_node(1);
    let reason = fatal_reason(&nodes, 1);
    assert!(reason.contains("node 1 was removed from the cluster"), "{reason}");
    let member = Member { host: "127.0.0.1".to_owned(), incarnation: "x".to_owned(), ..Member::default() };
    let again = AddLearner { broker_group: GROUP, node: NodeId(1), member };
    let leader = nodes.others(1).into_iter().find(|id| nodes.group(*id).leadership().borrow().is_self).unwrap();
    assert!(said(&admin_request(&nodes, leader, &again)).contains("cannot be reused"));
}

/// The leader is killed while it replaces node 2 with node 4, and node 2 must complete the change.
#[test]
fn leader_transfers_before_interrupted_change_removes_it() {
    let mut nodes = Nodes::led_by(1, Settings::patient());
    nodes.start_node(4);
    assert!(said(&add_learner(&nodes, 1, 4)).contains("added as a learner"));
    nodes.until_everywhere("before");
    // The others receive the change, but it is not committed.
    let others = nodes.others(1);
    others.iter().for_each(|id| nodes.gate(*id).hold(Door::Flush));
    let replace = ChangeVoters { broker_group: GROUP, add: Some(NodeId(4)), remove: Some(NodeId(2)) };
    let calls = nodes.node(2).calls().clone();
    let waiting = nodes.runtime.spawn(async move { calls.call(NodeId(1), replace).await });
    nodes.until_true("two sets of voters", || others.iter().all(|id| nodes.group(*id).voter_sets().len() == 2));
    nodes.kill(1);
    waiting.abort();
    others.iter().for_each(|id| nodes.gate(*id).release(Door::Flush));
    nodes.make_leader(2);
    let (leader, ended) = change_at_any_leader(&nodes, 2, Some(4), None);
    assert_ne!(leader, 2);
    assert!(said(&ended).contains("its voters are 1, 3, 4"), "{ended:?}");
}

#[test]
fn drained_node_leads_nothing_until_undrained() {
    let mut nodes = Nodes::start_with(Settings { broker_groups: 3, ..Settings::default() });
    nodes.until_led_by(&[1, 2, 3]);
    nodes.until_true("it is drained", || match admin_request(&nodes, 2, &Drain { on: true }) {
        Ok(lines) => lines[0].contains("node 2 is drained: it leads no broker groups"),
        // The others timed out.
        Err(AdminError::Rejected(_)) => false,
        other => panic!("{other:?}"),
    });
    let leads = |nodes: &Nodes| nodes.node(2).groups().any(|group| group.leadership().borrow().is_self);
    assert!(!leads(&nodes));
    // The node stays drained after a restart, and transfers any leadership that it wins.
    nodes.kill(2);
    nodes.start_node(2);
    nodes.kill(1);
    nodes.kill(3);
    nodes.start_node(1);
    nodes.start_node(3);
    nodes.until_led_by(&[1, 3, 3]);
    assert!(admin_request(&nodes, 2, &Drain { on: false }).is_ok());
    nodes.until_led_by(&[1, 2, 3]);
}

#[test]
fn raft_must_14_a_mark_of_another_term_never_counts() {
    let voters = [BTreeSet::from([1, 2, 3])];
    let marks =
        |follower_term| BTreeMap::from([(1, Mark { term: 7, index: 9 }), (2, Mark { term: follower_term, index: 9 })]);
    assert_eq!(quorum_received_next(&voters, &marks(7), 7), 10);
    assert_eq!(quorum_received_next(&voters, &marks(6), 7), 0);
    assert_eq!(quorum_received_next(&voters, &marks(8), 7), 0);
}

#[test]
fn raft_must_14_received_resets_each_term() {
    let nodes = Nodes::led_by(1, Settings::patient());
    // A long tail that only the leader has.
    nodes.links.isolate(1);
    let (last, _) = nodes.append_all(1, (0..50).map(|number| format!("lost {number}")));
    let new = nodes.successor_of(1);
    let third = 5 - new;
    // Only the new leader writes. Neither the old leader's tail, from another term, nor the third node's log counts.
    nodes.until_true("its first entry is committed", || {
        let watermarks = *nodes.group(new).watermarks().borrow();
        watermarks.committed_next == watermarks.appended_next && watermarks.committed_next > 0
    });
    nodes.gate(third).hold(Door::Write);
    nodes.links.rejoin(1);
    nodes.until_true("the old leader follows", || {
        nodes.group(1).leadership().borrow().leader.is_some_and(|id| id.0 == new)
    });
    let (index, response) = nodes.append(new, body("after", 0), FlushPolicy::Now);
    nodes.outcome(response).unwrap();
    nodes.until_received(new, LogIndex(index.0 + 1));
    let watermarks = *nodes.group(new).watermarks().borrow();
    assert!(index < last, "the test is about a longer tail of an older term");
    assert_eq!(watermarks.received_next, index.0 + 1, "never more than the leader itself has: {watermarks:?}");
    nodes.gate(third).release(Door::Write);
    nodes.until_everywhere("after");
    for id in nodes.running() {
        assert_eq!(nodes.recorder(id).texts(GROUP), ["before", "after"], "node {id}");
    }
}
