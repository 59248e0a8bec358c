//! A front end on a real broker, a client, and the consumer groups and transactions that tests start from.

mod client;
pub mod groups;
pub mod names;
pub mod share;
pub mod transactions;

use std::rc::Rc;

use bytes::Bytes;
pub use client::{Client, TestServer};
use duolog_broker::api::BrokerConfigValue;
pub use duolog_kafka_wire::frame;
pub use duolog_test_broker::{TestNode, batch, eventually, move_group, topic_ref};
use kafka_protocol::records::RecordBatchDecoder;

/// The leader epoch of every partition on a single node.
pub const EPOCH: i32 = 1;

/// Three nodes. Node 0 is the controller. Node 1 leads every partition, and is the coordinator of every id.
pub fn three_nodes() -> [Rc<TestNode>; 3] {
    let nodes = TestNode::cluster(&|_, _| {});
    move_group(&nodes, 1, &[1, 2, 0]);
    nodes.map(Rc::new)
}

/// The values of fetched records.
pub fn values(records: &Option<Bytes>) -> Vec<Bytes> {
    let batches = RecordBatchDecoder::decode_all(&mut records.clone().unwrap()).unwrap();
    batches.into_iter().flat_map(|batch| batch.records).map(|record| record.value.unwrap()).collect()
}

/// A node with three broker configs, and a topic "t" that sets `retention.ms` to 5.
pub fn configured_node() -> TestNode {
    let configs = [
        ("num.partitions", "4", Some("4")),
        ("auto.create.topics.enable", "true", Some("false")),
        ("broker.id", "0", None),
    ];
    let configs = configs.map(|(name, value, default)| BrokerConfigValue {
        name,
        value: value.into(),
        default: default.map(Into::into),
    });
    let node = TestNode::start_with(&|settings, _| settings.broker_configs = configs.to_vec());
    node.create_topic("t", 1, &[("retention.ms", "5")]);
    node
}
