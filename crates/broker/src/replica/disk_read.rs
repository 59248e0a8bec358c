//! Keeps reads that may touch the disk from stalling the async workers.
//!
//! A read at the tail stays inline, because a thread switch costs more. Others use `block_in_place`. With
//! `spawn_blocking`, the closure would own the locked pop queue and outlive a cancelled request, which loses its
//! messages. The wait for a permit is the only cancellation point, and its holder never waits for a queue's lock.
//!
//! Lookups of single rows and scans of timers stay inline. So does the read of an entry that is evicted after the
//! decision. On a file system without `RWF_NOWAIT`, every read of a file counts as a miss. A read that holds the last
//! handle of a deleted file closes it on its worker.

use std::cell::Cell;

use duolog_net::visitor;
use duolog_types::blocking;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;

/// Bounds the concurrent cold reads of the process. Each occupies one of a runtime's 512 blocking threads.
static COLD_READS: Semaphore = Semaphore::const_new(64);

thread_local! {
    /// Whether this thread's current warm read has kept its worker so far.
    static KEPT_WORKER: Cell<bool> = const { Cell::new(true) };
}

/// False in a simulation, and on a shard.
fn can_leave_worker() -> bool {
    Handle::current().runtime_flavor() != RuntimeFlavor::CurrentThread
}

/// Runs `read` after another thread has taken over this worker's tasks. A visitor first leaves its shard. A simulation allows no
/// other threads, so it runs inline there.
///
/// # Cancel safety
/// It can be cancelled only before `read` starts. It returns in the same poll that runs `read`.
pub(crate) async fn cold<T>(read: impl FnOnce() -> T) -> T {
    visitor::go_home().await;
    if !can_leave_worker() {
        return read();
    }
    let _permit = COLD_READS.acquire().await.expect("the semaphore is never closed");
    tokio::task::block_in_place(read)
}

/// As [`cold`], for a short read whose data is probably cached. It gives up the worker only when it misses a cache.
/// Also returns whether it has kept the worker.
pub(crate) async fn warm<T>(read: impl FnOnce() -> T) -> (T, bool) {
    visitor::go_home().await;
    if !can_leave_worker() {
        return (read(), true);
    }
    // A read cannot wait for the permit at its miss.
    let _permit = COLD_READS.acquire().await.expect("the semaphore is never closed");
    KEPT_WORKER.set(true);
    (blocking::on_worker(block_in_place, read), KEPT_WORKER.get())
}

fn block_in_place(step: &mut dyn FnMut()) {
    KEPT_WORKER.set(false);
    tokio::task::block_in_place(step);
}

/// As [`cold`], for a caller that bounds the threads itself, and that has left the shard.
pub(crate) fn leave_worker<T>(work: impl FnOnce() -> T) -> T {
    if can_leave_worker() { tokio::task::block_in_place(work) } else { work() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn warm_read_reports_only_its_own_miss() {
        assert_eq!(warm(|| blocking::may_block(|| 1)).await, (1, false));
        assert_eq!(warm(|| 2).await, (2, true));
    }
}
