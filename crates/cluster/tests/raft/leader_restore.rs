//! Raft rule 1: a crashed leader does not resume as leader of the same term.
//!
//! ```text
//!   leader    log writer stalls │ proposes K "kept" ── killed, K was never written ── back: leader of the same term?
//!   followers                   │ write and flush K: committed                          │
//!                                                        yes: other entry at K's (term, index) ── replicas differ
//!                                                        no:  a follower leads, K stays
//! ```

use duolog_simulator::{DiskOperation, scenario};
use duolog_types::FlushPolicy;

use crate::common::nodes::body;
use crate::common::{GROUP, Nodes};

/// Kills a leader that never wrote an entry that its followers committed. Returns its id, the term and the committed
/// index.
fn kill_a_leader_without_its_log(nodes: &mut Nodes) -> (u64, u64, u64) {
    let leader = nodes.leader();
    let term = nodes.term(leader);
    nodes.write_everywhere("before");
    nodes.timing(leader).hold(DiskOperation::Write);
    let (index, _response) = nodes.append(leader, body("kept", 0), FlushPolicy::Now);
    let watermarks = nodes.group(leader).watermarks();
    nodes.until_true("committed by the followers", || watermarks.borrow().committed_next > index.0);
    assert!(
        nodes.group(leader).log().written().is_some_and(|(_, written)| written < index),
        "the leader has not written it"
    );
    nodes.kill(leader);
    (leader, term, index.0)
}

#[scenario]
fn raft_must_01_a_restarted_leader_does_not_lead_its_old_term() {
    let mut nodes = Nodes::start();
    let (leader, term, index) = kill_a_leader_without_its_log(&mut nodes);
    nodes.start_node(leader);
    let elections = nodes.elections();
    assert!(nodes.write("after").0 > index);
    nodes.until_everywhere("after");
    let old = |(_, seen): &&(u64, duolog_raft::group::Leadership)| seen.is_self && seen.term.0 <= term;
    assert_eq!(elections.lock().iter().find(old), None, "nobody leads term {term} again");
    for id in nodes.running() {
        assert_eq!(nodes.recorder(id).texts(GROUP), ["before", "kept", "after"], "node {id}");
    }
}

#[scenario]
fn raft_must_01_leader_restore_is_rejected_at_start() {
    let mut nodes = Nodes::start();
    let follower = nodes.others(nodes.leader())[0];
    nodes.stop(follower);
    for (configure, reason) in [
        ((|config| config.enable_leader_restore = Some(true)) as fn(&mut openraft::Config), "enable_leader_restore"),
        (|config| config.enable_leader_restore = None, "enable_leader_restore"),
        (|config| config.enable_elect = true, "enable_elect"),
        (|config| config.enable_pre_vote = None, "enable_pre_vote"),
        (|config| config.snapshot_policy = openraft::SnapshotPolicy::LogsSinceLast(5_000), "snapshot_policy"),
        (|config| config.max_in_snapshot_log_to_keep = 0, "max_in_snapshot_log_to_keep"),
    ] {
        nodes.hooks.configure = Some(configure);
        let rejected = nodes.try_start(follower).unwrap_err();
        let cause = std::error::Error::source(&rejected).expect("what was tried has a cause").to_string();
        assert!(cause.contains(reason), "{rejected}: {cause}");
    }
    nodes.hooks.configure = None;
    nodes.start_node(follower);
}
