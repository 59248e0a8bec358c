//! The election timer of a replica. It replaces openraft's, which knows neither renewals nor suspicion, and whose timeout
//! cannot exceed openraft's lease.

use std::sync::Arc;
use std::time::Duration;

use duolog_types::Term;
use duolog_types::topology::ReplicaId;
use openraft::raft::TransferLeaderRequest;
use openraft::{Config, Instant as _, RaftState};
use openraft_rt_tokio::{TokioInstant, TokioRuntime};
use tokio::time::{Instant, sleep, sleep_until};

use super::VoteKind;
use super::machine::Candidacy;
use crate::group::RaftGroup;
use crate::types::raft_times::RaftTimes;
use crate::types::type_config::{RaftVote, TypeConfig};

/// Whether the node is fit to lead, and not drained. Otherwise its replicas stand only after the others have had their chance.
pub type FitnessCheck = Box<dyn Fn() -> bool + Send + Sync>;

struct Timer {
    group: Arc<RaftGroup>,
    is_fit: FitnessCheck,
    started_at: Instant,
    /// The same time in openraft's type, which has no conversion.
    core_started_at: TokioInstant,
}

impl RaftGroup {
    /// Sets whether the timer lets this replica stand for election. At first it does not.
    pub fn allow_elections(&self, is_allowed: bool) {
        self.may_stand.send_if_modified(|old| std::mem::replace(old, is_allowed) != is_allowed);
    }
}

/// Runs until the Raft core stops.
pub(crate) async fn run(group: Arc<RaftGroup>, is_fit: FitnessCheck) {
    let mut leadership = group.leadership();
    let mut election = group.election.subscribe();
    let mut may_stand = group.may_stand.subscribe();
    let interval = Duration::from_millis(group.times.heartbeat_interval_ms);
    // The core confirms its stored vote when it starts, which is no contact with a leader.
    let Ok(()) = group.raft.with_raft_state(|_| ()).await else { return };
    let timer =
        Timer { group: group.clone(), is_fit, core_started_at: TokioInstant::now(), started_at: Instant::now() };
    group.update_election(|election| election.start(random_timeout(group.times), timer.started_at));
    loop {
        if leadership.borrow_and_update().is_self {
            let Ok(()) = leadership.changed().await else { return };
            group.update_election(|election| election.note_step_down(Instant::now()));
            continue;
        }
        let Some(wake_at) = timer.check().await else { return };
        tokio::select! {
            biased;
            changed = leadership.changed() => if changed.is_err() { return },
            _ = election.changed() => {}
            _ = may_stand.changed() => {}
            // After a stall of this node, heartbeats may wait in its sockets, or in a leader that has stalled with it.
            () = sleep_until(wake_at) => if wake_at.elapsed() > interval { sleep(2 * interval).await },
        }
    }
}

impl Timer {
    /// Stands for election if that is due. Returns the time of the next check, or `None` if the Raft core has stopped.
    async fn check(&self) -> Option<Instant> {
        let group = &self.group;
        let term = group.current_leadership().term;
        // While heartbeats arrive, the core is not woken.
        if let Some(until) = group.election.borrow().following_until(term, Instant::now()) {
            return Some(until);
        }
        // The core also sees appends and vote requests. It responds after those that are already in its queue.
        let inspect = |state: &RaftState<TypeConfig>| (*state.vote_ref(), state.vote_last_modified());
        let (vote, voted_at) = group.raft.with_raft_state(inspect).await.ok()?;
        let voted_at =
            voted_at.filter(|at| *at > self.core_started_at).map(|at| self.started_at + (at - self.core_started_at));
        if group.injected_bugs.suspicion_ends_lease() {
            end_suspected_lease(group, vote).await;
        }
        let is_sole_voter = group.is_voter() && group.voter_count() == 1;
        let candidacy = Candidacy { vote, voted_at, is_sole_voter, is_fit: (self.is_fit)(), rank: rank(group, vote) };
        let due = group.update_election(|election| election.next_attempt(&candidacy));
        let now = Instant::now();
        if now < due {
            return Some(due);
        }
        let may_stand = *group.may_stand.borrow();
        if !may_stand || !group.stand(if is_sole_voter { VoteKind::Vote } else { VoteKind::PreVote }).await {
            return Some(now + random_timeout(group.times));
        }
        group.update_election(|election| election.note_attempt(random_timeout(group.times), now));
        Some(now)
    }
}

/// This node's position by preference among the voters without the leader of `vote`, and their number.
fn rank(group: &RaftGroup, vote: RaftVote) -> Option<(u32, u32)> {
    let mut voters = group.voters_by_preference();
    voters.retain(|node| *node != ReplicaId(vote.leader_id.voted_for).node());
    Some((voters.iter().position(|node| *node == group.node_id())? as u32, voters.len() as u32))
}

/// It is at least a promise.
fn random_timeout(times: RaftTimes) -> Duration {
    let RaftTimes {
        election_timeout_min_ms: election_timeout_min, election_timeout_max_ms: election_timeout_max, ..
    } = times;
    // The simulation seeds openraft's generator.
    let range = Config { election_timeout_min, election_timeout_max, ..Config::default() };
    Duration::from_millis(range.new_rand_election_timeout::<TokioRuntime>()) + (times.promise() - times.lease())
}

/// The effect of [`duolog_node::InjectedBugs::suspicion_ends_lease`].
async fn end_suspected_lease(group: &RaftGroup, vote: RaftVote) {
    if group.election.borrow().suspected_since(Term(vote.leader_id.term)).is_some()
        && *group.may_stand.borrow()
        && matches!(rank(group, vote), Some((0, _)))
    {
        let _ = group.raft.handle_transfer_leader(TransferLeaderRequest::new(vote, group.replica.0, None)).await;
    }
}
