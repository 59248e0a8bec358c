//! Client quotas of producers and consumers.

use std::time::Duration;

use duolog_rocketmq::proto::{Code, MessageQueue, ReceiveMessageRequest, SendMessageRequest};
use duolog_simulator::scenario;
use duolog_types::{QuotaEntity, QuotaKind};

use crate::support::{Client, Node, code, create_topic, message, receive_all, resource, start};

/// A cluster in which each client id may transfer 10 bytes per second and node, and 100 at once.
async fn limited<const N: usize>(kind: QuotaKind) -> [Node; N] {
    let nodes = start::<N>().await;
    let (broker, entity) = (&nodes[0].broker, QuotaEntity::from_parts([(QuotaEntity::CLIENT_ID, None)]).unwrap());
    broker.run(broker.controller().alter_client_quotas(entity, vec![(kind, Some(10))], false)).unwrap();
    create_topic(&nodes, "t", "NORMAL", &[0]);
    nodes
}

async fn send(client: &mut Client, id: &str) -> Code {
    let mut large = message("t", id, 0);
    large.body = vec![7_u8; 10_000].into();
    code(&client.send_message(SendMessageRequest { messages: vec![large] }).await.unwrap().into_inner().status)
}

#[scenario]
async fn forwarded_send_counts_once_and_a_long_wait_is_rejected() {
    let [leader, follower] = limited::<2>(QuotaKind::Produce).await;
    let mut client = follower.client("c@1").await;
    assert_eq!(send(&mut client, "A").await, Code::Ok);
    assert_eq!(send(&mut client, "B").await, Code::TooManyRequests);
    assert_eq!(send(&mut follower.client("c@2").await, "C").await, Code::Ok);
    assert_eq!(leader.broker.log_end("t", 0), 2);
    assert_eq!(send(&mut leader.client("c@1").await, "D").await, Code::Ok, "the leader has counted nothing");
}

#[scenario]
async fn client_cannot_escape_its_quota_by_marking_a_request_as_forwarded() {
    let [node] = limited::<1>(QuotaKind::Produce).await;
    let mut client = node.client("c@1").await;
    assert_eq!(send(&mut client, "A").await, Code::Ok);
    let mut forged = tonic::Request::new(SendMessageRequest { messages: vec![message("t", "B", 0)] });
    forged.metadata_mut().insert("x-duolog-forwarded", "1".parse().unwrap());
    assert_eq!(code(&client.send_message(forged).await.unwrap().into_inner().status), Code::TooManyRequests);
}

#[scenario]
async fn consumer_over_its_quota_gets_an_empty_poll() {
    let nodes = limited::<1>(QuotaKind::Consume).await;
    let mut client = nodes[0].client("c@1").await;
    let request = ReceiveMessageRequest {
        group: resource("g"),
        message_queue: Some(MessageQueue { topic: resource("t"), ..MessageQueue::default() }),
        batch_size: 1,
        auto_renew: true,
        ..ReceiveMessageRequest::default()
    };
    assert_eq!(send(&mut client, "A").await, Code::Ok);
    assert_eq!(receive_all(&mut client, request.clone()).await.1.len(), 1);
    assert_eq!(send(&mut client, "B").await, Code::Ok);
    let mut throttled = tonic::Request::new(request.clone());
    throttled.set_timeout(Duration::from_secs(3));
    let mut items = client.receive_message(throttled).await.unwrap().into_inner();
    let first = format!("{:?}", items.message().await.unwrap());
    assert!(first.contains("no message arrived in time"), "{first}");
    assert_eq!(receive_all(&mut nodes[0].client("c@2").await, request).await.1.len(), 1);
}
