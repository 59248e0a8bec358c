//! ListOffsets and Fetch of a tiered topic, at its leader and at a follower.

use std::rc::Rc;
use std::time::Duration;

use duolog_simulator::scenario;
use duolog_test_broker::tier;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{BrokerId, ListOffsetsRequest};

use crate::routing::long_poll;
use crate::support::names::name;
use crate::support::transactions::Producer;
use crate::support::{Client, TestNode, TestServer, batch, values};

/// The earliest, earliest local, latest tiered and earliest pending offset.
async fn offsets(client: &mut Client) -> Vec<i64> {
    let mut offsets = Vec::new();
    for timestamp in [-2, -4, -5, -6] {
        let partitions = vec![ListOffsetsPartition::default().with_timestamp(timestamp)];
        let topics = vec![ListOffsetsTopic::default().with_name(name("t")).with_partitions(partitions)];
        let request = ListOffsetsRequest::default().with_replica_id(BrokerId(-2)).with_topics(topics);
        let found = client.call(11, request).await.topics.remove(0).partitions.remove(0);
        assert_eq!(found.error_code, 0);
        offsets.push(found.offset);
    }
    offsets
}

#[scenario]
async fn an_open_transaction_holds_back_uploads() {
    let node =
        Rc::new(TestNode::start_with(&|settings, _| settings.retention_check_interval = Duration::from_millis(20)));
    node.create_topic("t", 1, &[("retention.ms", "-1")]);
    let (server, mut client) = TestServer::with_client(node.clone()).await;
    node.produce("t", 0, batch("before"));
    let producer = Producer::new(&mut client, "open").await;
    client.call(12, producer.produce(&[1])).await;
    node.produce("t", 0, batch("after"));
    // Without the transaction, the first run would have all three records.
    node.run(tier(&node, "t", 0, 1));
    assert_eq!(offsets(&mut client).await, [0, 1, 0, 1]);
    client.call(5, producer.end(true)).await;
    node.run(tier(&node, "t", 0, 4));
    assert_eq!(offsets(&mut client).await, [0, 4, 3, -1]);
    server.stop().await;
}

#[scenario]
async fn replicas_serve_tiered_offsets_records_and_aborted_transactions() {
    let [leader, follower] =
        TestNode::cluster(&|settings, _| settings.retention_check_interval = Duration::from_millis(20)).map(Rc::new);
    leader.create_topic("t", 1, &[("remote.storage.enable", "true"), ("retention.ms", "-1")]);
    let (server, mut client) = TestServer::with_client(leader.clone()).await;
    leader.produce("t", 0, batch("a"));
    let producer = Producer::new(&mut client, "aborting").await;
    client.call(12, producer.produce(&[1])).await;
    client.call(5, producer.end(false)).await;
    producer.wait_for(&leader, "CompleteAbort").await;
    assert_eq!(offsets(&mut client).await, [0, 0, -1, 0]);
    leader.run(tier(&leader, "t", 0, 3));
    assert_eq!(offsets(&mut client).await, [0, 3, 2, -1]);
    let open = Producer::new(&mut client, "open").await;
    client.call(12, open.produce(&[2])).await;
    // The follower has then applied everything before.
    follower.create_topic("later", 1, &[]);
    let (follower_server, mut at_follower) = TestServer::with_client(follower).await;
    for client in [&mut client, &mut at_follower] {
        assert_eq!(offsets(client).await, [0, 3, 2, 3]);
        let request = long_poll(&leader, 12, -2, -1, 0).with_isolation_level(1);
        let fetched = client.call(12, request).await.responses.remove(0).partitions.remove(0);
        assert_eq!(values(&fetched.records)[..2], ["a", "r"]);
        let aborted = &fetched.aborted_transactions.unwrap()[0];
        assert_eq!((fetched.log_start_offset, aborted.producer_id, aborted.first_offset), (0, producer.id, 1));
    }
    server.stop().await;
    follower_server.stop().await;
}
