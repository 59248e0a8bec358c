//! Tests in virtual time.
//!
//! The test is polled outside of any runtime. So it can await, and it can also call functions that block by stepping the
//! simulation. `DUOLOG_SEED` selects another order of the processes, and `RUST_LOG` shows the logs of the nodes.

use std::cell::RefCell;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};
use std::time::{Duration, Instant};

use duolog_net::Network;
use tokio::runtime::Handle;
use tracing_subscriber::EnvFilter;

use crate::interpose;
use crate::network::{CLIENT_HOST, Links};
use crate::process::TICK;
use crate::random::Random;
use crate::sim::Sim;

/// A scenario that takes more virtual time hangs.
const TIME_LIMIT: Duration = Duration::from_secs(600);
/// The steps that a request, its replication and its response take at most. Each hop between processes can take one.
const REQUEST_STEPS_MAX: u32 = 10;

thread_local! {
    static CURRENT: RefCell<Option<Rc<Sim>>> = const { RefCell::new(None) };
}

/// The expansion of [`macro@crate::scenario`].
pub fn run_scenario(test: impl Future<Output = ()>) {
    let _running = Running::start();
    let clients = current().expect("it has started").clients.handle().clone();
    drive(&clients, pin!(test));
}

/// Ends the simulation when it is dropped, also after a failed assertion.
struct Running;

impl Running {
    fn start() -> Self {
        // The first temporary name seeds the later ones from the clock. They must differ between concurrent tests.
        drop(tempfile::tempdir());
        if let Ok(filter) = EnvFilter::try_from_default_env() {
            // It fails if another scenario of this process was first.
            let _ = tracing_subscriber::fmt().with_env_filter(filter).with_test_writer().try_init();
        }
        let seed = std::env::var("DUOLOG_SEED").map_or(1, |seed| seed.parse().expect("DUOLOG_SEED is a number"));
        CURRENT.set(Some(Rc::new(Sim::start(seed))));
        Self
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        drop(CURRENT.take());
        interpose::end();
    }
}

pub(crate) fn current() -> Option<Rc<Sim>> {
    CURRENT.with_borrow(Clone::clone)
}

/// Whether this thread runs a scenario.
pub fn is_virtual() -> bool {
    current().is_some()
}

/// The network of the scenario. Outside of one it is a new network, which must not be given a latency.
pub fn links() -> Links {
    current().map_or_else(|| Links::new(Random::new(0)), |sim| sim.links().clone())
}

/// The network as the test sees it. Outside of a scenario it is TCP.
pub fn network() -> Network {
    current().map(|sim| sim.links().network(CLIENT_HOST)).unwrap_or_default()
}

/// Lets time pass. Outside of a scenario, the thread sleeps.
pub fn pass(time: Duration) {
    let Some(sim) = current() else { return std::thread::sleep(time) };
    let end = sim.elapsed() + time;
    while sim.elapsed() < end {
        step(&sim);
    }
}

/// The pause before the next poll of a condition that has been awaited since `start`. It grows, because polls cost CPU time.
pub fn poll_interval(start: Instant) -> Duration {
    (start.elapsed() / 16).max(TICK)
}

/// Asserts that `expected` has passed since `start`, and beyond that only the few steps of one request.
#[track_caller]
pub fn assert_elapsed(start: Instant, expected: Duration) {
    assert!(is_virtual(), "only a scenario may limit a time");
    let elapsed = start.elapsed();
    assert!((expected..=expected + REQUEST_STEPS_MAX * TICK).contains(&elapsed), "{elapsed:?} instead of {expected:?}");
}

/// Steps the simulation until the future is complete. Its timers and new tasks belong to `runtime`.
pub(crate) fn drive(runtime: &Handle, mut future: Pin<&mut dyn Future<Output = ()>>) {
    let (sim, _runtime) = (current().expect("a scenario runs"), runtime.enter());
    let is_woken = Arc::new(Flag(AtomicBool::new(true)));
    let waker = Waker::from(is_woken.clone());
    while !is_woken.0.swap(false, Ordering::AcqRel)
        || future.as_mut().poll(&mut Context::from_waker(&waker)).is_pending()
    {
        step(&sim);
    }
}

fn step(sim: &Sim) {
    assert!(sim.elapsed() < TIME_LIMIT, "the scenario has not ended after {TIME_LIMIT:?} of virtual time");
    sim.step().expect("no client fails");
}

struct Flag(AtomicBool);

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[crate::scenario]
    async fn clocks_agree_and_computation_takes_no_time() {
        let start = Instant::now();
        let task = tokio::spawn(async move {
            tokio::task::spawn_blocking(|| std::thread::sleep(Duration::from_millis(30))).await.unwrap();
            tokio::time::sleep(Duration::from_millis(99)).await;
            (start.elapsed(), tokio::time::Instant::now().into_std() - start)
        });
        assert_eq!(task.await.unwrap(), (Duration::from_millis(100), Duration::from_millis(100)));
    }

    #[crate::scenario]
    async fn timer_of_a_slow_clock_fires_late() {
        let (start, process) = (Instant::now(), current().unwrap().process(0));
        process.slow_down_clock(10);
        process.handle().spawn(async { tokio::time::sleep(Duration::from_millis(900)).await }).await.unwrap();
        assert_elapsed(start, Duration::from_secs(1));
    }

    #[crate::scenario]
    async fn timer_of_a_paused_process_fires_when_it_resumes() {
        let (start, process) = (Instant::now(), current().unwrap().process(0));
        let task = process.handle().spawn(async move {
            tokio::time::sleep(Duration::from_millis(100)).await;
            start.elapsed()
        });
        pass(Duration::from_millis(50));
        process.pause();
        pass(Duration::from_millis(450));
        process.resume();
        assert_eq!(task.await.unwrap(), Duration::from_millis(500));
    }
}
