//! Raft rule 11: a slow disk is not a dead node, and *received* waits for no flush.

use std::time::{Duration, Instant};

use duolog_simulator::{DiskOperation, assert_elapsed, scenario};
use duolog_types::{FlushPolicy, LogIndex};

use crate::common::nodes::{TIMEOUT, body};
use crate::common::state::ACKED_WHEN_COMMITTED;
use crate::common::{GROUP, Nodes, Settings};

const LATER: FlushPolicy = FlushPolicy::WithinMs(1_000);

#[scenario]
fn raft_must_11_received_marks_come_before_the_flush_and_are_not_limited_in_number() {
    let nodes = Nodes::start();
    let leader = nodes.leader();
    nodes.write_everywhere("before");
    let term = nodes.term(leader);
    let elections = nodes.elections();
    nodes.others(leader).iter().for_each(|id| nodes.timing(*id).hold(DiskOperation::Flush));
    let committed = nodes.group(leader).watermarks().borrow().committed_next;
    let started = Instant::now();
    let mut rounds = 0;
    let mut responses = Vec::new();
    // Sequential writes, one request each. They far exceed openraft's 64 unacknowledged requests and the election
    // timeout.
    while rounds < 400 || started.elapsed() < 3 * nodes.lease() {
        let (index, response) = nodes.append(leader, body("record", 100), LATER);
        nodes.until_received(leader, LogIndex(index.0 + 1));
        responses.push(response);
        rounds += 1;
    }
    assert_eq!(nodes.group(leader).watermarks().borrow().committed_next, committed, "no follower has flushed");
    assert!(elections.lock().is_empty(), "heartbeats are acknowledged before the flush: {elections:?}");
    nodes.until_true("the lease", || nodes.group(leader).lease_is_valid(duolog_types::Term(term)));
    nodes.others(leader).iter().for_each(|id| nodes.timing(*id).release(DiskOperation::Flush));
    for response in responses {
        nodes.outcome(response).unwrap();
    }
}

#[scenario]
fn a_follower_with_a_stalled_disk_still_reports_what_it_has_received() {
    let nodes = Nodes::led_by(1, Settings::default());
    nodes.write_everywhere("before");
    nodes.timing(2).hold(DiskOperation::Flush);
    let (index, response) = nodes.append(1, body(ACKED_WHEN_COMMITTED, 100), FlushPolicy::Now);
    nodes.outcome(response).unwrap();
    let group = nodes.group(1);
    let by_all = group.received_by(3, duolog_types::Term(nodes.term(1)), index);
    let is_received = nodes.runtime.block_on(async { tokio::time::timeout(TIMEOUT, by_all).await });
    nodes.timing(2).release(DiskOperation::Flush);
    assert_eq!(is_received, Ok(true));
}

#[scenario]
fn raft_must_11_no_election_while_every_flush_takes_300_ms() {
    const LOAD_TIME: Duration = Duration::from_secs(4);
    const RECORDS_PER_TICK: u64 = 30;
    const TICK: Duration = Duration::from_millis(10);
    // With 1 MiB segments, each of which is also flushed concurrently.
    let nodes = Nodes::start();
    // Use the preferred leader, so that leadership does not move under load.
    nodes.make_leader(1);
    nodes.write_everywhere("before");
    let elections = nodes.elections();
    for id in nodes.running() {
        nodes.timing(id).slow_down(Duration::from_millis(300));
    }
    let group = nodes.group(1);
    let first = group.watermarks().borrow().received_next;
    let payload = body("record", 1_024);
    let term = group.leadership().borrow().term;
    let responses = nodes.runtime.block_on(async {
        let started = Instant::now();
        let mut tick = tokio::time::interval(TICK);
        let mut responses = Vec::new();
        while started.elapsed() < LOAD_TIME {
            tick.tick().await;
            for _ in 0..RECORDS_PER_TICK {
                let proposal = duolog_raft::types::type_config::Proposal {
                    kind: duolog_state::EntryKind::Command,
                    flush: LATER,
                    body: payload.clone(),
                };
                responses.push(group.propose_as(term, proposal).await.unwrap());
            }
            // A quorum has the records in its page cache long before any flush ends.
            let (sent_at, next) = (Instant::now(), first + responses.len() as u64);
            group.watermarks().wait_for(|marks| marks.received_next >= next).await.unwrap();
            assert_elapsed(sent_at, Duration::ZERO);
        }
        responses
    });
    let count = responses.len();
    for response in responses {
        let response = nodes.outcome(response);
        assert!(response.is_ok(), "no proposal is rejected: {response:?} {elections:?}");
    }
    assert!(elections.lock().is_empty(), "no election: {elections:?}");
    assert!(nodes.recorder(1).texts(GROUP).len() > count);
}
