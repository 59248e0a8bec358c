//! Front ends on the simulated network, and clients with and without TLS.

use std::sync::Arc;

use duolog_broker::Settings;
use duolog_cluster::ClusterOptions;
use duolog_frontend::config::{ListenerConfig, TlsMode};
use duolog_frontend::listener::Port;
use duolog_net::Socket;
use duolog_rocketmq::proto::messaging_service_client::MessagingServiceClient;
use duolog_rocketmq::proto::{Message, Resource, SystemProperties};
use duolog_rocketmq::{Producers, RocketmqConfig, RocketmqMetrics, RocketmqServer, check_transactions};
use duolog_security::tls::Acceptor;
use duolog_simulator::network;
use duolog_test_broker::TestNode;
use duolog_types::Protocol;
use hyper_util::rt::TokioIo;
use ring::hmac;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::crypto::{
    CryptoProvider, ring as provider_of_ring, verify_tls12_signature, verify_tls13_signature,
};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::{self, ClientConfig, DigitallySignedStruct, SignatureScheme};
use tonic::metadata::MetadataMap;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Request, Status};

pub type Client = MessagingServiceClient<InterceptedService<Channel, Named>>;

/// A client's signing credentials.
#[derive(Debug, Clone, Default)]
pub struct Credentials {
    user: String,
    secret: String,
    date_time: Option<String>,
    authorization: Option<String>,
}

impl Credentials {
    pub fn none() -> Self {
        Self::default()
    }

    pub fn new(user: &str, secret: &str) -> Self {
        Self { user: user.to_owned(), secret: secret.to_owned(), ..Self::default() }
    }

    pub fn at(self, date_time: &str) -> Self {
        Self { date_time: Some(date_time.to_owned()), ..self }
    }

    pub fn with_authorization(self, authorization: &str) -> Self {
        Self { authorization: Some(authorization.to_owned()), ..self }
    }

    fn sign(&self, metadata: &mut MetadataMap) {
        if self.user.is_empty() {
            return;
        }
        let date_time = self.date_time.clone().unwrap_or_else(now);
        let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, self.secret.as_bytes());
        let signature = hmac::sign(&key, date_time.as_bytes());
        let hex: String = signature.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        let own = format!("MQv2-HMAC-SHA1 Credential={}, SignedHeaders=x-mq-date-time, Signature={hex}", self.user);
        let authorization = self.authorization.clone().unwrap_or(own);
        metadata.insert("x-mq-date-time", date_time.parse().unwrap());
        metadata.insert("authorization", authorization.parse().unwrap());
    }
}

/// The time in the Rust client's format.
fn now() -> String {
    jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

/// Adds the metadata of a client.
#[derive(Clone)]
pub struct Named(String, Credentials);

impl Interceptor for Named {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if !self.0.is_empty() {
            request.metadata_mut().insert("x-mq-client-id", self.0.parse().unwrap());
        }
        self.1.sign(request.metadata_mut());
        Ok(request)
    }
}

/// A broker and its front end. The front end runs in the test's process.
pub struct Node {
    /// The port of the first listener.
    pub port: u16,
    pub ports: Vec<u16>,
    pub broker: TestNode,
    pub metrics: Arc<RocketmqMetrics>,
    pub producers: Arc<dyn Producers>,
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl Node {
    fn serve(broker: TestNode, config: RocketmqConfig, bound: Vec<Port>) -> Self {
        let ports: Vec<u16> = bound.iter().map(|port| endpoint(port).port).collect();
        let own_address = endpoint(&bound[0]).address();
        let server = RocketmqServer::new(broker.broker.clone(), RocketmqConfig { own_address, ..config });
        duolog_broker::clients::register_calls(broker.broker.operations(), vec![server.clients()]);
        let (metrics, producers) = (server.metrics(), server.producers());
        let checker = check_transactions(broker.broker.clone(), Some(server.producers()), None);
        let (stop, stopped) = oneshot::channel::<()>();
        let shutdown = Box::pin(async move { stopped.await.unwrap_or_default() });
        let task = tokio::spawn(async move {
            tokio::select! {
                () = server.serve(bound, shutdown) => {}
                () = checker => unreachable!("the checker never returns"),
            }
        });
        Self { port: ports[0], ports, broker, metrics, producers, stop, task }
    }

    pub async fn client(&self, id: &str) -> Client {
        plain(self.port, id).await
    }

    /// The value of a series, named without `duolog_rocketmq_`; `None` if it does not exist yet.
    pub fn metric(&self, series: &str) -> Option<u64> {
        let (text, prefix) = (self.metrics.render(), format!("duolog_rocketmq_{series} "));
        text.lines().find_map(|line| line.strip_prefix(prefix.as_str())).map(|value| value.parse().unwrap())
    }

    /// The number of requests of an RPC that have reached their handler.
    pub fn requests(&self, call: &str) -> u64 {
        self.metric(&format!("requests_total{{call=\"{call}\"}}")).unwrap_or(0)
    }

    /// Stops the front end, and returns the running broker.
    pub async fn stop(self) -> TestNode {
        let _ = self.stop.send(());
        self.task.await.unwrap();
        assert_eq!(self.metrics.connections(), 0);
        self.broker
    }
}

/// The default config, with a short shutdown.
pub fn config() -> RocketmqConfig {
    RocketmqConfig { shutdown_grace_ms: 500, ..RocketmqConfig::default() }
}

/// A default listener that requires signatures.
pub fn signed_listener() -> ListenerConfig {
    let tls = TlsMode::Optional(Acceptor::self_signed("127.0.0.1", true).unwrap());
    ListenerConfig { tls, requires_credentials: true, ..ListenerConfig::default() }
}

/// Starts a cluster in which node 0 leads every partition.
pub async fn start<const N: usize>() -> [Node; N] {
    start_with(config()).await
}

pub async fn start_with<const N: usize>(config: RocketmqConfig) -> [Node; N] {
    start_on(config, &[ListenerConfig { requires_credentials: false, ..signed_listener() }], &|_, _| {}).await
}

/// Starts two nodes that each lead a data group.
pub async fn start_two_leaders() -> [Node; 2] {
    start_on(config(), &[ListenerConfig::default()], &|_, options| options.broker_groups = 3).await
}

/// Starts a node that never knows a leader.
pub async fn start_isolated(config: RocketmqConfig) -> Node {
    let bound = bind(&[ListenerConfig::default()]).await;
    Node::serve(TestNode::isolated(&|_, _| {}), config, bound)
}

/// Starts a cluster whose nodes each have these listeners.
pub async fn start_on<const N: usize>(
    config: RocketmqConfig,
    listeners: &[ListenerConfig],
    configure: &dyn Fn(&mut Settings, &mut ClusterOptions),
) -> [Node; N] {
    let mut bound: Vec<Vec<Port>> = Vec::new();
    for _ in 0..N {
        bound.push(bind(listeners).await);
    }
    let advertise = |settings: &mut Settings, options: &mut ClusterOptions| {
        for (node, ports) in options.nodes.iter_mut().zip(&bound) {
            node.endpoints.extend(ports.iter().map(endpoint));
        }
        configure(settings, options);
    };
    let brokers: [TestNode; N] =
        if N == 1 { std::array::from_fn(|_| TestNode::start_with(&advertise)) } else { TestNode::cluster(&advertise) };
    brokers.map(|broker| Node::serve(broker, config.clone(), bound.remove(0)))
}

async fn bind(listeners: &[ListenerConfig]) -> Vec<Port> {
    let mut ports = Vec::new();
    for listener in listeners {
        let socket = network().listen(([127, 0, 0, 1], 0).into()).await.unwrap();
        ports.push(Port { socket, config: Arc::new(listener.clone()) });
    }
    ports
}

fn endpoint(port: &Port) -> duolog_types::Endpoint {
    let (listener, port) = (port.config.name.to_string(), port.socket.local_addr().unwrap().port());
    duolog_types::Endpoint { protocol: Protocol::Rocketmq, listener, host: "127.0.0.1".to_owned(), port }
}

/// An HTTP/2 connection without TLS.
pub async fn channel(port: u16) -> Channel {
    let connect = move |_: Uri| async move { network().connect("127.0.0.1", port).await.map(TokioIo::new) };
    let endpoint = Endpoint::from_shared(format!("http://127.0.0.1:{port}")).unwrap();
    endpoint.connect_with_connector(tower::service_fn(connect)).await.unwrap()
}

/// A client without TLS.
pub async fn plain(port: u16, id: &str) -> Client {
    signing(port, id, Credentials::none()).await
}

/// A plaintext client that signs its requests.
pub async fn signing(port: u16, id: &str, credentials: Credentials) -> Client {
    MessagingServiceClient::with_interceptor(channel(port).await, Named(id.to_owned(), credentials))
}

/// A TLS client that accepts any certificate.
pub async fn tls(port: u16, id: &str) -> Client {
    let endpoint = Endpoint::from_shared(format!("http://127.0.0.1:{port}")).unwrap();
    let channel = endpoint.connect_with_connector(tower::service_fn(move |_: Uri| connect_tls(port))).await.unwrap();
    MessagingServiceClient::with_interceptor(channel, Named(id.to_owned(), Credentials::none()))
}

async fn connect_tls(port: u16) -> std::io::Result<TokioIo<TlsStream<Socket>>> {
    #[expect(deprecated, reason = "the server uses ring too")]
    let provider = Arc::new(provider_of_ring::default_provider());
    let mut config = ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .unwrap()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyCertificate(provider)))
        .with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec()];
    let tcp = network().connect("127.0.0.1", port).await?;
    let name = ServerName::try_from("localhost").unwrap();
    let stream = TlsConnector::from(Arc::new(config)).connect(name, tcp).await?;
    assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));
    Ok(TokioIo::new(stream))
}

#[derive(Debug)]
struct AnyCertificate(Arc<CryptoProvider>);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.0.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.0.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}

/// A message for a topic.
pub fn message(topic: &str, id: &str, queue_id: i32) -> Message {
    Message {
        topic: Some(Resource { resource_namespace: String::new(), name: topic.to_owned() }),
        system_properties: Some(SystemProperties {
            message_id: id.to_owned(),
            queue_id,
            ..SystemProperties::default()
        }),
        body: format!("body of {id}").into(),
        ..Message::default()
    }
}
