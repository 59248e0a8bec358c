//! A RocketMQ client. It fails over to the next node on an error and keeps a telemetry stream to each node.

use std::sync::Arc;
use std::time::Duration;

use duolog_checker::history::messages::Outcome;
use duolog_rocketmq::proto::messaging_service_client::MessagingServiceClient;
use duolog_rocketmq::proto::telemetry_command::Command;
use duolog_rocketmq::proto::{
    ClientType, Code, HeartbeatRequest, RecoverOrphanedTransactionCommand, Settings, Status, TelemetryCommand,
};
use hyper_util::rt::TokioIo;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response};

use crate::access::Access;
use crate::context::{CALL_LIMIT, Context, PAUSE};

pub type Stub = MessagingServiceClient<Channel>;

/// The channel for transaction checks.
pub type CheckSender = mpsc::UnboundedSender<RecoverOrphanedTransactionCommand>;

const CONNECT_LIMIT: Duration = Duration::from_secs(1);

pub struct Client {
    id: String,
    pub(super) context: Arc<Context>,
    /// The connections, by node.
    stubs: Vec<Option<Stub>>,
    /// Selects the node in use.
    turn: usize,
    /// The telemetry streams. Dropped with the client.
    streams: JoinSet<()>,
}

/// A request without a response.
#[derive(Debug)]
pub enum Failure {
    /// No node accepted the request.
    NotSent,
    /// The request may have taken effect.
    Lost(String),
}

impl Failure {
    pub fn of(status: &tonic::Status) -> Failure {
        Failure::Lost(format!("gRPC status {}: {}", i32::from(status.code()), status.message()))
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Failure::NotSent => "no node accepted the connection",
            Failure::Lost(reason) => reason,
        })
    }
}

impl Client {
    /// `first` selects the node to use first.
    pub fn new(id: String, context: &Arc<Context>, first: usize) -> Client {
        let id = format!("{}{id}", context.setup.prefix);
        let stubs = vec![None; context.setup.nodes.len()];
        Client { id, context: Arc::clone(context), stubs, turn: first, streams: JoinSet::new() }
    }

    /// Sends the settings to each node, and resends them after a reconnect.
    pub fn describe(&mut self, settings: &Settings, checks: Option<&CheckSender>) {
        for node in 0..self.stubs.len() {
            let (id, context, settings, checks) =
                (self.id.clone(), Arc::clone(&self.context), settings.clone(), checks.cloned());
            self.streams.spawn(async move {
                loop {
                    if (context.setup.is_present)(node) {
                        // The stream breaks when the node is killed. Reopen it.
                        let _ = follow(&context, node, &id, &settings, checks.as_ref()).await;
                    }
                    tokio::time::sleep(PAUSE).await;
                }
            });
        }
    }

    /// Sends one request to one node. `limit` is not yet scaled.
    ///
    /// # Errors
    /// No response arrived. The next attempt uses the next node.
    pub async fn call<R, A, F>(
        &mut self,
        request: R,
        limit: Duration,
        call: impl FnOnce(Stub, Request<R>) -> F,
    ) -> Result<A, Failure>
    where
        F: Future<Output = Result<Response<A>, tonic::Status>>,
    {
        let node = self.context.node_at(self.turn);
        if self.stubs[node].is_none() {
            self.stubs[node] = connect(&self.context, node).await;
        }
        let Some(stub) = self.stubs[node].clone() else {
            self.turn();
            return Err(Failure::NotSent);
        };
        let mut request = named(&self.context.setup.access, &self.id, request);
        let limit = self.context.scale(limit);
        request.set_timeout(limit);
        let failure = match tokio::time::timeout(limit, call(stub, request)).await {
            Ok(Ok(response)) => return Ok(response.into_inner()),
            Ok(Err(status)) => Failure::of(&status),
            Err(_) => Failure::Lost(format!("no response in {} ms", limit.as_millis())),
        };
        self.stubs[node] = None;
        self.turn();
        Err(failure)
    }

    /// Switches to the next node, and waits for the backoff.
    pub async fn fail_over(&mut self) {
        self.turn();
        tokio::time::sleep(PAUSE).await;
    }

    fn turn(&mut self) {
        self.turn += 1;
    }
}

/// Converts the status of a response or of one of its entries.
pub fn outcome(status: Option<&Status>) -> Outcome {
    let unknown = Status::default();
    let status = status.unwrap_or(&unknown);
    let text = format!("{}: {}", status.code().as_str_name(), status.message);
    match status.code() {
        Code::Ok => Outcome::Ok,
        Code::RequestTimeout | Code::TooManyRequests => Outcome::Open(text),
        code if (40_000..50_000).contains(&i32::from(code)) => Outcome::Rejected(text),
        _ => Outcome::Open(text),
    }
}

/// Whether the node has found no leader. The request had no effect, and another node may serve it.
pub fn lacks_leader(status: Option<&Status>) -> bool {
    status.is_some_and(|status| status.code() == Code::HaNotAvailable)
}

/// Treats a rejection as an unknown outcome, because an earlier attempt may have consumed the handle.
pub fn perhaps_done(outcome: Outcome) -> Outcome {
    match outcome {
        Outcome::Rejected(text) => Outcome::Open(text),
        other => other,
    }
}

/// Sends the heartbeat of a producer.
pub async fn check_access(access: &Access, address: &str) -> anyhow::Result<()> {
    let heartbeat = HeartbeatRequest { client_type: ClientType::Producer.into(), group: None };
    let mut stub = open(access, address, CALL_LIMIT).await?;
    let response = stub.heartbeat(named(access, "duolog-chaos", heartbeat)).await?;
    let status = response.into_inner().status.unwrap_or_default();
    anyhow::ensure!(
        status.code() != Code::Unauthorized,
        "{}; set the signing secret with `duolog profile set --signing-secret-file` or DUOLOG_CLIENT_SIGNING_SECRET",
        status.message
    );
    Ok(())
}

async fn connect(context: &Context, node: usize) -> Option<Stub> {
    let access = &context.setup.access;
    // All clients make their handshakes at once.
    let limit = if access.grpc_tls.is_some() { CALL_LIMIT } else { CONNECT_LIMIT };
    open(access, &context.setup.nodes[node].grpc, context.scale(limit)).await.ok()
}

async fn open(access: &Access, address: &str, limit: Duration) -> Result<Stub, tonic::transport::Error> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?;
    let (access, address) = (access.clone(), address.to_owned());
    let connector = tower::service_fn(move |_| {
        let (access, address) = (access.clone(), address.clone());
        async move { access.connect(&address, access.grpc_tls.as_ref()).await.map(TokioIo::new) }
    });
    let channel = endpoint.connect_timeout(limit).connect_with_connector(connector).await?;
    Ok(MessagingServiceClient::new(channel))
}

/// Adds the client's id and the signature.
fn named<R>(access: &Access, id: &str, request: R) -> Request<R> {
    let mut request = Request::new(request);
    request.metadata_mut().insert("x-mq-client-id", id.parse().expect("ids are plain text"));
    access.sign_grpc(request.metadata_mut());
    request
}

/// Runs one telemetry stream until it closes.
async fn follow(
    context: &Arc<Context>,
    node: usize,
    id: &str,
    settings: &Settings,
    checks: Option<&CheckSender>,
) -> Option<()> {
    let mut stub = connect(context, node).await?;
    let (to_node, commands) = mpsc::channel(4);
    let command = TelemetryCommand { status: None, command: Some(Command::Settings(settings.clone())) };
    to_node.send(command).await.ok()?;
    let request = named(&context.setup.access, id, ReceiverStream::new(commands));
    let opened = tokio::time::timeout(context.scale(CALL_LIMIT), stub.telemetry(request)).await;
    let mut from_node = opened.ok()?.ok()?.into_inner();
    while let Ok(Some(telemetry)) = from_node.message().await {
        if let (Some(Command::RecoverOrphanedTransactionCommand(check_request)), Some(checks)) =
            (telemetry.command, checks)
        {
            checks.send(check_request).ok()?;
        }
    }
    Some(())
}
