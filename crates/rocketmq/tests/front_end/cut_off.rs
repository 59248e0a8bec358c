//! A node that is cut off from the other nodes sends its clients away.

use std::time::{Duration, Instant};

use duolog_rocketmq::proto::*;
use duolog_rocketmq::testing::{Frame, SUCCESS};
use duolog_simulator::{assert_elapsed, scenario};
use tokio::time::sleep;

use crate::forwarding::{receive, receive_request, send};
use crate::support::{
    Classic, Node, code, config, create_topic, message, receive_all, resource, start, start_isolated,
};

fn cut_off(nodes: &[Node; 3], id: usize) {
    (0..3).filter(|other| *other != id).for_each(|other| nodes[id].broker.set_cut(&nodes[other].broker, true));
}

#[scenario]
async fn leader_ends_a_held_poll_and_a_pending_acknowledgement() {
    let nodes = start::<3>().await;
    create_topic(&nodes, "t", "NORMAL", &[0]);
    let mut client = nodes[0].client("c@1").await;
    let mut other = nodes[0].client("c@2").await;
    assert_eq!(send(&mut client, vec![message("t", "01A", 0)]).await, [Code::Ok]);
    let received = receive(&mut client, "t", -1, "node-0").await.1.remove(0);
    let receipt_handle = received.system_properties.unwrap().receipt_handle.unwrap();
    let entries = vec![AckMessageEntry { receipt_handle, ..AckMessageEntry::default() }];
    cut_off(&nodes, 0);
    let cut_at = Instant::now();
    let (acknowledged, (polled, _)) = tokio::join!(
        client.ack_message(AckMessageRequest { group: resource("g"), topic: resource("t"), entries }),
        receive_all(&mut other, receive_request("t", -1, "node-0", 30_000)),
    );
    assert_eq!([code(&acknowledged.unwrap().into_inner().status), polled.code()], [Code::HaNotAvailable; 2]);
    assert!(cut_at.elapsed() < Duration::from_secs(4), "{:?}", cut_at.elapsed());
}

#[scenario]
async fn leader_and_follower_reject_at_once_name_other_nodes_and_disconnect() {
    for (id, others) in [(0, ["node-1", "node-2"]), (1, ["node-0", "node-2"])] {
        let nodes = start::<3>().await;
        create_topic(&nodes, "t", "NORMAL", &[0]);
        let mut client = nodes[id].client("c@1").await;
        cut_off(&nodes, id);
        sleep(Duration::from_secs(4)).await;

        let sent_at = Instant::now();
        assert_eq!(send(&mut client, vec![message("t", "01A", 0)]).await, [Code::HaNotAvailable]);
        assert_elapsed(sent_at, Duration::ZERO);
        let sent_at = Instant::now();
        assert_eq!(receive(&mut client, "t", -1, "node-0").await.0, Code::HaNotAvailable);
        assert_elapsed(sent_at, Duration::ZERO);
        let heartbeat = HeartbeatRequest { client_type: ClientType::Producer.into(), group: None };
        assert_eq!(code(&client.heartbeat(heartbeat).await.unwrap().into_inner().status), Code::HaNotAvailable);

        let name = |queue: MessageQueue| queue.broker.unwrap().name;
        let route = client.query_route(QueryRouteRequest { topic: resource("t"), endpoints: None }).await.unwrap();
        let routed: Vec<_> = route.into_inner().message_queues.into_iter().map(name).collect();
        assert!(routed[0] == others[0] && routed.iter().all(|node| others.contains(&node.as_str())), "{routed:?}");
        let request = QueryAssignmentRequest { topic: resource("t"), group: resource("g"), endpoints: None };
        let assignments = client.query_assignment(request).await.unwrap().into_inner().assignments;
        assert_eq!(Vec::from_iter(assignments.into_iter().filter_map(|one| one.message_queue).map(name)), others);

        assert_eq!(nodes[id].metrics.connections(), 1);
        sleep(Duration::from_secs(2)).await;
        assert_eq!(nodes[id].metrics.connections(), 0);
        nodes.iter().for_each(|other| nodes[id].broker.set_cut(&other.broker, false));
    }
}

#[scenario]
async fn node_outside_a_cluster_sends_no_empty_listing() {
    const GET_BROKER_CLUSTER_INFO: i32 = 106;
    const GET_ALL_TOPIC_LIST_FROM_NAMESERVER: i32 = 206;
    const GET_SYSTEM_TOPIC_LIST_FROM_NS: i32 = 304;
    let nodes = [start_isolated(config()).await];
    let mut client = Classic::start(&nodes).await;
    for request_code in [GET_BROKER_CLUSTER_INFO, GET_ALL_TOPIC_LIST_FROM_NAMESERVER, GET_SYSTEM_TOPIC_LIST_FROM_NS] {
        client.write(&[Frame::new(request_code, &[])]).await;
        assert_ne!(client.read().await.code, SUCCESS, "request code {request_code}");
    }
}

/// A client keeps a route for 30 s.
#[scenario]
async fn route_names_two_nodes_at_any_time_of_a_cut() {
    let nodes = start::<3>().await;
    create_topic(&nodes, "t", "NORMAL", &[0]);
    let mut client = nodes[0].client("c@1").await;
    cut_off(&nodes, 0);
    for step in 0..20 {
        let route = client.query_route(QueryRouteRequest { topic: resource("t"), endpoints: None }).await.unwrap();
        let queues = route.into_inner().message_queues;
        assert!(matches!(&queues[..], [first, second] if first.broker != second.broker), "{step}: {queues:?}");
        sleep(Duration::from_millis(200)).await;
    }
}
