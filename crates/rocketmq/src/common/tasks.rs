//! The background tasks of a server.

use tokio::task::JoinSet;

/// Waits for all tasks, and resumes the panic of one as soon as it occurs. Unlike [`JoinSet::join_all`], it accepts that a
/// runtime cancels its tasks when it shuts down.
pub(crate) async fn join(mut tasks: JoinSet<()>) {
    while let Some(ended) = tasks.join_next().await {
        if let Err(error) = ended
            && let Ok(panic) = error.try_into_panic()
        {
            std::panic::resume_unwind(panic);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_panic_is_passed_on() {
        let mut cancelled = JoinSet::<()>::new();
        cancelled.spawn(std::future::pending()).abort();
        join(cancelled).await;

        let mut failing = JoinSet::<()>::new();
        failing.spawn(std::future::pending());
        failing.spawn(async { panic!("out of order") });
        assert!(tokio::spawn(join(failing)).await.unwrap_err().is_panic());
    }
}
