//! Release of the power-loss guard. A guarded node votes again once it has caught up with a leader, or for a candidate
//! with the newest log once every voter has responded.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use duolog_raft::group::RaftGroup;
use duolog_raft::group::membership::MemberView;
use duolog_raft::transport::codec::proto;
use duolog_raft::types::type_config::{RaftLogId, term_of};
use duolog_raft::types::watermarks::Mark;
use duolog_types::BrokerGroupId;
use duolog_types::topology::ReplicaId;

use crate::control::Shared;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum age of a member's reported log id.
const PEER_LOG_ID_TTL: Duration = Duration::from_secs(2);

/// The last log ids that the members reported since startup.
#[derive(Debug, Default)]
pub(crate) struct PeerLogIds(BTreeMap<(BrokerGroupId, ReplicaId), (Option<Mark>, Instant)>);

impl PeerLogIds {
    fn note(&mut self, group: BrokerGroupId, replica: ReplicaId, last: Option<Mark>) {
        self.0.insert((group, replica), (last, Instant::now()));
    }

    /// Whether every voter responded recently, and none has a newer log than the candidate.
    pub(crate) fn candidate_has_everything(
        &self,
        group: BrokerGroupId,
        members: &[MemberView],
        candidate_last: Option<&RaftLogId>,
    ) -> bool {
        let candidate = candidate_last.map(|id| Mark { term: term_of(id), index: id.index });
        !members.is_empty()
            && members.iter().filter(|member| member.voter).all(|member| {
                self.0
                    .get(&(group, member.replica))
                    .is_some_and(|(last, at)| at.elapsed() < PEER_LOG_ID_TTL && candidate >= *last)
            })
    }
}

/// The entry that a guarded replica must flush: the latest leader's last entry when this node first saw it lead. The
/// goal is fixed for the term, because under load the leader is always slightly ahead.
#[derive(Debug, Clone, Copy)]
struct FlushTarget {
    leader_term: u64,
    last: Option<Mark>,
}

/// Lets a replica stand for election if it is not guarded or has the newest log.
///
/// The guard is checked again at the end, so that a concurrent release is not undone.
pub(crate) fn update_election_flag(group: &RaftGroup, has_everything: bool) {
    let is_guarded = || group.guard.is_guarded(group.id());
    let stands = has_everything || !is_guarded();
    group.allow_elections(stands);
    if !stands && !is_guarded() {
        group.allow_elections(true);
    }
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
        return release(shared, group);
    }
    let members = group.members();
    let mut leader: Option<proto::ReplicaStatusReply> = None;
    for view in members.iter().filter(|view| view.voter) {
        let status = shared.query_status(group.id(), view.node_id, &view.member).await;
        // Another replica on that node says nothing about the entries of this one.
        let Some(status) = status.filter(|status| status.replica == view.replica.0) else { continue };
        let last = status.last.map(|id| Mark { term: id.term, index: id.index });
        shared.peers.log_ids.lock().note(group.id(), view.replica, last);
        let term = |status: &proto::ReplicaStatusReply| status.vote.map_or(0, |vote| vote.term);
        if status.is_leader && leader.as_ref().is_none_or(|known| term(known) < term(&status)) {
            leader = Some(status);
        }
    }
    match leader {
        Some(status) => {
            let leader_term = status.vote.map_or(0, |vote| vote.term);
            let last = status.last.map(|id| Mark { term: id.term, index: id.index });
            let goal = goals.entry(group.id()).or_insert(FlushTarget { leader_term, last });
            if goal.leader_term < leader_term {
                *goal = FlushTarget { leader_term, last };
            }
            release_when_flushed(shared, group, *goal)
        }
        None => {
            // There is no leader. This node may stand only if no member has a newer log, so no member holds an entry
            // that it lost.
            let own =
                group.log().last().map(|(term, index)| duolog_raft::types::type_config::raft_log_id(term.0, index.0));
            let complete = shared.peers.log_ids.lock().candidate_has_everything(group.id(), &members, own.as_ref());
            update_election_flag(group, complete);
            Ok(())
        }
    }
}

fn release(shared: &Shared, group: &RaftGroup) -> std::io::Result<()> {
    shared.guard.release(group.id())?;
    update_election_flag(group, true);
    Ok(())
}

/// Releases the guard once the goal is flushed locally.
fn release_when_flushed(shared: &Shared, group: &RaftGroup, goal: FlushTarget) -> std::io::Result<()> {
    let follows = group.leadership().borrow().term.0 == goal.leader_term;
    let flushed = *group.progress.flushed.borrow();
    // A log that has flushed an entry of the leader's term has the leader's log up to there (log matching).
    let caught_up = flushed.is_some_and(|mark| mark.term == goal.leader_term) && flushed >= goal.last;
    if follows && caught_up {
        release(shared, group)?;
        tracing::info!(broker_group = %group.id(), "power-loss guard released: caught up with the leader, voting again");
    }
    Ok(())
}
