//! Followers replace a killed leader as soon as its lease has ended, and a false suspicion does no harm.
//!
//! Node 1 leads at first. A cut link resets and refuses connections, so the node behind it looks killed.

use std::time::{Duration, Instant};

use duolog_raft::types::raft_times::RaftTimes;
use duolog_simulator::{TICK, pass, scenario};
use duolog_types::{FlushPolicy, Term};
use futures_util::FutureExt;

use crate::common::nodes::{TIMEOUT, body};
use crate::common::{GROUP, Nodes, Settings};

/// The longest time from a kill to the next acknowledgement.
const FAIL_OVER_MAX: Duration = Duration::from_millis(350);
/// No follower stands within this time after a heartbeat, unless it suspects its leader.
const TOLERATED_SILENCE: Duration = Duration::from_millis(600);
/// Longer than the wait after a start, and than an election without suspicion.
const SETTLING_TIME: Duration = Duration::from_secs(1);
/// A follower with these times promises less than the default lease.
const SHORT_TIMES: RaftTimes =
    RaftTimes { heartbeat_interval_ms: 50, election_timeout_min_ms: 160, election_timeout_max_ms: 300 };
/// The followers' clocks are then 9.9 % faster than the leader's.
const DRIFT_PERCENT: u64 = 9;

#[derive(Debug, Clone, Copy)]
enum Load {
    /// Appends and heartbeats sustain the lease.
    Busy,
    /// Renewals sustain the lease.
    Idle,
}

const LOADS: [Load; 2] = [Load::Busy, Load::Idle];

fn start(load: Load) -> Nodes {
    start_mixed(load, &[])
}

/// The nodes in `short` have [`SHORT_TIMES`]. The leader has just renewed its lease.
fn start_mixed(load: Load, short: &[u64]) -> Nodes {
    let mut nodes = Nodes::not_started(Settings::default());
    // The clusters of a scenario share its network.
    nodes.links.rejoin(1);
    nodes.hooks.skip_founding_delay = true;
    for id in 1..=3 {
        nodes.settings.times = if short.contains(&id) { SHORT_TIMES } else { Settings::default().times };
        nodes.start_node(id);
    }
    nodes.hooks.skip_founding_delay = false;
    nodes.until_formed();
    nodes.make_leader(1);
    pass(SETTLING_TIME);
    nodes.write_everywhere("before");
    if let Load::Idle = load {
        pass(Duration::from_millis(3_300));
    }
    until_heartbeat(&nodes);
    nodes
}

/// Unlike [`Nodes::until`], it checks after every step.
fn step_until<T>(what: &str, mut check: impl FnMut() -> Option<T>) -> T {
    let started_at = Instant::now();
    loop {
        if let Some(found) = check() {
            return found;
        }
        assert!(started_at.elapsed() < TIMEOUT, "timed out waiting for: {what}");
        pass(TICK);
    }
}

/// Waits until the leader has the response of node 2 to its next heartbeat or renewal.
fn until_heartbeat(nodes: &Nodes) {
    let group = nodes.group(2);
    let before = group.leader_heard_at();
    step_until("a heartbeat", || (group.leader_heard_at() != before).then_some(()));
    pass(2 * TICK);
}

/// Whether node 1 may serve reads and acknowledge `async` records, by its own clock.
fn has_lease(nodes: &Nodes) -> bool {
    let (group, term) = (nodes.group(1), Term(nodes.term(1)));
    let _clock = nodes.process(1).enter();
    group.lease_is_valid(term) || group.can_replicate(term)
}

fn terms(nodes: &Nodes) -> Vec<u64> {
    nodes.running().into_iter().map(|id| nodes.term(id)).collect()
}

/// Returns the new leader.
fn assert_fast_fail_over(nodes: &Nodes, killed_at: Instant, case: &str) -> u64 {
    let leader = step_until("a leader", || nodes.leader_of(GROUP));
    nodes.outcome(nodes.propose(leader, body("after", 0), FlushPolicy::Now)).unwrap();
    assert!(killed_at.elapsed() <= FAIL_OVER_MAX, "{case}: acknowledged after {:?}", killed_at.elapsed());
    leader
}

/// Makes both followers suspect node 1.
fn assert_lease_ends_before_election(nodes: &Nodes, case: &str) {
    assert!(has_lease(nodes), "{case}: no lease before the cut");
    let cut_at = Instant::now();
    nodes.links.isolate(1);
    step_until("a successor", || [2, 3].into_iter().find(|id| nodes.group(*id).current_leadership().is_self));
    assert!(!has_lease(nodes), "{case}: elected within the lease, after {:?}", cut_at.elapsed());
    assert!(cut_at.elapsed() <= FAIL_OVER_MAX, "{case}: elected only after {:?}", cut_at.elapsed());
}

#[scenario]
fn killed_leader_is_replaced_after_its_lease() {
    for load in LOADS {
        let mut nodes = start(load);
        if let Load::Busy = load {
            drop(nodes.append(1, body("in flight", 0), FlushPolicy::Now));
        }
        nodes.kill(1);
        assert_fast_fail_over(&nodes, Instant::now(), &format!("{load:?}"));
    }
}

/// Without downtime, no connection is refused.
#[scenario]
fn restart_of_the_killed_leader_does_not_delay_the_election() {
    for down_ms in [100, 10, 0] {
        let mut nodes = start(Load::Busy);
        let killed_at = Instant::now();
        nodes.kill(1);
        pass(Duration::from_millis(down_ms));
        nodes.start_node(1);
        assert_fast_fail_over(&nodes, killed_at, &format!("down for {down_ms} ms"));
    }
}

#[scenario]
fn follower_with_a_shorter_log_does_not_delay_the_election() {
    for (behind, ahead) in [(2, 3), (3, 2)] {
        let mut nodes = start(Load::Busy);
        nodes.links.0.hold(1, behind as u32);
        nodes.write("on two nodes");
        nodes.kill(1);
        // The reset discards the held entry.
        nodes.links.0.reset(1, behind as u32);
        nodes.links.0.release(1, behind as u32);
        assert!(nodes.group(behind).log().last() < nodes.group(ahead).log().last());
        assert_eq!(assert_fast_fail_over(&nodes, Instant::now(), &format!("node {behind} is behind")), ahead);
    }
}

#[scenario]
fn lease_of_a_suspected_leader_ends_before_the_election() {
    for load in LOADS {
        for short in [&[][..], &[1], &[2], &[2, 3]] {
            assert_lease_ends_before_election(&start_mixed(load, short), &format!("{load:?}, short on {short:?}"));
        }
    }
}

#[scenario]
fn lease_on_a_slow_clock_ends_before_the_election() {
    for load in LOADS {
        for short in [&[][..], &[2, 3]] {
            let nodes = start_mixed(load, short);
            nodes.process(1).process().slow_down_clock(DRIFT_PERCENT);
            until_heartbeat(&nodes);
            assert_lease_ends_before_election(&nodes, &format!("{load:?}, short on {short:?}"));
        }
    }
}

#[scenario]
fn suspected_leader_has_no_lease_after_a_pause() {
    let nodes = start(Load::Busy);
    nodes.process(1).process().pause();
    assert_lease_ends_before_election(&nodes, "paused");
    nodes.links.rejoin(1);
    nodes.process(1).process().resume();
    step_until("it steps down", || {
        assert!(!has_lease(&nodes));
        (!nodes.group(1).current_leadership().is_self).then_some(())
    });
}

/// The logs are equal, so only the other follower's promise prevents an election.
#[scenario]
fn false_suspicion_of_one_follower_raises_no_term() {
    for load in LOADS {
        let nodes = start(load);
        let before = terms(&nodes);
        nodes.links.cut(1, 2);
        nodes.links.cut(2, 1);
        let end = Instant::now() + SETTLING_TIME;
        while Instant::now() < end {
            assert!(has_lease(&nodes), "{load:?}");
            pass(TICK);
        }
        nodes.links.rejoin(1);
        nodes.write_everywhere("after");
        assert_eq!(terms(&nodes), before, "{load:?}");
    }
}

/// Each pause meets other random timeouts.
fn assert_pauses_are_tolerated(nodes: &Nodes, case: &str) {
    let before = terms(nodes);
    for _ in 0..3 {
        until_heartbeat(nodes);
        nodes.process(1).process().pause();
        pass(TOLERATED_SILENCE);
        nodes.process(1).process().resume();
        pass(FAIL_OVER_MAX);
        assert_eq!(terms(nodes), before, "{case}");
    }
}

#[scenario]
fn silent_leader_is_tolerated() {
    for load in LOADS {
        assert_pauses_are_tolerated(&start(load), &format!("{load:?}"));
    }
}

#[scenario]
fn suspicion_ends_when_the_leader_is_heard_again() {
    let nodes = start(Load::Busy);
    let before = terms(&nodes);
    nodes.links.isolate(1);
    pass(Duration::from_millis(30));
    nodes.links.rejoin(1);
    pass(SETTLING_TIME);
    assert_eq!(terms(&nodes), before);
    assert_pauses_are_tolerated(&nodes, "after a short cut");
}

#[scenario]
fn leader_without_power_is_replaced_after_the_election_timeout() {
    let mut nodes = start(Load::Busy);
    nodes.lose_power(1, 7);
    let before = terms(&nodes);
    pass(TOLERATED_SILENCE);
    assert_eq!(terms(&nodes), before);
    step_until("a leader", || nodes.leader_of(GROUP));
}

#[scenario]
fn guarded_follower_does_not_stand_on_suspicion() {
    let mut nodes = start(Load::Busy);
    drop(nodes.propose(1, body("exposes", 0), FlushPolicy::WithinMs(50)));
    nodes.until_everywhere("exposes");
    nodes.lose_power(2, 7);
    // It follows the leader, but cannot query it. So it stays guarded, with a log for which node 3 would vote.
    nodes.links.cut(2, 1);
    nodes.start_node(2);
    pass(SETTLING_TIME);
    nodes.write_everywhere("equal logs");
    until_heartbeat(&nodes);
    assert_eq!(nodes.node(2).guard().guarded(), [GROUP]);
    nodes.kill(1);
    let before = terms(&nodes);
    pass(SETTLING_TIME);
    assert_eq!(terms(&nodes), before);
}

/// The nodes share a machine that stalls. The followers run first afterwards.
#[scenario]
fn stall_of_all_nodes_raises_no_term() {
    let nodes = start(Load::Busy);
    let before = terms(&nodes);
    (1..=3).for_each(|id| nodes.process(id).process().pause());
    pass(SETTLING_TIME);
    for id in [2, 3, 1] {
        nodes.process(id).process().resume();
        pass(Duration::from_millis(20));
    }
    pass(SETTLING_TIME);
    assert_eq!(terms(&nodes), before);
}

/// openraft's lease has ended, but no successor is due.
#[scenario]
fn proposal_waits_for_stalled_followers() {
    let nodes = start(Load::Busy);
    (2..=3).for_each(|id| nodes.process(id).process().pause());
    pass(Duration::from_millis(300));
    let group = nodes.group(1).clone();
    let proposing = {
        let _node = nodes.process(1).enter();
        tokio::spawn(async move { group.propose_command(body("stalled", 0), FlushPolicy::Now).await })
    };
    pass(Duration::from_millis(50));
    (2..=3).for_each(|id| nodes.process(id).process().resume());
    step_until("the outcome", || proposing.is_finished().then_some(()));
    proposing.now_or_never().unwrap().unwrap().unwrap();
}

/// The round trip is the longest that the default timeouts allow.
#[scenario]
fn distant_followers_do_not_split_the_vote() {
    let mut nodes = start(Load::Busy);
    nodes.links.delay(Duration::from_millis(30));
    pass(SETTLING_TIME);
    let term = nodes.term(1);
    nodes.kill(1);
    assert_eq!(nodes.term(nodes.leader()), term + 1);
}

/// openraft starts such a transfer when the leader is no longer a member.
#[scenario]
fn transfer_by_the_raft_core_ends_the_lease() {
    let nodes = start(Load::Busy);
    // Node 1 does not learn of its successor.
    (2..=3).for_each(|id| nodes.links.0.hold(id, 1));
    let (group, successor) = (nodes.group(1).clone(), nodes.group(2).replica_id().0);
    {
        let _node = nodes.process(1).enter();
        tokio::spawn(async move { group.core_for_tests().trigger().transfer_leader(successor).await });
    }
    pass(Duration::from_millis(50));
    assert!(!has_lease(&nodes));
}
