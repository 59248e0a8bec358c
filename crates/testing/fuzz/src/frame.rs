//! Fuzz target for Kafka protocol frames, against a live server with a real broker.
//!
//! An input is the bytes that one client writes before it closes its side of the connection. The frame reader,
//! decoders, handlers and encoders must not panic. The server survives a decoder panic, but the request schemas should
//! prevent it. The server must stop cleanly, and is periodically checked to still serve other clients.
//!
//! All inputs share the brokers, because a start takes longer than a hundred inputs. State that an input
//! leaves behind can therefore be part of a later failure.

use std::cell::Cell;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use duolog_broker::api::{NewTopic, TopicRef};
use duolog_frontend::config::ListenerConfig;
use duolog_frontend::listener::Port;
use duolog_kafka::{KafkaConfig, KafkaMetrics, KafkaServer};
use duolog_net::ServerSocket;
use duolog_test_broker::{TIMEOUT, TestNode};
use duolog_types::AclResourceType::{Cluster, Group, Topic, TransactionalId};
use duolog_types::{Acl, AclFilter, AclOperation};
use kafka_protocol::messages::ApiVersionsRequest;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Runtime};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use tokio::task::yield_now;
use tokio::time::timeout;

use crate::frame_seeds::TOPIC_ID;
pub use crate::frame_seeds::seeds;
use duolog_kafka_wire::frame;

/// Yields before the client closes its side, so that the server also writes responses. Deliberately generous.
const TURNS: u32 = 16;
/// A long poll may delay the responses; the client does not wait for it.
const RESPONSES_WAIT: Duration = Duration::from_millis(20);
const RESPONSES_BYTES_MAX: u64 = 4 << 20;
/// A server that takes longer is considered hung.
const LIMIT: Duration = Duration::from_secs(10);
/// A second client sends a request once per this many inputs. It is odd, so that both nodes get one.
const BYSTANDER_EVERY: usize = 63;
/// A closed connection holds its port pair for a while. Several listeners prevent port exhaustion.
const LISTENERS: usize = 8;

thread_local! {
    static SITE: Site = Site {
        runtime: runtime(),
        node: TestNode::start(),
        listeners: std::array::from_fn(|_| listen()),
        inputs: Cell::new(0),
    };
    /// A leader and its follower. They enforce ACLs, because the ACL APIs need that.
    static CLUSTER: [TestNode; 2] = TestNode::cluster(&|settings, _| settings.authorization_enabled = true);
}

/// State shared by all inputs.
struct Site {
    runtime: Runtime,
    node: TestNode,
    listeners: [TcpListener; LISTENERS],
    inputs: Cell<usize>,
}

fn runtime() -> Runtime {
    let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime of one thread can be built");
    let inside = runtime.enter();
    // libFuzzer's `main` leaves SIGPIPE fatal. Install a permanent handler so that a write to a closed client is an
    // error.
    drop(signal(SignalKind::pipe()).expect("the signal can be handled"));
    drop(inside);
    runtime
}

fn listen() -> TcpListener {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    listener.set_nonblocking(true).expect("a socket can be non-blocking");
    listener
}

/// Sends an input to a new server on a single node, and then to one on a follower.
///
/// # Panics
/// If the server panics or hangs.
pub fn run(input: &[u8]) {
    run_on(input, false);
    run_on_follower(input);
}

/// Sends an input to a node that is neither a leader nor a coordinator. Returns the server's metrics.
pub fn run_on_follower(input: &[u8]) -> Arc<KafkaMetrics> {
    SITE.with(|site| CLUSTER.with(|[_, follower]| serve(site, follower, input, false)))
}

/// Sends an input to the single node, on a listener that may require SASL.
pub(crate) fn run_on(input: &[u8], requires_credentials: bool) {
    SITE.with(|site| serve(site, &site.node, input, requires_credentials));
}

fn serve(site: &Site, node: &TestNode, input: &[u8], requires_credentials: bool) -> Arc<KafkaMetrics> {
    let number = site.inputs.replace(site.inputs.get() + 1);
    let listener = site.listeners[number % LISTENERS].try_clone().expect("a file descriptor is free");
    let has_bystander = number.is_multiple_of(BYSTANDER_EVERY);
    reset_topics(node);
    let input = &with_topic_id(node, input);
    if node.authorizer().enforces_acls() {
        reset_acls(node);
    }
    let exchange = async { timeout(LIMIT, exchange(node, listener, requires_credentials, input, has_bystander)).await };
    let metrics = site.runtime.block_on(exchange).expect("the server responds and stops");
    assert_eq!(*node.fatal().borrow(), None, "the broker failed");
    metrics
}

fn with_topic_id(node: &TestNode, input: &[u8]) -> Vec<u8> {
    let mut replaced = input.to_vec();
    if let Ok(topic) = node.metadata().topic_head(&TopicRef::Name("topic".to_owned())) {
        for (position, _) in input.windows(TOPIC_ID.len()).enumerate().filter(|(_, bytes)| **bytes == TOPIC_ID) {
            replaced[position..][..TOPIC_ID.len()].copy_from_slice(&topic.id.0);
        }
    }
    replaced
}

/// Leaves only the topic that the seeds name.
fn reset_topics(node: &TestNode) {
    let names = node.metadata().topic_names();
    if names != ["topic"] {
        node.run(node.controller().delete_topics(names.into_iter().map(TopicRef::Name).collect(), TIMEOUT));
        // A request of an earlier input may still create it first.
        let topic = NewTopic { name: "topic".to_owned(), partitions: Some(2), ..NewTopic::default() };
        node.run(node.controller().create_topics(vec![topic], TIMEOUT, false));
    }
}

/// Leaves only the ACLs that allow everything.
fn reset_acls(node: &TestNode) {
    let resources = [(Cluster, Acl::CLUSTER_NAME), (Group, "*"), (Topic, "*"), (TransactionalId, "*")];
    if node.run(node.authorizer().acls(&AclFilter::default())).len() != resources.len() {
        node.run(node.controller().delete_acls(vec![AclFilter::default()]));
        for (resource_type, name) in resources {
            node.grant("*", resource_type, name, AclOperation::All);
        }
    }
}

async fn exchange(
    node: &TestNode,
    listener: TcpListener,
    requires_credentials: bool,
    input: &[u8],
    has_bystander: bool,
) -> Arc<KafkaMetrics> {
    let config = KafkaConfig {
        frame_bytes_max: 1 << 20,
        frame_timeout_ms: 20,
        write_timeout_ms: 20,
        shutdown_grace_ms: 1,
        ..KafkaConfig::default()
    };
    let address = listener.local_addr().expect("it is bound");
    let socket = ServerSocket::Tcp(tokio::net::TcpListener::from_std(listener).expect("it is non-blocking"));
    let (stop, stopped) = oneshot::channel::<()>();
    let port = Port { socket, config: Arc::new(ListenerConfig { requires_credentials, ..ListenerConfig::default() }) };
    let server = KafkaServer::new(node.broker.clone(), config);
    let serving = server.serve(vec![port], Box::pin(async { drop(stopped.await) }));
    let clients = async {
        send(address, input).await;
        if has_bystander {
            probe(address).await;
        }
        drop(stop);
    };
    tokio::join!(serving, clients);
    server.metrics()
}

async fn send(address: SocketAddr, input: &[u8]) {
    let mut stream = TcpStream::connect(address).await.expect("the server listens");
    // The server may close before all is written.
    let _ = stream.write_all(input).await;
    for _ in 0..TURNS {
        yield_now().await;
    }
    let _ = stream.shutdown().await;
    let mut responses = Vec::new();
    let _ = timeout(RESPONSES_WAIT, stream.take(RESPONSES_BYTES_MAX).read_to_end(&mut responses)).await;
}

/// Checks that the server responds to another client.
async fn probe(address: SocketAddr) {
    let mut stream = TcpStream::connect(address).await.expect("the server listens");
    stream.write_all(&frame(0, 77, &ApiVersionsRequest::default())).await.expect("the server reads");
    let mut response = [0; 10];
    stream.read_exact(&mut response).await.expect("the server responds");
    assert_eq!(response[4..], *b"\0\0\0\x4d\0\0", "correlation id and error code");
}
