//! Raft rules 10 and 12: the outcome of proposals when a leader is elected, isolated or deposed.

use std::time::Instant;

use duolog_raft::group::proposals::ProposeError;
use duolog_raft::types::type_config::Proposal;
use duolog_simulator::scenario;
use duolog_state::EntryKind;
use duolog_types::{FlushPolicy, Term};

use crate::common::nodes::{TIMEOUT, body};
use crate::common::{GROUP, Nodes};

fn proposal(text: &str) -> Proposal {
    Proposal { kind: EntryKind::Command, flush: FlushPolicy::Now, body: body(text, 0) }
}

/// Isolates the leader with unreplicated proposals until another node is elected. Returns the old and the new leader.
fn depose(nodes: &Nodes) -> (u64, u64, Vec<crate::common::nodes::ProposalReceiver>) {
    let old = nodes.leader();
    nodes.links.isolate(old);
    let (_, waiting) = nodes.append_all(old, (0..20).map(|number| format!("waiting {number}")));
    let new = nodes.successor_of(old);
    (old, new, waiting)
}

#[scenario]
fn raft_must_10_on_loss_of_leadership_waiting_proposals_are_unknown() {
    let nodes = Nodes::start();
    nodes.write_everywhere("before");
    let (old, new, waiting) = depose(&nodes);
    let lease = nodes.group(old);
    nodes.until_true("the lease ends", || !lease.lease_is_valid(Term(nodes.term(old))));
    // The isolated leader rejects further proposals and appends none.
    let last = nodes.group(old).log().last();
    let rejected = nodes.outcome(nodes.propose(old, body("rejected", 0), FlushPolicy::Now)).unwrap_err();
    assert_eq!(rejected, ProposeError::NotLeader { leader: None }, "lease expired: retry");
    assert_eq!(nodes.group(old).log().last(), last);
    let write = nodes.node(new).propose(GROUP, body("after", 0), FlushPolicy::Now, Instant::now() + TIMEOUT);
    nodes.runtime.block_on(write).expect("LeaseExpired of a new leader is retried");
    nodes.links.rejoin(old);
    for response in waiting {
        match nodes.outcome(response) {
            // The others may have committed an appended entry, so it must never be reported as rejected.
            Err(ProposeError::Unknown(_)) => {}
            other => panic!("an appended proposal got the response {other:?}"),
        }
    }
    nodes.until_everywhere("after");
    for id in nodes.running() {
        assert_eq!(nodes.recorder(id).texts(GROUP), ["before", "after"], "node {id}");
    }
}

/// This holds regardless of the command's outcome in the earlier term.
#[scenario]
fn command_of_isolated_leader_is_retried_on_next_leader() {
    let nodes = Nodes::start();
    nodes.write_everywhere("before");
    let old = nodes.leader();
    let before = nodes.group(old).log().last();
    nodes.links.isolate(old);
    let command = nodes.node(old).propose(GROUP, body("command", 0), FlushPolicy::Now, Instant::now() + TIMEOUT);
    let fail_over = async {
        nodes.until_true("only it has the command", || nodes.group(old).log().last() > before);
        nodes.successor_of(old);
        nodes.links.rejoin(old);
    };
    nodes.process(old).block_on(async { tokio::join!(biased; command, fail_over).0 }).expect("it is proposed again");
    nodes.until_everywhere("command");
    assert_eq!(nodes.recorder(old).texts(GROUP), ["before", "command"]);
}

#[scenario]
fn raft_must_10_a_proposal_at_a_new_leader_is_retried_until_it_is_confirmed() {
    let mut nodes = Nodes::start();
    for round in 0..3 {
        let leader = nodes.leader();
        nodes.kill(leader);
        // Sent before the election: neither "no leader" nor "lease expired" reaches the caller.
        nodes.write(&format!("round {round}"));
        nodes.start_node(leader);
        nodes.until_everywhere(&format!("round {round}"));
    }
    assert_eq!(nodes.recorder(1).texts(GROUP), ["round 0", "round 1", "round 2"]);
}

#[scenario]
fn raft_must_12_proposal_of_stale_term_is_rejected() {
    let nodes = Nodes::start();
    nodes.make_leader(1);
    let ended = Term(nodes.term(1));
    nodes.make_leader(2);
    nodes.make_leader(1);
    let term = Term(nodes.term(1));
    assert!(term > ended);
    nodes.write_everywhere("before");
    let group = nodes.group(1);
    let last = group.log().last();
    for wrong in [ended, Term(term.0 + 1)] {
        let response = nodes.runtime.block_on(group.propose_as(wrong, proposal("wrong"))).unwrap();
        let rejected = nodes.outcome(response).unwrap_err();
        assert!(matches!(rejected, ProposeError::NotLeader { .. }), "{wrong}: {rejected:?}");
        assert_eq!(group.log().last(), last, "it is not appended");
    }
    let response = nodes.runtime.block_on(group.propose_as(term, proposal("right"))).unwrap();
    nodes.outcome(response).unwrap();
    nodes.until_everywhere("right");
    assert_eq!(nodes.recorder(1).texts(GROUP), ["before", "right"]);
}
