//! A lane: a connection that carries appends or heartbeats as length-prefixed frames.
//!
//! Lanes share the inter-node port with gRPC. The dialer sends [`MAGIC`], and then both sides send frames:
//!
//! ```text
//!  0          4          8          12         16
//!  +----------+----------+----------+----------+---------------------+------+
//!  | message  | body     | CRC of   | CRC of   | message (protobuf)  | body |
//!  | bytes    | bytes    | the rest | 0 to 12  |                     |      |
//!  +----------+----------+----------+----------+---------------------+------+
//! ```
//!
//! Numbers are little endian, and the CRC is CRC-32. A frame with a wrong CRC fails the lane. Bodies are written
//! without a copy, and read into one buffer per frame.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use crc32fast::Hasher;
use prost::Message;
use tokio::io::{AsyncReadExt, AsyncWrite};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};
use tonic::Request;

use crate::transport::codec::{MESSAGE_BYTES_MAX, proto};
use crate::transport::connector::Connection;

/// The first bytes of a lane. Those of HTTP/2 are `PRI `.
pub const MAGIC: [u8; 4] = *b"DLN1";
const PREFIX_BYTES: usize = 16;
/// The size of a read buffer that small frames share. A larger frame gets a buffer of its own size.
const READ_BYTES: usize = 32 << 10;
/// See [`Lane::has_room`].
pub(super) const UNSENT_BYTES_MAX: usize = 2 << 20;
/// The most slices per write.
const SLICES_MAX: usize = 64;
/// The frame size limit until the peer is identified.
const HELLO_BYTES_MAX: usize = 4 << 10;
/// The period of keepalives.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
/// A lane fails after this many periods in which nothing arrived. Periods that a paused process missed do not count.
const SILENT_PERIODS_MAX: u32 = 3;

/// What happened on a lane.
pub enum Event<M> {
    /// A frame arrived: its message and its body.
    Frame(M, Bytes),
    /// The lane may have room again.
    Drained,
}

/// An encoded frame.
pub struct Frame {
    /// The prefix and the message.
    head: Bytes,
    body: Vec<Bytes>,
}

impl Frame {
    /// Encodes a frame whose body consists of these pieces.
    pub fn new(message: &impl Message, body: Vec<Bytes>) -> Self {
        Self::with_checksum(message, body, |crc, body| body.iter().for_each(|piece| crc.update(piece)))
    }

    /// As [`Frame::new`]. `add_body` continues the CRC with all pieces.
    pub(crate) fn with_checksum(
        message: &impl Message,
        body: Vec<Bytes>,
        add_body: impl FnOnce(&mut Hasher, &[Bytes]),
    ) -> Self {
        let length = |bytes: usize| u32::try_from(bytes).expect("an entry is at most 256 MiB, and a frame has one");
        let message_bytes = message.encoded_len();
        let mut head = Vec::with_capacity(PREFIX_BYTES + message_bytes);
        head.put_u32_le(length(message_bytes));
        head.put_u32_le(length(body.iter().map(Bytes::len).sum()));
        head.put_u64_le(0);
        message.encode(&mut head).expect("a vector grows");
        let mut crc = Hasher::new();
        crc.update(&head[PREFIX_BYTES..]);
        add_body(&mut crc, &body);
        head[8..12].copy_from_slice(&crc.finalize().to_le_bytes());
        let prefix_crc = crc32fast::hash(&head[..12]);
        head[12..PREFIX_BYTES].copy_from_slice(&prefix_crc.to_le_bytes());
        Self { head: head.into(), body }
    }

    pub(super) fn body_bytes(&self) -> usize {
        self.body.iter().map(Bytes::len).sum()
    }
}

/// One end of a lane.
///
/// The dialer sends a keepalive in each period in which it sent nothing else. The acceptor sends one only if it has
/// read something or refuses to read. So the dialer notices the loss of either direction.
pub struct Lane {
    connection: Connection,
    is_dialer: bool,
    frame_bytes_max: usize,
    input: BytesMut,
    output: VecDeque<Bytes>,
    unsent_bytes: usize,
    /// The connection may hold data that only a flush sends.
    needs_flush: bool,
    periods: Interval,
    period_started_at: Instant,
    has_read: bool,
    has_sent: bool,
    silent_periods: u32,
}

fn invalid(reason: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

impl Lane {
    /// Opens a lane and waits until the peer accepts it. `signed` has the identity metadata.
    ///
    /// # Errors
    /// The connection failed, or the peer's reason for rejecting the lane.
    pub async fn open(
        connection: Connection,
        signed: &Request<()>,
        group: u32,
        replica: Option<u64>,
    ) -> io::Result<Self> {
        let header = |(name, value): (&tonic::codegen::http::HeaderName, &tonic::codegen::http::HeaderValue)| {
            proto::Header { name: name.to_string(), value: value.to_str().unwrap_or_default().to_owned() }
        };
        let identity = signed.metadata().clone().into_headers().iter().map(header).collect();
        let mut lane = Self::new(connection, true);
        lane.push(Bytes::from_static(&MAGIC));
        lane.send(&proto::LaneHello { identity, group, replica }, &[]);
        match lane.next_message::<proto::LaneResponse>().await?.kind {
            Some(proto::lane_response::Kind::Rejection(reason)) => Err(io::Error::other(reason)),
            _ => Ok(lane),
        }
    }

    /// Reads the first frame of a connection that began with [`MAGIC`].
    ///
    /// # Errors
    /// The connection failed, or the frame is invalid.
    pub async fn accept(connection: Connection) -> io::Result<(Self, proto::LaneHello)> {
        let mut lane = Self::new(connection, false);
        let hello = lane.next_message().await?;
        Ok((lane, hello))
    }

    fn new(connection: Connection, is_dialer: bool) -> Self {
        Self {
            connection,
            is_dialer,
            frame_bytes_max: HELLO_BYTES_MAX,
            input: BytesMut::new(),
            output: VecDeque::new(),
            unsent_bytes: 0,
            needs_flush: false,
            periods: periods(Instant::now()),
            period_started_at: Instant::now(),
            has_read: false,
            has_sent: false,
            silent_periods: 0,
        }
    }

    /// Accepts the peer, whose identity was checked, and moves the lane to the current runtime.
    ///
    /// # Errors
    /// The socket cannot be registered with this runtime.
    pub fn admit(&mut self) -> io::Result<()> {
        self.frame_bytes_max = MESSAGE_BYTES_MAX;
        self.period_started_at = Instant::now();
        self.send(&(), &[]);
        self.move_to_current_runtime()
    }

    /// Registers the socket and the timer with the current runtime. The period continues.
    pub(super) fn move_to_current_runtime(&mut self) -> io::Result<()> {
        self.periods = periods(self.period_started_at);
        self.connection.move_to_current_runtime()
    }

    /// Encodes and queues a frame.
    pub fn send(&mut self, message: &impl Message, body: &[Bytes]) {
        self.queue(Frame::new(message, body.to_vec()));
    }

    /// Queues a frame. [`Lane::next`] writes it.
    pub fn queue(&mut self, frame: Frame) {
        self.push(frame.head);
        frame.body.into_iter().filter(|piece| !piece.is_empty()).for_each(|piece| self.push(piece));
    }

    fn push(&mut self, piece: Bytes) {
        self.has_sent = true;
        self.unsent_bytes += piece.len();
        self.output.push_back(piece);
    }

    /// Whether the queue of unwritten frames is short. Otherwise [`Event::Drained`] tells when it is.
    pub(crate) fn has_room(&self) -> bool {
        self.unsent_bytes < UNSENT_BYTES_MAX
    }

    /// Writes the queued frames and, if `reads` is set, waits for a frame. Cancel safe.
    ///
    /// # Errors
    /// The connection failed or is silent, or a frame is corrupt. The lane is then unusable.
    pub async fn next<M: Message + Default>(&mut self, reads: bool) -> io::Result<Event<M>> {
        poll_fn(|context| self.poll_next(context, reads)).await
    }

    async fn next_message<M: Message + Default>(&mut self) -> io::Result<M> {
        loop {
            if let Event::Frame(message, _) = self.next(true).await? {
                return Ok(message);
            }
        }
    }

    /// Writes the queued frames, and then discards the input until the peer closes the lane or one period has passed.
    /// Closing a socket with unread input would reset it, and the peer could lose those frames.
    pub async fn close(mut self) {
        let mut discarded = [0; 4 << 10];
        let closing = async {
            poll_fn(|context| self.poll_write(context)).await?;
            while self.connection.read(&mut discarded).await? > 0 {}
            io::Result::Ok(())
        };
        // The connection is dropped either way.
        let _ = tokio::time::timeout(KEEPALIVE_INTERVAL, closing).await;
    }

    fn poll_next<M: Message + Default>(
        &mut self,
        context: &mut Context<'_>,
        reads: bool,
    ) -> Poll<io::Result<Event<M>>> {
        loop {
            let had_room = self.has_room();
            // Reading continues while a write is pending.
            let _ = self.poll_write(context)?;
            if !had_room && self.has_room() {
                return Poll::Ready(Ok(Event::Drained));
            }
            if reads && let Poll::Ready((message, body)) = self.poll_frame(context)? {
                return Poll::Ready(M::decode(message).map(|message| Event::Frame(message, body)).map_err(invalid));
            }
            ready!(self.periods.poll_tick(context));
            self.period_started_at = Instant::now();
            self.end_period(reads)?;
        }
    }

    fn end_period(&mut self, reads: bool) -> io::Result<()> {
        let is_alive = std::mem::take(&mut self.has_read) || !reads;
        self.silent_periods = if is_alive { 0 } else { self.silent_periods + 1 };
        if self.silent_periods >= SILENT_PERIODS_MAX {
            return Err(io::Error::new(io::ErrorKind::TimedOut, "the other node has stopped responding"));
        }
        if !self.has_sent && (self.is_dialer || is_alive) {
            self.send(&(), &[]);
        }
        self.has_sent = false;
        Ok(())
    }

    fn poll_write(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.output.is_empty() {
            let mut slices = [IoSlice::new(&[]); SLICES_MAX];
            slices.iter_mut().zip(&self.output).for_each(|(slice, piece)| *slice = IoSlice::new(piece));
            let slices = &slices[..self.output.len().min(SLICES_MAX)];
            let mut written = ready!(Pin::new(&mut self.connection).poll_write_vectored(context, slices))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.needs_flush = true;
            self.unsent_bytes -= written;
            while let Some(piece) = self.output.pop_front_if(|piece| piece.len() <= written) {
                written -= piece.len();
            }
            self.output.front_mut().into_iter().for_each(|piece| piece.advance(written));
        }
        if self.needs_flush {
            ready!(Pin::new(&mut self.connection).poll_flush(context))?;
            self.needs_flush = false;
        }
        Poll::Ready(Ok(()))
    }

    /// Reads the next frame: its message and its body.
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Poll<io::Result<(Bytes, Bytes)>> {
        ready!(self.poll_fill(context, PREFIX_BYTES))?;
        let mut prefix = &self.input[..PREFIX_BYTES];
        let [message_bytes, body_bytes, crc, prefix_crc] = std::array::from_fn(|_| prefix.get_u32_le());
        if crc32fast::hash(&self.input[..12]) != prefix_crc {
            return Poll::Ready(Err(invalid("the checksum of a frame's length does not match")));
        }
        let frame_bytes = message_bytes as usize + body_bytes as usize;
        if frame_bytes > self.frame_bytes_max {
            let limit = self.frame_bytes_max;
            return Poll::Ready(Err(invalid(format!("a frame has {frame_bytes} bytes, and the limit is {limit}"))));
        }
        ready!(self.poll_fill(context, PREFIX_BYTES + frame_bytes))?;
        self.input.advance(PREFIX_BYTES);
        let mut frame = self.input.split_to(frame_bytes).freeze();
        if crc32fast::hash(&frame) != crc {
            return Poll::Ready(Err(invalid("the checksum of a frame does not match")));
        }
        Poll::Ready(Ok((frame.split_to(message_bytes as usize), frame)))
    }

    /// Reads until the input has `bytes`.
    fn poll_fill(&mut self, context: &mut Context<'_>, bytes: usize) -> Poll<io::Result<()>> {
        while self.input.len() < bytes {
            if self.input.capacity() < bytes {
                // The log's tail cache keeps a buffer alive, so it has room only for the next frame's prefix.
                let mut larger = BytesMut::with_capacity(READ_BYTES.max(bytes + PREFIX_BYTES));
                larger.extend_from_slice(&self.input);
                self.input = larger;
            }
            if ready!(pin!(self.connection.read_buf(&mut self.input)).poll(context))? == 0 {
                let closed = io::Error::new(io::ErrorKind::UnexpectedEof, "the other node closed the connection");
                return Poll::Ready(Err(closed));
            }
            self.has_read = true;
        }
        Poll::Ready(Ok(()))
    }
}

fn periods(start: Instant) -> Interval {
    let mut periods = interval_at(start + KEEPALIVE_INTERVAL, KEEPALIVE_INTERVAL);
    periods.set_missed_tick_behavior(MissedTickBehavior::Delay);
    periods
}

#[cfg(test)]
pub(super) mod tests {
    use tokio::io::{AsyncWriteExt, duplex};

    use super::*;
    use crate::transport::connector::Stream;

    const MESSAGE: proto::LogId = proto::LogId { term: 3, index: 7 };

    pub(crate) fn lane(stream: impl Stream, is_dialer: bool) -> Lane {
        let mut lane = Lane::new(Connection::new(Box::new(stream)), is_dialer);
        lane.frame_bytes_max = MESSAGE_BYTES_MAX;
        lane
    }

    async fn frame(lane: &mut Lane) -> io::Result<(proto::LogId, Bytes)> {
        loop {
            if let Event::Frame(message, body) = lane.next(true).await? {
                return Ok((message, body));
            }
        }
    }

    /// Reads and writes until the lane fails.
    async fn serve(lane: &mut Lane, reads: bool) -> io::Error {
        loop {
            if let Err(error) = lane.next::<()>(reads).await {
                return error;
            }
        }
    }

    #[tokio::test]
    async fn frames_of_any_size_pass_a_narrow_connection() {
        let (near, far) = duplex(1_000);
        let mut sender = lane(near, true);
        let mut receiver = lane(far, false);
        let body = |bytes: usize| (0..bytes).map(|at| (at % 251) as u8).collect::<Bytes>();
        let sizes = [0, 1, READ_BYTES - 40, 5, READ_BYTES, 0, 3 * READ_BYTES, 999];
        for bytes in sizes {
            let pieces: Vec<Bytes> = body(bytes).chunks(300).map(Bytes::copy_from_slice).collect();
            sender.send(&MESSAGE, &pieces);
        }
        for bytes in sizes {
            tokio::select! {
                error = serve(&mut sender, true) => panic!("{error}"),
                frame = frame(&mut receiver) => assert_eq!(frame.unwrap(), (MESSAGE, body(bytes))),
            }
        }
        assert_eq!(sender.unsent_bytes, 0);
    }

    #[tokio::test]
    async fn a_full_lane_reports_room_after_a_write_that_did_not_wait() {
        let (near, _far) = duplex(2 * UNSENT_BYTES_MAX);
        let mut sender = lane(near, true);
        sender.send(&MESSAGE, &[vec![0; UNSENT_BYTES_MAX].into()]);
        assert!(!sender.has_room());
        assert!(matches!(sender.next::<()>(true).await, Ok(Event::Drained)));
    }

    #[tokio::test]
    async fn a_frame_with_a_flipped_bit_is_never_delivered() {
        let mut sender = lane(duplex(1).0, true);
        sender.send(&MESSAGE, &[Bytes::from_static(b"entry")]);
        let bytes: Vec<u8> = sender.output.into_iter().flatten().collect();
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            let (mut near, far) = duplex(1_000);
            near.write_all(&flipped).await.unwrap();
            let error = frame(&mut lane(far, false)).await.unwrap_err();
            assert!(error.to_string().contains("checksum"), "bit {bit}: {error}");
        }
    }

    #[tokio::test]
    async fn an_unidentified_peer_cannot_send_a_large_frame() {
        let (near, far) = duplex(1 << 20);
        let mut sender = lane(near, true);
        sender.send(&(), &[vec![0; HELLO_BYTES_MAX + 1].into()]);
        poll_fn(|context| sender.poll_write(context)).await.unwrap();
        let error = Lane::accept(Connection::new(Box::new(far))).await.err().unwrap();
        assert!(error.to_string().contains("the limit is 4096"), "{error}");
    }

    /// Ends a period on one side, and lets the other side read what that sent.
    async fn pass_period(from: &mut Lane, reads: bool, to: Option<&mut Lane>) -> io::Result<()> {
        from.end_period(reads)?;
        match to {
            Some(to) if !from.output.is_empty() => {
                poll_fn(|context| from.poll_write(context)).await?;
                frame(to).await.map(drop)
            }
            _ => {
                from.output.clear();
                Ok(())
            }
        }
    }

    #[tokio::test]
    async fn the_dialer_notices_the_loss_of_either_direction() {
        for (there, back, reads, survives) in [
            (true, true, true, true),
            (false, true, true, false),
            (true, false, true, false),
            // The acceptor applies backpressure.
            (false, true, false, true),
        ] {
            let (near, far) = duplex(1_000);
            let mut dialer = lane(near, true);
            let mut acceptor = lane(far, false);
            let mut has_failed = false;
            for _ in 0..2 * SILENT_PERIODS_MAX {
                has_failed |= pass_period(&mut dialer, true, there.then_some(&mut acceptor)).await.is_err();
                drop(pass_period(&mut acceptor, reads, back.then_some(&mut dialer)).await);
            }
            assert_eq!(!has_failed, survives, "{there} {back} {reads}");
        }
    }
}
