//! A client connection. Responses are written in request order.
//!
//! ```text
//! read n ─▶ dispatch ─▶ poll once ─┬─ ready ──────────────────────────┬─▶ bounded queue ─▶ write n
//!                                  ├─ pending produce: in the queue ──┤
//!                                  └─ other pending: a task of its own┘
//! ```
//!
//! - One task reads and writes. Whenever reading waits, the [`ResponseQueue`] advances.
//! - A request's future is polled once before the next request is read. Produce enqueues in that poll, so a
//!   connection's produce requests stay ordered without waiting for each other's acknowledgement.
//! - The queue polls pending produce requests, and any other pending future moves to its own task. A long poll or slow
//!   reader delays only the writing of later responses, not their processing.
//! - An API's [`OrderingClass`] can make a request wait for an earlier response or for earlier offset commits.
//! - Reading pauses while the bounded queue is full, or a produce waits for a codec.
//! - Closing the connection aborts its in-flight requests, except commits and LeaveGroup. An enqueued produce stays
//!   enqueued.
//! - Commits that the broker has not accepted by then are dropped, because the member may continue on another
//!   connection. They are kept if the member left its group.
//! - A connection that waits for each small produce runs on a shard, as a [`visitor`].
//! - A node with stale metadata closes a connection after a request that any node can serve. Java and librdkafka
//!   would otherwise repeat that request on the same connection.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::{Duration, Instant};

use duolog_broker::BrokerError;
use duolog_broker::resources::{Client, PoolKind};
use duolog_frontend::config::ListenerConfig;
use duolog_frontend::frame_reader::ReadError;
use duolog_frontend::handshake::{Established, HandshakeError, Stream, establish, log_rejection};
use duolog_frontend::listener::Accepted;
use duolog_frontend::pipeline::{advance_during, advance_until};
use duolog_frontend::shared_stream::SharedStream;
use duolog_net::Socket;
use duolog_net::visitor::{self, Next};
use duolog_types::Protocol;
use futures_util::poll;
use kafka_protocol::messages::ApiKey;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::unconstrained;
use tokio::time::{Sleep, sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::AbortOnDropHandle;

use crate::metrics::KafkaMetrics;
use crate::protocol::api::{OrderingClass, SupportedApi};
use crate::protocol::frame::{Frame, FrameError, Reader, peek_head, read_frame};
use crate::protocol::header::RequestHeader;
use crate::protocol::response::{CloseReason, Response};
use crate::request_context::Peer;
use crate::server::login::{Authenticator, Reply};
use crate::server::registry::{self, Pending};
use crate::server::response_queue::{Computed, Item, ResponseQueue, WriteError};
use crate::server::response_turn::ResponseTurn;
use crate::server_state::ServerState;

/// Time allowed for writing earlier responses after a request that closes the connection.
const DRAIN_AFTER_ERROR: Duration = Duration::from_secs(1);

/// A node with stale metadata serves a connection for this long after its handshake. So a client learns of the other nodes, and
/// one that reconnects for a working partition can stay.
const STALE_METADATA_GRACE: Duration = Duration::from_secs(1);

/// A larger request that must wait also pauses reading, because waiting requests hold memory.
const WAITING_BYTES_MAX: usize = 64 << 10;

/// The APIs that describe the catalog, and have no way to say that they may lack a part of it.
const CATALOG_APIS: [ApiKey; 8] = [
    ApiKey::DescribeAcls,
    ApiKey::DescribeClientQuotas,
    ApiKey::DescribeConfigs,
    ApiKey::DescribeTopicPartitions,
    ApiKey::DescribeUserScramCredentials,
    ApiKey::ElectLeaders,
    ApiKey::ListConfigResources,
    ApiKey::ListPartitionReassignments,
];

/// A connection's in-flight offset commits.
struct Commits {
    in_flight: Vec<CancellationToken>,
    connection: Arc<CloseState>,
}

/// Close state of a connection.
#[derive(Default)]
struct CloseState {
    has_ended: CancellationToken,
    /// Whether the last membership request was LeaveGroup.
    has_left: AtomicBool,
}

impl CloseState {
    /// Resolves when a waiting commit could overwrite a newer one from another connection.
    async fn too_late(&self) {
        self.has_ended.cancelled().await;
        if self.has_left.load(Ordering::Relaxed) {
            std::future::pending::<()>().await;
        }
    }
}

impl Commits {
    /// Registers a commit, which is in flight until the guard is dropped.
    fn begin(&mut self) -> DropGuard {
        self.in_flight.retain(|done| !done.is_cancelled());
        let done = CancellationToken::new();
        self.in_flight.push(done.clone());
        done.drop_guard()
    }
}

/// Reason why a connection failed.
#[derive(Debug, thiserror::Error)]
enum ConnectionError {
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error(transparent)]
    Closed(#[from] CloseReason),
    #[error(transparent)]
    Write(#[from] WriteError),
    #[error("the metadata of this node is stale")]
    StaleMetadata,
}

/// Serves a connection until the client closes it, violates the protocol, or `stop` is cancelled. After `stop`, pending
/// responses are written until the caller drops the future.
pub(crate) async fn run(server: ServerState, accepted: Accepted, stop: CancellationToken) {
    let Accepted { permit, stream, peer, config: listener } = accepted;
    // Every wake-up polls the token, which takes a lock. A child's lock is not shared with other connections.
    let stop = stop.child_token();
    let Some(Some((stream, peer, authenticator))) =
        stop.run_until_cancelled(Box::pin(open(&server, stream, peer, &listener))).await
    else {
        return;
    };
    let client =
        match server.broker.connect(&authenticator.peer.session, Protocol::Kafka, server.config.connections_max) {
            Ok(client) => client,
            Err(error) => return log_rejection("Kafka", &listener.name, peer, &error),
        };
    permit.eviction_guard.protect(true);
    let state = server.clone();
    let serving = |stream| async move {
        // An aborted visitor counts as open until its shard has dropped it.
        let _permit = permit;
        serve(&state, &client, authenticator, stream, &stop).await
    };
    let result = SharedStream::serve(stream, serving).await;
    if let Err(error) = result {
        log_end(&server, &listener.name, peer, &error);
    }
}

/// Performs the handshake and the first login. Logs a failure.
async fn open(
    server: &ServerState,
    stream: Socket,
    peer: SocketAddr,
    listener: &ListenerConfig,
) -> Option<(Stream, SocketAddr, Authenticator)> {
    let reject = |peer, reason: &dyn std::fmt::Display| {
        server.metrics.connections.broken.inc();
        log_rejection("Kafka", &listener.name, peer, reason);
    };
    let mut client = peer;
    let opening = async {
        let established = establish(stream, peer, listener).await.inspect_err(|error| match error {
            HandshakeError::Silent => {}
            error => reject(peer, error),
        });
        let Established { mut stream, peer, principal } = established.ok()?;
        client = peer;
        let mut authenticator = Authenticator::new(principal, peer, listener.name.clone());
        authenticator
            .log_in(server, &mut stream)
            .await
            .inspect_err(|rejection| authenticator.log_rejection(server, rejection))
            .ok()?;
        Some((stream, peer, authenticator))
    };
    let limit_ms = server.config.login_timeout_ms;
    let opened = timeout(Duration::from_millis(limit_ms), opening).await;
    opened.inspect_err(|_| reject(client, &format!("no handshake and login within {limit_ms} ms"))).ok()?
}

async fn serve(
    server: &ServerState,
    client: &Client,
    authenticator: Authenticator,
    stream: SharedStream,
    stop: &CancellationToken,
) -> Result<(), ConnectionError> {
    let mut responses = ResponseQueue::new(&server.config, &server.metrics, client, stream.clone());
    let ending = Arc::new(CloseState::default());
    let _has_ended = ending.has_ended.clone().drop_guard();
    let commits = Commits { in_flight: Vec::new(), connection: ending };
    let read = tokio::select! {
        biased;
        () = stop.cancelled() => None,
        read = read_requests(server, client, authenticator, Reader::new(stream), &mut responses, commits) => Some(read),
    };
    match read {
        None => advance_until(&mut responses, ResponseQueue::is_empty).await.map_err(ConnectionError::Write),
        // The client disconnected or was idle too long. Pending responses are dropped.
        Some(Ok(())) => Ok(()),
        Some(Err(error)) => {
            // Still write the responses to earlier requests that finish soon.
            let _ = timeout(DRAIN_AFTER_ERROR, advance_until(&mut responses, ResponseQueue::is_empty)).await;
            Err(error)
        }
    }
}

/// Reads and starts requests until the end of the stream or the idle timeout.
async fn read_requests(
    server: &ServerState,
    client: &Client,
    mut authenticator: Authenticator,
    mut reader: Reader<SharedStream>,
    responses: &mut ResponseQueue<'_>,
    mut commits: Commits,
) -> Result<(), ConnectionError> {
    let response_turn = ResponseTurn::new();
    let idle_max = Duration::from_millis(server.config.idle_timeout_ms);
    let frame_time_max = Duration::from_millis(server.config.frame_timeout_ms);
    let mut idle = pin!(sleep(idle_max));
    let mut served_since = None;
    loop {
        // Backpressure: a client that does not read its responses blocks here.
        advance_until(responses, |queue| queue.has_room() && !authenticator.peer.throttle().is_held()).await?;
        if !next_request(&mut reader, responses, idle.as_mut(), idle_max).await? {
            return Ok(());
        }
        visitor::before(next_of(reader.unread(), responses)).await;
        let frame = {
            let read = pin!(async {
                authenticator.peer.throttle().wait(client).await;
                read_frame(&mut reader, client, server.config.frame_bytes_max, frame_time_max).await
            });
            advance_during(responses, read).await??
        };
        server.metrics.received_bytes.inc_by(4 + frame.bytes.len() as u64);
        client.count_request(4 + frame.bytes.len());
        if authenticator.intercepts(server, &frame.bytes)? {
            let reply = Box::pin(authenticator.sasl_request(server, &frame.bytes));
            let Reply(response, close) = advance_during(responses, reply).await??;
            responses.push(Item::Ready(Ok(Computed::from(response))));
            close.map_or(Ok(()), Err)?;
            continue;
        }
        let (header, api) = registry::find(&frame.bytes)?;
        if api.key != ApiKey::ApiVersions {
            served_since.get_or_insert_with(Instant::now);
        }
        if api.key == ApiKey::Produce {
            let response = registry::dispatch(server, &authenticator.peer, header, api, frame)?;
            responses.push_produce(client.trace(api.name, tokio::time::Instant::now(), response)).await;
        } else {
            let starting = pin!(begin(server, &authenticator.peer, &response_turn, &mut commits, header, api, frame));
            let item = advance_during(responses, starting).await??;
            responses.push(item);
            if matches!(api.key, ApiKey::Metadata | ApiKey::FindCoordinator | ApiKey::InitProducerId)
                && served_since.is_some_and(|since| since.elapsed() >= STALE_METADATA_GRACE)
                && server.broker.metadata().is_stale()
            {
                return Err(ConnectionError::StaleMetadata);
            }
        }
    }
}

/// The kind of the request that begins with `unread`.
fn next_of(unread: &[u8], responses: &ResponseQueue<'_>) -> Next {
    match peek_head(unread) {
        Some((key, bytes)) if key == ApiKey::Produce as i16 => Next::write(bytes, responses.is_empty()),
        _ => Next::Other,
    }
}

/// Waits for the first byte of a request. Returns `false` on end of stream or idle timeout.
async fn next_request(
    reader: &mut Reader<SharedStream>,
    responses: &mut ResponseQueue<'_>,
    mut idle: Pin<&mut Sleep>,
    idle_max: Duration,
) -> Result<bool, ConnectionError> {
    loop {
        // Postponing a timer takes no lock, unlike starting one.
        idle.as_mut().reset(tokio::time::Instant::now() + idle_max);
        let arrival = poll_fn(|cx| match reader.poll_fill(cx) {
            Poll::Ready(begins) => Poll::Ready(Some(begins)),
            Poll::Pending => idle.as_mut().poll(cx).map(|()| None),
        });
        let arrival = advance_during(responses, arrival).await?;
        match arrival {
            Some(begins) => return begins.map_err(|error| FrameError::Read(ReadError::Socket(error)).into()),
            None if responses.is_empty() => return Ok(false),
            // Not idle: the client is waiting for a response.
            None => {}
        }
    }
}

/// Starts a request other than Produce, and polls its future once.
async fn begin(
    server: &ServerState,
    peer: &Peer,
    response_turn: &ResponseTurn,
    commits: &mut Commits,
    header: RequestHeader,
    api: &SupportedApi,
    frame: Frame,
) -> Result<Item, CloseReason> {
    // A client that ACLs restrict gets a retriable error from their check.
    if CATALOG_APIS.contains(&api.key) && !server.broker.authorizer().is_restricted(&peer.session) {
        server.broker.metadata().require_loaded().await?;
    }
    let class = api.ordering;
    let client = frame.permit.client().clone();
    let pauses_reading = class.is_large() && frame.bytes.len() > WAITING_BYTES_MAX;
    let taken = if pauses_reading { Some(response_turn.take().await) } else { None };
    let waits = taken.is_none() && (class.is_large() || class == OrderingClass::LongPoll);
    let response_turn = response_turn.clone();
    let turn = async move { if waits { Some(response_turn.take().await) } else { taken } };
    let response = registry::dispatch(server, peer, header, api, frame)?;
    let response = timed(server.metrics.clone(), client.clone(), *api, response);
    let before = if class.waits_for_commits() { commits.in_flight.clone() } else { Vec::new() };
    if matches!(class, OrderingClass::Join | OrderingClass::Leave) {
        commits.connection.has_left.store(class == OrderingClass::Leave, Ordering::Relaxed);
    }
    let commit = (class == OrderingClass::Commit).then(|| (commits.begin(), commits.connection.clone()));
    let response = async move {
        let response = async {
            for commit in before {
                commit.cancelled().await;
            }
            response.await
        };
        let Some((_done, connection)) = commit else { return response.await };
        tokio::select! {
            biased;
            () = connection.too_late() => Err(CloseReason("offset commit cancelled by disconnect".to_owned())),
            // A commit that the broker has accepted continues even if this future is dropped.
            response = response => response,
        }
    };
    let mut response = Box::pin(compute(client, response, turn));
    // Bypass tokio's cooperative budget, so that the first poll takes the request's place in every queue.
    Ok(match poll!(unconstrained(&mut response)) {
        Poll::Ready(response) => Item::Ready(response),
        Poll::Pending if class.survives_disconnect() => Item::NonCancellable(tokio::spawn(response)),
        Poll::Pending => Item::Task(AbortOnDropHandle::new(tokio::spawn(response))),
    })
}

/// Records the request latency, and logs a slow or rejected request.
async fn timed(
    metrics: Arc<KafkaMetrics>,
    client: Client,
    api: SupportedApi,
    response: Pending,
) -> Result<Response, CloseReason> {
    let (response, latency) =
        client.trace(api.name, tokio::time::Instant::now(), response).long_poll(api.is_held()).await;
    metrics.observe_latency(api.key as usize, latency);
    response
}

async fn compute(
    client: Client,
    response: impl Future<Output = Result<Response, CloseReason>>,
    turn: impl Future<Output = Option<OwnedSemaphorePermit>>,
) -> Result<Computed, CloseReason> {
    let turn = turn.await;
    let response = response.await?;
    let bytes = if let Response::Frame(pieces) = &response { pieces.bytes() } else { 0 };
    Ok(Computed { response, turn, memory: Some(client.count(PoolKind::Responses, bytes)) })
}

fn log_end(server: &ServerState, listener: &str, peer: SocketAddr, error: &ConnectionError) {
    match error {
        // Client disconnects are routine.
        ConnectionError::Frame(FrameError::Read(ReadError::Socket(error)))
        | ConnectionError::Write(WriteError::Socket(error))
            if error.kind() != io::ErrorKind::TimedOut =>
        {
            tracing::debug!(%peer, %error, "client disconnected");
        }
        ConnectionError::Write(WriteError::Fetch(BrokerError::LeaderNotAvailable)) => {
            tracing::debug!(%peer, "connection closed: the records of its response were deleted or moved");
        }
        ConnectionError::StaleMetadata => tracing::debug!(%peer, %error, "connection closed"),
        error => {
            server.metrics.connections.broken.inc();
            log_rejection("Kafka", listener, peer, error);
        }
    }
}
