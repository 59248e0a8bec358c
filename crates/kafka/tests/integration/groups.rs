//! The APIs of consumer groups in every version, driven over a real socket with kafka-protocol's own encoders.
//!
//! Expected values are Kafka's.

use crate::support::groups::{SUBSCRIPTION, join, member_count, simple_commit, stable_group, sync};
use crate::support::names::{group, name, text};
use crate::support::{Client, EPOCH, TestNode, TestServer, batch, eventually};
use duolog_broker::api::{ConfigEdit, GroupId};
use duolog_simulator::scenario;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::StrBytes;

const ILLEGAL_GENERATION: i16 = 22;

#[scenario]
async fn members_join_in_every_version() {
    let (server, mut client) = TestServer::with_client(TestNode::start()).await;
    for version in 0..=9 {
        let id = format!("g{version}");
        let mut response = client.call(version, join(version, &id, "")).await;
        if version == 4 {
            response = client.call(version, join(version, &id, &response.member_id)).await;
        }
        assert_eq!((response.error_code, response.generation_id), (0, 1), "version {version}");
        assert_eq!(response.leader, response.member_id);
        assert_eq!(response.protocol_name.as_deref(), Some("range"));
        assert_eq!(response.protocol_type.as_deref(), (version >= 7).then_some("consumer"));
        let [member] = &response.members[..] else { panic!("one member, found {:?}", response.members) };
        assert_eq!((&member.member_id, &member.metadata[..]), (&response.member_id, SUBSCRIPTION));
        assert_eq!(member.group_instance_id.as_deref(), (version >= 5).then_some("i"));
        if version >= 5 {
            // A static leader restarts (KIP-814).
            client.call(5, sync(5, &id, &member.member_id, 1)).await;
            assert_eq!(client.call(version, join(version, &id, "")).await.skip_assignment, version >= 9);
        }

        let dynamic = join(version, &format!("h{version}"), "").with_group_instance_id(None);
        let new = client.call(version, dynamic).await;
        let expected = if version >= 4 { ResponseError::MemberIdRequired.code() } else { 0 };
        assert_eq!((new.error_code, &new.member_id[..5]), (expected, "test-"), "version {version}");
    }
    assert!(server.metrics.render().contains("duolog_kafka_errors_total{code=\"MemberIdRequired\"} 7"));
    server.stop().await;
}

#[scenario]
async fn members_sync_and_heartbeat_in_every_version() {
    let (server, mut client) = TestServer::with_client(TestNode::start()).await;
    for version in 0..=5 {
        let id = format!("g{version}");
        let member = client.call(3, join(3, &id, "")).await.member_id;
        let response = client.call(version, sync(version, &id, &member, 1)).await;
        assert_eq!((response.error_code, &response.assignment[..]), (0, &b"mine"[..]), "version {version}");
        assert_eq!(response.protocol_name.as_deref(), (version >= 5).then_some("range"));
        let old = client.call(version, sync(version, &id, &member, 0)).await;
        assert_eq!((old.error_code, &old.assignment[..]), (ILLEGAL_GENERATION, &b""[..]));
    }
    let member = stable_group(&mut client, "g").await;
    let without_protocol = client.call(5, sync(5, "g", &member, 1).with_protocol_name(None)).await;
    assert_eq!(without_protocol.error_code, ResponseError::InconsistentGroupProtocol.code());
    for version in 0..=4 {
        for (generation, expected) in [(1, 0), (2, ILLEGAL_GENERATION)] {
            let request = HeartbeatRequest::default().with_group_id(group("g")).with_generation_id(generation);
            assert_eq!(client.call(version, request.with_member_id(member.clone())).await.error_code, expected);
        }
    }
    server.stop().await;
}

#[scenario]
async fn members_leave_in_every_version() {
    let (server, mut client) = TestServer::with_client(TestNode::start()).await;
    let (unknown, fenced) = (ResponseError::UnknownMemberId.code(), ResponseError::FencedInstanceId.code());
    for version in 0..=5 {
        let id = format!("g{version}");
        let member = stable_group(&mut client, &id).await;
        let request = LeaveGroupRequest::default().with_group_id(group(&id));
        let cases = [("other", Some("i"), fenced), ("", None, unknown), (member.as_str(), None, 0)];
        if version <= 2 {
            for (member, _, expected) in &cases[1..] {
                assert_eq!(
                    client.call(version, request.clone().with_member_id(text(member))).await.error_code,
                    *expected
                );
            }
        } else {
            let members = cases.map(|(member, instance, _)| {
                MemberIdentity::default().with_member_id(text(member)).with_group_instance_id(instance.map(text))
            });
            let response = client.call(version, request.with_members(members.into())).await;
            let members = response.members.iter();
            let left: Vec<_> =
                members.map(|m| (m.member_id.as_str(), m.group_instance_id.as_deref(), m.error_code)).collect();
            assert_eq!((response.error_code, &left[..]), (0, &cases[..]));
        }
        assert_eq!(member_count(&server.node, &id), 0, "version {version}");
    }
    server.stop().await;
}

/// A server with the topics "t" and "u", and the member of the stable group "g".
async fn with_member() -> (TestServer, Client, StrBytes) {
    let node = TestNode::start().with_topic("t", 1).with_topic("u", 2);
    for _ in 0..9 {
        node.produce("t", 0, batch("r"));
        node.produce("u", 1, batch("r"));
    }
    let (server, mut client) = TestServer::with_client(node).await;
    let member = stable_group(&mut client, "g").await;
    (server, client, member)
}

/// Commits the version as the offset.
fn commit(version: i16, member: &str, generation: i32) -> OffsetCommitRequest {
    let partition = |index, metadata: Option<&str>| {
        let partition = OffsetCommitRequestPartition::default()
            .with_partition_index(index)
            .with_committed_offset(i64::from(version))
            .with_committed_metadata(metadata.map(text));
        if version >= 6 { partition.with_committed_leader_epoch(EPOCH) } else { partition }
    };
    let topic = |topic: &str, partitions| {
        OffsetCommitRequestTopic::default().with_name(name(topic)).with_partitions(partitions)
    };
    OffsetCommitRequest::default()
        .with_group_id(group("g"))
        .with_generation_id_or_member_epoch(generation)
        .with_member_id(text(member))
        .with_topics(vec![
            topic("t", vec![partition(0, Some("mine")), partition(9, None)]),
            topic("no", vec![partition(0, None)]),
            topic("u", vec![partition(1, None)]),
        ])
}

#[scenario]
async fn offsets_are_committed_in_every_version() {
    let (server, mut client, member) = with_member().await;
    let unknown = ResponseError::UnknownTopicOrPartition.code();
    for version in 2..=9 {
        for (generation, known) in [(1, 0), (4, ILLEGAL_GENERATION)] {
            let response = client.call(version, commit(version, &member, generation)).await;
            let codes: Vec<(&str, Vec<(i32, i16)>)> = response
                .topics
                .iter()
                .map(|t| (t.name.as_str(), t.partitions.iter().map(|p| (p.partition_index, p.error_code)).collect()))
                .collect();
            let expected = [("t", vec![(0, known), (9, unknown)]), ("no", vec![(0, unknown)]), ("u", vec![(1, known)])];
            assert_eq!(codes, expected, "version {version}");
        }
    }
    server.stop().await;
}

/// Topic, partition, offset, leader epoch, metadata and error of each partition in a response.
type CommittedOffsets = Vec<(String, i32, i64, i32, String, i16)>;

/// Fetches one group's offsets in the version's format. Also returns the group's error.
pub async fn fetch(
    client: &mut Client,
    version: i16,
    id: &str,
    requested_topics: Option<&[(&str, &[i32])]>,
) -> (i16, CommittedOffsets) {
    let row = |topic: &TopicName, partition, offset, epoch, metadata: &Option<StrBytes>, code| {
        let metadata = metadata.as_ref().expect("metadata is never null").to_string();
        (topic.to_string(), partition, offset, epoch, metadata, code)
    };
    if version >= 8 {
        let topics = requested_topics.map(|requested_topics| {
            let topic = |(topic, partitions): &(&str, &[i32])| {
                OffsetFetchRequestTopics::default().with_name(name(topic)).with_partition_indexes(partitions.to_vec())
            };
            requested_topics.iter().map(topic).collect()
        });
        let requested = OffsetFetchRequestGroup::default().with_group_id(group(id)).with_topics(topics);
        let requested = if version >= 9 { requested.with_member_id(None).with_member_epoch(-1) } else { requested };
        // A second group, to check that the results stay separate.
        let other = OffsetFetchRequestGroup::default().with_group_id(group("other")).with_topics(None);
        let request = OffsetFetchRequest::default().with_groups(vec![requested, other]).with_require_stable(true);
        let groups = client.call(version, request).await.groups;
        assert_eq!(
            (groups[0].group_id.as_str(), groups[1].error_code, groups[1].topics.len()),
            (id, groups[0].error_code, 0)
        );
        let partitions = groups[0].topics.iter().flat_map(|t| t.partitions.iter().map(move |p| (&t.name, p)));
        let responses = partitions.map(|(topic, p)| {
            let (offset, epoch) = (p.committed_offset, p.committed_leader_epoch);
            row(topic, p.partition_index, offset, epoch, &p.metadata, p.error_code)
        });
        return (groups[0].error_code, responses.collect());
    }
    let topics = requested_topics.map(|requested_topics| {
        let topic = |(topic, partitions): &(&str, &[i32])| {
            OffsetFetchRequestTopic::default().with_name(name(topic)).with_partition_indexes(partitions.to_vec())
        };
        requested_topics.iter().map(topic).collect()
    });
    let request = OffsetFetchRequest::default().with_group_id(group(id)).with_topics(topics);
    let request = if version >= 7 { request.with_require_stable(true) } else { request };
    let response = client.call(version, request).await;
    let partitions = response.topics.iter().flat_map(|t| t.partitions.iter().map(move |p| (&t.name, p)));
    let responses = partitions.map(|(topic, p)| {
        let (offset, epoch) = (p.committed_offset, p.committed_leader_epoch);
        row(topic, p.partition_index, offset, epoch, &p.metadata, p.error_code)
    });
    (response.error_code, responses.collect())
}

#[scenario]
async fn offset_fetch_sees_preceding_commit() {
    let (server, mut client, member) = with_member().await;
    server.node.disk.hold_flushes();
    client.send(9, &commit(9, &member, 1)).await;
    let topic = OffsetFetchRequestTopic::default().with_name(name("t")).with_partition_indexes(vec![0]);
    client.send(5, &OffsetFetchRequest::default().with_group_id(group("g")).with_topics(Some(vec![topic]))).await;
    eventually("the request is read", || server.requests(ApiKey::OffsetFetch) == 1).await;
    server.node.disk.release_flushes();
    client.receive_as::<OffsetCommitRequest>(9).await;
    let (_, found) = client.receive_as::<OffsetFetchRequest>(5).await;
    assert_eq!(found.topics[0].partitions[0].committed_offset, 9);
    server.stop().await;
}

#[scenario]
async fn rejoin_waits_for_preceding_commits() {
    let (server, mut client, member) = with_member().await;
    server.node.disk.hold_flushes();
    client.send(9, &commit(9, &member, 1)).await;
    client.send(9, &join(9, "h", "")).await;
    // Kafka never reorders requests. If these were reordered, the next generation would reject the commit.
    eventually("the request is read", || server.requests(ApiKey::JoinGroup) == 2).await;
    assert_eq!(member_count(&server.node, "h"), 0);
    server.node.disk.release_flushes();
    client.receive_as::<OffsetCommitRequest>(9).await;
    client.receive_as::<JoinGroupRequest>(9).await;
    assert_eq!(member_count(&server.node, "h"), 1);
    server.stop().await;
}

#[scenario]
async fn commit_and_leave_complete_after_early_disconnect() {
    let (server, mut client, member) = with_member().await;
    server.node.disk.hold_flushes();
    client.send(8, &commit(8, &member, 1)).await;
    client.send(9, &commit(9, &member, 1)).await;
    let leave = LeaveGroupRequest::default().with_group_id(group("g")).with_member_id(member);
    client.send(2, &leave).await;
    drop(client);
    eventually("the request is read", || server.requests(ApiKey::LeaveGroup) == 1).await;
    assert_eq!(member_count(&server.node, "g"), 1);
    server.node.disk.release_flushes();
    eventually("the member has left", || member_count(&server.node, "g") == 0).await;
    let (_, found) = fetch(&mut server.client().await, 9, "g", Some(&[("t", &[0])])).await;
    assert_eq!(found[0].2, 9, "the last commit");
    server.stop().await;
}

/// The member may have committed more over another connection.
#[scenario]
async fn queued_commits_are_dropped_on_disconnect() {
    let (server, mut client, member) = with_member().await;
    server.node.disk.hold_flushes();
    client.send(8, &commit(8, &member, 1)).await;
    client.send(9, &commit(9, &member, 1)).await;
    eventually("the request is read", || server.requests(ApiKey::OffsetCommit) == 2).await;
    drop(client);
    eventually("the connection is closed", || server.metrics.connections() == 0).await;
    server.node.disk.release_flushes();
    // A commit that had followed the first one would be applied before the second of these.
    let mut client = server.client().await;
    for _ in 0..2 {
        client.call(9, simple_commit("h", &["t"])).await;
    }
    assert_eq!(fetch(&mut client, 9, "g", Some(&[("t", &[0])])).await.1[0].2, 8, "the commit that was in flight");
    server.stop().await;
}

#[scenario]
async fn committed_offsets_are_fetched_in_every_version() {
    let (server, mut client, member) = with_member().await;
    client.call(9, commit(9, &member, 1)).await;
    let at = |topic: &str, partition, offset, epoch, metadata: &str| {
        (topic.to_owned(), partition, offset, epoch, metadata.to_owned(), 0)
    };
    for version in 1..=9 {
        let epoch = if version >= 5 { EPOCH } else { -1 };
        let requested_topics: &[(&str, &[i32])] = &[("u", &[1, 0]), ("no", &[4]), ("t", &[0])];
        let (code, found) = fetch(&mut client, version, "g", Some(requested_topics)).await;
        let expected =
            [at("u", 1, 9, epoch, ""), at("u", 0, -1, -1, ""), at("no", 4, -1, -1, ""), at("t", 0, 9, epoch, "mine")];
        assert_eq!((code, &found[..]), (0, &expected[..]), "version {version}");
        assert_eq!(fetch(&mut client, version, "g", Some(&[])).await, (0, Vec::new()));
        if version >= 2 {
            let mut all = fetch(&mut client, version, "g", None).await;
            all.1.sort();
            assert_eq!(all, (0, vec![at("t", 0, 9, epoch, "mine"), at("u", 1, 9, epoch, "")]));
        }
    }
    server.stop().await;
}

#[scenario]
async fn a_broadcasting_consumer_waits_for_a_crashed_predecessor_and_is_rejected_beside_a_running_one() {
    let node = TestNode::start();
    let edit = ConfigEdit::Replacement(vec![("consumption.mode".to_owned(), "broadcasting".to_owned())]);
    node.run(node.controller().alter_group_config(GroupId("all".to_owned()), edit, false)).unwrap();
    let (server, mut first) = TestServer::with_client(node).await;
    let mut second = server.client().await;
    let request = join(3, "all", "").with_session_timeout_ms(10_000);
    let member = first.call(3, request.clone()).await.member_id;
    first.call(3, sync(3, "all", &member, 1)).await;

    let heartbeat = async {
        tokio::time::sleep(std::time::Duration::from_secs(3)).await;
        let request =
            HeartbeatRequest::default().with_group_id(group("all")).with_generation_id(1).with_member_id(member);
        first.call(3, request).await.error_code
    };
    let (rejected, heartbeat) = tokio::join!(second.call(3, request.clone()), heartbeat);
    assert_eq!((rejected.error_code, heartbeat), (ResponseError::GroupMaxSizeReached.code(), 0));

    let successor = second.call(3, request).await;
    assert_eq!((successor.error_code, successor.members.len()), (0, 1));
    server.stop().await;
}
