//! The responses of a connection, from the start of their requests until they are written.
//!
//! The queue has no task. It advances only inside its async methods, so a connection must do all its waiting in them.
//! Each step polls every pending produce. A produce therefore completes, and releases its memory permit, even while an
//! earlier response or the socket blocks.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use duolog_frontend::memory_pool::Reservation;
use kafka_protocol::messages::ApiKey;
use tokio::io::AsyncWrite;
use tokio::task::{JoinHandle, unconstrained};
use tokio_util::task::AbortOnDropHandle;

use crate::config::KafkaConfig;
use crate::metrics::KafkaMetrics;
use crate::protocol::response::{CloseReason, Pieces, Response, StallTimer};
use crate::server::registry::Pending;

/// The unwritten responses of a connection, in request order. After an error it is empty.
pub(super) struct ResponseQueue<'a, W> {
    config: &'a KafkaConfig,
    metrics: &'a KafkaMetrics,
    output: W,
    /// The responses before `slots`.
    writing: Option<Writing>,
    slots: VecDeque<Slot>,
}

/// An entry in the queue.
pub(super) enum Slot {
    Ready(Result<Computed, CloseReason>),
    Produce { response: Pending, began: Instant },
    Task(AbortOnDropHandle<Result<Computed, CloseReason>>),
    NonCancellable(JoinHandle<Result<Computed, CloseReason>>),
}

/// A response. For long-poll and large APIs it also holds the connection's response slot.
pub(super) struct Computed {
    pub(super) response: Response,
    pub(super) reservation: Option<Reservation>,
}

/// Consecutive responses that are written together.
struct Writing {
    pieces: Pieces,
    response_count: usize,
    stall: StallTimer,
    _reservation: Option<Reservation>,
}

/// Reason why no further response is written.
#[derive(Debug, thiserror::Error)]
pub(super) enum WriteError {
    #[error(transparent)]
    Closed(#[from] CloseReason),
    #[error("failed to write response: {0}")]
    Socket(#[from] io::Error),
}

impl<'a, W: AsyncWrite + Unpin> ResponseQueue<'a, W> {
    pub(super) fn new(config: &'a KafkaConfig, metrics: &'a KafkaMetrics, output: W) -> Self {
        Self { config, metrics, output, writing: None, slots: VecDeque::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.writing.is_none() && self.slots.is_empty()
    }

    pub(super) fn push(&mut self, slot: Slot) {
        self.slots.push_back(slot);
    }

    /// Polls a produce for the first time, and appends it. Never waits.
    pub(super) async fn push_produce(&mut self, response: Pending) {
        let (mut slot, metrics) = (Slot::Produce { response, began: Instant::now() }, self.metrics);
        // Bypass tokio's cooperative budget. Once it is used up, a broker channel returns Pending without taking the
        // batch, which would reorder produce requests.
        unconstrained(poll_fn(|cx| {
            slot.poll_produce(cx, metrics);
            Poll::Ready(())
        }))
        .await;
        self.push(slot);
    }

    /// Writes responses until `future` resolves.
    ///
    /// # Cancel safety
    /// The queue keeps its progress.
    pub(super) async fn write_during<F: Future + Unpin>(&mut self, mut future: F) -> Result<F::Output, WriteError> {
        let mut has_waited = false;
        poll_fn(|cx| -> Poll<Result<F::Output, WriteError>> {
            // The queue goes first after a wake-up, so that a busy reader cannot starve it. Otherwise it goes last, so
            // that a burst of requests does not poll it once per request.
            if has_waited {
                self.advance(cx)?;
            }
            if let Poll::Ready(output) = Pin::new(&mut future).poll(cx) {
                return Poll::Ready(Ok(output));
            }
            if !has_waited {
                has_waited = true;
                self.advance(cx)?;
            }
            Poll::Pending
        })
        .await
    }

    /// Writes responses until the queue has room for another.
    pub(super) async fn make_room(&mut self) -> Result<(), WriteError> {
        poll_fn(|cx| -> Poll<Result<(), WriteError>> {
            if self.is_full() {
                self.advance(cx)?;
            }
            if self.is_full() { Poll::Pending } else { Poll::Ready(Ok(())) }
        })
        .await
    }

    /// Writes all responses.
    pub(super) async fn finish(&mut self) -> Result<(), WriteError> {
        poll_fn(|cx| -> Poll<Result<(), WriteError>> {
            self.advance(cx)?;
            if self.is_empty() { Poll::Ready(Ok(())) } else { Poll::Pending }
        })
        .await
    }

    /// The limit applies to the responses behind the first.
    fn is_full(&self) -> bool {
        let writing = self.writing.as_ref().map_or(0, |writing| writing.response_count);
        writing + self.slots.len() > self.config.pending_responses_max.max(1)
    }

    /// Makes all progress that is possible now. The task is woken when more is possible.
    fn advance(&mut self, cx: &mut Context<'_>) -> Result<(), WriteError> {
        for slot in &mut self.slots {
            slot.poll_produce(cx, self.metrics);
        }
        let Poll::Ready(Err(error)) = self.poll_write(cx) else { return Ok(()) };
        self.writing = None;
        self.slots.clear();
        Err(error)
    }

    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), WriteError>> {
        loop {
            if let Some(writing) = &mut self.writing {
                ready!(writing.pieces.poll_write_to(cx, &mut self.output, &mut writing.stall))?;
                self.writing = None;
            }
            let Some(mut slot) = self.slots.pop_front() else { return Poll::Ready(Ok(())) };
            slot.poll_task(cx);
            match slot {
                Slot::Ready(computed) => self.begin_writing(computed?)?,
                pending => {
                    self.slots.push_front(pending);
                    return Poll::Pending;
                }
            }
        }
    }

    /// Starts to write a response, together with the complete frames that follow it. A [`Response::Late`] never
    /// follows, because it must be built after the earlier responses are written.
    fn begin_writing(&mut self, Computed { response, reservation }: Computed) -> Result<(), CloseReason> {
        let Some(mut pieces) = response.now()? else { return Ok(()) };
        let mut response_count = 1;
        while let Some(slot) = self.slots.pop_front() {
            match slot {
                Slot::Ready(Ok(Computed { response: Response::Frame(next), reservation: None })) => pieces.append(next),
                other => {
                    self.slots.push_front(other);
                    break;
                }
            }
            response_count += 1;
        }
        self.metrics.sent_bytes.inc_by(pieces.bytes() as u64);
        let stall = StallTimer::new(self.config.write_timeout_ms);
        self.writing = Some(Writing { pieces, response_count, stall, _reservation: reservation });
        Ok(())
    }
}

impl Slot {
    /// Makes the slot ready if it is a produce that has completed.
    fn poll_produce(&mut self, cx: &mut Context<'_>, metrics: &KafkaMetrics) {
        let Self::Produce { response, began } = self else { return };
        let Poll::Ready(result) = response.as_mut().poll(cx) else { return };
        metrics.count_took(ApiKey::Produce as usize, began.elapsed());
        *self = Self::Ready(result.map(|response| Computed { response, reservation: None }));
    }

    /// Makes the slot ready if it is a task that has ended.
    fn poll_task(&mut self, cx: &mut Context<'_>) {
        let polled = match self {
            Self::Ready(_) | Self::Produce { .. } => return,
            Self::Task(task) => Pin::new(task).poll(cx),
            Self::NonCancellable(task) => Pin::new(task).poll(cx),
        };
        let Poll::Ready(ended) = polled else { return };
        *self = Self::Ready(ended.unwrap_or_else(|error| Err(CloseReason(format!("request handler failed: {error}")))));
    }
}
