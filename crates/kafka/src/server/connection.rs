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
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::Poll;
use std::time::{Duration, Instant};

use duolog_broker::MemoryPool;
use futures_util::poll;
use tokio::io::{AsyncRead, AsyncWrite, BufReader};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, unconstrained};
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::AbortOnDropHandle;

use crate::handler::KafkaBroker;
use crate::metrics::KafkaMetrics;
use crate::protocol::api::OrderingClass;
use crate::protocol::frame::{self, FrameError};
use crate::protocol::response::{CloseReason, Response};
use crate::request_context::Peer;
use crate::response_budget::{ResponseSlot, ResponseSlotGuard};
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
    stop: CancellationToken,
) {
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(%peer, %error, "failed to set TCP_NODELAY");
    }
    let (input, output) = stream.into_split();
    let (slots, queue) = mpsc::channel(server.config.pending_responses_max.max(1));
    let pending_responses = AtomicUsize::new(0);
    let ending = Arc::new(CloseState::default());
    let _has_ended = ending.has_ended.clone().drop_guard();
    let commits = Commits { in_flight: Vec::new(), connection: ending };
    let reader = read_requests(&server, &budget, peer.ip(), input, (slots, &pending_responses, commits), &stop);
    let writer = write_responses(&server, output, queue, &pending_responses);
    tokio::pin!(reader, writer);
    let result = tokio::select! {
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
    };
    if let Err(error) = result {
        log_end(&server, peer, &error);
    }
}

async fn read_requests<B: KafkaBroker, R: AsyncRead + Unpin>(
    server: &ServerState<B>,
    budget: &MemoryPool,
    peer: IpAddr,
    input: R,
    (slots, pending_responses, mut commits): (mpsc::Sender<Slot>, &AtomicUsize, Commits),
    stop: &CancellationToken,
) -> Result<End, ConnectionError> {
    let mut reader = BufReader::with_capacity(READ_BUFFER_BYTES, input);
    let response_slot = ResponseSlot::new();
    let peer = Peer::new(peer);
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
        let frame = tokio::select! {
            frame = frame::read_frame(&mut reader, budget, server.config.frame_bytes_max, server.config.frame_timeout_ms) => frame?,
            () = stop.cancelled() => return Ok(End::Stopped),
        };
        server.metrics.received_bytes.inc_by(4 + frame.bytes.len() as u64);
        pending_responses.fetch_add(1, Ordering::Relaxed);
        place.send(begin(server, &peer, (&response_slot, &mut commits), frame).await?);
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

fn log_end<B: KafkaBroker>(server: &ServerState<B>, peer: SocketAddr, error: &ConnectionError) {
    match error {
        // Client disconnects are routine.
        ConnectionError::Frame(FrameError::Socket(error)) | ConnectionError::Write(error)
            if error.kind() != io::ErrorKind::TimedOut =>
        {
            tracing::debug!(%peer, %error, "client disconnected");
        }
        error => {
            server.metrics.connections_broken.inc();
            tracing::warn!(%peer, %error, "connection closed");
        }
    }
}
