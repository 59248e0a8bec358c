//! Lite topics on two nodes.

use duolog_rocketmq::proto::telemetry_command::Command;
use duolog_rocketmq::proto::*;
use duolog_simulator::scenario;
use duolog_types::partition_of_key;

use crate::support::{
    Client, code, configure_group, create_topic, message, millis, receive_all, resource, start_two_leaders, step_down,
};
use crate::telemetry::{Stream, consumer};

async fn sync(client: &mut Client, group: &str, action: LiteSubscriptionAction, name: &str) -> Code {
    let request = SyncLiteSubscriptionRequest {
        action: action.into(),
        topic: resource("t"),
        group: resource(group),
        lite_topic_set: vec![name.to_owned()],
        ..SyncLiteSubscriptionRequest::default()
    };
    code(&client.sync_lite_subscription(request).await.unwrap().into_inner().status)
}

async fn send(client: &mut Client, name: &str) {
    let mut message = message("t", "01A", 0);
    message.system_properties.as_mut().unwrap().lite_topic = Some(name.to_owned());
    let response = client.send_message(SendMessageRequest { messages: vec![message] }).await.unwrap();
    assert_eq!(code(&response.into_inner().status), Code::Ok);
}

/// The lite topic, the partition and the offset of each message. The request names partition 1.
async fn receive(client: &mut Client) -> Vec<(String, i32, i64)> {
    let request = ReceiveMessageRequest {
        group: resource("g"),
        message_queue: Some(MessageQueue { topic: resource("t"), id: 1, ..MessageQueue::default() }),
        batch_size: 16,
        auto_renew: true,
        long_polling_timeout: millis(20_000),
        ..ReceiveMessageRequest::default()
    };
    let received = receive_all(client, request).await.1.into_iter().filter_map(|message| message.system_properties);
    received.map(|system| (system.lite_topic().to_owned(), system.queue_id, system.queue_offset())).collect()
}

#[scenario]
async fn subscription_at_one_node_holds_at_every_leader() {
    use LiteSubscriptionAction::{PartialAdd, PartialRemove};
    let nodes = start_two_leaders().await;
    configure_group(&nodes[0].broker, &[("lite.bind.topic", "t"), ("lite.sub.model", "Exclusive")]);
    create_topic(&nodes, "t", "LITE", &[0, 1]);
    let mut names = (0..100).map(|n| format!("s{n}")).filter(|name| partition_of_key(name.as_bytes(), 2) == 1);
    let [taken, dropped, later] = [(); 3].map(|()| names.next().unwrap());
    let (mut older, mut newer) = (nodes[0].client("older").await, nodes[1].client("newer").await);
    assert_eq!(sync(&mut older, "unbound", PartialAdd, "a").await, Code::IllegalTopic);
    assert_eq!(sync(&mut older, "g", PartialAdd, "a.b").await, Code::IllegalLiteTopic);

    let lite = |topic: &str| Settings { client_type: Some(ClientType::LitePushConsumer.into()), ..consumer(&[topic]) };
    for unsuited in [consumer(&["t"]), lite("other")] {
        let response = Stream::open(&mut newer).await.exchange(unsuited).await;
        assert_eq!(code(&response.status), Code::IllegalConsumerGroup);
    }
    let mut stream = Stream::open(&mut older).await;
    assert_eq!(code(&stream.exchange(lite("t")).await.status), Code::Ok);
    assert_eq!(sync(&mut older, "g", PartialAdd, &taken).await, Code::Ok);
    for (action, name) in
        [(PartialAdd, &taken), (PartialAdd, &later), (PartialAdd, &dropped), (PartialRemove, &dropped)]
    {
        assert_eq!(sync(&mut newer, "g", action, name).await, Code::Ok);
    }
    let notice = Command::NotifyUnsubscribeLiteCommand(NotifyUnsubscribeLiteCommand { lite_topic: taken.clone() });
    assert_eq!(stream.next().await.unwrap().command, Some(notice));

    send(&mut older, &dropped).await;
    send(&mut older, &taken).await;
    assert_eq!(receive(&mut newer).await, [(taken, 1, 0)]);
    step_down(&nodes[1].broker);
    send(&mut older, &later).await;
    assert_eq!(receive(&mut newer).await, [(later, 1, 0)]);
}
