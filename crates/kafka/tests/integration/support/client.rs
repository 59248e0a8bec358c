//! A test server on the simulated network, and a client built on kafka-protocol's encoders.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use duolog_frontend::config::ListenerConfig;
use duolog_frontend::listener::Port;
use duolog_kafka::{KafkaConfig, KafkaMetrics, KafkaServer};
use duolog_net::Socket;
use duolog_simulator::network;
use kafka_protocol::messages::ApiKey;
use kafka_protocol::protocol::Request;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::{TestNode, frame};

/// A server on its own port, stopped and awaited by [`TestServer::stop`].
pub struct TestServer {
    pub node: Rc<TestNode>,
    pub port: u16,
    pub metrics: Arc<KafkaMetrics>,
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl TestServer {
    pub async fn start(node: impl Into<Rc<TestNode>>) -> Self {
        Self::start_with(node, KafkaConfig::default()).await
    }

    /// Starts a server and connects a client to it.
    pub async fn with_client(node: impl Into<Rc<TestNode>>) -> (Self, Client) {
        let server = Self::start(node).await;
        let client = server.client().await;
        (server, client)
    }

    pub async fn start_with(node: impl Into<Rc<TestNode>>, config: KafkaConfig) -> Self {
        Self::start_on(node, config, ListenerConfig::default()).await
    }

    pub async fn start_on(node: impl Into<Rc<TestNode>>, config: KafkaConfig, settings: ListenerConfig) -> Self {
        let listener = network().listen(([127, 0, 0, 1], 0).into()).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let node: Rc<TestNode> = node.into();
        let server = KafkaServer::new(node.broker.clone(), config);
        let metrics = server.metrics();
        let (stop, stopped) = oneshot::channel();
        let ports = vec![Port { socket: listener, config: Arc::new(settings) }];
        let task = tokio::spawn(async move { server.serve(ports, Box::pin(async { drop(stopped.await) })).await });
        Self { node, port, metrics, stop, task }
    }

    pub async fn client(&self) -> Client {
        Client { stream: network().connect("127.0.0.1", self.port).await.unwrap(), next_correlation_id: 1 }
    }

    /// The number of requests of an API that the server has begun to process.
    pub fn requests(&self, api: ApiKey) -> usize {
        let (metrics, label) = (self.metrics.render(), format!("requests_total{{api=\"{api:?}\"}} "));
        metrics.lines().find_map(|line| line.split_once(&label)?.1.parse().ok()).unwrap_or(0)
    }

    pub async fn stop(self) {
        let _ = self.stop.send(());
        self.task.await.unwrap();
        assert_eq!(self.metrics.connections(), 0);
    }
}

/// A client on one connection.
pub struct Client {
    pub stream: Socket,
    next_correlation_id: i32,
}

impl Client {
    /// Sends a request and returns its correlation id.
    pub async fn send<R: Request>(&mut self, version: i16, request: &R) -> i32 {
        let correlation_id = self.next_correlation_id;
        self.next_correlation_id += 1;
        self.stream.write_all(&frame(version, correlation_id, request)).await.unwrap();
        correlation_id
    }

    /// Receives the next response, without its length prefix.
    pub async fn receive(&mut self) -> Option<Bytes> {
        let length = self.stream.read_i32().await.ok()?;
        let mut body = vec![0; length as usize];
        self.stream.read_exact(&mut body).await.ok()?;
        Some(Bytes::from(body))
    }

    /// Receives and decodes the response to a request of this type. No bytes may remain.
    pub async fn receive_as<R: Request>(&mut self, version: i16) -> (i32, R::Response) {
        duolog_kafka_wire::response(version, self.receive().await.expect("the server responds"))
    }

    pub async fn call<R: Request>(&mut self, version: i16, request: R) -> R::Response {
        let sent = self.send(version, &request).await;
        let (received, response) = self.receive_as::<R>(version).await;
        assert_eq!(received, sent);
        response
    }

    /// Whether the server closed the connection without another byte.
    pub async fn is_closed(&mut self) -> bool {
        let mut byte = [0];
        tokio::time::timeout(Duration::from_secs(10), self.stream.read(&mut byte))
            .await
            .is_ok_and(|read| !matches!(read, Ok(1)))
    }
}
