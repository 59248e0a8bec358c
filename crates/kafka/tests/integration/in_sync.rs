//! What clients learn of a replica that responds but does not keep up.

use duolog_simulator::scenario;
use duolog_types::NodeId;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{BrokerId, DescribeLogDirsRequest, MetadataRequest, ProduceRequest};

use crate::support::names::name;
use crate::support::{Client, TestServer, batch, eventually, three_nodes, topic_ref};

async fn produce(client: &mut Client, topic: &str) -> i16 {
    let partition = PartitionProduceData::default().with_records(Some(batch("value")));
    let topic = TopicProduceData::default().with_name(name(topic)).with_partition_data(vec![partition]);
    let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(30_000).with_topic_data(vec![topic]);
    client.call(9, request).await.responses[0].partition_responses[0].error_code
}

async fn offset_lags(client: &mut Client) -> Vec<i64> {
    let response = client.call(4, DescribeLogDirsRequest::default().with_topics(None)).await;
    response.results[0].topics.iter().map(|topic| topic.partitions[0].offset_lag).collect()
}

#[scenario]
async fn stalled_replica_is_out_of_sync_on_every_node_until_it_has_caught_up() {
    let nodes = three_nodes();
    let [_, leader, stalled] = &nodes;
    stalled.create_topic("all", 1, &[("min.insync.replicas", "3")]);
    stalled.create_topic("quorum", 1, &[]);
    let all_list = |expected: &[u64]| {
        let expected: Vec<NodeId> = expected.iter().copied().map(NodeId).collect();
        let mut topics = nodes.iter().map(|node| node.metadata().topic(&topic_ref("quorum")));
        topics.all(|topic| topic.is_ok_and(|topic| topic.partitions[0].in_sync_replicas == expected))
    };
    eventually("all replicas are in sync", || all_list(&[1, 2, 0])).await;
    let (leader_server, mut at_leader) = TestServer::with_client(leader.clone()).await;
    let (stalled_server, mut at_stalled) = TestServer::with_client(stalled.clone()).await;

    assert_eq!(offset_lags(&mut at_stalled).await, [0, 0]);
    stalled.disk.hold_flushes();
    for _ in 0..2 {
        assert_eq!(produce(&mut at_leader, "quorum").await, 0);
    }
    eventually("node 2 is not in sync", || all_list(&[1, 0])).await;
    let metadata = at_stalled.call(12, MetadataRequest::default().with_topics(None)).await;
    let partition = &metadata.topics[0].partitions[0];
    assert_eq!(partition.isr_nodes, [BrokerId(1), BrokerId(0)]);
    assert_eq!((metadata.brokers.len(), partition.offline_replicas.len()), (3, 0));
    assert!(at_stalled.is_closed().await, "its catalog may be stale, so the client must ask another node");
    let mut at_stalled = stalled_server.client().await;
    assert_eq!(offset_lags(&mut at_stalled).await, [0, 2]);
    assert_eq!(produce(&mut at_leader, "all").await, ResponseError::NotEnoughReplicas.code());
    assert!(stalled.unready().iter().any(|reason| reason == "this node is not in sync in broker group 1"));

    stalled.disk.release_flushes();
    eventually("node 2 is in sync again", || all_list(&[1, 2, 0]) && stalled.is_ready()).await;
    assert_eq!(offset_lags(&mut at_stalled).await, [0, 0]);
    assert_eq!(produce(&mut at_leader, "all").await, 0);
    leader_server.stop().await;
    stalled_server.stop().await;
}
