//! The bytes that a Kafka or remoting connection has yet to write. All that are ready go out in one system call.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::mem;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes};
use duolog_resources::{Client, PoolKind, Reservation};
use tokio::io::AsyncWrite;
use tokio::time::{Instant, Sleep, sleep};

/// Buffers per system call that need no allocation.
pub const SLICES_MAX: usize = 64;
/// Linux's limit on buffers per system call.
const IOV_MAX: usize = 1_024;

/// The first allocation of a run of small frames.
const TAIL_BYTES_MIN: usize = 1 << 10;

/// A smaller buffer is counted only while its socket blocks, and never causes a disconnect for lack of memory.
const SMALL_BYTES: usize = 32 << 10;
/// While others lack memory for their responses, a client that reads nothing for this long is disconnected.
const SHORTAGE_STALL_MAX: Duration = Duration::from_secs(5);

/// A queue of buffers for vectored writes. It counts in its client's share of the responses' memory.
pub struct WriteBuffer {
    memory: Reservation,
    pieces: VecDeque<Bytes>,
    /// The bytes after `pieces`.
    tail: Vec<u8>,
    /// The size of `pieces` and `tail`.
    bytes: usize,
    /// See [`Self::announce`].
    announced_bytes: usize,
    needs_flush: bool,
    /// Set while the socket blocks a write.
    stall: Option<Stall>,
}

struct Stall {
    ends_at: Instant,
    next_check: Pin<Box<Sleep>>,
    /// The pool's shortages at the last check.
    shortages: u64,
}

impl WriteBuffer {
    /// An empty buffer.
    #[must_use]
    pub fn new(client: &Client) -> Self {
        let memory = client.count(PoolKind::Responses, 0);
        Self {
            memory,
            pieces: VecDeque::new(),
            tail: Vec::new(),
            bytes: 0,
            announced_bytes: 0,
            needs_flush: false,
            stall: None,
        }
    }

    /// The client that it counts for.
    #[must_use]
    pub fn client(&self) -> &Client {
        self.memory.client()
    }

    /// Counts for another client from now on.
    pub fn set_client(&mut self, client: &Client) {
        self.memory = client.count(PoolKind::Responses, self.counted_bytes());
    }

    /// Discards all bytes.
    pub fn clear(&mut self) {
        *self = Self::new(self.client());
    }

    /// The number of unwritten bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether the last write waits for the socket.
    #[must_use]
    pub fn is_blocked(&self) -> bool {
        self.stall.is_some()
    }

    /// Announces the bytes of the next calls of [`Self::extend`]. From the first call on, all of them count as memory.
    pub fn announce(&mut self, bytes: usize) {
        self.announced_bytes = bytes;
    }

    fn counted_bytes(&self) -> usize {
        self.bytes + self.announced_bytes
    }

    /// Appends buffers without copying them.
    pub fn extend(&mut self, pieces: impl IntoIterator<Item = Bytes>) {
        if !self.tail.is_empty() {
            self.seal_tail();
        }
        for piece in pieces.into_iter().filter(|piece| !piece.is_empty()) {
            self.bytes += piece.len();
            self.announced_bytes = self.announced_bytes.saturating_sub(piece.len());
            self.pieces.push_back(piece);
        }
        if self.counted_bytes() > SMALL_BYTES {
            self.memory.resize(self.counted_bytes());
        }
    }

    /// Lets `encode` append to a buffer that consecutive small frames share.
    pub fn append_with(&mut self, encode: impl FnOnce(&mut Vec<u8>)) {
        if self.tail.is_empty() {
            self.tail.reserve(TAIL_BYTES_MIN);
        }
        let start = self.tail.len();
        encode(&mut self.tail);
        self.bytes += self.tail.len() - start;
    }

    /// Writes and flushes everything. TLS packs the buffers of one write into as few records as possible.
    ///
    /// # Errors
    /// Socket errors; `TimedOut` if the client reads nothing for `stall_max`, or for five seconds while others lack memory.
    pub fn poll_write<W: AsyncWrite + Unpin>(
        &mut self,
        cx: &mut Context<'_>,
        output: &mut W,
        stall_max: Duration,
    ) -> Poll<io::Result<()>> {
        let result = self.poll_drain(cx, Pin::new(output));
        self.memory.resize(self.counted_bytes());
        if result.is_ready() {
            self.stall = None;
            return result;
        }
        self.poll_stall(cx, stall_max).map(|()| Err(io::ErrorKind::TimedOut.into()))
    }

    /// Resolves when a blocked write has waited for too long.
    fn poll_stall(&mut self, cx: &mut Context<'_>, stall_max: Duration) -> Poll<()> {
        let is_large = self.counted_bytes() > SMALL_BYTES;
        let usage = || self.memory.client().pool_usage(PoolKind::Responses);
        let stall = self.stall.get_or_insert_with(|| Stall {
            ends_at: Instant::now() + stall_max,
            next_check: Box::pin(sleep(stall_max.min(SHORTAGE_STALL_MAX))),
            shortages: usage().shortages,
        });
        loop {
            ready!(stall.next_check.as_mut().poll(cx));
            let now = Instant::now();
            let pool = usage();
            let has_shortage = pool.shortages > stall.shortages || pool.reserved_bytes > pool.limit_bytes;
            if now >= stall.ends_at || has_shortage && is_large {
                return Poll::Ready(());
            }
            stall.shortages = pool.shortages;
            stall.next_check.as_mut().reset(stall.ends_at.min(now + SHORTAGE_STALL_MAX));
        }
    }

    fn poll_drain<W: AsyncWrite>(&mut self, cx: &mut Context<'_>, mut output: Pin<&mut W>) -> Poll<io::Result<()>> {
        while self.bytes > 0 {
            // While the socket is blocked, small frames keep sharing the tail.
            if self.pieces.is_empty() {
                self.seal_tail();
            }
            match ready!(self.poll_write_once(cx, output.as_mut()))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.consume(written),
            }
        }
        if self.needs_flush {
            ready!(output.poll_flush(cx))?;
            self.needs_flush = false;
            self.pieces.shrink_to(SLICES_MAX);
        }
        Poll::Ready(Ok(()))
    }

    fn poll_write_once<W: AsyncWrite>(&self, cx: &mut Context<'_>, output: Pin<&mut W>) -> Poll<io::Result<usize>> {
        // A fetch of small batches has a piece per batch.
        if self.pieces.len() > SLICES_MAX {
            let slices: Vec<_> = self.pieces.iter().take(IOV_MAX).map(|piece| IoSlice::new(piece)).collect();
            return output.poll_write_vectored(cx, &slices);
        }
        let count = SLICES_MAX.min(self.pieces.len() + usize::from(!self.tail.is_empty()));
        if count == 1 {
            return output.poll_write(cx, &self.pieces[0]);
        }
        // The slice after the last piece is the tail.
        let mut slices = [IoSlice::new(&self.tail); SLICES_MAX];
        for (slice, piece) in slices.iter_mut().zip(&self.pieces) {
            *slice = IoSlice::new(piece);
        }
        output.poll_write_vectored(cx, &slices[..count])
    }

    fn seal_tail(&mut self) {
        self.pieces.push_back(mem::take(&mut self.tail).into());
    }

    /// Removes leading bytes that the socket has taken.
    pub fn consume(&mut self, mut written: usize) {
        self.client().count_sent(written);
        self.needs_flush = true;
        self.bytes -= written;
        self.stall = None;
        while written > 0 {
            if self.pieces.is_empty() {
                self.seal_tail();
            }
            let count = written.min(self.pieces[0].len());
            self.pieces[0].advance(count);
            if self.pieces[0].is_empty() {
                self.pieces.pop_front();
            }
            written -= count;
        }
    }
}
