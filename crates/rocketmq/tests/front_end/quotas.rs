//! Client quotas of producers and consumers.

use std::time::Duration;

use duolog_broker::api::QuotaApi;
use duolog_rocketmq::proto::{Code, MessageQueue, ReceiveMessageRequest, SendMessageRequest};
use duolog_types::{QuotaEntity, QuotaKind};

use crate::support::{Client, FakeBroker, code, message, receive_all, resource, start};

/// A broker on which each client id may transfer 10 bytes per second, and 100 at once.
async fn limited(kind: QuotaKind, leader: u64) -> FakeBroker {
    let broker = FakeBroker::new().with_topic("t", "NORMAL", &[leader]);
    let entity = QuotaEntity::from_parts([(QuotaEntity::CLIENT_ID, None)]).unwrap();
    broker.alter_client_quotas(entity, vec![(kind, Some(10))], false).await.unwrap();
    broker
}

async fn send(client: &mut Client, id: &str) -> Code {
    let mut large = message("t", id, 0);
    large.body = vec![7_u8; 10_000].into();
    code(&client.send_message(SendMessageRequest { messages: vec![large] }).await.unwrap().into_inner().status)
}

#[tokio::test]
async fn forwarded_send_counts_once_and_a_long_wait_is_rejected() {
    let broker = limited(QuotaKind::Produce, 1).await;
    let nodes = start(&[broker.clone(), broker.node(1)]).await;
    let mut client = nodes[0].client("c@1").await;
    assert_eq!(send(&mut client, "A").await, Code::Ok);
    assert_eq!(send(&mut client, "B").await, Code::TooManyRequests);
    assert_eq!(send(&mut nodes[0].client("c@2").await, "C").await, Code::Ok);
    assert_eq!(broker.state.lock().taken_by.len(), 2);
}

#[tokio::test]
async fn consumer_over_its_quota_gets_an_empty_poll() {
    let nodes = start(&[limited(QuotaKind::Consume, 0).await]).await;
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
