//! Kafka transactions and fetch sessions whose partition moves to the child of a split.

use std::rc::Rc;
use std::time::Duration;

use duolog_simulator::scenario;
use duolog_test_broker::{DATA_GROUP, batch};
use duolog_types::TopicPartition;

use crate::routing::long_poll;
use crate::support::transactions::Producer;
use crate::support::{TestNode, TestServer};

#[scenario]
async fn open_transactions_commit_in_the_child() {
    let node = Rc::new(TestNode::start());
    node.create_topic("t", 2, &[("retention.ms", "-1")]);
    let (_server, mut client) = TestServer::with_client(node.clone()).await;
    let (early, late) = (Producer::new(&mut client, "early").await, Producer::new(&mut client, "late").await);
    for producer in [&early, &late] {
        client.call(3, producer.add_partitions(&["t"], &[0])).await;
    }
    assert_eq!(client.call(9, early.produce(&[1])).await.responses[0].partition_responses[0].error_code, 0);

    node.split(DATA_GROUP, vec![TopicPartition { topic: node.topic_id("t"), partition: 0 }]);
    // The child's leader looks for hanging transactions.
    tokio::time::sleep(Duration::from_secs(5)).await;

    // A retry is stored once. A partition that was added before the split is still part of its transaction.
    for (producer, offset) in [(&early, 0), (&late, 1)] {
        let produced = client.call(9, producer.produce(&[1])).await.responses.remove(0).partition_responses.remove(0);
        assert_eq!((produced.error_code, produced.base_offset), (0, offset));
    }
    for (producer, last_stable_offset) in [(&early, 1), (&late, 4)] {
        assert_eq!(client.call(3, producer.end(true)).await.error_code, 0);
        producer.wait_for(&node, "CompleteCommit").await;
        let request = long_poll(&node, 16, -1, -1, 0).with_isolation_level(1);
        let fetched = client.call(16, request).await.responses.remove(0).partitions.remove(0);
        assert_eq!(fetched.last_stable_offset, last_stable_offset);
        assert!(fetched.aborted_transactions.unwrap_or_default().is_empty());
    }
}

#[scenario]
async fn fetch_session_continues_in_the_child() {
    let node = Rc::new(TestNode::start());
    node.create_topic("t", 2, &[("retention.ms", "-1")]);
    let (_server, mut client) = TestServer::with_client(node.clone()).await;
    let request = |epoch| long_poll(&node, 16, -1, -1, 0).with_session_epoch(epoch);
    let id = client.call(16, request(0).with_max_wait_ms(0)).await.session_id;
    let next = |epoch| request(epoch).with_session_id(id).with_topics(Vec::new());
    assert!(client.call(16, next(1).with_max_wait_ms(0)).await.responses.is_empty());

    node.split(DATA_GROUP, vec![TopicPartition { topic: node.topic_id("t"), partition: 0 }]);
    node.produce("t", 0, batch("a"));
    let fetched = client.call(16, next(2)).await.responses.remove(0).partitions.remove(0);
    assert_eq!((fetched.error_code, fetched.high_watermark), (0, 1));
    assert!(!fetched.records.unwrap().is_empty());
}
