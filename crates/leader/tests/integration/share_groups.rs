//! Scenarios of share groups (KIP-932): membership, and resets that the driver pushes to the partitions.

use duolog_leader::groups::*;
use duolog_record::consumer_group::{Partitions, ShareReset};
use duolog_record::group::GroupId;
use duolog_types::{Offset, TimestampMs};

use crate::world::consumers::{at, full, of_t};
use crate::world::{Log, World, commit, group, id, join};

type Beat = Result<(i32, Option<Partitions>), GroupError>;

/// Topic `t` has two partitions.
fn world() -> World {
    let mut w = World::new();
    w.configure(&[("share.session.timeout.ms", "10000"), ("share.assignment.interval.ms", "0")]);
    w.set_topic("t", 2);
    w
}

/// A group without members that was assigned `t`.
fn emptied() -> World {
    let mut w = world();
    beat(&mut w, "a", 0).unwrap();
    beat(&mut w, "a", LEAVE_EPOCH).unwrap();
    w
}

fn beat_with(w: &mut World, member: &str, member_epoch: i32, topics: Option<&[&str]>) -> Beat {
    let topics = topics.map(|names| names.iter().map(|name| (*name).to_owned()).collect());
    let request =
        ShareHeartbeatRequest { group: group(), member_id: id(member), member_epoch, topics, ..Default::default() };
    let to = w.send_request(|reply_to| Event::ShareHeartbeat { reply_to, request });
    w.heartbeat_result(to)
}

/// A joining member subscribes to `t`.
fn beat(w: &mut World, member: &str, epoch: i32) -> Beat {
    beat_with(w, member, epoch, (epoch == 0).then_some(["t"].as_slice()))
}

fn change(w: &mut World, change: ShareOffsetsChange) -> RequestId {
    w.send_request(|reply_to| Event::ChangeShareOffsets { reply_to, group: group(), change })
}

fn alter(w: &mut World) -> RequestId {
    change(w, ShareOffsetsChange::Alter([(at(b't', 0), Offset(7))].into()))
}

/// Ends the only push.
fn finish_push(w: &mut World) -> ShareReset {
    assert_eq!(w.pushes.len(), 1);
    let reset = w.pushes.remove(0);
    w.on(Event::ShareResetPushed { group: group(), state_epoch: reset.state_epoch });
    reset
}

fn statuses(w: &World) -> Vec<GroupStatus> {
    w.machine.list().map(|listing| listing.status).collect()
}

#[test]
fn members_get_partitions_without_revocation_and_keep_them_in_a_failover() {
    let mut w = world();
    assert_eq!(beat(&mut w, "a", 0), Ok((2, Some(of_t(&[0, 1])))));
    assert_eq!(beat(&mut w, "b", 0), Ok((3, Some(of_t(&[0])))));
    assert_eq!(statuses(&w), [GroupStatus::Share(ConsumerPhase::Stable)]);
    let (before, proposals) = (w.machine.describe_share_group(&group()), w.committed.len());
    w.fail_over();
    assert_eq!(beat(&mut w, "b", 3), Ok((3, None)));
    assert_eq!((w.machine.describe_share_group(&group()), w.committed.len()), (before, proposals));
    w.pass(9_999);
    assert_eq!(beat(&mut w, "a", 2), Ok((3, Some(of_t(&[1])))));
    assert_eq!(beat_with(&mut w, "a", 2, Some(&["t"])), Ok((3, Some(of_t(&[1])))), "the response was lost");
    w.pass(1);
    assert_eq!(beat(&mut w, "b", 3), Err(GroupError::UnknownMemberId));
    assert_eq!(beat(&mut w, "a", 3), Ok((4, Some(of_t(&[0, 1])))));
    w.set_topic("u", 1);
    assert_eq!(beat_with(&mut w, "c", 0, Some(&["u"])), Ok((5, Some([at(b'u', 0)].into()))));
}

#[test]
fn wrong_share_heartbeats_are_rejected() {
    let mut w = world();
    assert_eq!(beat(&mut w, "a", 1), Err(GroupError::GroupIdNotFound));
    for result in [beat(&mut w, "", 0), beat(&mut w, "a", -2), beat_with(&mut w, "a", 0, Some(&[]))] {
        assert!(matches!(result, Err(GroupError::InvalidRequest(_))), "{result:?}");
    }
    assert_eq!(statuses(&w), []);
    beat(&mut w, "a", 0).unwrap();
    assert_eq!(beat(&mut w, "a", 3), Err(GroupError::FencedMemberEpoch));
}

#[test]
fn empty_groups_keep_their_type_and_share_groups_do_not_expire() {
    let mut w = emptied();
    assert_eq!(w.heartbeat(full("a", 0, &[])), Err(GroupError::OtherGroupType));
    assert_eq!(w.delete_offsets("t"), Err(GroupError::OtherGroupType));
    let requests = [w.join(join("c", "")), w.commit(commit("", -1))];
    assert_eq!(requests.map(|to| w.error_of(to)), [GroupError::InconsistentGroupProtocol, GroupError::OtherGroupType]);
    assert_eq!(w.machine.describe_consumer_group(&group()), None);
    let rule = ExpiryRule { now: TimestampMs(i64::MAX), empty_since: None, retention_ms: 1 };
    assert_eq!(w.machine.expired(&group(), &[], &rule), None);

    let mut w = world();
    w.commit(commit("", -1));
    assert_eq!(beat(&mut w, "a", 0), Err(GroupError::OtherGroupType));
    w.heartbeat(full("a", 0, &[])).unwrap();
    let to = alter(&mut w);
    assert_eq!(w.replies[&to], ReplyBody::ShareOffsets(Err(GroupError::OtherGroupType)));
}

#[test]
fn added_partitions_are_reset_before_they_are_assigned_and_deleted_topics_are_forgotten() {
    let mut w = world();
    beat(&mut w, "a", 0).unwrap();
    w.set_topic("t", 3);
    assert_eq!([beat(&mut w, "a", 2), beat(&mut w, "a", 2)], [Ok((2, None)), Ok((2, None))]);
    assert_eq!(finish_push(&mut w).offsets, [(at(b't', 2), Some(Offset(0)))]);
    assert_eq!(beat(&mut w, "a", 2), Ok((3, Some(of_t(&[0, 1, 2])))));
    w.set_topic("t", 0);
    assert_eq!(beat(&mut w, "a", 3), Ok((4, Some(of_t(&[])))));
    assert_eq!(w.machine.share_partitions(&group()), Some(of_t(&[])));
}

#[test]
fn reset_is_pushed_after_its_commit_and_holds_back_the_response_and_the_assignment() {
    let mut w = emptied();
    w.log = Log::Waits;
    let (first, second) = (alter(&mut w), alter(&mut w));
    assert_eq!(w.replies[&second], ReplyBody::ShareOffsets(Err(GroupError::CoordinatorNotAvailable)));
    w.pass(1_000);
    assert_eq!(w.pushes, []);
    w.log = Log::CommitsAtOnce;
    w.commit_next();
    assert_eq!(beat(&mut w, "a", 0), Ok((3, Some(of_t(&[])))));
    assert!(w.parked(first));
    assert_eq!(finish_push(&mut w).offsets, [(at(b't', 0), Some(Offset(7)))]);
    assert_eq!(w.replies[&first], ReplyBody::ShareOffsets(Ok([at(b't', 0).topic].into())));
    assert_eq!(beat(&mut w, "a", 3), Ok((4, Some(of_t(&[0, 1])))));
    let third = alter(&mut w);
    assert_eq!(w.replies[&third], ReplyBody::ShareOffsets(Err(GroupError::NonEmptyGroup)));
    assert_eq!(w.delete(), Err(GroupError::NonEmptyGroup));
}

#[test]
fn deletion_of_offsets_affects_only_the_named_topics_of_the_group() {
    let mut w = emptied();
    w.set_topic("u", 1);
    let (u, v) = (at(b'u', 0), at(b'v', 0));
    change(&mut w, ShareOffsetsChange::Alter([(u, Offset(1))].into()));
    let altered = finish_push(&mut w);
    let to = change(&mut w, ShareOffsetsChange::Delete([u.topic, v.topic].into()));
    let deleted = finish_push(&mut w);
    assert!(deleted.state_epoch > altered.state_epoch);
    assert_eq!(deleted.offsets, [(u, None)]);
    assert_eq!(w.replies[&to], ReplyBody::ShareOffsets(Ok([u.topic].into())));
    assert_eq!(w.machine.share_partitions(&group()), Some(of_t(&[0, 1])));
}

#[test]
fn deletion_survives_a_failover_and_a_failed_tombstone_and_the_state_epoch_outlives_it() {
    let mut w = emptied();
    w.send_request(|reply_to| Event::Delete { reply_to, group: group() });
    let deletion = w.pushes[0].clone();
    assert_eq!(deletion.offsets, [(at(b't', 0), None), (at(b't', 1), None)]);
    assert_eq!(beat(&mut w, "a", 0), Err(GroupError::CoordinatorNotAvailable));
    w.fail_over();
    w.pass(1_000);
    w.log = Log::Waits;
    assert_eq!(finish_push(&mut w), deletion);
    w.fail_next(ProposalFailure::Unknown);
    assert_eq!(statuses(&w), [GroupStatus::Share(ConsumerPhase::Dead)]);
    w.log = Log::CommitsAtOnce;
    w.pass(1_000);
    assert_eq!(finish_push(&mut w), deletion);
    w.fail_over();
    assert_eq!(statuses(&w), []);
    alter(&mut w);
    assert!(finish_push(&mut w).state_epoch > deletion.state_epoch);
    assert_eq!(statuses(&w), [GroupStatus::Share(ConsumerPhase::Empty)]);
}

#[test]
fn members_and_share_groups_are_limited() {
    let mut w =
        World::with(CoordinatorConfig { share_group_size_max: 1, share_groups_max: 1, ..CoordinatorConfig::default() });
    w.set_topic("t", 2);
    beat(&mut w, "a", 0).unwrap();
    assert_eq!(beat(&mut w, "b", 0), Err(GroupError::GroupMaxSizeReached));
    beat(&mut w, "a", LEAVE_EPOCH).unwrap();
    beat(&mut w, "b", 0).unwrap();

    let topics = Some(["t".to_owned()].into());
    let request =
        ShareHeartbeatRequest { group: GroupId("other".to_owned()), member_id: id("a"), topics, ..Default::default() };
    let to = w.send_request(|reply_to| Event::ShareHeartbeat { reply_to, request });
    assert_eq!(w.heartbeat_result(to), Err(GroupError::TooManyShareGroups));
}
