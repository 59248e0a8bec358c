//! Consumer groups in known states.

use bytes::Bytes;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, JoinGroupRequest, OffsetCommitRequest, SyncGroupRequest,
};
use kafka_protocol::protocol::StrBytes;

use super::names::{group, name, text};
use super::{Client, TestNode};

/// A subscription to the topic "subscribed".
pub const SUBSCRIPTION: &[u8] = b"\0\0\0\0\0\x01\0\x0asubscribed\xff\xff\xff\xff";

/// From version 5, the member is static and has the instance id "i".
pub fn join(version: i16, id: &str, member: &str) -> JoinGroupRequest {
    let protocol = |name: &str, metadata: &'static [u8]| {
        JoinGroupRequestProtocol::default().with_name(text(name)).with_metadata(Bytes::from_static(metadata))
    };
    let request = JoinGroupRequest::default()
        .with_group_id(group(id))
        .with_session_timeout_ms(600_000)
        .with_rebalance_timeout_ms(if version >= 1 { 900_000 } else { -1 })
        .with_member_id(text(member))
        .with_protocol_type(text("consumer"))
        .with_protocols(vec![protocol("range", SUBSCRIPTION), protocol("roundrobin", b"b")]);
    let request = if version >= 5 { request.with_group_instance_id(Some(text("i"))) } else { request };
    if version >= 8 { request.with_reason(Some(text("rejoining"))) } else { request }
}

/// The leader's request, which assigns it "mine".
pub fn sync(version: i16, id: &str, member: &str, generation: i32) -> SyncGroupRequest {
    let assignment = |member: &str, assignment: &'static [u8]| {
        let given = Bytes::from_static(assignment);
        SyncGroupRequestAssignment::default().with_member_id(text(member)).with_assignment(given)
    };
    let request = SyncGroupRequest::default()
        .with_group_id(group(id))
        .with_generation_id(generation)
        .with_member_id(text(member))
        .with_assignments(vec![assignment("other", b"theirs"), assignment(member, b"mine")]);
    match version {
        5.. => request.with_protocol_type(Some(text("consumer"))).with_protocol_name(Some(text("range"))),
        _ => request,
    }
}

/// Creates a stable group in generation 1, and returns the id of its only member.
pub async fn stable_group(client: &mut Client, id: &str) -> StrBytes {
    let member = client.call(5, join(5, id, "")).await.member_id;
    assert_eq!(client.call(5, sync(5, id, &member, 1)).await.error_code, 0);
    member
}

/// A commit of offset 7 in partition 0 of each topic, by a client that is not a member.
pub fn simple_commit(id: &str, topics: &[&str]) -> OffsetCommitRequest {
    let partition = OffsetCommitRequestPartition::default().with_committed_offset(7);
    let topic = OffsetCommitRequestTopic::default().with_partitions(vec![partition]);
    let topics = topics.iter().map(|of| topic.clone().with_name(name(of))).collect();
    OffsetCommitRequest::default().with_group_id(group(id)).with_topics(topics)
}

/// The first heartbeat of a KIP-848 member that subscribes to topic "t".
pub fn consumer_join(id: &str, member: &str) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest::default()
        .with_group_id(group(id))
        .with_member_id(text(member))
        .with_rebalance_timeout_ms(600_000)
        .with_subscribed_topic_names(Some(vec![name("t")]))
        .with_server_assignor(Some(text("range")))
        .with_topic_partitions(Some(Vec::new()))
}

/// The number of members of a classic group.
pub fn member_count(node: &TestNode, id: &str) -> usize {
    let group = node.run(node.groups().describe_group(duolog_broker::api::GroupId(id.to_owned())));
    group.unwrap().map_or(0, |group| group.members.len())
}
