//! Helper that keeps blocking disk I/O off the async runtime.

use std::io;

use tokio::runtime::{Handle, RuntimeFlavor};

/// Runs `run` on a blocking thread. On a single-threaded runtime it runs inline, because a simulation allows no other
/// threads.
///
/// # Errors
/// `run` failed or panicked.
pub async fn blocking<T: Send + 'static>(run: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    match Handle::current().runtime_flavor() {
        RuntimeFlavor::CurrentThread => run(),
        _ => tokio::task::spawn_blocking(run).await.map_err(io::Error::other)?,
    }
}
