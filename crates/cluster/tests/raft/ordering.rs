//! Raft rule 2: acknowledged writes are on disk, and the log has a single order.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use duolog_commit_log::{CommitLog, LogError, LogObserver, LogOptions, Recovered, SimDisk};
use duolog_simulator::{DiskOperation, scenario};
use duolog_types::{FlushPolicy, LogIndex, Term};

use crate::common::nodes::body;
use crate::common::{GROUP, Nodes};

struct NoObserver;

impl LogObserver for NoObserver {
    fn written(&self, _: Term, _: LogIndex) {}
    fn flushed(&self, _: Term, _: LogIndex) {}
    fn failed(&self, _: &LogError) {}
}

/// The log that a restart would recover from this disk.
fn recovered(disk: SimDisk, data_dir: &Path) -> Recovered {
    let dir = data_dir.join("groups").join(GROUP.to_string()).join("log");
    let disk = Arc::new(disk.process());
    let (_log, recovered) = CommitLog::open(disk, &dir, LogOptions::default(), Arc::new(NoObserver)).unwrap();
    recovered
}

/// Term of a saved vote; 0 when there is none.
fn vote_term(recovered: &Recovered) -> u64 {
    recovered.vote.as_ref().map_or(0, |vote| u64::from_le_bytes(vote[..8].try_into().unwrap()))
}

#[scenario]
fn raft_must_02_nothing_commits_before_a_quorum_has_flushed_it() {
    let nodes = Nodes::start();
    let leader = nodes.leader();
    nodes.write("before");
    // The watermarks may be published just after the response.
    let committed = nodes.until("the watermarks are told", || {
        let watermarks = *nodes.group(leader).watermarks().borrow();
        let is_settled =
            nodes.group(leader).log().last().is_some_and(|(_, last)| watermarks.committed_next == last.0 + 1);
        is_settled.then_some(watermarks.committed_next)
    });
    let followers = nodes.others(leader);
    followers.iter().for_each(|id| nodes.timing(*id).hold(DiskOperation::Flush));
    let mut responses = Vec::new();
    for number in 0..50 {
        let (index, response) = nodes.append(leader, body(&format!("record {number}"), 0), FlushPolicy::Now);
        // The followers have it. A premature flush report would arrive long before the fiftieth record.
        nodes.until_received(leader, LogIndex(index.0 + 1));
        responses.push(response);
    }
    nodes.until_true("flushed by the leader alone", || {
        let watermarks = *nodes.group(leader).watermarks().borrow();
        watermarks.flushed_next == watermarks.received_next
    });
    assert_eq!(nodes.group(leader).watermarks().borrow().committed_next, committed);
    nodes.timing(followers[0]).release(DiskOperation::Flush);
    for response in responses {
        nodes.outcome(response).unwrap();
    }
}

#[scenario]
fn raft_must_02_a_vote_is_on_disk_before_it_counts() {
    let mut nodes = Nodes::start();
    for round in 0..3 {
        let leader = nodes.leader();
        nodes.kill(leader);
        let elected = nodes.leader();
        // Both remaining nodes had to vote.
        let term = nodes.term(elected);
        for id in nodes.running() {
            for seed in 0..16 {
                let after = nodes.disk(id).fork();
                after.power_loss(seed);
                let found = vote_term(&recovered(after, &nodes.data_dir(id)));
                assert!(
                    found >= term,
                    "round {round}, node {id}: vote of term {found}, elected in {term}, seed {seed}"
                );
            }
        }
        nodes.start_node(leader);
        nodes.write("round");
    }
}

#[scenario]
fn raft_must_02_unflushed_votes_elect_no_leader() {
    let mut nodes = Nodes::start();
    let leader = nodes.leader();
    nodes.write_everywhere("before");
    let left = nodes.others(leader);
    left.iter().for_each(|id| nodes.timing(*id).hold(DiskOperation::Flush));
    let term = nodes.term(leader);
    nodes.kill(leader);
    let elections = nodes.elections();
    let candidate = nodes.until("a candidate", || left.iter().find(|id| vote_in_memory(&nodes, **id) > term));
    nodes.until_true("the flush of its vote", || nodes.timing(*candidate).has_held_flush());
    // An election that waits for no flush takes a few milliseconds.
    let deadline = Instant::now() + Duration::from_millis(1_000);
    nodes.until_true("a while", || {
        assert!(elections.lock().iter().all(|(_, seen)| !seen.is_self), "{elections:?}");
        Instant::now() > deadline
    });
    left.iter().for_each(|id| nodes.timing(*id).release(DiskOperation::Flush));
    nodes.leader();
}

/// The vote given to the log, flushed or not.
fn vote_in_memory(nodes: &Nodes, id: u64) -> u64 {
    let vote = nodes.group(id).log().vote();
    vote.map_or(0, |vote| u64::from_le_bytes(vote[..8].try_into().unwrap()))
}

#[scenario]
fn raft_must_02_votes_appends_and_truncations_keep_their_order() {
    let nodes = Nodes::start();
    let mut forks = 0;
    for round in 0..6 {
        nodes.make_leader(1 + round % 3);
        let leader = nodes.leader();
        let responses: Vec<_> =
            (0..40).map(|_| nodes.propose(leader, body("load", 2_000), FlushPolicy::WithinMs(20))).collect();
        for id in nodes.running() {
            for seed in 0..4 {
                let after = nodes.disk(id).fork();
                if seed % 2 == 0 {
                    after.kill()
                } else {
                    after.power_loss(seed)
                };
                let found = recovered(after, &nodes.data_dir(id));
                let last_term = found.last.map_or(0, |(term, _)| term.0);
                // An entry of a term comes after the vote for its leader.
                assert!(vote_term(&found) >= last_term, "round {round}, node {id}, seed {seed}: {found:?}");
                forks += 1;
            }
        }
        for response in responses {
            // Rejected while a transfer is in progress.
            let _ = nodes.outcome(response);
        }
    }
    assert!(forks > 50);
}
