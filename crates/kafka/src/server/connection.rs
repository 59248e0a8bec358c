//! A client connection. Responses are written in request order.
//!
//! ```text
//!            reader                                bounded queue            writer
//! read n ─▶ dispatch ─▶ poll once ─┬─ ready ──────▶ │ n │ ─▶ ───────────────▶ write n
//! read n+1 ◀───────────────────────┴─ pending: a task of its own ─▶ │ n+1 │ ─▶ await ─▶ write n+1
//! ```
//!
//! - A request's future is polled once before the next request is read. Produce enqueues in that poll, so a
//!   connection's produce requests stay ordered without waiting for each other's acknowledgement.
//! - A pending future moves to its own task. A long poll or slow reader delays only the writing of later responses, not
//!   their processing.
//! - An API's [`OrderingClass`] can make a request wait for an earlier response or for earlier offset commits.
//! - Reading pauses while the bounded queue is full.
//! - Closing the connection aborts its in-flight requests, except commits and LeaveGroup. An enqueued produce stays
//!   enqueued.
//! - Commits that the broker has not accepted by then are dropped, because the member may continue on another
//!   connection. They are kept if the member left its group.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::Poll;
use std::time::{Duration, Instant};

use duolog_broker::MemoryPool;
use duolog_frontend::config::ListenerConfig;
use duolog_frontend::handshake::{Established, HandshakeError, Stream, establish, log_refusal};
use duolog_frontend::listener::Standing;
use futures_util::poll;
use tokio::io::{AsyncRead, AsyncWrite, BufReader};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, unconstrained};
use tokio::time::timeout;
use tokio_util::either::Either;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::AbortOnDropHandle;

use crate::handler::KafkaBroker;
use crate::metrics::KafkaMetrics;
use crate::protocol::api::OrderingClass;
use crate::protocol::frame::{self, FrameError};
use crate::protocol::response::{CloseReason, Response};
use crate::request_context::Peer;
use crate::response_budget::{ResponseSlot, ResponseSlotGuard};
use crate::server::login::{Gate, Reply};
use crate::server::registry::{self, Pending};
use crate::server_state::ServerState;

/// Read size for small frames.
const READ_BUFFER_BYTES: usize = 8 << 10;
/// Time allowed for writing earlier responses after a request that closes the connection.
const DRAIN_AFTER_ERROR: Duration = Duration::from_secs(1);

/// A larger request that must wait also pauses reading, because waiting requests hold memory.
const WAITING_BYTES_MAX: usize = 64 << 10;

/// An entry in the response queue.
enum Slot {
    Ready(Result<Computed, CloseReason>),
    Pending(AbortOnDropHandle<Result<Computed, CloseReason>>),
    NonCancellable(JoinHandle<Result<Computed, CloseReason>>),
}

impl Slot {
    async fn computed(self) -> Result<Computed, CloseReason> {
        let ended = match self {
            Self::Ready(response) => return response,
            Self::Pending(task) => task.await,
            Self::NonCancellable(task) => task.await,
        };
        ended.map_err(|error| CloseReason(format!("request handler failed: {error}")))?
    }
}

/// A response. For long-poll and large APIs it also holds the connection's response slot.
struct Computed {
    response: Response,
    place: Option<ResponseSlotGuard>,
}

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

/// Reason why reading stopped.
enum End {
    /// The server is shutting down. Pending responses are still written.
    Stopped,
    /// The client disconnected or was idle too long. Pending responses are dropped.
    NoMoreRequests,
}

/// Reason why a connection failed.
#[derive(Debug, thiserror::Error)]
enum ConnectionError {
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error(transparent)]
    Closed(#[from] CloseReason),
    #[error("failed to write response: {0}")]
    Write(io::Error),
}

/// Serves a connection until the client closes it, violates the protocol, or `stop` is cancelled. After `stop`, pending
/// responses are written until the caller drops the future.
pub(crate) async fn run<B: KafkaBroker>(
    server: ServerState<B>,
    budget: MemoryPool,
    stream: TcpStream,
    peer: SocketAddr,
    listener: &ListenerConfig,
    standing: &Standing,
    stop: CancellationToken,
) {
    let Some(Some((stream, peer, gate))) =
        stop.run_until_cancelled(Box::pin(open(&server, stream, peer, listener))).await
    else {
        return;
    };
    standing.protect(true);
    let result = match stream {
        Either::Left(tcp) => serve(&server, &budget, gate, tcp.into_split(), &stop).await,
        // One task uses both halves, so their lock is never contended.
        Either::Right(tls) => serve(&server, &budget, gate, tokio::io::split(tls), &stop).await,
    };
    if let Err(error) = result {
        log_end(&server, &listener.name, peer, &error);
    }
}

/// Performs the handshake and the first login. Logs a failure.
async fn open<B: KafkaBroker>(
    server: &ServerState<B>,
    stream: TcpStream,
    peer: SocketAddr,
    listener: &ListenerConfig,
) -> Option<(Stream, SocketAddr, Gate)> {
    let refuse = |peer, reason: &dyn std::fmt::Display| {
        server.metrics.connections_broken.inc();
        log_refusal("Kafka", &listener.name, peer, reason);
    };
    let mut client = peer;
    let opening = async {
        let established = establish(stream, peer, listener).await.inspect_err(|error| match error {
            HandshakeError::Silent => {}
            error => refuse(peer, error),
        });
        let Established { mut stream, peer, principal } = established.ok()?;
        client = peer;
        let mut gate = Gate::new(principal, peer, listener.name.clone());
        gate.log_in(server, &mut stream).await.inspect_err(|refusal| gate.log_refusal(server, refusal)).ok()?;
        Some((stream, peer, gate))
    };
    let limit_ms = server.config.login_timeout_ms;
    let opened = timeout(Duration::from_millis(limit_ms), opening).await;
    opened.inspect_err(|_| refuse(client, &format!("no handshake and login within {limit_ms} ms"))).ok()?
}

async fn serve<B: KafkaBroker>(
    server: &ServerState<B>,
    budget: &MemoryPool,
    gate: Gate,
    (input, output): (impl AsyncRead + Unpin, impl AsyncWrite + Unpin),
    stop: &CancellationToken,
) -> Result<(), ConnectionError> {
    let (slots, queue) = mpsc::channel(server.config.pending_responses_max.max(1));
    let pending_responses = AtomicUsize::new(0);
    let ending = Arc::new(CloseState::default());
    let _has_ended = ending.has_ended.clone().drop_guard();
    let commits = Commits { in_flight: Vec::new(), connection: ending };
    let reader = read_requests(server, budget, gate, input, (slots, &pending_responses, commits), stop);
    let writer = write_responses(server, output, queue, &pending_responses);
    tokio::pin!(reader, writer);
    tokio::select! {
        read = &mut reader => match read {
            Ok(End::Stopped) => writer.await,
            Ok(End::NoMoreRequests) => Ok(()),
            Err(error) => {
                // Still write the responses to earlier requests that finish soon.
                let _ = timeout(DRAIN_AFTER_ERROR, writer).await;
                Err(error)
            }
        },
        written = &mut writer => written,
    }
}

async fn read_requests<B: KafkaBroker, R: AsyncRead + Unpin>(
    server: &ServerState<B>,
    budget: &MemoryPool,
    mut gate: Gate,
    input: R,
    (slots, pending_responses, mut commits): (mpsc::Sender<Slot>, &AtomicUsize, Commits),
    stop: &CancellationToken,
) -> Result<End, ConnectionError> {
    let mut reader = BufReader::with_capacity(READ_BUFFER_BYTES, input);
    let response_slot = ResponseSlot::new();
    loop {
        // Backpressure: a client that does not read its responses blocks here.
        let place = tokio::select! {
            place = slots.reserve() => place,
            () = stop.cancelled() => return Ok(End::Stopped),
        };
        let Ok(place) = place else { return Ok(End::NoMoreRequests) };
        let begins = tokio::select! {
            begins = next_request(server, &mut reader, pending_responses) => begins?,
            () = stop.cancelled() => return Ok(End::Stopped),
        };
        if !begins {
            return Ok(End::NoMoreRequests);
        }
        tokio::select! {
            biased;
            () = gate.peer.throttle.wait() => {}
            () = stop.cancelled() => return Ok(End::Stopped),
        }
        let frame = tokio::select! {
            frame = frame::read_frame(&mut reader, budget, server.config.frame_bytes_max, server.config.frame_timeout_ms) => frame?,
            () = stop.cancelled() => return Ok(End::Stopped),
        };
        server.metrics.received_bytes.inc_by(4 + frame.bytes.len() as u64);
        pending_responses.fetch_add(1, Ordering::Relaxed);
        if gate.intercepts(server, &frame.bytes)? {
            let Reply(response, close) = Box::pin(gate.sasl_request(server, &frame.bytes)).await?;
            place.send(Slot::Ready(Ok(Computed { response, place: None })));
            close.map_or(Ok(()), Err)?;
            continue;
        }
        place.send(begin(server, &gate.peer, (&response_slot, &mut commits), frame).await?);
    }
}

/// Waits for the first byte of a request. Returns `false` on end of stream or idle timeout.
async fn next_request<B: KafkaBroker, R: AsyncRead + Unpin>(
    server: &ServerState<B>,
    reader: &mut BufReader<R>,
    pending_responses: &AtomicUsize,
) -> Result<bool, FrameError> {
    loop {
        match timeout(Duration::from_millis(server.config.idle_timeout_ms), frame::next_begins(reader)).await {
            Ok(begins) => return Ok(begins?),
            // Not idle: the client is waiting for a response.
            Err(_) if pending_responses.load(Ordering::Relaxed) > 0 => {}
            Err(_) => return Ok(false),
        }
    }
}

/// Starts a request and polls its future once.
async fn begin<B: KafkaBroker>(
    server: &ServerState<B>,
    peer: &Peer,
    (response_slot, commits): (&ResponseSlot, &mut Commits),
    frame: frame::Frame,
) -> Result<Slot, CloseReason> {
    let (header, api) = registry::find(&frame.bytes)?;
    let class = api.ordering;
    let pauses_reading = class.is_large() && frame.bytes.len() > WAITING_BYTES_MAX;
    let taken = if pauses_reading { Some(response_slot.take().await) } else { None };
    let waits = taken.is_none() && (class.is_large() || class == OrderingClass::LongPoll);
    let response_slot = response_slot.clone();
    let place = async move { if waits { Some(response_slot.take().await) } else { taken } };
    let response = registry::dispatch(server, peer, header, api, frame)?;
    let response = timed(server.metrics.clone(), api.key as usize, response);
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
    let mut response = Box::pin(compute(server.clone(), response, place));
    // Bypass tokio's cooperative budget. Once it is used up, a broker channel returns Pending without taking the batch,
    // which would reorder produce requests.
    Ok(match poll!(unconstrained(&mut response)) {
        Poll::Ready(response) => Slot::Ready(response),
        Poll::Pending if class.survives_disconnect() => Slot::NonCancellable(tokio::spawn(response)),
        Poll::Pending => Slot::Pending(AbortOnDropHandle::new(tokio::spawn(response))),
    })
}

/// Records the request latency.
async fn timed(metrics: Arc<KafkaMetrics>, api: usize, response: Pending) -> Result<Response, CloseReason> {
    let began = Instant::now();
    let response = response.await;
    metrics.count_took(api, began.elapsed());
    response
}

async fn compute<B: KafkaBroker>(
    server: ServerState<B>,
    response: impl Future<Output = Result<Response, CloseReason>>,
    place: impl Future<Output = Option<ResponseSlotGuard>>,
) -> Result<Computed, CloseReason> {
    let mut place = place.await;
    let response = response.await?;
    if let (Some(place), Response::Frame(pieces)) = (&mut place, &response) {
        place.holds(&server.unwritten, pieces.bytes());
    }
    Ok(Computed { response, place })
}

async fn write_responses<B: KafkaBroker, W: AsyncWrite + Unpin>(
    server: &ServerState<B>,
    mut output: W,
    mut queue: mpsc::Receiver<Slot>,
    pending_responses: &AtomicUsize,
) -> Result<(), ConnectionError> {
    while let Some(slot) = queue.recv().await {
        let Computed { response, place } = slot.computed().await?;
        if let Some(pieces) = response.now()? {
            server.metrics.sent_bytes.inc_by(pieces.bytes() as u64);
            pieces.write_to(&mut output, server.config.write_timeout_ms).await.map_err(ConnectionError::Write)?;
        }
        drop(place);
        pending_responses.fetch_sub(1, Ordering::Relaxed);
    }
    Ok(())
}

fn log_end<B: KafkaBroker>(server: &ServerState<B>, listener: &str, peer: SocketAddr, error: &ConnectionError) {
    match error {
        // Client disconnects are routine.
        ConnectionError::Frame(FrameError::Socket(error)) | ConnectionError::Write(error)
            if error.kind() != io::ErrorKind::TimedOut =>
        {
            tracing::debug!(%peer, %error, "client disconnected");
        }
        ConnectionError::Frame(FrameError::Tls) => {
            server.metrics.connections_broken.inc();
            log_refusal("Kafka", listener, peer, error);
        }
        error => {
            server.metrics.connections_broken.inc();
            tracing::warn!(%peer, %error, "connection closed");
        }
    }
}
