//! A connection that sends small records and waits for each runs as a *visitor* on the shard of its broker group.
//!
//! ```text
//!  at home   client thread: read ─▶ shard: sequence, replicate ─▶ client thread: write
//!  visitor     shard: read, sequence, replicate, write
//! ```
//!
//! Each handover wakes a thread, which costs more than the request itself. A visitor goes home before any other request, and all
//! visitors go home while their shard is busy. A shard has a limited number of seats. So visitors delay its heartbeats only briefly,
//! and leave a busy group its whole core.
//! A simulation has one runtime, so nothing moves there.

use std::cell::Cell;
use std::future::{pending, poll_fn};
use std::mem;
use std::ops::ControlFlow;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};
use tokio::runtime::Handle;
use tokio::task::JoinError;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

/// The largest request of a visitor.
const REQUEST_BYTES_MAX: usize = 8 << 10;
/// A connection moves after this many small writes in a row, so that one with mixed requests rarely does.
const STREAK_MIN: u32 = 32;
/// A shard is busy if its thread has used more than [`LOAD_MAX`] of a core in a period of at least this length.
const LOAD_PERIOD: Duration = Duration::from_millis(50);
const LOAD_MAX: f64 = 0.7;
/// How long a shard counts as busy or full.
const BUSY_TIME: Duration = Duration::from_secs(5);
/// The most visitors of a shard. If all send at once, a heartbeat waits for a request of each.
const SEATS: usize = 256;

tokio::task_local! {
    static VISITOR: Arc<Mutex<Visitor>>;
}

thread_local! {
    static LOAD: Cell<Option<Load>> = const { Cell::new(None) };
    static TAKEN_SEATS: Cell<usize> = const { Cell::new(0) };
}

/// The next request of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Next {
    /// A small write, while no other request is in flight.
    LoneWrite,
    /// The same, behind other requests.
    PipelinedWrite,
    /// Any other request.
    Other,
}

impl Next {
    /// A write of this size. `is_alone` is whether no other request is in flight.
    #[must_use]
    pub fn write(size_bytes: usize, is_alone: bool) -> Self {
        match size_bytes {
            ..=REQUEST_BYTES_MAX if is_alone => Self::LoneWrite,
            ..=REQUEST_BYTES_MAX => Self::PipelinedWrite,
            _ => Self::Other,
        }
    }
}

#[derive(Default)]
struct Visitor {
    /// The shard that took the last write.
    invitation: Option<Handle>,
    streak: u32,
    is_on_shard: bool,
    /// Its last shard counts as busy or full until then.
    stays_home_until: Option<Instant>,
    /// The move that the connection waits for.
    step: Option<Step>,
}

enum Step {
    Visit(Handle),
    GoHome,
}

impl Visitor {
    fn step_before(&mut self, next: Next) -> Option<Step> {
        let invitation = self.invitation.take().filter(|_| next != Next::Other);
        self.streak = if invitation.is_some() { self.streak.saturating_add(1) } else { 0 };
        if self.is_on_shard {
            self.stays_home_until = Load::busy_until(Instant::now());
            return (invitation.is_none() || self.stays_home_until.is_some()).then_some(Step::GoHome);
        }
        let may_visit = self.streak >= STREAK_MIN
            && next == Next::LoneWrite
            && self.stays_home_until.is_none_or(|until| until <= Instant::now());
        invitation.filter(|shard| may_visit && shard.id() != Handle::current().id()).map(Step::Visit)
    }
}

/// A visitor's place on the current thread.
struct Seat;

impl Seat {
    fn take() -> Option<Self> {
        if TAKEN_SEATS.get() == SEATS {
            return None;
        }
        TAKEN_SEATS.set(TAKEN_SEATS.get() + 1);
        Some(Self)
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        TAKEN_SEATS.set(TAKEN_SEATS.get().saturating_sub(1));
    }
}

/// The CPU time of a shard's thread. Unlike its busy time, it excludes the waits for a core, which more threads would only lengthen.
#[derive(Clone, Copy)]
struct Load {
    checked_at: Instant,
    cpu_time: Duration,
    busy_until: Instant,
}

impl Load {
    /// `None` unless the current thread counts as busy.
    fn busy_until(now: Instant) -> Option<Instant> {
        let mut load = LOAD.get().unwrap_or_else(|| Self { checked_at: now, cpu_time: cpu_time(), busy_until: now });
        if now >= load.checked_at + LOAD_PERIOD {
            let period = now - mem::replace(&mut load.checked_at, now);
            let before = mem::replace(&mut load.cpu_time, cpu_time());
            if load.cpu_time.saturating_sub(before) > period.mul_f64(LOAD_MAX) {
                load.busy_until = now + BUSY_TIME;
            }
        }
        LOAD.set(Some(load));
        (load.busy_until > now).then_some(load.busy_until)
    }
}

fn cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

/// Notes that this shard has taken a write of the current connection. Outside of [`serve`], it does nothing.
pub fn invite(shard: &Handle) {
    let _ = VISITOR.try_with(|visitor| visitor.lock().invitation = Some(shard.clone()));
}

/// Moves the current connection to where its next request belongs. Before the caller waits for anything else, it must poll its
/// other futures again, because they would wake the former task.
///
/// # Panics
/// Outside of [`serve`].
pub async fn before(next: Next) {
    let mut must_move = VISITOR.with(|visitor| {
        let mut visitor = visitor.lock();
        visitor.step = visitor.step_before(next).or(visitor.step.take());
        visitor.step.is_some()
    });
    // The next task polls without a wake-up.
    poll_fn(|_| if mem::take(&mut must_move) { Poll::Pending } else { Poll::Ready(()) }).await;
}

/// Waits until the current connection is on no shard. Call it before work that leaves the worker, which a shard cannot do.
/// Outside of [`serve`], it returns at once.
pub async fn go_home() {
    let must_move = |visitor: &Arc<Mutex<Visitor>>| {
        let mut visitor = visitor.lock();
        if visitor.is_on_shard {
            (visitor.step, visitor.streak) = (Some(Step::GoHome), 0);
        }
        visitor.is_on_shard
    };
    poll_fn(|context| {
        if VISITOR.try_with(must_move) != Ok(true) {
            return Poll::Ready(());
        }
        // A set of futures polls only those that were woken.
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Runs a connection that may move. `arrive` is called on each new runtime, to register the socket there.
pub async fn serve<T: Send + 'static>(connection: BoxFuture<'static, T>, arrive: impl Fn() + Send + 'static) -> T {
    let visitor = Arc::<Mutex<Visitor>>::default();
    let connection = Box::pin(VISITOR.scope(visitor.clone(), connection));
    let mut movable = Movable { connection, visitor, arrive: Box::new(arrive) };
    loop {
        let shard = match movable.run().await {
            ControlFlow::Break(output) => return output,
            ControlFlow::Continue(Step::Visit(shard)) => shard,
            ControlFlow::Continue(Step::GoHome) => unreachable!("only a visitor goes home"),
        };
        let visit = AbortOnDropHandle::new(shard.spawn(async move {
            let Some(_seat) = Seat::take() else {
                movable.visitor.lock().stays_home_until = Some(Instant::now() + BUSY_TIME);
                return ControlFlow::Continue(movable);
            };
            movable.arrive(true);
            movable.run().await.map_continue(|_| movable)
        }));
        movable = match visit.await.map_err(JoinError::try_into_panic) {
            Ok(ControlFlow::Break(output)) => return output,
            Ok(ControlFlow::Continue(movable)) => movable,
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            // The node is stopping, and the shard has dropped the connection.
            Err(Err(_)) => pending().await,
        };
        movable.arrive(false);
    }
}

struct Movable<T> {
    connection: Pin<Box<dyn Future<Output = T> + Send>>,
    visitor: Arc<Mutex<Visitor>>,
    arrive: Box<dyn Fn() + Send>,
}

impl<T> Movable<T> {
    fn arrive(&mut self, is_on_shard: bool) {
        self.visitor.lock().is_on_shard = is_on_shard;
        (self.arrive)();
    }

    /// Polls the connection until it ends or wants to move.
    async fn run(&mut self) -> ControlFlow<T, Step> {
        poll_fn(|context| match self.connection.as_mut().poll(context) {
            Poll::Ready(output) => Poll::Ready(ControlFlow::Break(output)),
            Poll::Pending => {
                self.visitor.lock().step.take().map_or(Poll::Pending, |step| ControlFlow::Continue(step).into())
            }
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::stream::FuturesUnordered;
    use futures_util::{FutureExt, StreamExt};
    use tokio::runtime::{Builder, Runtime};
    use tokio::sync::oneshot;

    use super::*;

    fn runtime() -> Runtime {
        Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap()
    }

    /// Serves a request, and returns whether it ran on the shard.
    async fn request(shard: &Handle, next: Next, is_taken: bool) -> bool {
        before(next).await;
        if is_taken {
            invite(shard);
        }
        Handle::current().id() == shard.id()
    }

    /// Sends lone writes until one runs on the shard, and returns their number.
    async fn settle(shard: &Handle) -> u32 {
        let mut count = 1;
        while !request(shard, Next::LoneWrite, true).await {
            count += 1;
        }
        count
    }

    /// Runs a connection, and returns the number of its moves.
    fn moves<F: Future<Output = ()> + Send + 'static>(connection: impl FnOnce(Handle) -> F) -> usize {
        let (home, shard) = (runtime(), runtime());
        let moves = Arc::new(AtomicUsize::new(0));
        let counted = moves.clone();
        let arrive = move || _ = counted.fetch_add(1, Ordering::Relaxed);
        home.block_on(serve(Box::pin(connection(shard.handle().clone())), arrive));
        moves.load(Ordering::Relaxed)
    }

    #[test]
    fn visitor_goes_home_before_another_request_and_after_a_rejected_write() {
        let moves = moves(async |shard| {
            assert_eq!(settle(&shard).await, STREAK_MIN + 1);
            assert!(request(&shard, Next::PipelinedWrite, true).await);
            assert!(!request(&shard, Next::Other, false).await);
            assert_eq!(settle(&shard).await, STREAK_MIN + 1);
            assert!(request(&shard, Next::LoneWrite, false).await);
            assert!(!request(&shard, Next::LoneWrite, true).await);
        });
        assert_eq!(moves, 4);
    }

    #[test]
    fn request_within_a_set_of_futures_takes_its_connection_home() {
        let moves = moves(async |shard| {
            settle(&shard).await;
            let mut requests = FuturesUnordered::from_iter([go_home().map(|()| Handle::current().id())]);
            assert_ne!(requests.next().await, Some(shard.id()));
        });
        assert_eq!(moves, 2);
    }

    #[test]
    fn connection_stays_home_while_it_has_requests_in_flight_or_mixes_them() {
        let moves = moves(async |shard| {
            for number in 0..4 * STREAK_MIN {
                request(&shard, if number % STREAK_MIN == 0 { Next::Other } else { Next::LoneWrite }, true).await;
            }
            for _ in 0..4 * STREAK_MIN {
                request(&shard, Next::PipelinedWrite, true).await;
            }
        });
        assert_eq!(moves, 0);
    }

    #[test]
    fn visitor_leaves_a_busy_shard_and_does_not_return_at_once() {
        let moves = moves(async |shard| {
            settle(&shard).await;
            // As if the thread had worked since its start, in one period.
            while cpu_time() < 10 * LOAD_PERIOD {}
            let now = Instant::now();
            LOAD.set(Some(Load { checked_at: now - LOAD_PERIOD, cpu_time: Duration::ZERO, busy_until: now }));
            for _ in 0..4 * STREAK_MIN {
                assert!(!request(&shard, Next::LoneWrite, true).await);
            }
        });
        assert_eq!(moves, 2);
    }

    #[test]
    fn full_shard_takes_a_visitor_only_after_another_has_left() {
        let (home, shard) = (runtime(), runtime());
        let arrive = || {
            let (handle, (report, is_seated)) = (shard.handle().clone(), oneshot::channel());
            let (leave, left) = oneshot::channel::<()>();
            let connection = async move {
                for _ in 0..STREAK_MIN {
                    request(&handle, Next::LoneWrite, true).await;
                }
                report.send(request(&handle, Next::LoneWrite, true).await).unwrap();
                let _ = left.await;
            };
            let task = home.spawn(serve(Box::pin(connection), || {}));
            (is_seated.blocking_recv().unwrap(), leave, task)
        };
        let mut visitors = Vec::from_iter((0..SEATS).map(|_| arrive()));
        assert!(visitors.iter().all(|(is_seated, ..)| *is_seated));
        assert!(!arrive().0);
        let (_, leave, task) = visitors.pop().unwrap();
        drop(leave);
        home.block_on(task).unwrap();
        assert!(arrive().0);
    }

    #[test]
    fn aborted_visitor_is_dropped_on_its_shard() {
        let (home, shard) = (runtime(), runtime());
        let ((arrived, arrival), (alive, dropped)) = (oneshot::channel(), oneshot::channel::<()>());
        let handle = shard.handle().clone();
        let connection = async move {
            let _alive = alive;
            arrived.send(settle(&handle).await).unwrap();
            pending::<()>().await;
        };
        let task = home.spawn(serve(Box::pin(connection), || {}));
        arrival.blocking_recv().unwrap();
        task.abort();
        dropped.blocking_recv().unwrap_err();
    }
}
