//! One scenario per rule of the classic group protocol, driven as in the broker, with virtual time.

use crate::world::*;
use bytes::Bytes;
use duolog_leader::groups::*;
use duolog_record::group::{GroupRecord, GroupState, InstanceId, MemberProtocol};

fn two() -> Vec<JoinRequest> {
    vec![join("a", ""), join("b", "")]
}

#[test]
fn join_and_sync_are_replicated_before_response() {
    let mut w = World::new();
    let (a, b) = (w.join(join("a", "")), w.join(join("b", "")));
    assert_eq!(w.phase(), Some(Phase::PreparingRebalance));
    w.pass(DELAY_MS);
    assert!(w.parked(a) && w.parked(b), "b joined during the delay, which is extended once");
    w.pass(DELAY_MS);
    let (leader, follower) = (w.joined(a), w.joined(b));
    assert_eq!((leader.generation, &leader.leader, leader.members.len()), (1, &id("a-1"), 2));
    assert_eq!((follower.generation, &follower.leader, follower.members.len()), (1, &id("a-1"), 0));
    assert_eq!(follower.protocol_name.as_deref(), Some("range"));

    w.log = Log::Waits;
    let before_leader = w.sync(sync("b-1", 1, &[]));
    assert!(w.parked(before_leader) && w.waiting.is_empty());
    let of_leader = w.sync(sync("a-1", 1, &[("a-1", "p0"), ("b-1", "p1"), ("made-up", "p2")]));
    assert!(w.parked(before_leader) && w.parked(of_leader), "no response before the commit");
    w.commit_next();
    assert_eq!((w.assignment(of_leader), w.assignment(before_leader)), ("p0".into(), "p1".into()));
    let GroupChange::Group(GroupRecord::Snapshot(snapshot)) = &w.committed[0] else { panic!() };
    assert_eq!((snapshot.state, snapshot.generation, snapshot.members.len()), (GroupState::Stable, 1, 2));
    assert_eq!(snapshot.members[1].assignment, "p1");
    let again = w.sync(sync("b-1", 1, &[]));
    assert_eq!(w.assignment(again), "p1", "a repeated SyncGroup gets the same");
}

#[test]
fn eager_rebalance_adds_third_member() {
    let mut w = World::new();
    w.stable(two());
    let c = w.join(join("c", ""));
    assert_eq!(w.beat("a-1", 1), Err(GroupError::RebalanceInProgress));
    let (a, b) = (w.join(join("a", "a-1")), w.join(join("b", "b-1")));
    assert_eq!([a, b, c].map(|to| w.joined(to).generation), [2; 3]);
    w.sync_all(&["a-1", "b-1", "c-1"].map(id), 2);
    assert_eq!(w.beat("c-1", 2), Ok(()));
}

#[test]
fn cooperative_rebalance_takes_two_rounds() {
    let mut w = World::new();
    w.stable(two());
    for generation in 2..=3 {
        // The leader rejoins, first for a new member, then because partitions were revoked.
        let a = w.join(join("a", "a-1"));
        let b = w.join(join("b", "b-1"));
        assert_eq!([a, b].map(|to| w.joined(to).generation), [generation; 2]);
        w.sync_all(&["a-1", "b-1"].map(id), generation);
    }
}

#[test]
fn unchanged_follower_rejoin_causes_no_rebalance() {
    let mut w = World::new();
    w.stable(two());
    let same = w.join(join("b", "b-1"));
    assert_eq!((w.joined(same).generation, w.phase()), (1, Some(Phase::Stable)));
    let changed = w.join(JoinRequest { protocols: protocols(&["sticky", "range"]), ..join("b", "b-1") });
    assert!(w.parked(changed));
    assert_eq!(w.phase(), Some(Phase::PreparingRebalance));
}

#[test]
fn lost_join_response_is_resent() {
    let mut w = World::new();
    w.join(join("a", ""));
    w.pass(DELAY_MS);
    let again = w.join(join("a", "a-1"));
    assert_eq!((w.joined(again).generation, w.joined(again).members.len()), (1, 1));
    assert_eq!(w.phase(), Some(Phase::CompletingRebalance));
}

#[test]
fn new_join_completes_replaced_pending_join() {
    let mut w = World::new();
    w.stable(two());
    let first = w.join(join("a", "a-1"));
    let second = w.join(join("a", "a-1"));
    assert_eq!(w.error_of(first), GroupError::RebalanceInProgress);
    assert!(w.parked(second));
}

#[test]
fn unknown_members_are_rejected() {
    let mut w = World::new();
    assert_eq!(w.beat("a-1", 1), Err(GroupError::UnknownMemberId), "no such group");
    let no_group = w.join(join("a", "a-1"));
    assert_eq!(w.error_of(no_group), GroupError::UnknownMemberId);
    w.stable(two());
    let check = |w: &mut World, request, error| {
        let to = w.join(request);
        assert_eq!(w.error_of(to), error);
        assert_eq!(w.phase(), Some(Phase::Stable), "{error}");
    };
    check(&mut w, join("x", "x-1"), GroupError::UnknownMemberId);
    check(&mut w, JoinRequest { session_timeout_ms: 5_999, ..join("c", "") }, GroupError::InvalidSessionTimeout);
    check(&mut w, JoinRequest { session_timeout_ms: 1_800_001, ..join("c", "") }, GroupError::InvalidSessionTimeout);
    check(
        &mut w,
        JoinRequest { protocols: protocols(&["sticky"]), ..join("c", "") },
        GroupError::InconsistentGroupProtocol,
    );
    check(
        &mut w,
        JoinRequest { protocol_type: "connect".into(), ..join("c", "") },
        GroupError::InconsistentGroupProtocol,
    );
    check(&mut w, JoinRequest { group: Default::default(), ..join("c", "") }, GroupError::InvalidGroupId);
    assert_eq!(w.beat("x-1", 1), Err(GroupError::UnknownMemberId));
    assert_eq!(w.beat("a-1", 2), Err(GroupError::IllegalGeneration));
    assert_eq!(w.beat_static("a-1", Some("none"), 1), Err(GroupError::UnknownMemberId));
    for (request, error) in [
        (sync("x-1", 1, &[]), GroupError::UnknownMemberId),
        (sync("a-1", 0, &[]), GroupError::IllegalGeneration),
        (
            SyncRequest { protocol_type: Some("connect".into()), ..sync("a-1", 1, &[]) },
            GroupError::InconsistentGroupProtocol,
        ),
        (
            SyncRequest { protocol_name: Some("sticky".into()), ..sync("a-1", 1, &[]) },
            GroupError::InconsistentGroupProtocol,
        ),
    ] {
        let to = w.sync(request);
        assert_eq!(w.error_of(to), error);
    }
}

#[test]
fn member_id_is_required_when_client_supports_it() {
    let mut w = World::new();
    let first = w.join(JoinRequest { requires_member_id: true, ..join("a", "") });
    let Some(ReplyBody::Join(Err(rejected))) = w.replies.get(&first) else { panic!() };
    assert_eq!(rejected, &JoinRejection { error: GroupError::MemberIdRequired, member_id: Some(id("a-1")) });
    assert_eq!(w.phase(), Some(Phase::Empty));
    let second = w.join(join("a", "a-1"));
    w.pass(DELAY_MS);
    assert_eq!(w.joined(second).member_id, id("a-1"));
}

#[test]
fn unused_pending_member_id_expires_and_unblocks_rebalance() {
    let mut w = World::new();
    w.join(JoinRequest { requires_member_id: true, ..join("a", "") });
    w.pass(u64::from(SESSION_MS));
    assert_eq!(w.phase(), None, "nothing is left of the group");

    w.stable(two());
    w.join(JoinRequest { requires_member_id: true, ..join("c", "") });
    let (a, b) = (w.join(join("a", "a-1")), w.join(join("b", "b-1")));
    assert!(w.parked(a) && w.parked(b), "c may still join");
    w.pass(u64::from(SESSION_MS));
    assert_eq!([a, b].map(|to| w.joined(to).generation), [2; 2]);
}

#[test]
fn a_static_member_restarts_without_a_rebalance() {
    for (instance, supports_skipping) in [("s", true), ("s", false), ("t", true)] {
        let mut w = World::new();
        w.stable(vec![join_static("s", "1"), join_static("t", "1")]);
        w.log = Log::Waits;
        let back =
            w.join(JoinRequest { supports_skipping_assignment: supports_skipping, ..join_static(instance, "2") });
        assert!(w.parked(back), "the response waits for the new id to commit");
        w.commit_next();
        let (reply, is_leader) = (w.joined(back), instance == "s");
        let (new, old) = (format!("{instance}-2"), format!("{instance}-1"));
        assert_eq!((reply.generation, &reply.member_id, w.phase()), (1, &id(&new), Some(Phase::Stable)));
        assert_eq!(reply.skip_assignment, is_leader && supports_skipping);
        let leader = if is_leader && supports_skipping { "s-2" } else { "s-1" };
        assert_eq!(reply.leader, id(leader), "an older client must not consider itself the leader");
        let again = w.sync(sync(&new, 1, &[]));
        assert_eq!(w.assignment(again), old, "it has its old assignment");
        assert_eq!(w.beat_static(&old, Some(instance), 1), Err(GroupError::FencedInstanceId));
        let zombie = w.join(JoinRequest { member_id: Some(id(&old)), ..join_static(instance, "3") });
        assert_eq!(w.error_of(zombie), GroupError::FencedInstanceId);
    }
}

#[test]
fn a_static_member_whose_vote_changes_the_protocol_causes_a_rebalance() {
    let mut w = World::new();
    let both = |request| JoinRequest { protocols: protocols(&["range", "sticky"]), ..request };
    w.stable(vec![both(join_static("s", "1"))]);
    let back = w.join(JoinRequest { protocols: protocols(&["sticky", "range"]), ..join_static("s", "2") });
    assert_eq!((w.joined(back).generation, w.joined(back).protocol_name.as_deref()), (2, Some("sticky")));
}

#[test]
fn replaced_waiting_static_member_is_fenced() {
    let mut w = World::new();
    let first = w.join(join_static("s", "1"));
    let second = w.join(join_static("s", "2"));
    assert_eq!(w.error_of(first), GroupError::FencedInstanceId);
    w.pass(2 * DELAY_MS);
    assert_eq!(w.joined(second).member_id, id("s-2"));
    let third = w.join(join_static("s", "3"));
    assert_eq!(w.joined(third).generation, 2, "a replacement between join and sync restarts the rebalance");
}

#[test]
fn a_failed_static_rejoin_is_retried_without_a_rebalance() {
    let mut w = World::new();
    w.stable(vec![join_static("s", "1")]);
    w.log = Log::Waits;
    let lost = w.join(join_static("s", "2"));
    w.fail_next(ProposalFailure::Unknown);
    assert_eq!(w.error_of(lost), GroupError::CoordinatorNotAvailable);
    let retried = w.join(join_static("s", "3"));
    w.commit_next();
    assert_eq!((w.joined(retried).generation, w.joined(retried).member_id), (1, id("s-3")));
}

#[test]
fn session_timeout_triggers_rebalance() {
    let mut w = World::new();
    w.stable(two());
    w.pass(u64::from(SESSION_MS) - 1);
    assert_eq!(w.beat("a-1", 1), Ok(()));
    w.pass(1);
    assert_eq!(w.beat("a-1", 1), Err(GroupError::RebalanceInProgress), "b is gone");
    let a = w.join(join("a", "a-1"));
    assert_eq!((w.joined(a).generation, w.joined(a).members.len()), (2, 1));
    w.pass(u64::from(REBALANCE_MS + SESSION_MS));
    assert_eq!(w.phase(), Some(Phase::Empty));
    let Some(GroupChange::Group(GroupRecord::Snapshot(last))) = w.committed.last() else { panic!() };
    assert_eq!((last.state, last.generation, last.members.len()), (GroupState::Empty, 3, 0));
}

#[test]
fn a_rebalance_drops_members_that_do_not_join_in_time() {
    let mut w = World::new();
    w.stable(two());
    let a = w.join(join("a", "a-1"));
    for _ in 0..3 {
        w.pass(u64::from(REBALANCE_MS / 4));
        assert_eq!(w.beat("b-1", 1), Err(GroupError::RebalanceInProgress), "b is alive but busy");
    }
    assert!(w.parked(a));
    w.pass(u64::from(REBALANCE_MS / 4));
    assert_eq!((w.joined(a).generation, w.joined(a).members.len()), (2, 1));
    assert_eq!(w.beat("b-1", 2), Err(GroupError::UnknownMemberId));
}

#[test]
fn a_rebalance_keeps_static_members_that_do_not_join_in_time() {
    let mut w = World::new();
    w.stable(vec![join("a", ""), join_static("s", "1")]);
    let a = w.join(join("a", "a-1"));
    for _ in 0..4 {
        w.pass(u64::from(REBALANCE_MS / 4));
        let _ = w.beat_static("s-1", Some("s"), 1);
    }
    assert_eq!((w.joined(a).generation, w.joined(a).members.len()), (2, 2));
}

#[test]
fn members_that_never_sync_are_dropped() {
    let mut w = World::new();
    let (a, _b) = (w.join(join("a", "")), w.join(join("b", "")));
    w.pass(2 * DELAY_MS);
    assert_eq!(w.joined(a).generation, 1);
    let waits = w.sync(sync("b-1", 1, &[]));
    for _ in 0..4 {
        assert!(w.parked(waits));
        assert_eq!(w.beat("a-1", 1), Ok(()), "the leader is alive and does not assign");
        w.pass(u64::from(REBALANCE_MS / 4));
    }
    assert_eq!(w.error_of(waits), GroupError::RebalanceInProgress);
    assert_eq!(w.beat("a-1", 1), Err(GroupError::UnknownMemberId));
}

#[test]
fn member_without_join_response_expires_after_five_minutes() {
    let mut w = World::new();
    w.stable(two());
    let c = w.join(JoinRequest { rebalance_timeout_ms: 1_000_000, ..join("c", "") });
    for _ in 0..60 {
        let _ = w.beat("a-1", 1);
        let _ = w.beat("b-1", 1);
        w.pass(5_000);
    }
    assert_eq!(w.error_of(c), GroupError::UnknownMemberId);
}

#[test]
fn new_leader_is_chosen_when_leader_leaves() {
    let mut w = World::new();
    w.stable(two());
    assert_eq!(
        w.leave(&[("a-1", ""), ("x-1", ""), ("", "none"), ("", "")]),
        [Ok(()), Err(GroupError::UnknownMemberId), Err(GroupError::UnknownMemberId), Err(GroupError::UnknownMemberId)]
    );
    let b = w.join(join("b", "b-1"));
    assert_eq!((w.joined(b).generation, w.joined(b).leader), (2, id("b-1")));
    w.sync_all(&[id("b-1")], 2);
    assert_eq!(w.leave(&[("b-1", "")]), [Ok(())]);
    assert_eq!(w.phase(), Some(Phase::Empty));
}

/// A pending member id, as left by a client that closes before its second JoinGroup.
#[test]
fn pending_member_leave_causes_no_rebalance() {
    let mut w = World::new();
    w.stable(two());
    let new = JoinRequest { requires_member_id: true, ..join("c", "") };
    w.join(new.clone());
    assert_eq!(w.leave(&[("c-1", "")]), [Ok(())]);
    assert_eq!((w.phase(), w.beat("a-1", 1)), (Some(Phase::Stable), Ok(())));
    assert_eq!(w.leave(&[("c-1", "")]), [Err(GroupError::UnknownMemberId)], "the id expired");

    w.join(new);
    let (a, b) = (w.join(join("a", "a-1")), w.join(join("b", "b-1")));
    assert!(w.parked(a) && w.parked(b), "c may still join");
    assert_eq!(w.leave(&[("c-1", "")]), [Ok(())]);
    assert_eq!([a, b].map(|to| w.joined(to).generation), [2; 2], "a rebalance that waited for it proceeds");
}

#[test]
fn an_administrator_removes_static_members_by_instance_id() {
    let mut w = World::new();
    w.stable(vec![join_static("s", "1"), join_static("t", "1")]);
    assert_eq!(w.leave(&[("old", "s"), ("", "s")]), [Err(GroupError::FencedInstanceId), Ok(())]);
    assert_eq!(w.phase(), Some(Phase::PreparingRebalance));
}

#[test]
fn group_max_size_is_enforced() {
    let mut w = World::with(CoordinatorConfig { group_size_max: 2, ..CoordinatorConfig::default() });
    let joins = [join("a", ""), join("b", ""), join("c", "")].map(|request| w.join(request));
    assert_eq!(w.error_of(joins[2]), GroupError::GroupMaxSizeReached);
    w.pass(2 * DELAY_MS);
    w.sync_all(&["a-1", "b-1"].map(id), 1);
    for member in ["", "x-1"] {
        let rejected = w.join(join("x", member));
        assert_eq!(w.error_of(rejected), GroupError::GroupMaxSizeReached);
        assert_eq!(w.phase(), Some(Phase::Stable), "a rejected join causes no rebalance");
    }
}

/// Kafka 4.4.0 does the same: during a rebalance, its limit counts only the members that have joined.
#[test]
fn static_member_that_misses_a_rebalance_stays_beyond_the_size_limit() {
    let mut w = World::with(CoordinatorConfig { group_size_max: 2, ..CoordinatorConfig::default() });
    let rebalance_timeout_ms = join("a", "").rebalance_timeout_ms;
    w.stable(vec![JoinRequest { session_timeout_ms: 2 * rebalance_timeout_ms, ..join_static("s", "1") }]);
    let joins = [join("a", ""), join("b", ""), join("c", "")].map(|request| w.join(request));
    assert_eq!(w.error_of(joins[2]), GroupError::GroupMaxSizeReached);
    w.pass(rebalance_timeout_ms.into());
    assert_eq!(w.joined(joins[0]).members.len(), 3);
}

#[test]
fn protocols_per_member_are_limited() {
    let mut w = World::new();
    w.stable(two());
    let names: Vec<String> = std::iter::once("range".to_owned()).chain((1..65).map(|n| format!("p{n}"))).collect();
    let first = |count: usize| protocols(&names[..count].iter().map(String::as_str).collect::<Vec<_>>());
    let rejected = w.join(JoinRequest { protocols: first(65), ..join("c", "") });
    assert_eq!(w.error_of(rejected), GroupError::InconsistentGroupProtocol);
    assert_eq!(w.phase(), Some(Phase::Stable), "a rejected join causes no rebalance");
    let taken = w.join(JoinRequest { protocols: first(64), ..join("c", "") });
    assert!(w.parked(taken));
    assert_eq!(w.phase(), Some(Phase::PreparingRebalance));
}

#[test]
fn member_metadata_size_is_limited() {
    let mut w = World::new();
    w.stable(two());
    let large = |bytes: usize| {
        let metadata = Bytes::from(vec![7_u8; bytes - "range".len()]);
        JoinRequest { protocols: vec![MemberProtocol { name: "range".to_owned(), metadata }], ..join("c", "") }
    };
    let rejected = w.join(large((4 << 20) + 1));
    assert_eq!(w.error_of(rejected), GroupError::InconsistentGroupProtocol);
    let without_room = w.join(large(4 << 20));
    assert_eq!(w.error_of(without_room), GroupError::GroupTooLargeForLevel);
    assert_eq!(w.phase(), Some(Phase::Stable), "a rejected join causes no rebalance");
    let taken = w.join(large((4 << 20) - 1_024));
    assert!(w.parked(taken));
}

#[test]
fn the_protocol_with_most_votes_wins() {
    let mut w = World::new();
    let vote = |name, order: &[&str]| JoinRequest { protocols: protocols(order), ..join(name, "") };
    let a = w.join(vote("a", &["own", "range", "sticky"]));
    w.join(vote("b", &["sticky", "range"]));
    w.join(vote("c", &["sticky", "range"]));
    w.pass(3 * DELAY_MS);
    let reply = w.joined(a);
    assert_eq!(reply.protocol_name.as_deref(), Some("sticky"));
    assert!(reply.members.iter().all(|m| m.metadata == "sticky"));
}

#[test]
fn failover_causes_no_rebalance_and_resets_sessions() {
    let mut w = World::new();
    w.stable(vec![join("a", ""), join_static("s", "1")]);
    let before = w.machine.describe(&group());
    w.pass(u64::from(SESSION_MS) - 1);
    w.fail_over();
    assert_eq!(w.machine.describe(&group()), before);
    w.pass(u64::from(SESSION_MS) - 1);
    assert_eq!(w.beat("a-1", 1), Ok(()));
    assert_eq!(w.beat_static("s-1", Some("s"), 1), Ok(()));
    assert_eq!(w.snapshots(), 1);
    let again = w.sync(sync("a-1", 1, &[]));
    assert_eq!(w.assignment(again), "a-1");
}

#[test]
fn non_leader_returns_not_coordinator() {
    let mut w = World::new();
    let parked = w.join(join("a", ""));
    w.on(Event::Resign);
    assert_eq!(w.error_of(parked), GroupError::NotCoordinator);
    assert_eq!(w.beat("a-1", 1), Err(GroupError::NotCoordinator));
    assert_eq!((w.deadline, w.machine.list().count()), (None, 0));
}

#[test]
fn uncommitted_assignment_is_not_returned() {
    for (reason, error) in [
        (ProposalFailure::Unknown, GroupError::CoordinatorNotAvailable),
        (ProposalFailure::NotLeader, GroupError::NotCoordinator),
        (ProposalFailure::TooLarge, GroupError::UnknownServerError),
    ] {
        let mut w = World::new();
        w.join(join("a", ""));
        w.join(join("b", ""));
        w.pass(2 * DELAY_MS);
        w.log = Log::Waits;
        let (b, a) = (w.sync(sync("b-1", 1, &[])), w.sync(sync("a-1", 1, &[("a-1", "p0")])));
        w.fail_next(reason);
        assert_eq!([w.error_of(a), w.error_of(b)], [error; 2]);
        assert_eq!(w.phase(), Some(Phase::PreparingRebalance));
        w.log = Log::CommitsAtOnce;
        w.join(join("a", "a-1"));
        w.join(join("b", "b-1"));
        w.sync_all(&["a-1", "b-1"].map(id), 2);
    }
}

#[test]
fn late_assignment_is_ignored() {
    let mut w = World::new();
    w.join(join("a", ""));
    w.pass(DELAY_MS);
    w.log = Log::Waits;
    let a = w.sync(sync("a-1", 1, &[("a-1", "p0")]));
    let retried = w.sync(sync("a-1", 1, &[("a-1", "p0")]));
    assert_eq!((w.error_of(a), w.waiting.len()), (GroupError::RebalanceInProgress, 1), "one proposal per generation");
    w.join(join("c", ""));
    assert_eq!(w.error_of(retried), GroupError::RebalanceInProgress);
    w.commit_next();
    assert_eq!(w.phase(), Some(Phase::PreparingRebalance));
}

#[test]
fn offsets_are_committed_by_members_of_the_generation() {
    let mut w = World::new();
    let members = w.stable(two());
    let check = |w: &mut World, request, error| {
        let to = w.commit(request);
        assert_eq!(w.error_of(to), error);
    };
    check(&mut w, commit("a-1", 2), GroupError::IllegalGeneration);
    check(&mut w, commit("x-1", 1), GroupError::UnknownMemberId);
    check(&mut w, commit("", -1), GroupError::UnknownMemberId);
    check(&mut w, commit("a-1", -1), GroupError::IllegalGeneration);
    w.log = Log::Waits;
    let to = w.commit(commit("a-1", 1));
    assert!(w.parked(to));
    w.commit_next();
    assert_eq!(w.replies[&to], ReplyBody::CommitOffsets(Ok(vec![(partition(), Ok(()))])));
    let to = w.commit(commit("a-1", 1));
    w.fail_next(ProposalFailure::Unknown);
    assert_eq!(w.error_of(to), GroupError::CoordinatorNotAvailable);
    w.log = Log::CommitsAtOnce;

    w.join(join("a", "a-1"));
    let preparing = w.commit(commit("b-1", 1));
    assert!(matches!(w.replies[&preparing], ReplyBody::CommitOffsets(Ok(_))), "before it joins again");
    w.join(join("b", "b-1"));
    check(&mut w, commit("b-1", 2), GroupError::RebalanceInProgress);
    w.sync_all(&members, 2);
}

#[test]
fn offsets_are_committed_without_group_management() {
    let mut w = World::new();
    let to = w.commit(commit("", 3));
    assert_eq!(w.error_of(to), GroupError::GroupIdNotFound, "as Kafka 4.4.0 from version 9 on");
    let mut request = commit("", -1);
    request.partitions.push(PartitionCommit { metadata: "x".repeat(4_097), ..request.partitions[0].clone() });
    let to = w.commit(request);
    let results = vec![(partition(), Ok(())), (partition(), Err(GroupError::OffsetMetadataTooLarge))];
    assert_eq!(w.replies[&to], ReplyBody::CommitOffsets(Ok(results)));
    w.fail_over();
    assert_eq!(w.machine.list().map(|g| g.status).collect::<Vec<_>>(), [GroupStatus::Classic(Phase::Empty)]);
}

#[test]
fn only_an_empty_group_is_deleted() {
    let mut w = World::new();
    assert_eq!(w.delete(), Err(GroupError::GroupIdNotFound));
    w.stable(two());
    assert_eq!(w.delete(), Err(GroupError::NonEmptyGroup));
    w.leave(&[("a-1", ""), ("b-1", "")]);
    assert_eq!(w.delete(), Ok(()));
    assert_eq!(w.phase(), None);
    w.fail_over();
    assert_eq!(w.phase(), None);
}

#[test]
fn fencing_covers_offset_commits() {
    let mut w = World::new();
    w.stable(vec![join_static("s", "1")]);
    w.join(join_static("s", "2"));
    let zombie = OffsetCommitRequest { instance_id: Some(InstanceId("s".into())), ..commit("s-1", 1) };
    let to = w.commit(zombie);
    assert_eq!(w.error_of(to), GroupError::FencedInstanceId);
}
