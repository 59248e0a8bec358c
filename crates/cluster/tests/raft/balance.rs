//! Leader placement after a planned shutdown and in steady state.

use std::time::{Duration, Instant};

use duolog_cluster::admin::{AdminError, Drain};
use duolog_cluster::testing::balancer_has_decided;
use duolog_simulator::{DiskOperation, pass, scenario};
use duolog_types::{BrokerGroupId, FlushPolicy, NodeId};

use crate::common::nodes::{admin_request, body};
use crate::common::{GROUP, Nodes, Settings};

#[scenario]
fn planned_shutdown_transfers_leadership_without_guard() {
    let mut nodes = Nodes::start();
    nodes.write_everywhere("before");
    let leader = nodes.leader();
    let term = nodes.term(leader);
    let mut seen_by_another = nodes.group(nodes.others(leader)[0]).leadership();
    let elected = nodes.runtime.spawn(async move {
        seen_by_another.wait_for(|now| now.term.0 > term && now.leader.is_some()).await.expect("it runs");
        Instant::now()
    });
    let started_at = Instant::now();
    nodes.stop(leader);
    let took = nodes.runtime.block_on(elected).unwrap().duration_since(started_at);
    // Leadership was transferred without an election timeout.
    let times = Settings::default().times;
    let earliest = Duration::from_millis(times.election_timeout_max_ms + times.election_timeout_min_ms);
    assert!(took < earliest, "the next leader came after {took:?}");
    assert_eq!(nodes.term(nodes.leader()), term + 1, "one election");
    nodes.reboot(leader);
    nodes.start_node(leader);
    assert_eq!(nodes.node(leader).guard().guarded(), [], "a clean stop loses nothing, whatever the boot");
    nodes.write_everywhere("after");
    assert_eq!(nodes.recorder(leader).texts(GROUP), ["before", "after"]);
}

#[scenario]
fn leaders_are_balanced_and_return_after_restart() {
    let mut nodes = Nodes::start_with(Settings { broker_groups: 3, ..Settings::default() });
    nodes.until_led_by(&[1, 2, 3]);
    nodes.kill(2);
    nodes.until_true("the others lead everything", || {
        nodes
            .running()
            .iter()
            .flat_map(|id| nodes.node(*id).groups())
            .filter(|group| group.leadership().borrow().is_self)
            .count()
            == 3
    });
    nodes.start_node(2);
    nodes.until_led_by(&[1, 2, 3]);
}

/// The node would lack the topics of the group that it leads, or the partitions that its consumer groups read
/// elsewhere.
#[scenario]
fn a_node_leads_nothing_before_it_has_caught_up_in_all_groups() {
    let mut nodes = Nodes::start_with(Settings { broker_groups: 3, ..Settings::default() });
    nodes.until_led_by(&[1, 2, 3]);
    nodes.kill(2);
    let second = BrokerGroupId(1);
    nodes.until_true("node 3 leads in its place", || {
        if nodes.node(1).group(second).unwrap().leadership().borrow().is_self {
            let _ = nodes.runtime.block_on(nodes.node(1).group(second).unwrap().transfer_leadership(NodeId(3)));
        }
        nodes.node(3).group(second).unwrap().leadership().borrow().is_self
    });
    // Only the leader of the first group could tell it what is committed there.
    nodes.links.cut(1, 2);
    nodes.start_node(2);
    nodes.until_true("the balancer has decided", balancer_has_decided(nodes.node(3)));
    assert!(nodes.node(3).group(second).unwrap().leadership().borrow().is_self);
    nodes.links.repair_link(1, 2);
    nodes.until_led_by(&[1, 2, 3]);
}

/// Nodes with a non-preferred leader, and a flush delay too long to persist a vote in time.
fn led_by_another() -> (Nodes, Duration) {
    let settings = Settings::default();
    let flush_delay = Duration::from_millis(settings.times.election_timeout_max_ms);
    let nodes = Nodes::led_by(2, settings);
    (nodes, flush_delay)
}

/// Heartbeats are acknowledged before a flush and votes only after it, so no node could be elected.
#[scenario]
fn a_leader_stays_while_all_disks_are_too_slow_for_votes() {
    let (nodes, flush_delay) = led_by_another();
    let elections = nodes.elections();
    nodes.running().into_iter().for_each(|id| nodes.timing(id).slow_down(flush_delay));
    nodes.until_true("the balancer has decided", balancer_has_decided(nodes.node(2)));
    nodes.write("after");
    // The same holds for a drained leader.
    let rejected = admin_request(&nodes, 2, &Drain { on: true });
    assert!(matches!(&rejected, Err(AdminError::Rejected(reason)) if reason.contains("still leads")), "{rejected:?}");
    nodes.write("more");
    assert!(elections.lock().is_empty(), "{elections:?}");
}

/// The votes of the others are enough.
#[scenario]
fn leader_steps_down_when_only_its_disk_is_slow() {
    let (nodes, flush_delay) = led_by_another();
    nodes.timing(2).slow_down(flush_delay);
    nodes.until_true("another node leads", || nodes.leader() != 2);
}

/// The leader could not apply committed entries, although all other nodes are healthy.
#[scenario]
fn preferred_leader_steps_down_while_disk_hangs() {
    let (nodes, _) = led_by_another();
    nodes.make_leader(1);
    nodes.timing(1).hold(DiskOperation::Flush);
    nodes.until_true("another node leads", || {
        drop(nodes.propose(1, body("record", 0), FlushPolicy::Now));
        pass(Duration::from_millis(50));
        // Node 1 itself learns of it when it has saved its vote.
        [2, 3].iter().any(|id| nodes.group(*id).leadership().borrow().is_self)
    });
    nodes.timing(1).release(DiskOperation::Flush);
    nodes.until_led_by(&[1]);
}

#[scenario]
fn drained_node_lets_another_voter_win_an_election() {
    let mut nodes = Nodes::led_by(1, Settings::default());
    nodes.write_everywhere("before");
    admin_request(&nodes, 2, &Drain { on: true }).unwrap();
    nodes.kill(1);
    assert_eq!(nodes.leader(), 3);
}

#[scenario]
fn drain_ends_when_all_members_know_the_successor() {
    let nodes = Nodes::led_by(1, Settings::default());
    nodes.write_everywhere("before");
    let slow_disk = nodes.timing(3).clone();
    slow_disk.hold(DiskOperation::Flush);
    {
        let _runtime = nodes.runtime.enter();
        tokio::spawn(async move {
            tokio::time::sleep(Duration::from_secs(1)).await;
            slow_disk.release(DiskOperation::Flush);
        });
    }
    admin_request(&nodes, 1, &Drain { on: true }).unwrap();
    for id in 1..=3 {
        assert_eq!(nodes.group(id).current_leadership().leader, Some(NodeId(2)), "node {id}");
    }
}
