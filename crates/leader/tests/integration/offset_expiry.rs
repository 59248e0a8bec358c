//! Removal of committed offsets by OffsetDelete, expiry and topic deletion.

use crate::world::*;
use bytes::Bytes;
use duolog_leader::groups::*;
use duolog_record::group::{GroupRecord, MemberProtocol};
use duolog_types::{TimestampMs, TopicPartition};

const RETENTION_MS: i64 = 100;

/// A consumer that subscribes to topic "read".
fn reader(name: &str, member: &str) -> JoinRequest {
    let metadata = Bytes::from_static(b"\0\x01\0\0\0\x01\0\x04read\xff\xff\xff\xff");
    JoinRequest { protocols: vec![MemberProtocol { name: "range".to_owned(), metadata }], ..join(name, member) }
}

fn stored(topic: Option<&str>, commit_timestamp: i64) -> StoredOffset {
    let topic = topic.map(str::to_owned);
    StoredOffset {
        expire_timestamp: None,
        partition: partition(),
        topic,
        commit_timestamp: TimestampMs(commit_timestamp),
    }
}

fn rule(now: i64, empty_since: Option<i64>) -> ExpiryRule {
    ExpiryRule { now: TimestampMs(now), empty_since: empty_since.map(TimestampMs), retention_ms: RETENTION_MS }
}

/// The number of expired offsets, and whether the group is deleted too.
fn expired(w: &World, offsets: &[StoredOffset], rule: ExpiryRule) -> Option<(usize, bool)> {
    w.machine.expired(&group(), offsets, &rule).map(|expired| (expired.offsets.len(), expired.removes_group))
}

/// A group of readers that became empty.
fn empty() -> World {
    let mut w = World::new();
    w.stable(vec![reader("a", "")]);
    w.leave(&[("a-1", "")]);
    assert_eq!(w.phase(), Some(Phase::Empty));
    w
}

/// A group that has never had a member.
fn offsets_only() -> World {
    let mut w = World::new();
    w.commit(commit("", -1));
    w
}

#[test]
fn standalone_offsets_expire_from_commit_time() {
    let w = offsets_only();
    assert_eq!(expired(&w, &[stored(Some("t"), 5)], rule(104, None)), None);
    assert_eq!(expired(&w, &[stored(Some("t"), 5)], rule(105, None)), Some((1, true)));
    let young = stored(Some("t"), 50);
    assert_eq!(expired(&w, &[stored(Some("t"), 5), young], rule(105, None)), Some((1, false)));
}

#[test]
fn empty_group_offsets_expire_from_later_of_empty_and_commit_time() {
    let w = empty();
    for (commit, empty_since, now, expires) in [
        (5, Some(50), 149, false),
        (5, Some(50), 150, true),
        (80, Some(50), 150, false),
        (80, Some(50), 180, true),
        // A row from a build that did not record the time.
        (5, None, 105, true),
    ] {
        let found = expired(&w, &[stored(Some("read"), commit)], rule(now, empty_since));
        assert_eq!(found, expires.then_some((1, true)), "committed {commit}, empty since {empty_since:?}, now {now}");
    }
}

#[test]
fn stable_group_keeps_subscribed_offsets() {
    let mut w = World::new();
    w.stable(vec![reader("a", ""), reader("b", "")]);
    assert_eq!(expired(&w, &[stored(Some("read"), 5)], rule(10_000, None)), None);
    assert_eq!(expired(&w, &[stored(Some("other"), 5)], rule(10_000, None)), Some((1, false)));
    let mut w = World::new();
    w.stable(two_of_unknown_subscription());
    assert_eq!(expired(&w, &[stored(Some("other"), 5)], rule(10_000, None)), None, "the subscription is unknown");
}

fn two_of_unknown_subscription() -> Vec<JoinRequest> {
    vec![join("a", ""), join("b", "")]
}

#[test]
fn deleted_topic_offsets_expire_immediately() {
    for mut w in [offsets_only(), empty(), World::new()] {
        if w.phase().is_none() {
            w.stable(vec![reader("a", "")]);
        }
        let is_empty = w.phase() == Some(Phase::Empty);
        assert_eq!(expired(&w, &[stored(None, 5)], rule(6, Some(5))), Some((1, is_empty)));
    }
}

#[test]
fn busy_or_unknown_group_is_skipped() {
    let mut w = offsets_only();
    w.log = Log::Waits;
    w.commit(commit("", -1));
    assert_eq!(expired(&w, &[stored(Some("t"), 5)], rule(10_000, None)), None);
    w.commit_next();
    assert_eq!(expired(&w, &[stored(Some("t"), 5)], rule(10_000, None)), Some((1, true)));
    assert_eq!(expired(&World::new(), &[stored(Some("t"), 5)], rule(10_000, None)), None);
}

#[test]
fn expiry_proposes_observed_offsets_and_deletes_group_with_last() {
    let seen: Vec<(TopicPartition, TimestampMs)> = vec![(partition(), TimestampMs(5))];
    let mut w = empty();
    let event = |removes_group| Event::Expire(Expired { group: group(), offsets: seen.clone(), removes_group });
    w.on(event(false));
    let expected = GroupChange::ExpireOffsets { group: group(), offsets: seen.clone() };
    assert_eq!(w.committed.last(), Some(&expected));
    assert_eq!(w.phase(), Some(Phase::Empty));
    w.on(event(true));
    assert_eq!(w.committed.last(), Some(&GroupChange::Group(GroupRecord::Tombstone(group()))));
    assert_eq!(w.phase(), None);
    let commands = w.committed.len();
    w.on(event(true));
    assert_eq!(w.committed.len(), commands, "a group that is gone is not deleted again");
}

#[test]
fn group_survives_failed_deletion() {
    let mut w = empty();
    w.log = Log::Waits;
    w.on(Event::Expire(Expired { group: group(), offsets: Vec::new(), removes_group: true }));
    assert_eq!(w.phase(), Some(Phase::Dead));
    w.fail_next(ProposalFailure::Unknown);
    assert_eq!(w.phase(), Some(Phase::Empty));
}

#[test]
fn admin_deletes_only_unsubscribed_offsets() {
    let done = |result| Ok(vec![(partition(), result)]);
    assert_eq!(World::new().delete_offsets("read"), Err(GroupError::GroupIdNotFound));
    let mut w = empty();
    assert_eq!(w.delete_offsets("read"), done(Ok(())));
    let deleted = GroupChange::DeleteOffsets { group: group(), partitions: vec![partition()] };
    assert_eq!(w.committed.last(), Some(&deleted));
    assert_eq!(offsets_only().delete_offsets("read"), done(Ok(())));

    let mut w = World::new();
    w.stable(vec![reader("a", "")]);
    assert_eq!(w.delete_offsets("read"), done(Err(GroupError::GroupSubscribedToTopic)));
    assert_eq!(w.delete_offsets("other"), done(Ok(())));
    let mut w = World::new();
    w.stable(vec![join("a", "")]);
    assert_eq!(w.delete_offsets("other"), done(Err(GroupError::GroupSubscribedToTopic)), "it may be any topic");
    let mut w = World::new();
    w.stable(vec![JoinRequest { protocol_type: "connect".to_owned(), ..join("a", "") }]);
    assert_eq!(w.delete_offsets("other"), Err(GroupError::NonEmptyGroup));
}

/// Kafka 4.4.0 with kafka-go 0.4.51, which sends `ReaderConfig.RetentionTime` in OffsetCommit.
#[test]
fn commit_retention_time_overrides_broker_default() {
    for w in [offsets_only(), empty()] {
        for (expiry, now, expires) in [(1_000, 999, false), (1_000, 1_000, true), (10, 10, true)] {
            let offset = StoredOffset { expire_timestamp: Some(TimestampMs(expiry)), ..stored(Some("t"), 5) };
            assert_eq!(expired(&w, &[offset], rule(now, Some(5))).is_some(), expires, "until {expiry}, at {now}");
        }
    }
}
