use std::collections::VecDeque;

use duolog_types::NodeId;
use proptest::prelude::*;

use super::*;
use crate::types::type_config::RaftVote;

const TIMES: RaftTimes =
    RaftTimes { heartbeat_interval_ms: 50, election_timeout_min_ms: 250, election_timeout_max_ms: 400 };
const TERM: Term = Term(7);
const FOLLOWING: Leadership = Leadership { term: TERM, leader: Some(NodeId(1)), is_self: false };
const FOLLOWER: Role = Role { leadership: FOLLOWING, leads_quorum: false, guarded_among: None };

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// A follower that has accepted a heartbeat at the returned time.
fn follower() -> (Election, Instant) {
    let now = Instant::now();
    let mut election = Election::new(TIMES, false, now);
    assert!(!election.renew(TERM, FOLLOWING, now), "the core has accepted no heartbeat");
    assert!(election.accept_heartbeat(election.begin_heartbeat(TERM), true, now));
    (election, now)
}

#[test]
fn renewal_withholds_ballots() {
    let (mut election, now) = follower();
    let heartbeat = election.begin_heartbeat(TERM);
    assert!(!election.renew(Term(6), FOLLOWING, now));
    assert!(election.renew(TERM, FOLLOWING, now));
    assert!(!election.accept_heartbeat(heartbeat, true, now), "this heartbeat is older than the renewal");
    election.suspect(TERM, FOLLOWING, now);
    let end = now + TIMES.promise();
    assert_eq!(election.begin_ballot(Ballot::Request, None, &FOLLOWER, end - ms(1)), Err(Rejection::HasLeader));
    assert_eq!(election.begin_ballot(Ballot::Request, None, &FOLLOWER, end), Ok(()));
    assert!(!election.renew(TERM, FOLLOWING, end), "the core may have voted");
}

#[test]
fn heartbeat_that_overlaps_a_ballot_allows_no_renewal() {
    let now = Instant::now();
    let mut election = Election::new(TIMES, false, now);
    election.begin_ballot(Ballot::Own, None, &FOLLOWER, now).unwrap();
    let slow = election.begin_heartbeat(TERM);
    assert!(!election.accept_heartbeat(election.begin_heartbeat(TERM), true, now));
    election.end_ballot();
    assert!(!election.accept_heartbeat(slow, true, now));
    assert!(!election.renew(TERM, FOLLOWING, now));
}

#[test]
fn only_a_transfer_by_the_current_leader_ends_the_promise() {
    let (mut election, now) = follower();
    assert!(election.renew(TERM, FOLLOWING, now));
    assert_eq!(election.begin_ballot(Ballot::Transfer(Term(6)), None, &FOLLOWER, now), Err(Rejection::HasLeader));
    assert_eq!(election.begin_ballot(Ballot::Transfer(TERM), None, &FOLLOWER, now), Ok(()));
}

#[test]
fn guarded_replica_admits_only_the_newest_log() {
    let now = Instant::now();
    let last = |index| Some((TERM, LogIndex(index)));
    let role = Role { guarded_among: Some([ReplicaId(1), ReplicaId(2)].into()), ..Role::default() };
    for ballot in [Ballot::Own, Ballot::Request, Ballot::Transfer(TERM)] {
        let mut election = Election::new(TIMES, false, now);
        election.note_report(ReplicaId(1), last(5), now);
        assert_eq!(election.begin_ballot(ballot, last(9), &role, now), Err(Rejection::Guarded), "a voter is silent");
        election.note_report(ReplicaId(2), last(6), now);
        assert_eq!(election.begin_ballot(ballot, last(5), &role, now), Err(Rejection::Guarded));
        assert_eq!(election.begin_ballot(ballot, last(6), &role, now), Ok(()));
        assert_eq!(election.begin_ballot(ballot, last(6), &role, now + REPORT_AGE_MAX), Err(Rejection::Guarded));
    }
}

#[test]
fn replica_stands_by_suspicion_rank_and_fitness() {
    for (is_suspected, rank, is_fit, expected_ms) in
        [(false, 0, true, 700), (true, 0, true, 278), (true, 1, true, 313), (true, 0, false, 2_000)]
    {
        let (mut election, now) = follower();
        election.start(ms(300), now);
        if is_suspected {
            election.suspect(TERM, FOLLOWING, now);
        }
        let vote = RaftVote::new_committed(TERM.0, 1);
        let candidacy = Candidacy { vote, voted_at: None, is_sole_voter: false, is_fit, rank: Some((rank, 2)) };
        assert_eq!((election.next_attempt(&candidacy) - now).as_millis(), expected_ms);
    }
}

#[derive(Debug, Clone, Copy)]
enum Event {
    Pass(u64),
    /// The core processes a heartbeat. The response follows later.
    Heartbeat,
    HeartbeatResponse,
    Renewal,
    LaneEnd,
    /// A ballot arrives. It reaches the core later.
    Ballot(Ballot),
    BallotInCore,
    Restart,
}

fn event() -> impl Strategy<Value = Event> {
    let ballots = vec![Ballot::Own, Ballot::Request, Ballot::Transfer(Term(6))];
    prop_oneof![
        6 => (0..300_u64).prop_map(Event::Pass),
        3 => Just(Event::Heartbeat),
        3 => Just(Event::HeartbeatResponse),
        6 => Just(Event::Renewal),
        3 => Just(Event::LaneEnd),
        3 => prop::sample::select(ballots).prop_map(Event::Ballot),
        6 => Just(Event::BallotInCore),
        1 => Just(Event::Restart),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    /// The model of the Raft core votes unless it has seen a heartbeat within the promise. The replica's view of the leadership
    /// never shows that vote, which is the longest possible delay.
    #[test]
    fn no_vote_while_a_lease_relies_on_this_replica(events in prop::collection::vec(event(), 0..60)) {
        let (mut election, mut now) = follower();
        let mut lease_end = now + TIMES.lease();
        let mut core_heard_at = Some(now);
        let mut has_voted = false;
        let mut heartbeats = VecDeque::new();
        for event in events {
            match event {
                Event::Pass(time_ms) => now += ms(time_ms),
                Event::Heartbeat if has_voted => {}
                Event::Heartbeat => {
                    heartbeats.push_back(election.begin_heartbeat(TERM));
                    core_heard_at = Some(now);
                    lease_end = now + TIMES.lease();
                }
                Event::HeartbeatResponse => {
                    let Some(heartbeat) = heartbeats.pop_front() else { continue };
                    election.accept_heartbeat(heartbeat, true, now);
                }
                Event::Renewal if election.renew(TERM, FOLLOWING, now) => lease_end = now + TIMES.lease(),
                Event::Renewal => {}
                Event::LaneEnd => election.suspect(TERM, FOLLOWING, now),
                Event::Ballot(ballot) => {
                    let vote = RaftVote::new_committed(TERM.0, 1);
                    let own = Candidacy { vote, voted_at: core_heard_at, is_sole_voter: false, is_fit: true, rank: Some((0, 2)) };
                    if ballot != Ballot::Own || election.next_attempt(&own) <= now {
                        let _ = election.begin_ballot(ballot, None, &FOLLOWER, now);
                    }
                }
                Event::BallotInCore if election.ballots_in_flight == 0 => {}
                Event::BallotInCore => {
                    has_voted |= core_heard_at.is_none_or(|at| at + TIMES.promise() <= now);
                    election.end_ballot();
                }
                Event::Restart => {
                    election = Election::new(TIMES, true, now);
                    core_heard_at = None;
                    heartbeats.clear();
                }
            }
            prop_assert!(!has_voted || lease_end <= now, "after {:?}", event);
        }
    }
}
