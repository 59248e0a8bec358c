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
//!   their processing. [`LARGE`] requests are the exception: they run one at a time.
//! - A fetch starts after the previous fetch response is written; see `answers`.
//! - [`AFTER_COMMITS`] requests start after earlier offset commits finish.
//! - Reading pauses while the bounded queue is full.
//! - Closing the connection aborts its in-flight requests, except [`NON_CANCELLABLE`] ones. An enqueued produce stays enqueued.
//! - Commits that the broker has not accepted by then are dropped, because the member may continue on another
//!   connection. They are kept if the member left its group.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::Poll;
use std::time::{Duration, Instant};

use duolog_broker::MemoryPool;
use duolog_broker::api::BrokerApi;
use futures_util::poll;
use kafka_protocol::messages::ApiKey;
use tokio::io::{AsyncRead, AsyncWrite, BufReader};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, unconstrained};
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::AbortOnDropHandle;

use crate::metrics::KafkaMetrics;
use crate::protocol::frame::{self, FrameError};
use crate::protocol::header::{Peer, RequestHead};
use crate::protocol::response::{Answer, CloseReason};
use crate::request_context::Context;
use crate::response_budget::{ResponseSlot, ResponseSlotGuard};
use crate::server::registry::{Pending, dispatch};

/// Read size for small frames.
const READ_BUFFER_BYTES: usize = 8 << 10;
/// Time allowed for writing earlier responses after a request that closes the connection.
const DRAIN_AFTER_ERROR: Duration = Duration::from_secs(1);

/// APIs whose responses grow with the stored data or the cluster. A connection holds one such response at a time.
const LARGE: [ApiKey; 9] = [
    ApiKey::Metadata,
    ApiKey::OffsetFetch,
    ApiKey::ListGroups,
    ApiKey::DescribeGroups,
    ApiKey::DescribeConfigs,
    ApiKey::DescribeLogDirs,
    ApiKey::DescribeProducers,
    ApiKey::DescribeAcls,
    ApiKey::DescribeTopicPartitions,
];

/// APIs that wait for earlier commits. A client thus reads its own commits, the last commit wins, and a member that
/// leaves or rejoins loses none.
const AFTER_COMMITS: [ApiKey; 4] = [ApiKey::OffsetFetch, ApiKey::OffsetCommit, ApiKey::JoinGroup, ApiKey::LeaveGroup];

/// APIs that complete even after a disconnect. A closing consumer may send its last commit and LeaveGroup without
/// waiting for the responses.
const NON_CANCELLABLE: [ApiKey; 2] = [ApiKey::OffsetCommit, ApiKey::LeaveGroup];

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

/// A response. For Fetch and [`LARGE`] APIs it also holds the connection's response slot.
struct Computed {
    response: Answer,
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
pub(crate) async fn run<B: BrokerApi>(
    context: Context<B>,
    budget: MemoryPool,
    stream: TcpStream,
    peer: SocketAddr,
    stop: CancellationToken,
) {
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(%peer, %error, "failed to set TCP_NODELAY");
    }
    let (input, output) = stream.into_split();
    let (slots, queue) = mpsc::channel(context.config.pending_responses_max.max(1));
    let pending_responses = AtomicUsize::new(0);
    let ending = Arc::new(CloseState::default());
    let _has_ended = ending.has_ended.clone().drop_guard();
    let commits = Commits { in_flight: Vec::new(), connection: ending };
    let reader = read_requests(&context, &budget, peer.ip(), input, (slots, &pending_responses, commits), &stop);
    let writer = write_responses(&context, output, queue, &pending_responses);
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
        log_end(&context, peer, &error);
    }
}

async fn read_requests<B: BrokerApi, R: AsyncRead + Unpin>(
    context: &Context<B>,
    budget: &MemoryPool,
    peer: IpAddr,
    input: R,
    (slots, pending_responses, mut commits): (mpsc::Sender<Slot>, &AtomicUsize, Commits),
    stop: &CancellationToken,
) -> Result<End, ConnectionError> {
    let mut reader = BufReader::with_capacity(READ_BUFFER_BYTES, input);
    let fetch_place = ResponseSlot::new();
    let peer = Peer::new(peer);
    loop {
        // Backpressure: a client that does not read its responses blocks here.
        let place = tokio::select! {
            place = slots.reserve() => place,
            () = stop.cancelled() => return Ok(End::Stopped),
        };
        let Ok(place) = place else { return Ok(End::NoMoreRequests) };
        let begins = tokio::select! {
            begins = next_request(context, &mut reader, pending_responses) => begins?,
            () = stop.cancelled() => return Ok(End::Stopped),
        };
        if !begins {
            return Ok(End::NoMoreRequests);
        }
        let frame = tokio::select! {
            frame = frame::read_frame(&mut reader, budget, context.config.frame_bytes_max, context.config.frame_timeout_ms) => frame?,
            () = stop.cancelled() => return Ok(End::Stopped),
        };
        context.metrics.count_received(4 + frame.bytes.len());
        pending_responses.fetch_add(1, Ordering::Relaxed);
        place.send(begin(context, &peer, (&fetch_place, &mut commits), frame).await?);
    }
}

/// Waits for the first byte of a request. Returns `false` on end of stream or idle timeout.
async fn next_request<B: BrokerApi, R: AsyncRead + Unpin>(
    context: &Context<B>,
    reader: &mut BufReader<R>,
    pending_responses: &AtomicUsize,
) -> Result<bool, FrameError> {
    loop {
        match timeout(Duration::from_millis(context.config.idle_timeout_ms), frame::next_begins(reader)).await {
            Ok(begins) => return Ok(begins?),
            // Not idle: the client is waiting for a response.
            Err(_) if pending_responses.load(Ordering::Relaxed) > 0 => {}
            Err(_) => return Ok(false),
        }
    }
}

/// Starts a request and polls its future once.
async fn begin<B: BrokerApi>(
    context: &Context<B>,
    peer: &Peer,
    (fetch_place, commits): (&ResponseSlot, &mut Commits),
    frame: frame::Frame,
) -> Result<Slot, CloseReason> {
    let frame_bytes = frame.bytes.len();
    let api_key = RequestHead::read(&frame.bytes).map(|head| head.api_key);
    let is = |key: ApiKey| api_key == Some(key as i16);
    let is_large = LARGE.into_iter().any(is);
    let taken = if is_large && frame_bytes > WAITING_BYTES_MAX { Some(fetch_place.take().await) } else { None };
    let waits = taken.is_none() && (is_large || is(ApiKey::Fetch));
    let fetch_place = fetch_place.clone();
    let place = async move { if waits { Some(fetch_place.take().await) } else { taken } };
    let mut permit = Some(frame.admission);
    let (api, response) = dispatch(context, peer, frame.bytes, &mut permit)?;
    let response = timed(context.metrics.clone(), api, response);
    let before = if AFTER_COMMITS.into_iter().any(is) { commits.in_flight.clone() } else { Vec::new() };
    if is(ApiKey::LeaveGroup) || is(ApiKey::JoinGroup) {
        commits.connection.has_left.store(is(ApiKey::LeaveGroup), Ordering::Relaxed);
    }
    let commit = is(ApiKey::OffsetCommit).then(|| (commits.begin(), commits.connection.clone()));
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
    let mut response = Box::pin(compute(context.clone(), response, place));
    // Bypass tokio's cooperative budget. Once it is used up, a broker channel returns Pending without taking the batch,
    // which would reorder produce requests.
    Ok(match poll!(unconstrained(&mut response)) {
        Poll::Ready(response) => Slot::Ready(response),
        Poll::Pending => {
            let task = tokio::spawn(async move {
                let response = response.await;
                drop(permit);
                response
            });
            match NON_CANCELLABLE.into_iter().any(is) {
                true => Slot::NonCancellable(task),
                false => Slot::Pending(AbortOnDropHandle::new(task)),
            }
        }
    })
}

/// Records the request latency.
async fn timed(metrics: Arc<KafkaMetrics>, api: usize, response: Pending) -> Result<Answer, CloseReason> {
    let began = Instant::now();
    let response = response.await;
    metrics.count_took(api, began.elapsed());
    response
}

async fn compute<B: BrokerApi>(
    context: Context<B>,
    response: impl Future<Output = Result<Answer, CloseReason>>,
    place: impl Future<Output = Option<ResponseSlotGuard>>,
) -> Result<Computed, CloseReason> {
    let mut place = place.await;
    let response = response.await?;
    if let (Some(place), Answer::Frame(pieces)) = (&mut place, &response) {
        place.holds(&context.unwritten, pieces.bytes());
    }
    Ok(Computed { response, place })
}

async fn write_responses<B: BrokerApi, W: AsyncWrite + Unpin>(
    context: &Context<B>,
    mut output: W,
    mut queue: mpsc::Receiver<Slot>,
    pending_responses: &AtomicUsize,
) -> Result<(), ConnectionError> {
    while let Some(slot) = queue.recv().await {
        let Computed { response, place } = slot.computed().await?;
        if let Some(pieces) = response.now()? {
            context.metrics.count_sent(pieces.bytes());
            pieces.write_to(&mut output, context.config.write_timeout_ms).await.map_err(ConnectionError::Write)?;
        }
        drop(place);
        pending_responses.fetch_sub(1, Ordering::Relaxed);
    }
    Ok(())
}

fn log_end<B: BrokerApi>(context: &Context<B>, peer: SocketAddr, error: &ConnectionError) {
    match error {
        // Client disconnects are routine.
        ConnectionError::Frame(FrameError::Socket(error)) | ConnectionError::Write(error)
            if error.kind() != io::ErrorKind::TimedOut =>
        {
            tracing::debug!(%peer, %error, "client disconnected");
        }
        error => {
            context.metrics.connection_broken();
            tracing::warn!(%peer, %error, "connection closed");
        }
    }
}
