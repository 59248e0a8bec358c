//! Racks, follower fetching and reassignments, on four nodes of which three have the partitions.

use std::rc::Rc;

use duolog_simulator::scenario;
use duolog_test_broker::admin::{Drain, TopologyChange, TransferToPreferred};
use duolog_types::{BrokerGroupId, NodeId};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::*;

use crate::routing::long_poll;
use crate::support::names::{name, text};
use crate::support::{Client, TestNode, TestServer, batch, eventually, values};

const GROUP: BrokerGroupId = BrokerGroupId(1);

/// Node N is in the rack "rN". Nodes 0, 1 and 2 have the two partitions of topic "t", and node 0 leads. Partition 0 has one record.
async fn start() -> [Rc<TestNode>; 4] {
    let nodes: [TestNode; 4] = TestNode::cluster(&|_, options| options.rack = Some(format!("r{}", options.node_id)));
    nodes[0].create_topic("t", 2, &[]);
    nodes[0].produce("t", 0, batch("a"));
    let has_topic = |node: &TestNode| node.metadata().topic_names() == ["t"];
    let has_route = |node: &TestNode| node.replication().route(GROUP).in_sync == [0, 1, 2].map(NodeId);
    eventually("all nodes know the partitions", || nodes.iter().all(|node| has_topic(node) && has_route(node))).await;
    nodes.map(Rc::new)
}

fn ids(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|id| id.0).collect()
}

async fn fetch(client: &mut Client, request: FetchRequest) -> PartitionData {
    client.call(16, request).await.responses.remove(0).partitions.remove(0)
}

#[scenario]
async fn consumer_is_directed_to_a_follower_in_its_rack_and_back() {
    let [leader, follower, _other, stranger] = start().await;
    let epoch = leader.replication().route(GROUP).term.leader_epoch().0;
    let request = |rack: &str, offset| long_poll(&leader, 16, -1, epoch, offset).with_rack_id(text(rack));
    let hint = |data: &PartitionData| {
        (
            data.error_code,
            data.current_leader.leader_id.0,
            data.current_leader.leader_epoch,
            data.preferred_read_replica.0,
        )
    };
    let to_leader = (ResponseError::NotLeaderOrFollower.code(), 0, epoch, 0);
    let (_leader_server, mut at_leader) = TestServer::with_client(leader.clone()).await;
    let (_follower_server, mut at_follower) = TestServer::with_client(follower.clone()).await;
    let (_stranger_server, mut at_stranger) = TestServer::with_client(stranger).await;

    let metadata = at_stranger.call(12, MetadataRequest::default().with_topics(None)).await;
    let partition = &metadata.topics[0].partitions[0];
    assert_eq!(
        (partition.leader_id.0, partition.leader_epoch, ids(&partition.replica_nodes)),
        (0, epoch, vec![0, 1, 2])
    );
    let cluster = at_stranger.call(1, DescribeClusterRequest::default()).await;
    assert_eq!([&metadata.brokers[2].rack, &cluster.brokers[2].rack], [&Some(text("r2")); 2]);
    assert!(
        at_stranger.call(4, DescribeLogDirsRequest::default().with_topics(None)).await.results[0].topics.is_empty()
    );
    let rejected = at_stranger.call(16, request("r3", 0)).await;
    assert_eq!(hint(&rejected.responses[0].partitions[0]), to_leader);
    assert_eq!(rejected.node_endpoints[0].rack, Some(text("r0")));

    let nearby = || leader.metadata().nodes_in_rack("r1", duolog_types::DEFAULT_LISTENER);
    eventually("the leader has probed the follower", || nearby() == [NodeId(1)]).await;
    for (rack, offset, preferred, records) in
        [("", 0, -1, 1), ("r0", 0, -1, 1), ("r3", 0, -1, 1), ("r1", 0, 1, 0), ("r1", 1, 1, 0)]
    {
        let fetched = fetch(&mut at_leader, request(rack, offset)).await;
        assert_eq!((fetched.preferred_read_replica.0, values(&fetched.records).len()), (preferred, records), "{rack}");
    }
    assert_eq!(values(&fetch(&mut at_follower, request("r1", 0)).await.records), ["a"]);

    // Only the leader rejects a position.
    for offset in [-1, 9] {
        let request = request("r1", offset).with_max_wait_ms(0);
        assert_eq!(hint(&fetch(&mut at_follower, request.clone()).await), to_leader);
        assert_eq!(fetch(&mut at_leader, request).await.error_code, ResponseError::OffsetOutOfRange.code());
    }
    let mut diverged = request("r1", 1);
    diverged.topics[0].partitions[0].last_fetched_epoch = epoch - 1;
    assert_eq!(hint(&fetch(&mut at_follower, diverged.clone()).await), to_leader);
    assert_eq!(fetch(&mut at_leader, diverged).await.diverging_epoch.end_offset, 0);

    follower.run(follower.calls().call(NodeId(1), Drain { on: true })).unwrap();
    assert_eq!(hint(&fetch(&mut at_follower, request("r1", 0)).await), to_leader);
    eventually("the leader knows of the drain", || nearby().is_empty()).await;
    assert_eq!(values(&fetch(&mut at_leader, request("r1", 0)).await.records), ["a"]);
}

/// Reassigns the first `count` partitions. Returns the error message.
async fn reassign(client: &mut Client, count: i32, nodes: Option<[i32; 3]>) -> Option<String> {
    let partition = ReassignablePartition::default().with_replicas(nodes.map(|nodes| nodes.map(BrokerId).to_vec()));
    let partitions = (0..count).map(|index| partition.clone().with_partition_index(index)).collect();
    let topics = vec![ReassignableTopic::default().with_name(name("t")).with_partitions(partitions)];
    let response = client.call(1, AlterPartitionReassignmentsRequest::default().with_topics(topics)).await;
    response.responses[0].partitions[0].error_message.as_ref().map(ToString::to_string)
}

/// The replicas, the added ones and the removed ones of each moving partition.
async fn moving(client: &mut Client) -> Vec<[Vec<i32>; 3]> {
    let listed = client.call(0, ListPartitionReassignmentsRequest::default().with_topics(None)).await;
    let partitions = listed.topics.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|one| [ids(&one.replicas), ids(&one.adding_replicas), ids(&one.removing_replicas)]).collect()
}

#[scenario]
async fn reassignment_of_all_its_partitions_moves_a_broker_group_while_all_nodes_stay_ready() {
    let nodes = start().await;
    let throttle = |rate| {
        let change = TopologyChange::Configure {
            is_paused: None,
            throttle_bytes_per_second: Some(rate),
            replace_after_ms: None,
        };
        nodes[0].change_topology(change);
    };
    let rests_on = |voters: [u64; 3]| {
        nodes.iter().for_each(|node| assert_eq!(node.unready(), [""; 0], "node {}", node.node_id()));
        nodes.iter().all(|node| {
            node.controller().moves().is_empty()
                && node.replication().route(GROUP).in_sync == voters.map(NodeId)
                && node.replication().group(GROUP).is_some() == voters.contains(&node.node_id().0)
        })
    };
    let (_server, mut client) = TestServer::with_client(nodes[3].clone()).await;
    let rejection = reassign(&mut client, 1, Some([0, 3, 2])).await.unwrap();
    assert!(rejection.contains("broker group 1 move together") && rejection.contains("t-1"), "{rejection}");

    throttle(1);
    assert_eq!(reassign(&mut client, 2, Some([0, 3, 2])).await, None);
    assert_eq!(moving(&mut client).await, vec![[vec![0, 3, 2, 1], vec![3], vec![1]]; 2]);
    eventually("node 3 has an empty replica", || nodes[3].replication().group(GROUP).is_some()).await;
    let route = nodes[3].replication().route(GROUP);
    assert_eq!((route.leader, route.replicas.len(), nodes[3].is_ready()), (Some(NodeId(0)), 3, true));
    assert_eq!(reassign(&mut client, 2, None).await, None);
    eventually("the move is cancelled", || rests_on([0, 1, 2])).await;

    throttle(0);
    assert_eq!(reassign(&mut client, 2, Some([0, 3, 2])).await, None);
    eventually("the move is complete", || rests_on([0, 3, 2])).await;
    assert!(moving(&mut client).await.is_empty());
}

#[scenario]
async fn node_without_a_replica_follows_the_leader_until_it_dies() {
    let [first, second, third, stranger] = start().await;
    let (cluster, route) = (stranger.replication(), || stranger.replication().route(GROUP));
    let old_term = route().term;
    first.change_topology(TopologyChange::Move { group: GROUP, nodes: [2, 1, 0].map(NodeId).to_vec() });
    eventually("node 2 is announced", || {
        drop(stranger.run(stranger.calls().call_leader_once(GROUP, TransferToPreferred(GROUP))));
        route().leader == Some(NodeId(2))
    })
    .await;
    let (term, _) = stranger.run(cluster.leader_last(GROUP)).unwrap();
    assert!(term > old_term && term == route().term);
    let replicas = stranger.run(cluster.group_status(GROUP)).unwrap().replicas;
    let voters = replicas.iter().map(|replica| (replica.node_id, replica.voter && replica.reachable));
    assert_eq!(voters.collect::<Vec<_>>(), [(0, true), (1, true), (2, true)]);

    drop((third, second));
    eventually("the dead leader is not named", || route().leader.is_none()).await;
    assert_eq!((route().term, route().replicas.len(), route().in_sync.len()), (term, 3, 0));
}
