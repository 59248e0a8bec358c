//! The election timer of a replica. It replaces openraft's ticks, which know neither renewals nor suspicion, and whose timeout
//! cannot exceed openraft's lease.

use std::sync::Arc;
use std::time::Duration;

use duolog_types::Term;
use duolog_types::topology::ReplicaId;
use openraft::raft::TransferLeaderRequest;
use openraft::{Config, Instant as _, RaftState};
use openraft_rt_tokio::{TokioInstant, TokioRuntime};
use tokio::time::{Instant, sleep, sleep_until};

use crate::group::RaftGroup;
use crate::local::fitness::Fitness;
use crate::types::raft_times::RaftTimes;
use crate::types::type_config::{RaftVote, TypeConfig};

/// An unfit node stands after this many maximum election timeouts without a leader. A fit node stands after about two.
const UNFIT_TIMEOUTS: u32 = 5;
/// The voters of a suspected leader stand in turns. A turn is this fraction of a lease. That exceeds half of the longest
/// supported round trip, so one voter is a candidate before the pre-vote of the next reaches it.
const TURNS_PER_LEASE: u32 = 7;
/// The first turn begins this long after the promise, because the other voters may have heard the leader a little later.
const FIRST_TURN_DELAY: Duration = Duration::from_millis(3);

struct Timer {
    group: Arc<RaftGroup>,
    fitness: Fitness,
    started_at: Instant,
    /// The same time in openraft's type, which has no conversion.
    core_started_at: TokioInstant,
    /// When this replica last stood.
    stood_at: Option<Instant>,
    /// When this replica last led, or accepted a request of a leader.
    had_leader_at: Option<Instant>,
    /// It is random, and changes after each attempt.
    timeout: Duration,
}

impl RaftGroup {
    /// Sets whether this replica may stand for election. At first it may not.
    pub fn allow_elections(&self, is_allowed: bool) {
        self.may_stand.send_if_modified(|old| std::mem::replace(old, is_allowed) != is_allowed);
    }
}

/// Runs until the Raft core stops.
pub(crate) async fn run(group: Arc<RaftGroup>, fitness: Fitness) {
    let (mut leadership, mut suspicion, mut may_stand) =
        (group.leadership(), group.suspicion.subscribe(), group.may_stand.subscribe());
    let (timeout, interval) = (random_timeout(group.times), Duration::from_millis(group.times.heartbeat_interval_ms));
    let mut timer = Timer {
        group,
        fitness,
        core_started_at: TokioInstant::now(),
        started_at: Instant::now(),
        stood_at: None,
        had_leader_at: None,
        timeout,
    };
    loop {
        if leadership.borrow_and_update().is_self {
            let Ok(()) = leadership.changed().await else { return };
            timer.had_leader_at = Some(Instant::now());
            continue;
        }
        let Some(wake_at) = timer.check().await else { return };
        tokio::select! {
            biased;
            changed = leadership.changed() => if changed.is_err() { return },
            _ = suspicion.changed() => {}
            _ = may_stand.changed() => {}
            // After a stall of this node, heartbeats may wait in its sockets, or in a leader that has stalled with it.
            () = sleep_until(wake_at) => if wake_at.elapsed() > interval { sleep(2 * interval).await },
        }
    }
}

impl Timer {
    /// Stands for election if that is due. Returns the time of the next check, or `None` if the Raft core has stopped.
    async fn check(&mut self) -> Option<Instant> {
        let group = self.group.clone();
        // While heartbeats arrive, the core is not woken.
        let is_suspected = group.suspected_since(group.current_leadership().term).is_some();
        let heard_at = *group.leader_heard_at.lock();
        if let Some(heard_at) = heard_at.filter(|_| group.hears_leader() && !is_suspected) {
            return Some(heard_at + group.times.silence_max() + self.timeout);
        }
        // The core also sees appends and vote requests. It responds after those that are already in its queue.
        let inspect = |state: &RaftState<TypeConfig>| (*state.vote_ref(), state.vote_last_modified());
        let (vote, voted_at) = group.raft.with_raft_state(inspect).await.ok()?;
        let voted_at =
            voted_at.filter(|at| *at > self.core_started_at).map(|at| self.started_at + (at - self.core_started_at));
        self.had_leader_at =
            self.had_leader_at.max(*group.leader_heard_at.lock()).max(voted_at.filter(|_| vote.committed));
        if group.injected_bugs.suspicion_ends_lease() {
            end_suspected_lease(&group, vote).await;
        }
        let is_sole_voter = group.is_voter() && group.voter_count() == 1;
        let (now, due) =
            (Instant::now(), if is_sole_voter { self.sole_voter_due(voted_at) } else { self.due(vote, voted_at) });
        if now < due {
            return Some(due);
        }
        if !*group.may_stand.borrow() {
            return Some(now + self.timeout);
        }
        (self.stood_at, self.timeout) = (Some(now), random_timeout(group.times));
        if let Some(_permit) = group.election_permit() {
            group.raft.trigger().elect(!is_sole_voter).await.ok()?;
        }
        Some(now)
    }

    /// A sole voter stands at once, unless its election is in progress.
    fn sole_voter_due(&self, voted_at: Option<Instant>) -> Instant {
        let after_leader = self.had_leader_at.map(|at| at + self.group.times.silence_max());
        after_leader.max(self.stood_at.max(voted_at).map(|at| at + self.timeout)).unwrap_or(self.started_at)
    }

    /// When this replica stands next. `voted_at` is when the core last changed or confirmed its vote, if it has since its start.
    fn due(&self, vote: RaftVote, voted_at: Option<Instant>) -> Instant {
        let times = self.group.times;
        let contact_at = self.had_leader_at.filter(|_| vote.committed);
        let silent_at = contact_at.map(|at| at + times.silence_max());
        // A replica may have given a promise before its restart, so it stands no sooner than it votes.
        let restart_delay =
            if vote.leader_id.term > 0 { times.silence_max() - times.promise() } else { Duration::ZERO };
        let due = silent_at.max(voted_at).max(self.stood_at).unwrap_or(self.started_at + restart_delay) + self.timeout;
        if !self.fitness.is_fit() {
            return due.max(self.had_leader_at.unwrap_or(self.started_at) + times.silence_max() * UNFIT_TIMEOUTS);
        }
        contact_at.and_then(|at| self.next_turn(vote, at)).map_or(due, |turn| turn.min(due))
    }

    /// This voter's next turn after its promise, if it suspects the leader of `vote`. All followers see the lane close at
    /// about the same time, so the turns count from there. They repeat, because the other promises may end later.
    fn next_turn(&self, vote: RaftVote, contact_at: Instant) -> Option<Instant> {
        let (group, times) = (&self.group, self.group.times);
        let since = group.suspected_since(Term(vote.leader_id.term))?;
        let (rank, count) = rank(group, vote)?;
        let turn = times.lease() / TURNS_PER_LEASE;
        let first = since + times.promise() + FIRST_TURN_DELAY;
        // The last contact of an idle group precedes the suspicion, so there are earlier turns, too.
        let all = (0..3 * TURNS_PER_LEASE).map(|number| (number, first + turn * number - turn * TURNS_PER_LEASE));
        all.filter(|(number, _)| number % count == (TURNS_PER_LEASE + rank) % count)
            .map(|(_, at)| at)
            .find(|at| *at > contact_at + times.promise() && Some(*at) > self.stood_at)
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

/// The effect of [`crate::types::injected_bugs::InjectedBugs::suspicion_ends_lease`].
async fn end_suspected_lease(group: &RaftGroup, vote: RaftVote) {
    if group.suspected_since(Term(vote.leader_id.term)).is_some()
        && *group.may_stand.borrow()
        && matches!(rank(group, vote), Some((0, _)))
    {
        let _ = group.raft.handle_transfer_leader(TransferLeaderRequest::new(vote, group.replica.0, None)).await;
    }
}
