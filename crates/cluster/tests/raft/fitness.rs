//! An unfit node leads only if no fitter node can.

use std::time::Duration;

use duolog_cluster::testing::balancer_has_decided;
use duolog_node::fitness::UnfitReason::{self, Disk};
use duolog_raft::types::raft_times::RaftTimes;
use duolog_simulator::{pass, scenario};

use crate::common::{Nodes, Settings};
use crate::full_disk::{MARK_BYTES, leave_free, with_mark};

fn reasons(nodes: &Nodes, id: u64) -> Vec<UnfitReason> {
    nodes.node(id).fitness().reasons().into_keys().collect()
}

#[scenario]
fn leadership_moves_to_a_fit_node_and_returns() {
    let nodes = Nodes::led_by(1, with_mark(Settings::default()));
    leave_free(&nodes, &[2, 1], MARK_BYTES - 1);
    assert_eq!([1, 2, 3].map(|id| reasons(&nodes, id)), [vec![Disk], vec![Disk], vec![]]);
    nodes.until_led_by(&[3]);
    nodes.space(1).set_free_bytes(None);
    nodes.until_led_by(&[1]);
}

#[scenario]
fn unfit_nodes_keep_their_leader() {
    let nodes = Nodes::led_by(2, with_mark(Settings::default()));
    leave_free(&nodes, &[1, 3, 2], MARK_BYTES - 1);
    let elections = nodes.elections();
    nodes.until_true("the balancer has decided", balancer_has_decided(nodes.node(2)));
    nodes.write_everywhere("after");
    assert!(elections.lock().is_empty(), "{elections:?}");
}

#[scenario]
fn unfit_nodes_elect_a_leader() {
    let mut nodes = Nodes::led_by(1, with_mark(Settings::default()));
    leave_free(&nodes, &[2, 3], 0);
    nodes.kill(1);
    nodes.write_everywhere("after");
}

#[scenario]
fn a_fit_node_wins_the_election() {
    let mut nodes = Nodes::led_by(1, with_mark(Settings::default()));
    leave_free(&nodes, &[2], MARK_BYTES - 1);
    nodes.kill(1);
    assert_eq!(nodes.successor_of(1), 3);
}

/// The round trip is nearly the longest that these timeouts allow.
#[scenario]
fn slow_responses_within_the_raft_timeouts_are_no_cut() {
    let times =
        RaftTimes { heartbeat_interval_ms: 500, election_timeout_min_ms: 3_000, election_timeout_max_ms: 4_000 };
    let nodes = Nodes::start_with(Settings { times, ..Settings::default() });
    nodes.links.delay(Duration::from_millis(350));
    for _ in 0..20 {
        pass(Duration::from_secs(1));
        for id in 1..=3 {
            assert_eq!(reasons(&nodes, id), []);
            assert!(nodes.node(id).watch_silent().borrow().is_empty(), "node {id} has lost contact");
        }
    }
    nodes.write_everywhere("after");
}
