//! Scenarios of the consumer protocol (KIP-848). Expected epochs and errors are those of Kafka 4.4.

use duolog_leader::groups::*;
use duolog_record::consumer_group::Partitions;
use duolog_record::group::InstanceId;
use duolog_types::{BrokerGroupId, TimestampMs};

use crate::world::consumers::*;
use crate::world::{DELAY_MS, Log, World, commit, group, id, join, sync};

#[expect(clippy::unnecessary_wraps, reason = "compared with responses")]
fn gets(epoch: i32, partitions: &[u32]) -> Result<(i32, Option<Partitions>), GroupError> {
    Ok((epoch, Some(of_t(partitions))))
}

/// Member a has all partitions in epoch 2, and is told to revoke 2 and 3 for b, which is in epoch 3.
fn revoking() -> World {
    let mut w = World::for_consumers();
    assert_eq!(w.heartbeat(full("a", 0, &[])), gets(2, &[0, 1, 2, 3]));
    assert_eq!(w.heartbeat(full("b", 0, &[])), gets(3, &[]));
    assert_eq!(w.heartbeat(beat("a", 2)), gets(2, &[0, 1]));
    w
}

/// Member a has 0 and 1, and b has 2 and 3, in epoch 3.
fn stable() -> World {
    let mut w = revoking();
    assert_eq!(w.heartbeat(full("a", 2, &[0, 1])), gets(3, &[0, 1]));
    assert_eq!(w.heartbeat(beat("b", 3)), gets(3, &[2, 3]));
    assert_eq!(w.consumer_group().phase, ConsumerPhase::Stable);
    w
}

fn commit_to(w: &mut World, member: &str, epoch: i32, partition: u32) -> Result<(), GroupError> {
    let mut request = commit(member, epoch);
    request.partitions[0].partition = at(b't', partition);
    let to = w.commit(request);
    let ReplyBody::CommitOffsets(result) = &w.replies[&to] else { panic!("not a commit response") };
    result.clone().map(|_| ())
}

fn targets(w: &World) -> Vec<Partitions> {
    w.consumer_group().members.into_iter().map(|member| member.target).collect()
}

#[test]
fn partition_moves_only_after_its_owner_has_revoked_it() {
    let mut w = revoking();
    assert_eq!(w.heartbeat(full("a", 2, &[0, 1, 2])), gets(2, &[0, 1]));
    assert_eq!(w.heartbeat(beat("a", 2)), Ok((2, None)));
    assert_eq!(w.heartbeat(beat("b", 3)), Ok((3, None)));
    assert_eq!(w.consumer_group().phase, ConsumerPhase::Reconciling);
    assert_eq!(w.heartbeat(beat("a", LEAVE_EPOCH)), Ok((LEAVE_EPOCH, None)));
    assert_eq!(w.heartbeat(beat("b", 3)), gets(4, &[0, 1, 2, 3]));
}

#[test]
fn failover_and_steady_heartbeats_propose_nothing() {
    let mut w = stable();
    let (before, proposals) = (w.consumer_group(), w.committed.len());
    w.pass(9_000);
    // The new coordinator's catalog does not have the topic yet.
    let current = std::mem::take(&mut w.catalog);
    w.fail_over();
    assert_eq!(w.heartbeat(beat("a", 3)), Ok((3, None)));
    w.on(Event::Catalog(current));
    w.pass(9_000);
    assert_eq!(w.heartbeat(full("b", 3, &[2, 3])), gets(3, &[2, 3]));
    assert_eq!((w.consumer_group(), w.committed.len()), (before, proposals));
}

#[test]
fn responses_wait_for_the_commit_and_a_failed_update_is_undone() {
    let mut w = stable();
    let before = w.consumer_group();
    w.log = Log::Waits;
    let requests = [w.request_heartbeat(beat("a", LEAVE_EPOCH)), w.request_heartbeat(beat("b", 3))];
    assert!(requests.iter().all(|to| w.parked(*to)));
    // The update is committed although its outcome is unknown.
    w.committed.push(w.waiting[0].command.clone());
    w.fail_next(ProposalFailure::Unknown);
    assert!(requests.iter().all(|to| w.heartbeat_result(*to) == Err(GroupError::CoordinatorNotAvailable)));
    w.log = Log::CommitsAtOnce;
    assert_eq!(w.heartbeat(beat("a", 3)), Ok((3, None)));
    w.fail_over();
    assert_eq!(w.consumer_group(), before);
}

#[test]
fn session_and_rebalance_timeouts_remove_a_member() {
    let mut w = revoking();
    w.pass(u64::from(REVOKE_MS) - 1);
    assert_eq!(w.heartbeat(beat("a", 2)), Ok((2, None)));
    w.pass(1);
    assert_eq!(w.heartbeat(beat("a", 2)), Err(GroupError::UnknownMemberId));
    assert_eq!(w.heartbeat(beat("b", 3)), gets(4, &[0, 1, 2, 3]));
    w.pass(9_999);
    assert_eq!(w.delete(), Err(GroupError::NonEmptyGroup));
    w.pass(1);
    assert_eq!(w.consumer_group().phase, ConsumerPhase::Empty);
    assert_eq!(w.delete(), Ok(()));
    w.fail_over();
    assert_eq!(w.machine.list().count(), 0);
}

#[test]
fn target_is_computed_at_most_once_per_interval() {
    let mut w = World::for_consumers();
    w.configure(&[("consumer.assignment.interval.ms", "1000")]);
    assert_eq!(w.heartbeat(full("a", 0, &[])), gets(2, &[0, 1, 2, 3]));
    assert_eq!(w.heartbeat(full("b", 0, &[])), gets(2, &[]));
    w.pass(1_000);
    assert_eq!(w.consumer_group().phase, ConsumerPhase::Assigning);
    assert_eq!(w.heartbeat(beat("b", 2)), Ok((3, None)));
}

#[test]
fn wrong_heartbeats_are_rejected_and_change_nothing() {
    let mut w = stable();
    let before = w.consumer_group();
    let regex = |regex: &str| ConsumerHeartbeatRequest { regex: Some(regex.to_owned()), ..full("c", 0, &[]) };
    for (request, error) in [
        (beat("c", 3), GroupError::UnknownMemberId),
        (beat("a", 4), GroupError::FencedMemberEpoch),
        (beat("a", 2), GroupError::FencedMemberEpoch),
        (full("a", 2, &[0, 2]), GroupError::FencedMemberEpoch),
        (full("a", 1, &[0]), GroupError::FencedMemberEpoch),
        (ConsumerHeartbeatRequest { assignor: Some("x".into()), ..beat("a", 3) }, GroupError::UnsupportedAssignor),
        (regex("(?=t)t"), GroupError::InvalidRegularExpression),
        (regex("a)(b"), GroupError::InvalidRegularExpression),
        (regex("(t{1000}){1000}"), GroupError::InvalidRegularExpression),
    ] {
        assert_eq!(w.heartbeat(request.clone()), Err(error), "{request:?}");
    }
    for request in [full("", 0, &[]), full("c", 0, &[1]), beat("c", 0), beat("a", -2), beat("a", -3)] {
        assert!(matches!(w.heartbeat(request.clone()), Err(GroupError::InvalidRequest(_))), "{request:?}");
    }
    assert_eq!(w.heartbeat(full("a", 2, &[0, 1])), gets(3, &[0, 1]), "the last response was lost");
    assert_eq!(w.consumer_group(), before);
    assert_eq!(World::for_consumers().heartbeat(beat("a", 1)), Err(GroupError::GroupIdNotFound));
}

#[test]
fn static_successor_gets_the_epoch_and_the_partitions() {
    let mut w = World::for_consumers();
    let of_s = |request| ConsumerHeartbeatRequest { instance_id: Some(InstanceId("s".into())), ..request };
    assert_eq!(w.heartbeat(of_s(full("a", 0, &[]))), gets(2, &[0, 1, 2, 3]));
    assert_eq!(w.heartbeat(of_s(full("b", 0, &[]))), Err(GroupError::UnreleasedInstanceId));
    assert_eq!(w.heartbeat(of_s(beat("a", STATIC_LEAVE_EPOCH))), Ok((STATIC_LEAVE_EPOCH, None)));
    w.fail_over();
    assert_eq!(w.heartbeat(of_s(full("b", 0, &[]))), gets(2, &[0, 1, 2, 3]));
    assert_eq!(w.heartbeat(of_s(beat("a", 2))), Err(GroupError::FencedInstanceId));
    assert_eq!(commit_to(&mut w, "b", 1, 0), Ok(()));
}

#[test]
fn regex_matches_whole_names_and_follows_the_catalog() {
    let mut w = World::for_consumers();
    w.set_topic("uv", 1);
    let request = ConsumerHeartbeatRequest { topics: None, regex: Some("u|w.*".into()), ..full("a", 0, &[]) };
    assert_eq!(w.heartbeat(request), gets(2, &[]));
    w.set_topic("x", 1);
    assert_eq!(w.heartbeat(beat("a", 2)), Ok((2, None)));
    w.set_topic("wide", 1);
    assert_eq!(w.heartbeat(beat("a", 2)), Ok((3, Some([at(b'w', 0)].into()))));
    w.set_topic("wide", 2);
    assert_eq!(w.heartbeat(beat("a", 3)), Ok((4, Some([at(b'w', 0), at(b'w', 1)].into()))));
    assert_eq!(w.delete_offsets("wide").unwrap()[0].1, Err(GroupError::GroupSubscribedToTopic));
    assert_eq!(w.delete_offsets("uv").unwrap()[0].1, Ok(()));
    w.set_topic("wide", 0);
    assert_eq!(w.heartbeat(beat("a", 4)), gets(4, &[]));
}

#[test]
fn regex_matches_only_topics_that_the_user_may_describe() {
    let mut w = World::for_consumers();
    w.set_topic("u", 1);
    w.grant("bob", "t");
    let ann = duolog_record::consumer_group::RestrictedUser { name: "ann".into(), ..Default::default() };
    let of_ann = |request| ConsumerHeartbeatRequest { restricted_user: Some(ann.clone()), ..request };
    let request = ConsumerHeartbeatRequest { topics: None, regex: Some(".*".into()), ..full("a", 0, &[]) };
    assert_eq!(w.heartbeat(of_ann(request)), gets(2, &[]));
    w.grant("ann", "u");
    assert_eq!(w.heartbeat(of_ann(beat("a", 2))), Ok((3, Some([at(b'u', 0)].into()))));
}

#[test]
fn older_epoch_commits_only_to_partitions_owned_since_then() {
    assert_eq!(commit_to(&mut revoking(), "a", 2, 3), Ok(()));
    let mut w = stable();
    for (member, epoch, partition, expected) in [
        ("a", 3, 3, Ok(())),
        ("a", 2, 0, Ok(())),
        ("a", 2, 3, Err(GroupError::StaleMemberEpoch)),
        ("a", 1, 0, Err(GroupError::StaleMemberEpoch)),
        ("a", 4, 0, Err(GroupError::StaleMemberEpoch)),
        ("b", 2, 3, Err(GroupError::StaleMemberEpoch)),
        ("", -1, 0, Err(GroupError::UnknownMemberId)),
    ] {
        assert_eq!(commit_to(&mut w, member, epoch, partition), expected, "{member}, {epoch}, {partition}");
    }
    let old_version = w.commit(OffsetCommitRequest { supports_member_epochs: false, ..commit("a", 3) });
    assert_eq!(w.error_of(old_version), GroupError::UnsupportedVersion);
    let fetches = [2, 3].map(|epoch| w.machine.check_member_epoch(&group(), &id("a"), epoch));
    assert_eq!(fetches, [Err(GroupError::StaleMemberEpoch), Ok(())]);
}

#[test]
fn offsets_of_unsubscribed_topics_expire() {
    let mut w = stable();
    let offsets = ["t", "u"].map(|topic| StoredOffset {
        partition: at(topic.as_bytes()[0], 0),
        topic: Some(topic.to_owned()),
        commit_timestamp: TimestampMs(0),
        expire_timestamp: None,
    });
    let rule = ExpiryRule { now: TimestampMs(100), empty_since: None, retention_ms: 100 };
    let expired = w.machine.expired(&group(), &offsets, &rule).unwrap();
    assert_eq!((expired.offsets, expired.removes_group), (vec![(at(b'u', 0), TimestampMs(0))], false));
    w.pass(10_000);
    w.on(Event::Expire(w.machine.expired(&group(), &offsets, &rule).unwrap()));
    assert_eq!(w.machine.list().count(), 0);
}

#[test]
fn assignors_follow_their_strategies() {
    let assign = |assignor: &str| {
        let mut w = World::for_consumers();
        w.catalog.hosts = [(BrokerGroupId(1), "n1".to_owned()), (BrokerGroupId(2), "n2".to_owned())].into();
        w.configure(&[("assignment.rooms", "east=n1; west=n2")]);
        w.set_topic("t", 5);
        for (member, rack) in [("a", "west"), ("b", "east")] {
            let (assignor, rack) = (Some(assignor.to_owned()), Some(rack.to_owned()));
            w.heartbeat(ConsumerHeartbeatRequest { assignor, rack, ..full(member, 0, &[]) }).unwrap();
        }
        targets(&w)
    };
    assert_eq!(assign("range"), [of_t(&[0, 1, 2]), of_t(&[3, 4])]);
    assert_eq!(assign("averaging-by-circle"), [of_t(&[0, 2, 4]), of_t(&[1, 3])]);
    assert_eq!(assign("machine-room"), [of_t(&[1, 3]), of_t(&[0, 2, 4])]);
    let ring = duolog_types::allocation::shares(duolog_types::AssignmentStrategy::ConsistentHashing, 5, &["a", "b"]);
    let numbers = |share: &Partitions| share.iter().map(|at| at.partition as usize).collect::<Vec<_>>();
    assert_eq!(assign("consistent-hashing").iter().map(numbers).collect::<Vec<_>>(), ring);
}

#[test]
fn uniform_balances_all_topics_and_moves_only_what_it_must() {
    let mut w = World::for_consumers();
    w.set_topic("u", 19);
    let mut before: Vec<Partitions> = Vec::new();
    for member in ["a", "b", "c", "d", "e", "f", "g"] {
        let topics = Some(["t", "u"].map(str::to_owned).into());
        w.heartbeat(ConsumerHeartbeatRequest { topics, ..full(member, 0, &[]) }).unwrap();
        let after = targets(&w);
        assert!(after.iter().all(|share| share.len().abs_diff(23 / after.len()) <= 1), "{after:?}");
        assert!(before.iter().zip(&after).all(|(before, after)| after.is_subset(before)), "{after:?}");
        before = after;
    }
    w.heartbeat(beat("g", LEAVE_EPOCH)).unwrap();
    w.heartbeat(beat("a", 2)).unwrap();
    assert!(before.iter().zip(&targets(&w)).all(|(before, after)| before.is_subset(after)));
}

/// Sends JoinGroup and SyncGroup for a classic member, and checks its generation and its partitions.
fn rejoin(w: &mut World, member: &str, owned: &[u32], generation: i32, expected: &[u32]) {
    let to = w.join(JoinRequest { protocols: classic_protocols(&of_t(owned)), ..join("c", member) });
    let joined = w.joined(to);
    assert_eq!((joined.generation, &joined.leader, joined.members.len()), (generation, &id(""), 0));
    let to = w.sync(sync(&joined.member_id.0, generation, &[]));
    assert_eq!(w.assignment(to), classic_assignment(&of_t(expected)));
}

#[test]
fn group_upgrades_and_downgrades_while_a_classic_member_keeps_its_partitions() {
    let mut w = World::for_consumers();
    w.join(JoinRequest { protocols: classic_protocols(&of_t(&[])), ..join("c", "") });
    w.pass(DELAY_MS);
    w.sync(SyncRequest {
        assignments: vec![(id("c-1"), classic_assignment(&of_t(&[0, 1, 2, 3])))],
        ..sync("c-1", 1, &[])
    });

    assert_eq!(w.heartbeat(full("a", 0, &[])), gets(2, &[]));
    w.fail_over();
    assert_eq!((w.phase(), w.beat("c-1", 1)), (None, Err(GroupError::RebalanceInProgress)));
    rejoin(&mut w, "c-1", &[0, 1, 2, 3], 1, &[0, 1]);
    assert_eq!(w.heartbeat(beat("a", 2)), Ok((2, None)));
    assert_eq!(commit_to(&mut w, "c-1", 1, 3), Ok(()));
    rejoin(&mut w, "c-1", &[0, 1], 2, &[0, 1]);
    assert_eq!(w.heartbeat(beat("a", 2)), gets(2, &[2, 3]));
    assert_eq!((w.beat("c-1", 2), commit_to(&mut w, "c-1", 1, 0)), (Ok(()), Err(GroupError::IllegalGeneration)));

    w.heartbeat(beat("a", LEAVE_EPOCH)).unwrap();
    assert_eq!(w.phase(), Some(Phase::PreparingRebalance));
    assert_eq!((w.beat("c-1", 2), commit_to(&mut w, "c-1", 2, 0)), (Err(GroupError::RebalanceInProgress), Ok(())));
    let to = w.join(JoinRequest { protocols: classic_protocols(&of_t(&[0, 1])), ..join("c", "c-1") });
    assert_eq!((w.joined(to).generation, w.joined(to).leader), (3, id("c-1")));
    w.sync_all(&[id("c-1")], 3);
    w.fail_over();
    assert_eq!(w.beat("c-1", 3), Ok(()));
}

#[test]
fn upgrade_during_a_rebalance_respects_owned_partitions() {
    let mut w = World::for_consumers();
    let parked = w.join(JoinRequest { protocols: classic_protocols(&of_t(&[0, 1, 2, 3])), ..join("c", "") });
    assert_eq!(w.heartbeat(full("a", 0, &[])), gets(2, &[]));
    assert_eq!(w.error_of(parked), GroupError::RebalanceInProgress);
}

#[test]
fn classic_member_that_does_not_rejoin_is_removed() {
    let mut w = World::for_consumers();
    w.heartbeat(full("a", 0, &[])).unwrap();
    w.configure(&[("consumer.session.timeout.ms", "60000")]);
    rejoin(&mut w, "", &[], 3, &[]);
    assert_eq!(w.beat("c-1", 3), Ok(()));
    w.heartbeat(full("a", 2, &[0, 1])).unwrap();
    for _ in 0..4 {
        assert_eq!(w.beat("c-1", 3), Err(GroupError::RebalanceInProgress));
        w.pass(5_000);
    }
    assert_eq!(w.beat("c-1", 3), Err(GroupError::UnknownMemberId));
}

#[test]
fn other_classic_groups_change_their_protocol_only_while_empty() {
    let mut w = World::for_consumers();
    let members = w.stable(vec![JoinRequest { protocol_type: "connect".to_owned(), ..join("c", "") }]);
    assert_eq!(w.heartbeat(full("a", 0, &[])), Err(GroupError::NotUpgradable));
    w.leave(&[(&members[0].0, "")]);
    assert_eq!(w.heartbeat(full("a", 0, &[])), gets(2, &[0, 1, 2, 3]));
    assert_eq!(w.leave(&[("a", "")]), [Ok(())]);
    w.stable(vec![JoinRequest { protocol_type: "connect".to_owned(), ..join("c", "") }]);
}
