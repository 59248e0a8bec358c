//! Messages that only the bucket holds.

use std::time::Duration;

use duolog_frontend::config::ListenerConfig;
use duolog_rocketmq::proto::*;
use duolog_simulator::scenario;
use duolog_test_broker::tier;

use crate::support::{Client, Node, WAIT_MS, code, config, message, millis, receive_all, resource, start_on};

fn queue() -> Option<MessageQueue> {
    Some(MessageQueue { topic: resource("t"), ..MessageQueue::default() })
}

async fn pull(client: &mut Client) -> Vec<Message> {
    let request = PullMessageRequest {
        group: resource("puller"),
        message_queue: queue(),
        batch_size: 16,
        long_polling_timeout: millis(WAIT_MS),
        ..PullMessageRequest::default()
    };
    let (mut items, mut messages) = (client.pull_message(request).await.unwrap().into_inner(), Vec::new());
    while let Some(item) = items.message().await.unwrap() {
        if let Some(pull_message_response::Content::Message(message)) = item.content {
            messages.push(message);
        }
    }
    messages
}

#[scenario]
async fn tiered_messages_equal_the_local_ones() {
    let [node]: [Node; 1] = start_on(config(), &[ListenerConfig::default()], &|settings, _| {
        settings.retention_check_interval = Duration::from_millis(20)
    })
    .await;
    node.broker.create_topic("t", 1, &[("message.type", "NORMAL"), ("retention.ms", "-1")]);
    let mut client = node.client("c@1").await;
    for id in ["a", "b"] {
        let sent = client.send_message(SendMessageRequest { messages: vec![message("t", id, 0)] }).await.unwrap();
        assert_eq!(code(&sent.into_inner().status), Code::Ok);
    }
    let local = pull(&mut client).await;
    node.broker.run(tier(&node.broker, "t", 0, 2));
    let request = ReceiveMessageRequest {
        group: resource("g"),
        message_queue: queue(),
        batch_size: 16,
        auto_renew: true,
        long_polling_timeout: millis(WAIT_MS),
        ..ReceiveMessageRequest::default()
    };
    let (_, received) = receive_all(&mut client, request).await;
    assert_eq!(Vec::from_iter(received.into_iter().map(|message| message.body)), ["body of a", "body of b"]);
    assert_eq!((local.len(), pull(&mut client).await), (2, local));
}
