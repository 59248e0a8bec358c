//! A connection builds its next fetch response only after the previous one is written. Kafka clients never need more.
//! A client that pipelines fetches without reading costs one response, not one per request.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A connection's single turn for a fetch response.
#[derive(Debug, Clone)]
pub(crate) struct ResponseTurn(Arc<Semaphore>);

impl ResponseTurn {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Semaphore::new(1)))
    }

    /// Waits until earlier responses are written. Waiters are served in the order of their first poll.
    pub(crate) async fn take(&self) -> OwnedSemaphorePermit {
        self.0.clone().acquire_owned().await.expect("the semaphore is never closed")
    }
}
