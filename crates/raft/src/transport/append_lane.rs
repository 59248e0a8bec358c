//! One end of a lane for appends, which moves to another thread while it is busy.
//!
//! ```text
//!  quiet   shard: owner ◀─▶ lane
//!  busy    shard: owner ◀─▶ two channels ◀─▶ lane thread: relay ◀─▶ lane
//! ```
//!
//! The whole lane moves, with its buffers, so the frames keep their order. The owner starts the relay, and the relay ends itself.
//!
//! A quiet lane stays, because each handover wakes a thread. A shard with several workers would pass every entry
//! between threads, and several connections per follower would need reordering. So one lane uses at most one core. The
//! simulation has no lane threads: only unit tests and chaos cover the moves.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use prost::Message;
use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinError;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use crate::transport::lane::{Event, Frame, Lane, UNSENT_BYTES_MAX};

/// The default of [`LaneThreads::busy_bytes`].
pub const BUSY_BYTES: usize = 4 << 20;
const BUSY_PERIOD: Duration = Duration::from_millis(250);
const QUIET_PERIOD: Duration = Duration::from_secs(1);
/// The frames that a relay reads ahead of the owner.
const UNREAD_FRAMES_MAX: usize = 4;

/// The threads of a node's busy lanes.
#[derive(Clone)]
pub struct LaneThreads {
    /// Their runtime.
    pub runtime: Handle,
    /// A lane moves there when it carries this many bytes within 250 ms. It returns when it carries fewer in a second.
    pub busy_bytes: usize,
}

/// A [`Lane`] that receives messages of type `M`.
pub struct AppendLane<M> {
    /// `None` after a failure of the relay.
    location: Option<Location<M>>,
    /// Without them, the lane never moves.
    threads: Option<LaneThreads>,
    /// The bytes of the bodies since `counted_since`.
    carried_bytes: usize,
    counted_since: Instant,
}

enum Location<M> {
    Inline(Box<Lane>),
    Moved(RelayHandle<M>),
}

struct RelayHandle<M> {
    /// [`AppendLane::has_room`] limits it.
    outgoing: mpsc::UnboundedSender<Frame>,
    incoming: mpsc::Receiver<Event<M>>,
    backlog: Arc<Backlog>,
    task: AbortOnDropHandle<io::Result<Relay>>,
}

/// The bodies in the channel to the relay.
#[derive(Default)]
struct Backlog {
    bytes: AtomicUsize,
    drained: Notify,
}

impl<M: Message + Default + Send + 'static> AppendLane<M> {
    /// Wraps a lane of the current runtime.
    pub fn new(lane: Lane, threads: Option<LaneThreads>) -> Self {
        let location = Some(Location::Inline(Box::new(lane)));
        Self { location, threads, carried_bytes: 0, counted_since: Instant::now() }
    }

    /// See [`Lane::queue`].
    pub fn queue(&mut self, frame: Frame) {
        match &mut self.location {
            Some(Location::Inline(lane)) => {
                self.carried_bytes += frame.body_bytes();
                lane.queue(frame);
            }
            Some(Location::Moved(relay)) => {
                relay.backlog.bytes.fetch_add(frame.body_bytes(), Ordering::SeqCst);
                // Only a failed relay drops the receiver, and `next` reports that.
                drop(relay.outgoing.send(frame));
            }
            None => {}
        }
    }

    /// See [`Lane::has_room`].
    pub(crate) fn has_room(&self) -> bool {
        match &self.location {
            Some(Location::Inline(lane)) => lane.has_room(),
            Some(Location::Moved(relay)) => relay.backlog.bytes.load(Ordering::SeqCst) < UNSENT_BYTES_MAX,
            None => false,
        }
    }

    /// See [`Lane::next`]. A move may make room, so each one is an [`Event::Drained`]. Cancel safe.
    ///
    /// # Errors
    /// Those of [`Lane::next`], or the socket cannot move to the other runtime.
    pub async fn next(&mut self, reads: bool) -> io::Result<Event<M>> {
        if self.move_if_busy() {
            return Ok(Event::Drained);
        }
        let ended = match &mut self.location {
            Some(Location::Inline(lane)) => {
                let event = lane.next::<M>(reads).await?;
                if let Event::Frame(_, body) = &event {
                    self.carried_bytes += body.len();
                }
                return Ok(event);
            }
            Some(Location::Moved(RelayHandle { incoming, backlog, task, .. })) => tokio::select! {
                biased;
                Some(event) = incoming.recv(), if reads => return Ok(event),
                () = backlog.drained.notified() => return Ok(Event::Drained),
                ended = task => ended,
            },
            None => return Err(io::ErrorKind::NotConnected.into()),
        };
        // The ended task must not be polled again, even after an error.
        self.location = None;
        self.location = Some(Location::Inline(take_back(ended)?));
        Ok(Event::Drained)
    }

    /// The lane with its unwritten frames, on the current runtime. Frames that were read ahead are lost. `None` if its relay has failed.
    pub async fn into_lane(self) -> Option<Lane> {
        match self.location? {
            Location::Inline(lane) => Some(*lane),
            Location::Moved(RelayHandle { outgoing, incoming, task, .. }) => {
                drop((outgoing, incoming));
                take_back(task.await).ok().map(|lane| *lane)
            }
        }
    }

    /// Returns whether the lane has moved.
    fn move_if_busy(&mut self) -> bool {
        let Some(threads) = self.threads.as_ref().filter(|threads| self.carried_bytes > threads.busy_bytes) else {
            return false;
        };
        self.carried_bytes = 0;
        let is_busy = std::mem::replace(&mut self.counted_since, Instant::now()).elapsed() <= BUSY_PERIOD;
        let Some(Location::Inline(lane)) = self.location.take_if(|at| is_busy && matches!(at, Location::Inline(_)))
        else {
            return false;
        };
        let (outgoing, frames) = mpsc::unbounded_channel();
        let (events, incoming) = mpsc::channel(UNREAD_FRAMES_MAX);
        let backlog = Arc::<Backlog>::default();
        let relay = Relay { lane, frames, backlog: backlog.clone() };
        let task = AbortOnDropHandle::new(threads.runtime.spawn(relay.run::<M>(events, threads.busy_bytes)));
        self.location = Some(Location::Moved(RelayHandle { outgoing, incoming, backlog, task }));
        true
    }
}

/// Moves the lane of an ended relay to the current runtime. A panic of the relay continues here, in a supervised task.
fn take_back(ended: Result<io::Result<Relay>, JoinError>) -> io::Result<Box<Lane>> {
    let Relay { mut lane, mut frames, .. } = match ended.map_err(JoinError::try_into_panic) {
        Ok(result) => result?,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        Err(Err(_)) => return Err(io::Error::other("the node is stopping")),
    };
    lane.move_to_current_runtime()?;
    while let Ok(frame) = frames.try_recv() {
        lane.queue(frame);
    }
    Ok(lane)
}

/// A lane on a lane thread.
struct Relay {
    lane: Box<Lane>,
    frames: mpsc::UnboundedReceiver<Frame>,
    backlog: Arc<Backlog>,
}

impl Relay {
    /// Serves the lane until the owner closes a channel, or until the lane is quiet and the owner has taken all events.
    async fn run<M: Message + Default>(
        mut self,
        events: mpsc::Sender<Event<M>>,
        busy_bytes: usize,
    ) -> io::Result<Self> {
        self.lane.move_to_current_runtime()?;
        let mut period = pin!(sleep(QUIET_PERIOD));
        let mut carried_bytes = 0;
        loop {
            // Nobody else sends, so the room remains.
            let reads = events.capacity() > 0;
            let has_room = self.lane.has_room();
            tokio::select! {
                biased;
                () = &mut period => {
                    if events.is_closed() || carried_bytes < busy_bytes && events.capacity() == UNREAD_FRAMES_MAX {
                        break;
                    }
                    carried_bytes = 0;
                    period.as_mut().reset(Instant::now() + QUIET_PERIOD);
                }
                frame = self.frames.recv(), if has_room => {
                    let Some(frame) = frame else { break };
                    let bytes = frame.body_bytes();
                    carried_bytes += bytes;
                    self.lane.queue(frame);
                    if self.backlog.bytes.fetch_sub(bytes, Ordering::SeqCst) >= UNSENT_BYTES_MAX {
                        self.backlog.drained.notify_one();
                    }
                }
                Ok(_) = events.reserve(), if !reads => {}
                event = self.lane.next::<M>(reads) => {
                    let Event::Frame(message, body) = event? else { continue };
                    carried_bytes += body.len();
                    if events.send(Event::Frame(message, body)).await.is_err() {
                        break;
                    }
                }
            }
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use duolog_net::Socket;
    use tokio::io::duplex;
    use tokio::net::{TcpListener, TcpStream};
    use tokio::runtime::Runtime;
    use tokio::time::timeout;

    use super::*;
    use crate::transport::codec::proto::LogId;
    use crate::transport::connector::Stream;
    use crate::transport::lane::tests::lane;

    type End = AppendLane<LogId>;

    const BODY_BYTES: usize = 256 << 10;

    fn ends<S: Stream>(near: S, far: S, runtime: Handle) -> [End; 2] {
        let threads = Some(LaneThreads { runtime, busy_bytes: 2 * BODY_BYTES });
        [End::new(lane(near, true), threads.clone()), End::new(lane(far, false), threads)]
    }

    /// Both ends have moved, and have carried the frames below 20.
    async fn busy_ends() -> [End; 2] {
        let (near, far) = duplex(100_000);
        let [mut sender, mut receiver] = ends(near, far, Handle::current());
        transfer(&mut sender, &mut receiver, 0..1).await;
        assert!(!has_moved(&sender) && !has_moved(&receiver));
        transfer(&mut sender, &mut receiver, 1..20).await;
        assert!(has_moved(&sender) && has_moved(&receiver));
        [sender, receiver]
    }

    fn has_moved(end: &End) -> bool {
        matches!(end.location, Some(Location::Moved(_)))
    }

    fn frame(index: u64) -> Frame {
        Frame::new(&LogId { term: 1, index }, vec![vec![7_u8; BODY_BYTES].into()])
    }

    /// Sends these frames as the room allows, and never returns.
    async fn send(end: &mut End, indexes: &mut Range<u64>, reads: bool) {
        loop {
            while end.has_room()
                && let Some(index) = indexes.next()
            {
                end.queue(frame(index));
            }
            end.next(reads).await.unwrap();
        }
    }

    async fn receive(end: &mut End, mut indexes: Range<u64>) {
        while !indexes.is_empty() {
            // A keepalive has no term.
            if let Event::Frame(LogId { term: 1, index }, body) = end.next(true).await.unwrap() {
                assert_eq!((Some(index), body.len()), (indexes.next(), BODY_BYTES));
            }
        }
    }

    async fn transfer(sender: &mut End, receiver: &mut End, indexes: Range<u64>) {
        let mut unsent = indexes.clone();
        tokio::select! {
            () = send(sender, &mut unsent, true) => {}
            () = receive(receiver, indexes) => {}
        }
    }

    async fn wait_for_return(end: &mut End) {
        while has_moved(end) {
            end.next(true).await.unwrap();
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_lane_moves_only_while_it_is_busy() {
        let started_at = Instant::now();
        let [mut sender, mut receiver] = busy_ends().await;
        transfer(&mut sender, &mut receiver, 20..100).await;
        assert_eq!(started_at.elapsed(), Duration::ZERO, "no wake-up was lost");
        for index in 100..106 {
            sleep(QUIET_PERIOD * 3 / 2).await;
            transfer(&mut sender, &mut receiver, index..index + 1).await;
        }
        assert!(!has_moved(&sender) && !has_moved(&receiver));
    }

    #[tokio::test(start_paused = true)]
    async fn an_owner_that_does_not_read_stops_the_sender_and_loses_no_frame() {
        let [mut sender, mut receiver] = busy_ends().await;
        let mut unsent = 20..100;
        let mut none = 0..0;
        let stalled =
            async { tokio::join!(send(&mut sender, &mut unsent, true), send(&mut receiver, &mut none, false)) };
        timeout(Duration::from_secs(30), stalled).await.unwrap_err();
        assert!(unsent.start < 50, "{unsent:?}");
        tokio::select! {
            () = send(&mut sender, &mut unsent, true) => {}
            () = receive(&mut receiver, 20..100) => {}
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_moved_lane_delivers_its_last_frame_and_then_fails() {
        let [mut sender, mut receiver] = busy_ends().await;
        sender.queue(frame(20));
        sender.into_lane().await.unwrap().close().await;
        receive(&mut receiver, 20..21).await;
        timeout(QUIET_PERIOD, async { while receiver.next(true).await.is_ok() {} }).await.unwrap();
        assert!(receiver.next(true).await.is_err());
    }

    #[test]
    fn a_socket_moves_between_runtimes() {
        let threads = Runtime::new().unwrap();
        Runtime::new().unwrap().block_on(async {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let (far, _) = listener.accept().await.unwrap();
            let [mut sender, mut receiver] = ends(Socket::Tcp(near), Socket::Tcp(far), threads.handle().clone());
            while !(has_moved(&sender) && has_moved(&receiver)) {
                transfer(&mut sender, &mut receiver, 0..40).await;
            }
            tokio::join!(wait_for_return(&mut sender), wait_for_return(&mut receiver));
            threads.shutdown_background();
            transfer(&mut sender, &mut receiver, 40..41).await;
        });
    }
}
