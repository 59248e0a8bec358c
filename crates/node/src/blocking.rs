//! Helper that keeps blocking disk I/O off the async runtime.

use std::any::Any;
use std::cell::Cell;
use std::io;

use tokio::runtime::{Handle, RuntimeFlavor};

thread_local! {
    static IS_SHARD: Cell<bool> = const { Cell::new(false) };
}

/// Declares that this thread's single-threaded runtime is no simulation.
pub fn allow_threads() {
    IS_SHARD.set(true);
}

/// Whether the tasks of a runtime may use other threads. A simulation allows none.
#[must_use]
pub fn allows_threads(runtime: &Handle) -> bool {
    IS_SHARD.get() || runtime.runtime_flavor() != RuntimeFlavor::CurrentThread
}

/// Runs `run` on a blocking thread, or inline in a simulation.
///
/// # Errors
/// `run` failed or panicked.
pub async fn blocking<T: Send + 'static>(run: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    if !allows_threads(&Handle::current()) {
        return run();
    }
    // The types are erased, so that tokio's task is compiled once for all callers.
    let run: Box<dyn FnOnce() -> Box<dyn Any + Send> + Send> = Box::new(|| Box::new(run()));
    let result = tokio::task::spawn_blocking(run).await.map_err(io::Error::other)?;
    *result.downcast().expect("the result has the type that `run` returns")
}
