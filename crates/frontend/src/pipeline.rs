//! The waits of a connection whose single task reads requests, serves them and writes their responses.
//!
//! Requests in flight advance only inside these functions, so the task must do all its waiting in them.

use std::future::poll_fn;
use std::task::{Context, Poll};

use futures_util::FutureExt;

/// A connection's requests in flight and its unwritten responses.
pub trait Pipeline {
    /// Why the connection ends.
    type Error;

    /// Makes all progress that is possible now. The task is woken when more is possible.
    fn advance(&mut self, cx: &mut Context<'_>) -> Result<(), Self::Error>;

    /// Ends a wait in [`advance_during`] if the connection has been idle for too long.
    fn poll_idle(&mut self, _: &mut Context<'_>) -> Poll<Self::Error> {
        Poll::Pending
    }
}

/// Advances a pipeline until `future` resolves.
///
/// # Cancel safety
/// The pipeline keeps its progress.
pub async fn advance_during<P: Pipeline, F: Future + Unpin>(
    pipeline: &mut P,
    mut future: F,
) -> Result<F::Output, P::Error> {
    let mut has_waited = false;
    poll_fn(|cx| {
        // The pipeline goes first after a wake-up, so that a busy reader cannot starve it. Otherwise it goes last, so
        // that a burst of requests causes one write.
        if has_waited {
            pipeline.advance(cx)?;
        }
        if let Poll::Ready(output) = future.poll_unpin(cx) {
            return Poll::Ready(Ok(output));
        }
        if !has_waited {
            has_waited = true;
            pipeline.advance(cx)?;
        }
        pipeline.poll_idle(cx).map(Err)
    })
    .await
}

/// Advances a pipeline until a condition holds.
pub async fn advance_until<P: Pipeline>(pipeline: &mut P, condition: impl Fn(&P) -> bool) -> Result<(), P::Error> {
    poll_fn(|cx| {
        if condition(pipeline) {
            return Poll::Ready(Ok(()));
        }
        pipeline.advance(cx)?;
        if condition(pipeline) { Poll::Ready(Ok(())) } else { Poll::Pending }
    })
    .await
}
