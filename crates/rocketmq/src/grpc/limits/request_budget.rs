//! Memory budget for in-flight requests across all connections. A message reaches the decoder only if the budget has
//! capacity for all of it and it is within the [element limits](crate::grpc::limits::request_limits).
//!
//! ```text
//! DATA frames ─▶ length of the message (5 bytes, gRPC) ─▶ its first 16 KiB, or all of it ─▶ permit from budget  ─▶ the rest
//!                                                                                          └─ waits; the client is held by
//!                                                                                             HTTP/2's windows
//! ```
//!
//! - A message acquires one permit for its full length, so partly read requests cannot deadlock each other. A client
//!   that announces a large message and sends nothing holds no permit. A request that stalls before its message and end
//!   of stream have arrived is aborted.
//! - Waiting requests fill the connection's flow-control window, which requests with a permit need for their remaining
//!   bytes. The wait limit is therefore shorter than the stall timeout.
//! - A request that fails authentication takes no permit. It is rejected after its first frame, and the rest is not
//!   read.
//! - The permit is released when the request ends or, on the Telemetry stream, when the message has been read.
//! - Forwarded requests have a separate budget. A request keeps its permit while it waits for another node, so a shared
//!   budget could deadlock two nodes. Each sender has an equal share of it, and waits before it sends.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use duolog_broker::resources::{Client, PoolKind, Reservation};
use http_body::{Body, Frame};
use parking_lot::Mutex;
use tokio::time::{Instant, Sleep, sleep_until, timeout};
use tonic::Status;
use tonic::body::Body as TonicBody;
use tonic::codegen::{BoxFuture, Service, http};

use crate::config::RocketmqConfig;
use crate::grpc::handshake::Peer;
use crate::grpc::limits::request_limits::{MessageSchema, Scanner};
use crate::metrics::RocketmqMetrics;

/// gRPC message prefix: compression flag and length.
const PREFIX_BYTES: usize = 5;
/// Bytes of a message that are passed on before it acquires its permit.
const UNADMITTED_BYTES_MAX: usize = 16 << 10;
/// Time limit for a message, in stall timeouts. The default of two minutes fits the largest message on a slow link.
const STALLS_MAX: u32 = 24;
/// Path suffix of the only client-streaming RPC.
const STREAM_PATH_END: &str = "/Telemetry";
const POLL_PATH_ENDS: [&str; 2] = ["/ReceiveMessage", "/PullMessage"];
/// What a long poll counts in addition to its message.
const POLL_OVERHEAD_BYTES: usize = 4 << 10;
pub(crate) const EXHAUSTED: &str =
    "this client's share of the node's request memory is exhausted: send fewer or smaller requests";

/// Checks whether the headers authenticate the request, if its listener requires that.
type IsSigned = Arc<dyn Fn(&Peer, &http::HeaderMap) -> bool + Send + Sync>;

/// A front end's budgets. Clones share them.
#[derive(Clone)]
pub(crate) struct Budgets {
    /// The holder for requests whose signature this node cannot check yet.
    unauthenticated: Client,
    message_bytes_max: usize,
    stall_max: Duration,
    metrics: Arc<RocketmqMetrics>,
    is_signed: IsSigned,
}

impl Budgets {
    pub(crate) fn new(
        config: &RocketmqConfig,
        unauthenticated: Client,
        metrics: Arc<RocketmqMetrics>,
        is_signed: impl Fn(&Peer, &http::HeaderMap) -> bool + Send + Sync + 'static,
    ) -> Self {
        Self {
            unauthenticated,
            message_bytes_max: config.message_bytes_max,
            stall_max: Duration::from_millis(config.request_stall_ms_max),
            metrics,
            is_signed: Arc::new(is_signed),
        }
    }
}

/// A service whose requests acquire permits from a budget.
#[derive(Clone)]
pub(crate) struct Budgeted<S> {
    pub(crate) service: S,
    pub(crate) budgets: Budgets,
}

impl<S, A> Service<http::Request<TonicBody>> for Budgeted<S>
where
    S: Service<http::Request<BudgetedBody<TonicBody>>, Response = A>,
    S::Future: Send + 'static,
{
    type Response = A;
    type Error = S::Error;
    type Future = BoxFuture<A, S::Error>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.service.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<TonicBody>) -> Self::Future {
        let peer = Peer::of(request.extensions());
        let is_signed = (self.budgets.is_signed)(peer, request.headers());
        let path = request.uri().path();
        let is_stream = path.ends_with(STREAM_PATH_END);
        let shape = MessageSchema::of_path(path);
        let client =
            peer.client.get().and_then(|client| client.as_ref().ok()).unwrap_or(&self.budgets.unauthenticated).clone();
        let is_poll = POLL_PATH_ENDS.iter().any(|end| path.ends_with(end));
        let reservations = Arc::new(Mutex::new(Vec::new()));
        let request = request.map(|body| BudgetedBody {
            inner: body,
            client,
            pool: if is_poll { PoolKind::LongPolls } else { PoolKind::Requests },
            metrics: self.budgets.metrics.clone(),
            reservations: reservations.clone(),
            messages: Messages::new(self.budgets.message_bytes_max, shape),
            is_stream,
            is_signed,
            waiting: None,
            started_at: Instant::now(),
            stall_max: self.budgets.stall_max,
            stall: None,
        });
        let response = self.service.call(request);
        Box::pin(async move {
            let response = response.await;
            reservations.lock().clear();
            response
        })
    }
}

/// Resolves to `None` if the wait for a permit times out.
type PermitFuture = Pin<Box<dyn Future<Output = Option<Reservation>> + Send>>;

/// A request body. A unary request with more than one message is rejected.
pub(crate) struct BudgetedBody<T> {
    inner: T,
    client: Client,
    pool: PoolKind,
    metrics: Arc<RocketmqMetrics>,
    reservations: Arc<Mutex<Vec<Reservation>>>,
    messages: Messages,
    is_stream: bool,
    is_signed: bool,
    /// A frame that waits for its permit.
    waiting: Option<(Frame<Bytes>, PermitFuture)>,
    /// Start time of the current message.
    started_at: Instant,
    stall_max: Duration,
    /// Runs while the client owes more data.
    stall: Option<Pin<Box<Sleep>>>,
}

impl<T> Body for BudgetedBody<T>
where
    T: Body<Data = Bytes, Error = Status> + Unpin,
{
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = &mut *self;
        if let Some((_, admitting)) = &mut this.waiting {
            let permit = ready!(admitting.as_mut().poll(context));
            let frame = this.waiting.take().map(|(frame, ..)| frame);
            return Poll::Ready(frame.map(|frame| this.admitted(permit, frame)));
        }
        // Being polled again means that the previous message has been consumed.
        if this.is_stream && this.messages.is_between() {
            this.reservations.lock().clear();
            this.started_at = Instant::now();
        }
        // Enough was read to reject the request.
        if !this.is_signed && (this.messages.count > 0 || !this.messages.is_between()) {
            return Poll::Ready(None);
        }
        let frame = match Pin::new(&mut this.inner).poll_frame(context) {
            Poll::Ready(Some(Ok(frame))) => frame,
            Poll::Ready(end) => return Poll::Ready(end),
            Poll::Pending => return this.poll_stall(context),
        };
        this.stall = None;
        let bytes = match frame.data_ref().map_or(Ok(0), |data| this.messages.read(data)) {
            Ok(bytes) => bytes,
            Err(status) => return Poll::Ready(Some(Err(status))),
        };
        if this.messages.count > 1 && !this.is_stream {
            return Poll::Ready(Some(Err(Status::invalid_argument("unary request has more than one message"))));
        }
        if !this.is_signed {
            // Substitute an empty message for the incomplete one, so that the handler rejects it.
            let is_complete = this.messages.is_between();
            let frame = if is_complete { frame } else { Frame::data(Bytes::from_static(&[0; PREFIX_BYTES])) };
            return Poll::Ready(Some(Ok(frame)));
        }
        if bytes == 0 {
            return Poll::Ready(Some(Ok(frame)));
        }
        this.client.count_request(bytes);
        let client = this.client.clone();
        let pool = this.pool;
        let wait_max = this.stall_max / 2;
        let bytes = bytes + if pool == PoolKind::LongPolls { POLL_OVERHEAD_BYTES } else { 0 };
        let mut admitting: PermitFuture =
            Box::pin(async move { timeout(wait_max, client.reserve(pool, bytes)).await.ok() });
        match admitting.as_mut().poll(context) {
            Poll::Ready(permit) => Poll::Ready(Some(this.admitted(permit, frame))),
            Poll::Pending => {
                this.waiting = Some((frame, admitting));
                Poll::Pending
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.waiting.is_none() && self.inner.is_end_stream()
    }
}

impl<T> BudgetedBody<T> {
    fn admitted(&mut self, permit: Option<Reservation>, frame: Frame<Bytes>) -> Result<Frame<Bytes>, Status> {
        let Some(permit) = permit else {
            self.metrics.requests_crowded_out.inc();
            self.client.log_rejection("unread", "RESOURCE_EXHAUSTED", EXHAUSTED);
            return Err(Status::resource_exhausted(EXHAUSTED));
        };
        self.reservations.lock().push(permit);
        Ok(frame)
    }

    /// Aborts the request on a stall or when the message exceeds its time limit. Only Telemetry may be idle, and only
    /// between messages.
    fn poll_stall(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.is_stream && self.messages.is_between() {
            return Poll::Pending;
        }
        let stall_max = self.stall_max;
        let total_max = STALLS_MAX * self.stall_max;
        let end = self.started_at + total_max;
        let stall = self.stall.get_or_insert_with(|| Box::pin(sleep_until(end.min(Instant::now() + stall_max))));
        ready!(stall.as_mut().poll(context));
        self.metrics.requests_stalled.inc();
        let stall_ms = stall_max.as_millis();
        let total_ms = total_max.as_millis();
        let reason = format!("request timed out: no data for {stall_ms} ms, or incomplete after {total_ms} ms");
        Poll::Ready(Some(Err(Status::deadline_exceeded(reason))))
    }
}

/// Tracks gRPC message boundaries in a byte stream.
#[derive(Debug, PartialEq, Eq)]
struct Messages {
    bytes_max: usize,
    shape: MessageSchema,
    prefix: [u8; PREFIX_BYTES],
    /// Bytes of the prefix that were read.
    prefix_read: usize,
    /// Length of the current message, and bytes read of it.
    length: usize,
    read: usize,
    has_permit: bool,
    walk: Scanner,
    /// Messages of which at least the prefix was read.
    count: usize,
}

impl Messages {
    fn new(bytes_max: usize, shape: MessageSchema) -> Self {
        Self {
            bytes_max,
            shape,
            prefix: [0; PREFIX_BYTES],
            prefix_read: 0,
            length: 0,
            read: 0,
            has_permit: false,
            walk: Scanner::new(MessageSchema::Plain, 0),
            count: 0,
        }
    }

    /// Whether the stream is between two messages.
    fn is_between(&self) -> bool {
        self.prefix_read == 0
    }

    /// Consumes bytes and returns the permit size needed before they are passed on. It covers messages that are now
    /// complete or past `UNADMITTED_BYTES_MAX`. An oversized message takes no permit. The decoder rejects oversized and
    /// compressed messages.
    ///
    /// # Errors
    /// As [`Scanner::read`].
    fn read(&mut self, mut bytes: &[u8]) -> Result<usize, Status> {
        let mut permit_bytes = 0;
        while !bytes.is_empty() {
            if self.prefix_read < PREFIX_BYTES {
                let (now, rest) = bytes.split_at(bytes.len().min(PREFIX_BYTES - self.prefix_read));
                self.prefix[self.prefix_read..][..now.len()].copy_from_slice(now);
                self.prefix_read += now.len();
                bytes = rest;
                if self.prefix_read < PREFIX_BYTES {
                    break;
                }
                let [is_compressed, length @ ..] = self.prefix;
                self.length = usize::try_from(u32::from_be_bytes(length)).unwrap_or(usize::MAX);
                let is_decoded = is_compressed == 0 && self.length <= self.bytes_max;
                self.walk = Scanner::new(if is_decoded { self.shape } else { MessageSchema::Plain }, self.length);
                self.count += 1;
            }
            let (now, rest) = bytes.split_at(bytes.len().min(self.length - self.read));
            self.walk.read(now)?;
            self.read += now.len();
            bytes = rest;
            let is_complete = self.read == self.length;
            let is_enough = is_complete || self.read > UNADMITTED_BYTES_MAX;
            if is_enough && !self.has_permit && self.length <= self.bytes_max {
                self.has_permit = true;
                permit_bytes += PREFIX_BYTES + self.length;
            }
            if is_complete {
                *self = Self { count: self.count, ..Self::new(self.bytes_max, self.shape) };
            }
        }
        Ok(permit_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(length: usize) -> Vec<u8> {
        let mut bytes = vec![0];
        bytes.extend(u32::try_from(length).unwrap().to_be_bytes());
        bytes.resize(PREFIX_BYTES + length, 7);
        bytes
    }

    /// Permit sizes requested when the bytes arrive in frames of this size.
    fn permit_bytes(bytes: &[u8], frame_bytes: usize) -> (Vec<usize>, Messages) {
        let mut messages = Messages::new(1 << 20, MessageSchema::Plain);
        let permit_bytes = bytes.chunks(frame_bytes).map(|frame| messages.read(frame).unwrap());
        (permit_bytes.filter(|permit_bytes| *permit_bytes > 0).collect(), messages)
    }

    #[test]
    fn message_acquires_permit_once_regardless_of_framing() {
        for length in [0, 1, 300, UNADMITTED_BYTES_MAX, UNADMITTED_BYTES_MAX + 1, 70_000] {
            for frame_bytes in [1, 2, 5, 7, 4_096, 1 << 20] {
                let (permit_bytes, messages) = permit_bytes(&message(length), frame_bytes);
                assert_eq!(permit_bytes, [PREFIX_BYTES + length], "{length} in frames of {frame_bytes}");
                assert!(messages.is_between());
            }
        }
        let several = [message(10), message(20), message(0)].concat();
        let (permit_bytes, messages) = permit_bytes(&several, 1 << 20);
        assert_eq!((permit_bytes, messages.count), (vec![15 + 25 + 5], 3));
    }

    #[test]
    fn announced_but_unsent_bytes_take_no_permit() {
        let mut messages = Messages::new(1 << 20, MessageSchema::Plain);
        assert_eq!(messages.read(&message(500_000)[..UNADMITTED_BYTES_MAX]).unwrap(), 0);
        assert!(!messages.is_between());
        let mut messages = Messages::new(1 << 20, MessageSchema::SendMessage);
        assert_eq!(messages.read(&message((1 << 20) + 1)).unwrap(), 0, "too large: it is rejected");
    }
}
