//! What a request has waited for.
//!
//! Code that waits leaves a note for the request that is being polled. Outside of a [`Traced`] future, notes are discarded.
//!
//! A trace as a parameter would change most signatures. A note does not cross tasks.

use std::cell::RefCell;
use std::fmt::Display;
use std::mem;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use duolog_types::BrokerGroupId;
use tokio::time::Instant;

use crate::client::Client;
use crate::request_log::{PerStage, SlowRequest, Stage, millis};

tokio::task_local! {
    static NOTES: RefCell<Notes>;
}

#[derive(Default)]
struct Notes {
    /// The longest wait of each stage. A sum would count the concurrent waits of several partitions twice.
    waits_ms: PerStage<u32>,
    /// That of the longest wait.
    broker_group: Option<BrokerGroupId>,
    is_forwarded: bool,
    /// The first one.
    rejection: Option<Box<Rejection>>,
}

struct Rejection {
    code: String,
    reason: String,
}

fn note(change: impl FnOnce(&mut Notes)) {
    let _ = NOTES.try_with(|notes| change(&mut notes.borrow_mut()));
}

fn note_wait(stage: Stage, time: Duration, group: Option<BrokerGroupId>) {
    let time_ms = millis(time);
    note(|notes| {
        if notes.waits_ms.iter().all(|other_ms| *other_ms < time_ms) {
            notes.broker_group = group;
        }
        notes.waits_ms[stage as usize] = notes.waits_ms[stage as usize].max(time_ms);
    });
}

/// Notes that the current request has waited in a broker group.
pub fn note_group_wait(group: BrokerGroupId, stage: Stage, time: Duration) {
    note_wait(stage, time, Some(group));
}

/// Notes that the current request needs another node. Its remaining time counts as [`Stage::Leader`].
pub fn note_forwarded() {
    note(|notes| notes.is_forwarded = true);
}

/// Notes that a part of the current request is rejected. Only the first rejection is logged.
pub fn note_rejection(code: impl Display, reason: impl Display) {
    note(|notes| {
        notes
            .rejection
            .get_or_insert_with(|| Box::new(Rejection { code: code.to_string(), reason: reason.to_string() }));
    });
}

/// Notes the time until it is dropped as a wait of the current request.
#[must_use]
pub struct WaitGuard {
    stage: Stage,
    started_at: Instant,
}

impl Stage {
    /// Begins a wait. It reads the clock, so call it only if the request must wait.
    pub fn begin(self) -> WaitGuard {
        WaitGuard { stage: self, started_at: Instant::now() }
    }
}

impl WaitGuard {
    /// Ends the wait. Without a current request, it counts for the request that is being read from `client`.
    pub fn end_for(self, client: &Client) {
        if NOTES.try_with(|_| ()).is_err() {
            client.add_early_wait(self.stage, millis(self.started_at.elapsed()));
        }
    }
}

impl Drop for WaitGuard {
    fn drop(&mut self) {
        note_wait(self.stage, self.started_at.elapsed(), None);
    }
}

/// The future of a request, which also returns the time since its start. It logs a slow request, even if it is dropped.
#[must_use]
pub struct Traced<F> {
    /// `None` once it has completed.
    future: Option<F>,
    client: Client,
    name: &'static str,
    started_at: Instant,
    /// The sum of the waits before the start.
    early_ms: u32,
    is_long_poll: bool,
    notes: Notes,
}

impl Client {
    /// Traces a request of this client.
    pub fn trace<F>(&self, name: &'static str, started_at: Instant, future: F) -> Traced<F> {
        let waits_ms = self.take_early_waits();
        Traced {
            future: Some(future),
            client: self.clone(),
            name,
            started_at,
            early_ms: sum(waits_ms),
            is_long_poll: false,
            notes: Notes { waits_ms, ..Notes::default() },
        }
    }

    /// Logs a request that fails until its client or a setting changes.
    pub fn log_rejection(&self, request: &str, code: &str, reason: &str) {
        if let Some(log) = self.log() {
            log.rejected(self.client_id(), request, code, reason);
        }
    }
}

fn sum(waits_ms: PerStage<u32>) -> u32 {
    waits_ms.into_iter().fold(0, u32::saturating_add)
}

impl<F> Traced<F> {
    /// Sets whether the request is held on purpose. Then only its noted waits can make it slow.
    pub fn long_poll(mut self, is_long_poll: bool) -> Self {
        self.is_long_poll = is_long_poll;
        self
    }

    fn in_scope<T>(&mut self, run: impl FnOnce(&mut Option<F>) -> T) -> T {
        let notes = RefCell::new(mem::take(&mut self.notes));
        NOTES.sync_scope(notes, || {
            let output = run(&mut self.future);
            self.notes = NOTES.with(RefCell::take);
            output
        })
    }

    /// Returns the time since the start.
    fn finish(&self, is_abandoned: bool) -> Duration {
        if let Some(rejection) = &self.notes.rejection {
            self.client.log_rejection(self.name, &rejection.code, &rejection.reason);
        }
        let elapsed = self.started_at.elapsed();
        let Notes { mut waits_ms, broker_group, is_forwarded, .. } = self.notes;
        let total = match self.is_long_poll {
            true => Duration::from_millis(sum(waits_ms).into()),
            false => elapsed + Duration::from_millis(self.early_ms.into()),
        };
        if let Some(log) = self.client.log().filter(|log| log.is_slow(total)) {
            let rest = if is_forwarded { Stage::Leader } else { Stage::Other };
            waits_ms[rest as usize] = millis(total).saturating_sub(sum(waits_ms));
            let request = SlowRequest { name: self.name, total, waits_ms, broker_group, is_abandoned };
            log.slow(self.client.client_id(), &request);
        }
        elapsed
    }
}

impl<F: Future + Unpin> Future for Traced<F> {
    type Output = (F::Output, Duration);

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.get_mut();
        let output = ready!(this.in_scope(|future| Pin::new(future.as_mut().expect("it has not completed")).poll(cx)));
        this.future = None;
        Poll::Ready((output, this.finish(false)))
    }
}

impl<F> Drop for Traced<F> {
    fn drop(&mut self) {
        if self.future.is_some() {
            // The waits in progress leave their notes when they are dropped.
            self.in_scope(|future| *future = None);
            self.finish(true);
        }
    }
}

#[cfg(test)]
mod tests {
    use duolog_types::{Principal, Protocol, Session};
    use tokio::time::{sleep, timeout};

    use super::*;
    use crate::{Admission, Limits, Resources};

    const SECOND: Duration = Duration::from_secs(1);

    /// The stages of the slow requests of a client.
    async fn slow_stages(run: impl AsyncFnOnce(Client)) -> Vec<Stage> {
        let node = Resources::new(Limits::default());
        let session = Session::new(Principal::Anonymous, [10, 0, 0, 1].into(), "default".into());
        run(node.connect(&session, Protocol::Kafka, Admission::Limited).unwrap()).await;
        Stage::ALL.into_iter().flat_map(|stage| vec![stage; node.slow_requests(stage) as usize]).collect()
    }

    async fn wait(stage: Option<Stage>, time: Duration) {
        let _wait = stage.map(Stage::begin);
        sleep(time).await;
    }

    #[tokio::test(start_paused = true)]
    async fn long_poll_is_slow_only_by_its_noted_waits() {
        for (is_long_poll, stage, time, expected) in [
            (false, None, SECOND, vec![Stage::Other]),
            (false, Some(Stage::Quota), SECOND / 10, vec![]),
            (true, None, SECOND, vec![]),
            (true, Some(Stage::Quota), SECOND, vec![Stage::Quota]),
        ] {
            let stages = slow_stages(async |client: Client| {
                client.trace("Fetch", Instant::now(), Box::pin(wait(stage, time))).long_poll(is_long_poll).await;
            });
            assert_eq!(stages.await, expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn early_wait_counts_once_and_abandoned_request_keeps_its_stage() {
        let stages = slow_stages(async |client: Client| {
            let early = Stage::Memory.begin();
            sleep(SECOND).await;
            early.end_for(&client);
            for _ in 0..2 {
                client.trace("Produce", Instant::now(), std::future::ready(())).await;
            }
            let request = client.trace("Produce", Instant::now(), Box::pin(wait(Some(Stage::Follower), 9 * SECOND)));
            assert!(timeout(SECOND, request).await.is_err());
        });
        assert_eq!(stages.await, [Stage::Memory, Stage::Follower]);
    }
}
