//! The responses of a connection, from the start of their requests until they are written.
//!
//! The queue has no task. It advances as the connection's [`Pipeline`].
//! Each step polls every pending produce. A produce therefore completes, and releases its memory permit, even while an
//! earlier response or the socket blocks.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use duolog_broker::BrokerError;
use duolog_broker::api::{ItemResult, VerifiedPiece};
use duolog_broker::resources::{Client, Reservation, Traced};
use duolog_frontend::pipeline::Pipeline;
use duolog_frontend::shared_stream::SharedStream;
use duolog_frontend::write_buffer::WriteBuffer;
use futures_util::future::BoxFuture;
use kafka_protocol::messages::ApiKey;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::{JoinHandle, unconstrained, yield_now};
use tokio_util::task::AbortOnDropHandle;

use crate::config::KafkaConfig;
use crate::metrics::KafkaMetrics;
use crate::protocol::response::{CloseReason, Continuation, Response};
use crate::server::registry::Pending;

/// The socket of a fast client never blocks, so a long response lets other tasks run.
const CONTINUATIONS_PER_YIELD: usize = 16;

/// The unwritten responses of a connection, in request order. After an error it is empty.
pub(super) struct ResponseQueue<'a> {
    config: &'a KafkaConfig,
    metrics: &'a KafkaMetrics,
    output: SharedStream,
    buffer: WriteBuffer,
    /// The responses in `buffer`, which precede `items`.
    writing: Option<Writing>,
    items: VecDeque<Item>,
}

/// An entry in the queue.
pub(super) enum Item {
    Ready(Result<Computed, CloseReason>),
    Produce(Traced<Pending>),
    Task(AbortOnDropHandle<Result<Computed, CloseReason>>),
    NonCancellable(JoinHandle<Result<Computed, CloseReason>>),
}

/// A response. For long-poll and large APIs it also holds the connection's response turn.
pub(super) struct Computed {
    pub(super) response: Response,
    pub(super) turn: Option<OwnedSemaphorePermit>,
    /// Counts the response until the write buffer does.
    pub(super) memory: Option<Reservation>,
}

impl From<Response> for Computed {
    fn from(response: Response) -> Self {
        Self { response, turn: None, memory: None }
    }
}

/// Consecutive responses that are written together.
struct Writing {
    response_count: usize,
    _turn: Option<OwnedSemaphorePermit>,
    /// The read of the continuation that precedes `continuations`.
    reading: Option<BoxFuture<'static, ItemResult<VerifiedPiece>>>,
    continuations: VecDeque<Continuation>,
}

impl Writing {
    /// The next piece of the last response. `None` at its end.
    fn poll_next(&mut self, cx: &mut Context<'_>, accepts_pages: bool) -> Poll<ItemResult<Option<VerifiedPiece>>> {
        let must_yield = self.continuations.len().is_multiple_of(CONTINUATIONS_PER_YIELD);
        if self.reading.is_none()
            && let Some(continuation) = self.continuations.pop_front()
        {
            self.reading = Some(Box::pin(async move {
                if must_yield {
                    yield_now().await;
                }
                continuation.read(accepts_pages).await
            }));
        }
        let Some(reading) = &mut self.reading else { return Poll::Ready(Ok(None)) };
        let piece = ready!(reading.as_mut().poll(cx));
        self.reading = None;
        Poll::Ready(piece.map(Some))
    }
}

/// Reason why no further response is written.
#[derive(Debug, thiserror::Error)]
pub(super) enum WriteError {
    #[error(transparent)]
    Closed(#[from] CloseReason),
    #[error("failed to complete a Fetch response: {0}")]
    Fetch(#[from] BrokerError),
    #[error("failed to write response: {0}")]
    Socket(#[from] io::Error),
}

impl<'a> ResponseQueue<'a> {
    pub(super) fn new(
        config: &'a KafkaConfig,
        metrics: &'a KafkaMetrics,
        client: &Client,
        output: SharedStream,
    ) -> Self {
        Self { config, metrics, output, buffer: WriteBuffer::new(client), writing: None, items: VecDeque::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.writing.is_none() && self.items.is_empty()
    }

    pub(super) fn push(&mut self, item: Item) {
        self.items.push_back(item);
    }

    /// Polls a produce for the first time, and appends it. Never waits.
    pub(super) async fn push_produce(&mut self, response: Traced<Pending>) {
        let mut item = Item::Produce(response);
        let metrics = self.metrics;
        // Bypass tokio's cooperative budget. Once it is used up, a broker channel returns Pending without taking the
        // batch, which would reorder produce requests.
        unconstrained(poll_fn(|cx| {
            item.poll_produce(cx, metrics);
            Poll::Ready(())
        }))
        .await;
        self.push(item);
    }

    /// The limit applies to the responses behind the first.
    pub(super) fn has_room(&self) -> bool {
        let writing = self.writing.as_ref().map_or(0, |writing| writing.response_count);
        writing + self.items.len() <= self.config.pending_responses_max.max(1)
    }

    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), WriteError>> {
        loop {
            while let Some(writing) = &mut self.writing {
                let stall_max = Duration::from_millis(self.config.write_timeout_ms);
                ready!(self.buffer.poll_write(cx, &mut self.output, stall_max))?;
                let accepts_pages = !writing.continuations.is_empty() && self.output.with_plain_tcp(|_| ()).is_some();
                match ready!(writing.poll_next(cx, accepts_pages))? {
                    Some(VerifiedPiece { buffers, pages }) => {
                        // The buffer was empty, so it now starts with the bytes of the pages.
                        self.buffer.extend(buffers);
                        if let Some(sent) =
                            pages.and_then(|pages| self.output.with_plain_tcp(|socket| pages.send(socket)))
                        {
                            self.buffer.consume(sent);
                        }
                    }
                    None => self.writing = None,
                }
            }
            let Some(mut item) = self.items.pop_front() else { return Poll::Ready(Ok(())) };
            item.poll_task(cx);
            match item {
                Item::Ready(computed) => self.begin_writing(computed?)?,
                pending => {
                    self.items.push_front(pending);
                    return Poll::Pending;
                }
            }
        }
    }

    /// Starts to write a response, together with the complete frames that follow it. A [`Response::Late`] never
    /// follows, because it must be built after the earlier responses are written.
    fn begin_writing(&mut self, Computed { response, turn, memory }: Computed) -> Result<(), CloseReason> {
        let Some(pieces) = response.now()? else { return Ok(()) };
        let mut bytes = pieces.bytes();
        self.buffer.announce(bytes);
        self.buffer.extend(pieces.buffers);
        drop(memory);
        let continuations = VecDeque::from(pieces.continuations);
        let mut response_count = 1;
        while continuations.is_empty()
            && let Some(item) = self.items.pop_front()
        {
            match item {
                Item::Ready(Ok(Computed { response: Response::Frame(next), turn: None, .. }))
                    if next.continuations.is_empty() =>
                {
                    bytes += next.bytes();
                    self.buffer.extend(next.buffers);
                }
                other => {
                    self.items.push_front(other);
                    break;
                }
            }
            response_count += 1;
        }
        self.metrics.sent_bytes.inc_by(bytes as u64);
        self.writing = Some(Writing { response_count, _turn: turn, reading: None, continuations });
        Ok(())
    }
}

impl Pipeline for ResponseQueue<'_> {
    type Error = WriteError;

    fn advance(&mut self, cx: &mut Context<'_>) -> Result<(), WriteError> {
        for item in &mut self.items {
            item.poll_produce(cx, self.metrics);
        }
        let Poll::Ready(Err(error)) = self.poll_write(cx) else { return Ok(()) };
        self.writing = None;
        self.buffer.clear();
        self.items.clear();
        Err(error)
    }
}

impl Item {
    /// Makes the item ready if it is a produce that has completed.
    fn poll_produce(&mut self, cx: &mut Context<'_>, metrics: &KafkaMetrics) {
        let Self::Produce(response) = self else { return };
        let Poll::Ready((result, latency)) = Pin::new(response).poll(cx) else { return };
        metrics.observe_latency(ApiKey::Produce as usize, latency);
        *self = Self::Ready(result.map(Computed::from));
    }

    /// Makes the item ready if it is a task that has ended.
    fn poll_task(&mut self, cx: &mut Context<'_>) {
        let polled = match self {
            Self::Ready(_) | Self::Produce(_) => return,
            Self::Task(task) => Pin::new(task).poll(cx),
            Self::NonCancellable(task) => Pin::new(task).poll(cx),
        };
        let Poll::Ready(ended) = polled else { return };
        *self = Self::Ready(ended.unwrap_or_else(|error| Err(CloseReason(format!("request handler failed: {error}")))));
    }
}
