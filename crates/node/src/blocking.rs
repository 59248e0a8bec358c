//! Helper that keeps blocking disk I/O off the async runtime.

use std::any::Any;
use std::io;

use tokio::runtime::{Handle, RuntimeFlavor};

/// Runs `run` on a blocking thread. On a single-threaded runtime it runs inline, because a simulation allows no other
/// threads.
///
/// # Errors
/// `run` failed or panicked.
pub async fn blocking<T: Send + 'static>(run: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        return run();
    }
    // The types are erased, so that tokio's task is compiled once for all callers.
    let run: Box<dyn FnOnce() -> Box<dyn Any + Send> + Send> = Box::new(|| Box::new(run()));
    let result = tokio::task::spawn_blocking(run).await.map_err(io::Error::other)?;
    *result.downcast().expect("the result has the type that `run` returns")
}
