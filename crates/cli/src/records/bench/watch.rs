//! The weakest mode of a topic whose configs change during a measurement.

use std::time::Duration;

use duolog_types::Durability;
use tokio::time::sleep;

const INTERVAL: Duration = Duration::from_millis(250);

/// Runs `work`, and reads the mode meanwhile and at the end. Also returns the weakest replication and the weakest flush.
pub(super) async fn weakest_during<T, F: Future<Output = Option<Durability>>>(
    work: impl Future<Output = T>,
    initial: Durability,
    read_mode: impl Fn() -> F,
) -> (T, Durability) {
    let mut weakest = initial;
    let result = tokio::select! {
        biased;
        () = watch(&mut weakest, &read_mode) => unreachable!("the watch never ends"),
        result = work => result,
    };
    weaken(&mut weakest, read_mode().await);
    (result, weakest)
}

async fn watch<F: Future<Output = Option<Durability>>>(weakest: &mut Durability, read_mode: &impl Fn() -> F) {
    loop {
        let mode = read_mode().await;
        weaken(weakest, mode);
        sleep(INTERVAL).await;
    }
}

fn weaken(weakest: &mut Durability, mode: Option<Durability>) {
    let Some(mode) = mode else { return };
    // `Async` sorts after `Sync`.
    weakest.replication = weakest.replication.max(mode.replication);
    weakest.flush = weakest.flush.max(mode.flush);
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::ready;

    use super::*;

    #[tokio::test]
    async fn modes_during_the_run_and_at_its_end_count() {
        let [sync_sync, sync_async, async_sync, async_async] = Durability::ALL;
        let mode = Cell::new(async_sync);
        let work = async { mode.set(sync_async) };
        assert_eq!(weakest_during(work, sync_sync, || ready(Some(mode.get()))).await.1, async_async);
    }
}
