//! The task that ends locks and back-offs, and stores dead letters. It sleeps while no queue has a timer.

use std::sync::Arc;
use std::time::Duration;

use duolog_record::group::GroupId;
use duolog_state::reader;
use duolog_types::{TimestampMs, TopicPartition};
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::time::sleep;

use super::queue::{ShareQueue, barrier};
use crate::delivery::PopService;
use crate::delivery::share::dead_letters;
use crate::error::ItemResult;
use crate::replica::disk_read;
use crate::replica::term::LeaderTerm;

/// No wakeup reports a step of the clock.
const SLEEP_MAX_MS: i64 = 5_000;
/// The pause after a queue could not be loaded or changed.
const RETRY_MS: u64 = 500;
/// The pause after dead letters could not be stored.
const STORE_PAUSE: Duration = Duration::from_secs(3);

/// Runs until the term ends.
pub(crate) async fn run(service: PopService, term: Arc<LeaderTerm>) {
    let timers = &term.share_timers;
    // A slow dead-letter topic must not delay any timer.
    let mut running = FuturesUnordered::<BoxFuture<'_, ()>>::new();
    running.push(Box::pin(resume(&term)));
    loop {
        let now = term.replica.clock().now();
        let pause_ms = {
            let mut due = timers.due.lock();
            while due.first().is_some_and(|(at, ..)| *at <= now)
                && let Some((_, group, partition)) = due.pop_first()
            {
                running.push(Box::pin(fire(&service, &term, group, partition)));
            }
            due.first().map(|(at, ..)| (at.0 - now.0).min(SLEEP_MAX_MS).cast_unsigned())
        };
        tokio::select! {
            biased;
            Some(()) = running.next() => {}
            () = timers.changed.notified() => {}
            () = sleep(Duration::from_millis(pause_ms.unwrap_or(0))), if pause_ms.is_some() => {}
        }
    }
}

/// Visits every queue at the start of a term, because the previous leader may have left dead letters.
async fn resume(term: &LeaderTerm) {
    match disk_read::cold(|| reader::share_queues(&*term.replica.tables())).await {
        Ok(queues) => {
            for (group, partition) in queues {
                term.share_timers.set(TimestampMs(0), group, partition);
            }
        }
        Err(error) => tracing::error!(broker_group = %term.replica.id(), %error, "failed to list the share groups"),
    }
}

async fn fire(service: &PopService, term: &LeaderTerm, group: GroupId, partition: TopicPartition) {
    if visit(service, term, &group, partition).await.is_err() && matches!(term.replica.ends(partition), Ok(Some(_))) {
        term.share_timers.set(service.after(RETRY_MS), group, partition);
    }
}

async fn visit(service: &PopService, term: &LeaderTerm, group: &GroupId, partition: TopicPartition) -> ItemResult<()> {
    let reader = service.partitions.reader_by_id(partition)?;
    let led = ShareQueue::of(service, &reader, group).await?;
    if led.term.number != term.number {
        // This task is being cancelled, and would leave `is_storing` set in the next term.
        return Ok(());
    }
    let expire = led.change(service, &reader, |queue, _, now| {
        queue.timer = None;
        let letters: Vec<_> = queue.pop.dead_letters().take_while(|_| !queue.is_storing).collect();
        queue.is_storing |= !letters.is_empty();
        (!letters.is_empty()).then(|| (letters, barrier(term, queue, now)))
    });
    let (letters, mut commit) = expire.await;
    if let Some((letters, decided)) = letters {
        // A record must not be delivered after its dead letter. A failure discards the queue, with `is_storing`.
        decided.outcome().await?;
        let (mut stored, letters): (Vec<_>, Vec<_>) = letters.into_iter().unzip();
        if let Err(error) = dead_letters::store_share(service, &reader, group, &letters).await {
            tracing::warn!(consumer_group = %group, %partition, %error, "failed to store a dead letter; will retry");
            service.share_sessions.count_dead_letter_failure();
            stored.clear();
            sleep(STORE_PAUSE).await;
        }
        let settle = led.change(service, &reader, |queue, _, _| {
            queue.is_storing = false;
            for id in stored {
                queue.pop.end_delivery(id);
            }
        });
        commit = settle.await.1;
    }
    match commit {
        Some(commit) => commit.outcome().await,
        None => Ok(()),
    }
}
