//! Keeps reads that may touch the disk from stalling the async workers (ADR 0030).

use duolog_types::blocking;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;

/// Bounds the concurrent cold reads of the process. Each occupies one of a runtime's 512 blocking threads.
static COLD_READS: Semaphore = Semaphore::const_new(64);

/// Runs `read` after another thread has taken over this worker's tasks. On a single-threaded runtime it runs inline,
/// because a simulation allows no other threads.
///
/// # Cancel safety
/// It can be cancelled only before `read` starts. It returns in the same poll that runs `read`.
pub(crate) async fn cold<T>(read: impl FnOnce() -> T) -> T {
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        return read();
    }
    let _permit = COLD_READS.acquire().await.expect("the semaphore is never closed");
    tokio::task::block_in_place(read)
}

/// As [`cold`], for a short read whose data is probably cached. It gives up the worker only when it misses a cache.
pub(crate) async fn warm<T>(read: impl FnOnce() -> T) -> T {
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        return read();
    }
    // A read cannot wait for the permit at its miss.
    let _permit = COLD_READS.acquire().await.expect("the semaphore is never closed");
    blocking::on_worker(block_in_place, read)
}

fn block_in_place(step: &mut dyn FnMut()) {
    tokio::task::block_in_place(step);
}

/// As [`cold`], for a caller that bounds the threads itself.
pub(crate) fn leave_worker<T>(work: impl FnOnce() -> T) -> T {
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        return work();
    }
    tokio::task::block_in_place(work)
}
