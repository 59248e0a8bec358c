//! The APIs of KIP-848 in every version.

use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::{ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, OffsetFetchRequest};
use uuid::Uuid;

use crate::support::names::{group, text};
use crate::support::{FakeBroker, TestServer};

#[tokio::test]
async fn heartbeat_carries_partitions_and_only_version_0_gets_a_member_id() {
    let (server, mut client) = TestServer::with_client(FakeBroker::new()).await;
    for version in 0..=1 {
        let owned = TopicPartitions::default().with_topic_id(Uuid::from_u128(7)).with_partitions(vec![2, 0]);
        let request = ConsumerGroupHeartbeatRequest::default().with_topic_partitions(Some(vec![owned]));
        let response = client.call(version, request.clone().with_group_id(group("g"))).await;
        assert_eq!((response.error_code, response.member_epoch, response.heartbeat_interval_ms), (0, 1, 500));
        assert_eq!(response.member_id.unwrap().is_empty(), version == 1);
        let topics = response.assignment.unwrap().topic_partitions;
        assert_eq!((topics[0].topic_id, &topics[0].partitions[..]), (Uuid::from_u128(7), &[0, 2][..]));
        assert_eq!(client.call(version, request.with_group_id(group("elsewhere"))).await.error_code, 16);
    }
    server.stop().await;
}

#[tokio::test]
async fn describe_names_the_topics_of_both_assignments() {
    let (server, mut client) = TestServer::with_client(FakeBroker::new().with_topic("t", 2)).await;
    for version in 0..=1 {
        let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![group("modern"), group("g")]);
        let groups = client.call(version, request).await.groups;
        assert_eq!((groups[0].error_code, groups[1].error_code), (0, 69));
        assert_eq!((groups[0].group_state.as_str(), groups[0].assignor_name.as_str()), ("Reconciling", "range"));
        let member = &groups[0].members[0];
        let (current, target) = (&member.assignment.topic_partitions[0], &member.target_assignment.topic_partitions[0]);
        assert_eq!((current.topic_name.as_str(), &current.partitions[..]), ("t", &[0][..]));
        assert_eq!(target.partitions, [0, 1]);
        assert_eq!(member.member_type, if version == 0 { -1 } else { 1 });
    }
    server.stop().await;
}

#[tokio::test]
async fn offset_fetch_checks_the_epoch_of_a_named_member() {
    let (server, mut client) = TestServer::with_client(FakeBroker::new()).await;
    for (member, epoch, code) in [(None, -1, 0), (Some("m"), 5, 0), (Some("m"), 4, 113)] {
        let asked = OffsetFetchRequestGroup::default().with_group_id(group("modern"));
        let asked = asked.with_member_id(member.map(text)).with_member_epoch(epoch);
        let response = client.call(9, OffsetFetchRequest::default().with_groups(vec![asked])).await;
        assert_eq!(response.groups[0].error_code, code, "epoch {epoch}");
    }
    server.stop().await;
}
