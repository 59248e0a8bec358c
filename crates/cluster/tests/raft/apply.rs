//! Raft rules 8 and 9: which entries are applied, and when.

use std::time::{Duration, Instant};

use duolog_simulator::{DiskOperation, scenario};
use duolog_types::{FlushPolicy, LogIndex};

use crate::common::nodes::{TIMEOUT, body};
use crate::common::{GROUP, Nodes, Settings};

#[scenario]
fn raft_must_09_apply_waits_for_the_local_flush() {
    let nodes = Nodes::start();
    let leader = nodes.leader();
    nodes.write_everywhere("before");
    nodes.timing(leader).hold(DiskOperation::Flush);
    let group = nodes.group(leader);
    let applied = group.applied();
    let mut responses = Vec::new();
    let mut last = LogIndex(0);
    for number in 0..20 {
        let (index, response) = nodes.append(leader, body(&format!("record {number}"), 0), FlushPolicy::Now);
        let watermarks = group.watermarks();
        nodes.until_true("committed by the followers", || watermarks.borrow().committed_next > index.0);
        for follower in nodes.others(leader) {
            let follower = nodes.group(follower).applied();
            nodes.until_true("applied by a follower", || follower.borrow().is_some_and(|mark| mark.index >= index.0));
        }
        responses.push(response);
        last = index;
    }
    let flushed = group.log().flushed().map(|(_, index)| index.0);
    assert!(flushed < Some(last.0), "the leader's flush is held");
    assert_eq!(nodes.recorder(leader).texts(GROUP), ["before"], "nothing is applied that is not flushed here");
    assert!(applied.borrow().map(|mark| mark.index) <= flushed);
    nodes.timing(leader).release(DiskOperation::Flush);
    for response in responses {
        nodes.outcome(response).unwrap();
    }
    assert!(applied.borrow().is_some_and(|mark| mark.index >= last.0));
}

/// An earlier flush of the same indexes does not count.
#[scenario]
fn raft_must_09_apply_waits_for_flush_of_replaced_tail() {
    let nodes = Nodes::start();
    let old = nodes.leader();
    let group = nodes.group(old);
    nodes.write_everywhere("before");
    nodes.links.isolate(old);
    nodes.append_all(old, (0..20).map(|number| format!("lost {number}")));
    nodes.until_true("the tail is flushed", || group.log().flushed() == group.log().last());
    let new = nodes.successor_of(old);
    let write = nodes.node(new).propose(GROUP, body("instead", 0), FlushPolicy::Now, Instant::now() + TIMEOUT);
    nodes.runtime.block_on(write).unwrap();
    nodes.timing(old).slow_down(Duration::from_millis(300));
    nodes.links.rejoin(old);
    nodes.until_true("applied", || {
        let applied = group.applied().borrow().map(|mark| mark.index);
        // Read afterwards: it never falls below the applied index.
        let flushed = group.log().flushed().map(|(_, index)| index.0);
        assert!(applied <= flushed, "applied {applied:?}, flushed {flushed:?}");
        nodes.recorder(old).texts(GROUP).iter().any(|text| text == "instead")
    });
    assert_eq!(nodes.recorder(old).texts(GROUP), ["before", "instead"]);
}

#[scenario]
fn raft_must_08_a_state_behind_its_log_catches_up_before_it_serves() {
    let mut nodes = Nodes::start();
    let texts: Vec<String> = (0..30).map(|number| format!("record {number}")).collect();
    texts.iter().for_each(|text| {
        nodes.write(text);
    });
    nodes.until_everywhere("record 29");
    for id in nodes.running() {
        nodes.kill(id);
        nodes.recorder(id).undo_flushes(GROUP);
    }
    for id in [1, 2, 3] {
        nodes.start_node(id);
        assert_eq!(nodes.recorder(id).opened_with(GROUP), 0, "the state was not made durable");
        let caught_up = nodes.group(id).has_caught_up();
        assert!(!caught_up || !nodes.recorder(id).texts(GROUP).is_empty(), "node {id} says it has caught up");
    }
    // A node that reports having caught up has all acknowledged entries.
    for id in nodes.running() {
        nodes.until_true("caught up", || nodes.group(id).has_caught_up());
        assert_eq!(nodes.recorder(id).texts(GROUP), texts, "node {id}");
    }
    nodes.write_everywhere("after");
    for id in nodes.running() {
        assert_eq!(nodes.recorder(id).texts(GROUP)[..30], texts, "node {id}");
    }
}

/// The cleaner triggers this in production.
#[test]
fn entries_are_applied_during_state_flush() {
    let nodes = Nodes::start();
    let leader = nodes.leader();
    nodes.write_everywhere("before");
    let (group, gate) = (nodes.group(leader), nodes.recorder(leader).gate());
    gate.hold(DiskOperation::Flush);
    let releasing = nodes.runtime.spawn(async move { group.purge_below(LogIndex(2)).await });
    gate.wait_until_somebody_waits();
    for number in 0..10 {
        nodes.write(&format!("meanwhile {number}"));
    }
    nodes.until_everywhere("meanwhile 9");
    gate.release(DiskOperation::Flush);
    nodes.runtime.block_on(releasing).unwrap().unwrap();
}

#[scenario]
fn a_restart_after_a_crash_does_not_apply_the_whole_log() {
    let mut nodes = Nodes::led_by(1, Settings::small_segments());
    crate::snapshot::load(&nodes, 1, "record", 100);
    nodes.until_everywhere("record 99");
    nodes.until_true("the state is flushed", || nodes.recorder(2).durable_entries(GROUP) > 50);
    nodes.kill(2);
    nodes.start_node(2);
    assert!(nodes.recorder(2).opened_with(GROUP) > 50);
}

/// The entries fill several segments.
#[scenario]
fn only_followers_evict_large_entries_from_the_page_cache() {
    let nodes = Nodes::led_by(1, Settings::default());
    for _ in 0..12 {
        nodes.outcome(nodes.propose(1, body("large", 200_000), FlushPolicy::Now)).unwrap();
    }
    nodes.write_everywhere("after");
    for follower in nodes.others(1) {
        // The last entry may be in a window that is not full.
        nodes.until_true("evicted", || nodes.space(follower).evicted_bytes() >= 11 * 200_000);
        assert!(nodes.space(follower).evicted_bytes() < 13 * 200_000, "each entry is evicted once");
    }
    assert_eq!(nodes.space(1).evicted_bytes(), 0);
}

#[scenario]
fn only_followers_drop_applied_entries_from_the_tail_cache() {
    let nodes = Nodes::led_by(1, Settings::default());
    let write = |_| nodes.outcome(nodes.propose(1, body("large", 200_000), FlushPolicy::Now)).unwrap().0;
    let indexes: Vec<LogIndex> = (0..8).map(write).collect();
    nodes.write_everywhere("after");
    let cached = |id| indexes.iter().filter(|index| nodes.group(id).log().is_cached(**index)).count();
    for follower in nodes.others(1) {
        nodes.until_true("1 MiB remains", || cached(follower) == 5);
    }
    assert_eq!(cached(1), 8);
}
