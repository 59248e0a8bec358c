//! The telemetry stream: settings exchange and transaction checks.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use duolog_broker::api::messages::{DeferredHandle, TransactionCheck};
use duolog_broker::api::properties::PRODUCER_GROUP_HEADER;
use duolog_broker::clients::{self, DirectMessage, Role, Selection};
use duolog_frontend::config::ListenerConfig;
use duolog_record::{Record, RecordHeader};
use duolog_rocketmq::proto::settings::PubSub;
use duolog_rocketmq::proto::telemetry_command::Command;
use duolog_rocketmq::proto::*;
use duolog_rocketmq::{Producers, check_transactions};
use duolog_simulator::scenario;
use duolog_test_broker::{TIMEOUT, TestNode, batch, eventually};
use duolog_types::{LogIndex, NodeId, Offset, TimestampMs, TopicId, TopicPartition};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use crate::support::{Client, checks, config, configure_group, create_topic, orphan, start, start_on};

pub struct Stream {
    pub to_node: mpsc::Sender<TelemetryCommand>,
    pub from_node: Streaming<TelemetryCommand>,
}

impl Stream {
    pub async fn open(client: &mut Client) -> Self {
        let (to_node, commands) = mpsc::channel(4);
        let from_node = client.telemetry(ReceiverStream::new(commands)).await.unwrap().into_inner();
        Self { to_node, from_node }
    }

    pub async fn next(&mut self) -> Option<TelemetryCommand> {
        tokio::time::timeout(TIMEOUT, self.from_node.message()).await.expect("in time").unwrap()
    }

    pub async fn next_check(&mut self) -> RecoverOrphanedTransactionCommand {
        match self.next().await.expect("a command").command {
            Some(Command::RecoverOrphanedTransactionCommand(check)) => check,
            other => panic!("expected a transaction check: {other:?}"),
        }
    }

    pub async fn exchange(&mut self, settings: Settings) -> TelemetryCommand {
        let command = TelemetryCommand { status: None, command: Some(Command::Settings(settings)) };
        self.to_node.send(command).await.unwrap();
        self.next().await.expect("a response")
    }
}

fn topic(name: &str) -> Resource {
    Resource { resource_namespace: String::new(), name: name.to_owned() }
}

pub fn producer(topics: &[&str]) -> Settings {
    let topics = topics.iter().map(|name| topic(name)).collect();
    let publishing = Publishing { topics, ..Publishing::default() };
    let mut settings = Settings { pub_sub: Some(PubSub::Publishing(publishing)), ..Settings::default() };
    settings.set_client_type(ClientType::Producer);
    settings
}

pub fn consumer(topics: &[&str]) -> Settings {
    let entry = |name: &&str| SubscriptionEntry { topic: Some(topic(name)), expression: None };
    let subscriptions = topics.iter().map(entry).collect();
    let subscription = Subscription { group: Some(topic("g")), subscriptions, ..Subscription::default() };
    let mut settings = Settings { pub_sub: Some(PubSub::Subscription(subscription)), ..Settings::default() };
    settings.set_client_type(ClientType::PushConsumer);
    settings
}

fn settings(command: TelemetryCommand) -> Settings {
    assert_eq!(command.status.unwrap().code(), Code::Ok);
    let Some(Command::Settings(settings)) = command.command else { panic!("settings") };
    settings
}

#[scenario]
async fn settings_are_served_for_each_kind_of_client() {
    let [node] = start::<1>().await;
    node.broker.create_topic("n", 1, &[]);
    node.broker.create_topic("f", 1, &[("message.type", "FIFO")]);
    let mut client = node.client("c@1").await;
    let mut stream = Stream::open(&mut client).await;
    let client_settings = settings(stream.exchange(producer(&["n"])).await);
    assert_eq!(client_settings.backoff_policy.unwrap().max_attempts, 3);
    for (topics, is_fifo) in [(&["f"][..], true), (&["n", "f"], true), (&["n"], false), (&["none"], false)] {
        let client_settings = settings(stream.exchange(consumer(topics)).await);
        let Some(PubSub::Subscription(subscription)) = client_settings.pub_sub else { panic!("a subscription") };
        assert_eq!(subscription.fifo, Some(is_fifo), "{topics:?}");
        assert_eq!(client_settings.backoff_policy.unwrap().max_attempts, 17);
    }
    let rejected = stream.exchange(Settings::default()).await;
    assert_eq!(rejected.status.unwrap().code(), Code::BadRequest);
    assert_eq!(stream.next().await, None, "a rejection ends the stream");
    let mut stream = Stream::open(&mut client).await;
    assert_eq!(settings(stream.exchange(producer(&["n"])).await).client_type(), ClientType::Producer);
    node.stop().await;
    assert!(!matches!(stream.from_node.message().await, Ok(Some(_))), "the stream ends with the node");
}

#[scenario]
async fn client_of_another_node_is_listed_and_gets_a_direct_delivery() {
    let nodes = start::<2>().await;
    create_topic(&nodes, "t", "NORMAL", &[0]);
    nodes[0].broker.produce("t", 0, batch("body"));
    let (mut listener, mut sender) = (nodes[1].client("c").await, nodes[1].client("p").await);
    let (mut listener, mut sender) = (Stream::open(&mut listener).await, Stream::open(&mut sender).await);
    let agent = Ua { language: Language::Golang.into(), version: "5.1.2".to_owned(), ..Ua::default() };
    settings(listener.exchange(Settings { user_agent: Some(agent), ..consumer(&["t"]) }).await);
    settings(sender.exchange(producer(&["t"])).await);

    let broker = &nodes[0].broker.broker;
    let [producer] = &clients::list(broker.operations(), Selection::Producers).await.0[..] else {
        panic!("one producer")
    };
    assert_eq!((producer.client_id.as_str(), producer.topics.contains_key("t")), ("p", true));
    let [member] = &clients::list(broker.operations(), Selection::Consumers(None)).await.0[..] else {
        panic!("one consumer")
    };
    assert_eq!((member.group.as_deref(), member.role), (Some("g"), Role::PushConsumer));
    assert_eq!([&member.language, &member.version, &member.topics["t"].text], ["GO", "5.1.2", "*"]);

    let partition = TopicPartition { topic: nodes[0].broker.topic_id("t"), partition: 0 };
    let store_host = "127.0.0.1:1".parse().unwrap();
    let message = DirectMessage { partition, offset: Offset(0), topic: "origin".to_owned(), store_host };
    for code in [Code::FailedToConsumeMessage, Code::Ok] {
        let respond = async {
            let Some(Command::VerifyMessageCommand(verify)) = listener.next().await.unwrap().command else {
                panic!("a message to verify")
            };
            let received = verify.message.unwrap();
            assert_eq!((received.topic, received.body), (Some(topic("origin")), Bytes::from("body")));
            let status = Some(Status { code: code.into(), message: String::new() });
            let command = Some(Command::VerifyMessageResult(VerifyMessageResult { nonce: verify.nonce }));
            listener.to_node.send(TelemetryCommand { status, command }).await.unwrap();
        };
        let (result, ()) =
            tokio::join!(clients::deliver(broker.operations(), member.clone(), message.clone()), respond);
        assert_eq!(result.unwrap().is_success(), code == Code::Ok);
    }
}

#[scenario]
async fn client_without_id_is_rejected() {
    let [node] = start::<1>().await;
    let mut client = node.client("").await;
    let mut stream = Stream::open(&mut client).await;
    assert_eq!(stream.next().await.unwrap().status.unwrap().code(), Code::ClientIdRequired);
    assert_eq!(stream.next().await, None);
}

/// The check of a half message that no broker stores.
pub fn due_check(topic: &str, index: u64, checks: u32) -> TransactionCheck {
    let partition = TopicPartition { topic: TopicId([1; 16]), partition: 0 };
    let record = Record {
        offset: Offset(-1),
        timestamp: TimestampMs(1),
        arrival: Record::NO_ARRIVAL,
        key: None,
        value: Some(Bytes::from_static(b"half")),
        headers: Vec::new(),
    };
    let handle = DeferredHandle { partition, index: LogIndex(index), slot: 0, term: duolog_types::Term(1) };
    TransactionCheck { handle, topic: topic.to_owned(), record, checks }
}

/// The leader is node 0; the producer is connected to it or to another node.
#[scenario]
async fn transaction_check_reaches_producer_on_any_node() {
    let nodes = start::<2>().await;
    let leader = &nodes[0].broker;
    for (node, name) in nodes.iter().zip(["local", "remote"]) {
        create_topic(&nodes, name, "TRANSACTION", &[0]);
        let mut client = node.client("p@1").await;
        let mut stream = Stream::open(&mut client).await;
        settings(stream.exchange(producer(&[name])).await);
        let handle = orphan(leader, name, &[]);
        let check = stream.next_check().await;
        let message = check.message.unwrap();
        assert_eq!(message.user_properties["TRANSACTION_CHECK_TIMES"], "1", "as in RocketMQ 5.5.0");
        assert_eq!((message.body.as_ref(), message.topic), (&b"half"[..], Some(topic(name))));
        eventually("the leader records the check", || checks(leader, handle) == Some(1)).await;
        let mut request = EndTransactionRequest { transaction_id: check.transaction_id, ..Default::default() };
        request.set_resolution(TransactionResolution::Commit);
        request.set_source(TransactionSource::SourceServerCheck);
        let ended = client.end_transaction(request).await.unwrap().into_inner();
        assert_eq!((ended.status.unwrap().code(), leader.log_end(name, 0)), (Code::Ok, 1));
    }
    for node in nodes {
        node.stop().await;
    }
}

/// The first producer may not respond while the second knows the outcome. They connect to the leader (node 0) or to
/// other nodes.
#[scenario]
async fn transaction_checks_reach_every_producer() {
    let nodes = start::<3>().await;
    for (name, connected_to) in [("local", [0_usize, 0]), ("remote", [1, 2])] {
        let mut producers = Vec::new();
        for (id, node) in ["p@1", "p@2"].into_iter().zip(connected_to) {
            let mut client = nodes[node].client(id).await;
            let mut stream = Stream::open(&mut client).await;
            settings(stream.exchange(producer(&[name])).await);
            producers.push((client, stream));
        }
        // A broker would take a minute for three checks. They are repeated because a relay may time out.
        let due: Vec<_> = (0..3).flat_map(|count| [3, 4].map(|index| due_check(name, index, count))).collect();
        let sending = async {
            for _ in 0..5 {
                nodes[0].producers.send_checks(due.clone()).await;
                tokio::time::sleep(Duration::from_secs(5)).await;
            }
        };
        let receiving = async {
            for (_, stream) in &mut producers {
                let mut requested = BTreeSet::new();
                while requested.len() < 2 {
                    requested.insert(stream.next_check().await.transaction_id);
                }
            }
        };
        tokio::select! {
            () = sending => panic!("a {name} producer did not get checks of both messages"),
            () = receiving => {}
        }
    }
    for node in nodes {
        node.stop().await;
    }
}

#[scenario]
async fn check_goes_to_the_next_producer_if_a_stream_is_full() {
    let [node] = start::<1>().await;
    let (mut first, mut second) = (node.client("p@1").await, node.client("p@2").await);
    let (mut unread, mut read) = (Stream::open(&mut first).await, Stream::open(&mut second).await);
    for stream in [&mut unread, &mut read] {
        settings(stream.exchange(producer(&["tx"])).await);
    }
    // It is always the first producer's turn. The checks exceed its queue and its HTTP/2 window.
    let mut check = due_check("tx", 0, 0);
    check.record.value = Some(vec![0; 64 << 10].into());
    node.producers.send_checks(vec![check; 200]).await;
    read.next_check().await;
    drop((unread, read));
    node.stop().await;
}

#[scenario]
async fn undelivered_check_is_not_counted() {
    let nodes = start::<2>().await;
    create_topic(&nodes, "tx", "TRANSACTION", &[0]);
    create_topic(&nodes, "other", "TRANSACTION", &[0]);
    let mut without_group = consumer(&["tx"]);
    let Some(PubSub::Subscription(subscription)) = &mut without_group.pub_sub else { panic!("a subscription") };
    subscription.group = None;
    let mut open = Vec::new();
    for node in &nodes {
        for (id, client_settings) in
            [("p@1", producer(&["other"])), ("c@1", consumer(&["tx"])), ("s@1", without_group.clone())]
        {
            let mut client = node.client(id).await;
            let mut stream = Stream::open(&mut client).await;
            settings(stream.exchange(client_settings).await);
            open.push((client, stream));
        }
    }
    let leader = &nodes[0].broker;
    let (undelivered, later) = (orphan(leader, "tx", &[]), orphan(leader, "other", &[]));
    eventually("the later check is recorded", || checks(leader, later) == Some(1)).await;
    assert_eq!(checks(leader, undelivered), Some(0));
    for node in nodes {
        node.stop().await;
    }
}

/// Producers that receive every check.
#[derive(Default)]
struct Recorder(Mutex<Vec<DeferredHandle>>);

impl Producers for Recorder {
    fn send_checks(&self, checks: Vec<TransactionCheck>) -> BoxFuture<'_, Vec<(DeferredHandle, u32)>> {
        self.0.lock().extend(checks.iter().map(|check| check.handle));
        let sent: Vec<_> = checks.iter().map(|check| (check.handle, check.checks)).collect();
        Box::pin(std::future::ready(sent))
    }
}

#[scenario]
async fn check_goes_only_to_the_protocol_of_its_producer() {
    for has_remoting in [true, false] {
        let node = TestNode::start().with_topic("tx", 1);
        let classic = orphan(&node, "tx", &[RecordHeader::text(PRODUCER_GROUP_HEADER, "group")]);
        let other = orphan(&node, "tx", &[]);
        let (grpc, remoting) = (Arc::new(Recorder::default()), Arc::new(Recorder::default()));
        let erase = |recorder: &Arc<Recorder>| -> Arc<dyn Producers> { recorder.clone() };
        let checker =
            check_transactions(node.broker.clone(), Some(erase(&grpc)), has_remoting.then(|| erase(&remoting)));
        let expected = if has_remoting { vec![classic] } else { Vec::new() };
        let counts = || [other, classic].map(|handle| checks(&node, handle));
        tokio::select! {
            () = checker => unreachable!("the checker never returns"),
            () = eventually("the checks are recorded", || counts() == [Some(1), Some(u32::from(has_remoting))]) => {}
        }
        assert_eq!(*grpc.0.lock(), [other]);
        assert_eq!(*remoting.0.lock(), expected);
    }
}

#[scenario]
async fn queues_stay_in_the_machine_room_of_their_node() {
    let nodes = start_on::<2>(config(), &[ListenerConfig::default()], &|_, options| {
        options.broker_groups = 3;
        options.nodes[0].host = "localhost".to_owned();
        options.nodes[1].host = "127.0.0.2".to_owned();
        if options.node_id == NodeId(1) {
            options.grpc_listen.set_ip(std::net::Ipv4Addr::new(127, 0, 0, 2).into());
        }
    })
    .await;
    create_topic(&nodes, "n", "NORMAL", &[0, 0, 1]);
    let [node, _other] = nodes;
    // Node 1 is in no room. Without its host name, node 0 would be in none either, and all queues would be averaged.
    let rooms = ("assignment.rooms", "near=127.0.0.1/32,localhost; far=10.0.0.0/8");
    configure_group(&node.broker, &[("assignment.strategy", "machine-room"), rooms]);
    let mut streams = Vec::new();
    let mut queues = Vec::new();
    for id in ["c@1", "c@2"] {
        let mut client = node.client(id).await;
        let mut stream = Stream::open(&mut client).await;
        settings(stream.exchange(consumer(&["n"])).await);
        streams.push((client, stream));
    }
    for (client, _) in &mut streams {
        let request = QueryAssignmentRequest { topic: Some(topic("n")), group: Some(topic("g")), endpoints: None };
        let response = client.query_assignment(request).await.unwrap().into_inner();
        let ids = response.assignments.into_iter().map(|assignment| assignment.message_queue.unwrap().id);
        queues.push(ids.collect::<Vec<_>>());
    }
    // Both are in node 0's room and share its queues. They also share node 1's, which has no nearby consumer. Averaging
    // gives the first 0 and 1.
    assert_eq!(queues, [vec![0, 2], vec![1]]);
    node.stop().await;
}
