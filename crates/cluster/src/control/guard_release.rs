//! Release of the power-loss guard. A guarded node votes again once it has caught up with a leader, or for a candidate
//! with the newest log once every voter has responded.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use duolog_raft::group::RaftGroup;
use duolog_raft::transport::codec::proto;
use duolog_raft::types::watermarks::Mark;
use duolog_types::{BrokerGroupId, LogIndex, Term};

use crate::control::Shared;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The entry that a guarded replica must flush: the latest leader's last entry when this node first saw it lead. The
/// goal is fixed for the term, because under load the leader is always slightly ahead.
#[derive(Debug, Clone, Copy)]
struct FlushTarget {
    leader_term: u64,
    last: Option<Mark>,
}

/// Runs until no group is guarded.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut goals = BTreeMap::new();
    let mut tick = tokio::time::interval(POLL_INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        let guarded = shared.guard.guarded();
        if guarded.is_empty() {
            return;
        }
        tick.tick().await;
        for id in guarded {
            let Some(group) = shared.group(id) else { continue };
            if let Err(error) = step(&shared, &group, &mut goals).await {
                tracing::error!(broker_group = %id, %error, "failed to persist the release of the power-loss guard");
            }
        }
    }
}

async fn step(
    shared: &Arc<Shared>,
    group: &Arc<RaftGroup>,
    goals: &mut BTreeMap<BrokerGroupId, FlushTarget>,
) -> std::io::Result<()> {
    // A replica flushes a leader's vote before it takes its entries. Without a vote, it has acknowledged nothing.
    if group.log().vote().is_none() {
        return shared.guard.release(group.id());
    }
    let members = group.members();
    let mut leader: Option<proto::ReplicaStatusReply> = None;
    for view in members.iter().filter(|view| view.voter) {
        let status = shared.query_status(group.id(), view.node_id, &view.member).await;
        // Another replica on that node says nothing about the entries of this one.
        let Some(status) = status.filter(|status| status.replica == view.replica.0) else { continue };
        group.note_voter_log(view.replica, status.last.map(|id| (Term(id.term), LogIndex(id.index))));
        let term = |status: &proto::ReplicaStatusReply| status.vote.map_or(0, |vote| vote.term);
        if status.is_leader && leader.as_ref().is_none_or(|known| term(known) < term(&status)) {
            leader = Some(status);
        }
    }
    let Some(status) = leader else { return Ok(()) };
    let leader_term = status.vote.map_or(0, |vote| vote.term);
    let last = status.last.map(|id| Mark { term: id.term, index: id.index });
    let goal = goals.entry(group.id()).or_insert(FlushTarget { leader_term, last });
    if goal.leader_term < leader_term {
        *goal = FlushTarget { leader_term, last };
    }
    release_when_flushed(shared, group, *goal)
}

/// Releases the guard once the goal is flushed locally.
fn release_when_flushed(shared: &Shared, group: &RaftGroup, goal: FlushTarget) -> std::io::Result<()> {
    let follows = group.leadership().borrow().term.0 == goal.leader_term;
    let flushed = *group.progress.flushed.borrow();
    // A log that has flushed an entry of the leader's term has the leader's log up to there (log matching).
    let caught_up = flushed.is_some_and(|mark| mark.term == goal.leader_term) && flushed >= goal.last;
    if follows && caught_up {
        shared.guard.release(group.id())?;
        tracing::info!(broker_group = %group.id(), "power-loss guard released: caught up with the leader, voting again");
    }
    Ok(())
}
