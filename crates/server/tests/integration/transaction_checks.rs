//! Transaction checks on three real nodes. They reach a producer that is connected to a follower, and undelivered
//! checks are not counted.

use std::time::{Duration, Instant};

use crate::common::{Cluster, LIMIT, Layout, Node, wait_for};
use duolog_rocketmq::proto::messaging_service_client::MessagingServiceClient;
use duolog_rocketmq::proto::settings::PubSub;
use duolog_rocketmq::proto::telemetry_command::Command;
use duolog_rocketmq::proto::{
    Code, EndTransactionRequest, Message, MessageType, Publishing, RecoverOrphanedTransactionCommand, Resource,
    SendMessageRequest, Settings, SystemProperties, TelemetryCommand, TransactionResolution,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataValue;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Request, Status, Streaming};

const TOPIC: &str = "transactions";

#[derive(Clone)]
struct Named(&'static str);

impl Interceptor for Named {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        request.metadata_mut().insert("x-mq-client-id", MetadataValue::from_static(self.0));
        Ok(request)
    }
}

type Client = MessagingServiceClient<InterceptedService<Channel, Named>>;

async fn client(node: &Node, id: &'static str) -> Client {
    let address = format!("http://127.0.0.1:{}", node.ports.rocketmq);
    let channel = Channel::from_shared(address).expect("an address").connect().await.expect("a connection");
    MessagingServiceClient::with_interceptor(channel, Named(id))
}

fn topic() -> Resource {
    Resource { resource_namespace: String::new(), name: TOPIC.to_owned() }
}

/// A producer that behaves like a real client: it sends its settings and listens for commands.
struct Producer {
    client: Client,
    _to_node: mpsc::Sender<TelemetryCommand>,
    from_node: Streaming<TelemetryCommand>,
}

impl Producer {
    async fn connect(node: &Node) -> Self {
        let mut client = client(node, "producer@1").await;
        let publishing = Publishing { topics: vec![topic()], ..Publishing::default() };
        let settings = Settings { pub_sub: Some(PubSub::Publishing(publishing)), ..Settings::default() };
        let (to_node, commands) = mpsc::channel(4);
        let command = TelemetryCommand { status: None, command: Some(Command::Settings(settings)) };
        to_node.send(command).await.expect("room for one");
        let from_node = client.telemetry(ReceiverStream::new(commands)).await.expect("a stream").into_inner();
        let mut producer = Self { client, _to_node: to_node, from_node };
        assert!(matches!(producer.next(LIMIT).await, Some(Command::Settings(_))));
        producer
    }

    async fn next(&mut self, limit: Duration) -> Option<Command> {
        let next = tokio::time::timeout(limit, self.from_node.message()).await.ok()?;
        next.expect("the stream holds").expect("it does not end").command
    }

    async fn check_request(&mut self) -> RecoverOrphanedTransactionCommand {
        match self.next(LIMIT).await {
            Some(Command::RecoverOrphanedTransactionCommand(check_request)) => check_request,
            other => panic!("{other:?}"),
        }
    }

    async fn commit(&mut self, transaction_id: String) -> Code {
        let mut request = EndTransactionRequest { topic: Some(topic()), transaction_id, ..Default::default() };
        request.set_resolution(TransactionResolution::Commit);
        self.client.end_transaction(request).await.expect("a response").into_inner().status.expect("a status").code()
    }
}

/// Sends a half message whose first check is due after a second. Retries while leadership moves.
async fn send_half(node: &Node, id: &str) {
    let mut system = SystemProperties {
        message_id: id.to_owned(),
        orphaned_transaction_recovery_duration: Some("1s".parse().expect("a duration")),
        ..SystemProperties::default()
    };
    system.set_message_type(MessageType::Transaction);
    let message = Message {
        topic: Some(topic()),
        system_properties: Some(system),
        body: format!("body of {id}").into(),
        ..Message::default()
    };
    // A separate client, which cannot receive transaction checks.
    let mut client = client(node, "sender@1").await;
    let end = Instant::now() + LIMIT;
    loop {
        let request = SendMessageRequest { messages: vec![message.clone()] };
        let sent = client.send_message(request).await.expect("a response").into_inner().status.expect("a status");
        if sent.code() == Code::Ok {
            return;
        }
        assert!(Instant::now() < end, "{sent:?}");
    }
}

fn transactions(node: &Node) -> duolog_admin_api::Transactions {
    let (status, report) = node.get("/api/v1/transactions").expect("a response");
    assert_eq!(status, 200, "{report}");
    serde_json::from_str(&report).expect("JSON")
}

/// The number of checks of each open half message, as any node reports it.
fn checks(node: &Node) -> Vec<u32> {
    transactions(node).half_messages.iter().filter_map(|row| row.checks).collect()
}

#[test]
fn transaction_check_is_relayed_through_producers_node() {
    let mut cluster = Cluster::start(Layout { nodes: 3, broker_groups: 2, tables: "" });
    let mut kafka = cluster.node(0).client();
    kafka.create_topic(TOPIC, &[("message.type", "TRANSACTION")]);
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");

    runtime.block_on(async {
        send_half(cluster.node(0), "01A").await;
        // No producer is connected when the first two checks are due. Each postpones the next one by 10 s.
        let third_check_ms_min = transactions(cluster.node(0)).now_ms + 15_000;
        wait_for("two checks were due", || {
            transactions(cluster.node(0)).half_messages.iter().any(|row| row.next_check_ms > Some(third_check_ms_min))
        });
        assert_eq!([0, 1, 2].map(|id| checks(cluster.node(id))), [[0]; 3]);
        let leader = kafka.leader(TOPIC).expect("a leader");
        let other = (0..3).find(|id| *id != leader).expect("three nodes");
        let mut producer = Producer::connect(cluster.node(other)).await;
        let check_request = producer.check_request().await;
        assert_eq!(check_request.message.expect("the message").body, "body of 01A");
        wait_for("the check is counted", || checks(cluster.node(leader)) == [1]);
        assert_eq!(producer.commit(check_request.transaction_id).await, Code::Ok);

        // The same when another node leads.
        cluster.node_mut(leader).kill();
        send_half(cluster.node(other), "01B").await;
        let check_request = producer.check_request().await;
        assert_eq!(check_request.message.expect("the message").body, "body of 01B");
        assert_eq!(producer.commit(check_request.transaction_id).await, Code::Ok);
    });
}

#[test]
fn producer_with_several_streams_is_checked_through_the_lowest_node() {
    let cluster = Cluster::start(Layout { nodes: 3, broker_groups: 2, tables: "" });
    let mut kafka = cluster.node(0).client();
    kafka.create_topic(TOPIC, &[("message.type", "TRANSACTION")]);
    wait_for("another node leads", || kafka.leader(TOPIC).is_some_and(|leader| leader != 0));
    tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
        let mut lowest = Producer::connect(cluster.node(0)).await;
        let _others = (Producer::connect(cluster.node(1)).await, Producer::connect(cluster.node(2)).await);
        send_half(cluster.node(1), "01A").await;
        assert_eq!(lowest.check_request().await.message.expect("the message").body, "body of 01A");
    });
}
