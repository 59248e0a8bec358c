//! The load: producers that each have their own connections and one batch in flight.
//!
//! At a fixed rate, batches have a schedule that does not depend on the cluster. A batch that finds no free producer
//! counts its wait as latency, so a stall appears in the latency of every batch that it delays.

use std::collections::BTreeMap;
use std::time::Duration;

use duolog_kafka_client::{Client, ClientError};
use duolog_record::{BatchBuilder, RecordBatch};
use futures_util::future::try_join_all;
use hdrhistogram::Histogram;
use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use rand::RngExt;
use rand::distr::Alphanumeric;
use tokio::time::{Instant, sleep, sleep_until};

use crate::terminal::time::now;

/// The pause of a producer after an error.
const BACKOFF: Duration = Duration::from_millis(100);
/// At a fixed rate, late batches are still sent for this long after the end.
const GRACE: Duration = Duration::from_secs(1);
/// Longer latencies are recorded as this one.
const LATENCY_MICROS_MAX: u64 = 86_400_000_000;
/// The histogram samples the waits of unsent batches at this many points.
const UNSENT_SAMPLES: u64 = 10_000;

/// The shape of the load.
#[derive(Debug, Clone, Copy)]
pub(super) struct Shape {
    pub(super) record_bytes: u64,
    pub(super) batch_records: u64,
    /// Records per second of all producers. `None`: as fast as the cluster acknowledges.
    pub(super) rate: Option<u64>,
}

impl Shape {
    /// The bytes of a batch's values.
    pub(super) fn value_bytes(self) -> u64 {
        self.record_bytes * self.batch_records
    }

    /// An upper estimate of a batch's size on disk, with its headers and its row in the state.
    pub(super) fn stored_bytes(self) -> u64 {
        self.value_bytes() + 16 * self.batch_records + 256
    }
}

/// The outcome of one period of load.
#[derive(Debug)]
pub(super) struct Tally {
    shape: Shape,
    start: Instant,
    duration: Duration,
    batches_max: u64,
    /// Batches that a producer has taken.
    taken: u64,
    /// Acknowledged batches.
    pub(super) acknowledged: u64,
    /// Those of them that were sent more than once.
    pub(super) retried: u64,
    /// Batches that were due, but for which no producer became free.
    pub(super) unsent: u64,
    /// Failed batches, by error message.
    pub(super) errors: BTreeMap<String, u64>,
    /// Microseconds per acknowledged or unsent batch.
    pub(super) latency: Histogram<u64>,
    pub(super) elapsed: Duration,
    /// Whether the byte limit ended the period early.
    pub(super) is_cut_short: bool,
}

impl Tally {
    fn new(shape: Shape, start: Instant, duration: Duration, bytes_max: u64) -> Self {
        Self {
            shape,
            start,
            duration,
            batches_max: bytes_max / shape.stored_bytes(),
            taken: 0,
            acknowledged: 0,
            retried: 0,
            unsent: 0,
            errors: BTreeMap::new(),
            latency: Histogram::new_with_max(LATENCY_MICROS_MAX, 3).expect("the bounds are valid"),
            elapsed: Duration::ZERO,
            is_cut_short: false,
        }
    }

    /// The time after the start at which a batch is due. `None` without a fixed rate.
    fn due(&self, batch: u64) -> Option<Duration> {
        self.shape.rate.map(|rate| Duration::from_secs_f64((batch * self.shape.batch_records) as f64 / rate as f64))
    }

    /// The number of the next batch and the time at which it is due. `None` at the end.
    fn take(&mut self, now: Instant) -> Option<(u64, Instant)> {
        let elapsed = now - self.start;
        let due = self.due(self.taken).unwrap_or(elapsed);
        if due >= self.duration || elapsed >= self.duration + GRACE {
            return None;
        }
        if self.taken >= self.batches_max {
            self.is_cut_short = true;
            return None;
        }
        self.taken += 1;
        Some((self.taken - 1, self.start + due))
    }

    fn record(&mut self, latency: Duration, batches: u64) {
        self.latency.saturating_record_n(u64::try_from(latency.as_micros()).unwrap_or(u64::MAX), batches);
    }

    /// Ends the period. Unsent batches enter the histogram with their wait so far, which is a lower bound.
    fn finish(&mut self, now: Instant) {
        let waited = now - self.start;
        self.elapsed = waited.max(self.due(self.taken).unwrap_or_default());
        let Some(rate) = self.shape.rate else { return };
        let records = waited.min(self.duration).as_secs_f64() * rate as f64;
        let due = ((records / self.shape.batch_records as f64) as u64).min(self.batches_max);
        self.unsent = due.saturating_sub(self.taken);
        let step = self.unsent / UNSENT_SAMPLES + 1;
        for batch in (self.taken..due).step_by(step as usize) {
            self.record(waited.saturating_sub(self.due(batch).unwrap_or_default()), step.min(due - batch));
        }
    }
}

/// Producers for one topic.
pub(super) struct Load<'a> {
    producers: &'a [Client],
    topic: &'a str,
    partitions: u64,
    shape: Shape,
    /// The values of a batch. They are random letters and digits, which compress little and which a consumer can print.
    values: Vec<u8>,
}

impl<'a> Load<'a> {
    pub(super) fn new(producers: &'a [Client], topic: &'a str, partitions: u64, shape: Shape) -> Self {
        let values = rand::rng().sample_iter(Alphanumeric).take(shape.value_bytes() as usize).collect();
        Self { producers, topic, partitions, shape, values }
    }

    /// Produces for `duration`, or until about `bytes_max` are stored, and waits for the batches in flight.
    ///
    /// # Errors
    /// A batch is rejected for a reason that will not pass. Other failed batches are counted.
    pub(super) async fn run(&self, duration: Duration, bytes_max: u64) -> anyhow::Result<Tally> {
        let tally = Mutex::new(Tally::new(self.shape, Instant::now(), duration, bytes_max));
        try_join_all(self.producers.iter().map(|producer| self.produce(producer, &tally))).await?;
        let mut tally = tally.into_inner();
        tally.finish(Instant::now());
        Ok(tally)
    }

    async fn produce(&self, producer: &Client, tally: &Mutex<Tally>) -> anyhow::Result<()> {
        loop {
            let batch = self.batch()?;
            let Some((number, mut since)) = tally.lock().take(Instant::now()) else { return Ok(()) };
            if since > Instant::now() {
                // The producer is free in time. The timer's own delay, up to a millisecond, is not the cluster's.
                sleep_until(since).await;
                since = Instant::now();
            }
            let partition = i32::try_from(number % self.partitions)?;
            let append = async || producer.try_append(self.topic, partition, &batch).await.map(drop);
            match follow_leader(producer.timeout(), append).await {
                Ok(retries) => {
                    let mut tally = tally.lock();
                    tally.acknowledged += 1;
                    tally.retried += u64::from(retries > 0);
                    tally.record(since.elapsed(), 1);
                }
                Err(error) if error.is_retriable() => {
                    *tally.lock().errors.entry(error.to_string()).or_default() += 1;
                    sleep(BACKOFF).await;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    fn batch(&self) -> anyhow::Result<RecordBatch> {
        let mut builder = BatchBuilder::new();
        let timestamp = now()?;
        for value in self.values.chunks(self.shape.record_bytes as usize) {
            builder.push(timestamp, None, Some(value))?;
        }
        Ok(builder.build()?)
    }
}

/// Repeats `append` during a leader change, for at most `limit`. Returns the number of retries.
async fn follow_leader(
    limit: Duration,
    mut append: impl AsyncFnMut() -> Result<(), ClientError>,
) -> Result<u32, ClientError> {
    let end = Instant::now() + limit;
    let mut retries = 0;
    loop {
        match append().await {
            Err(error) if may_be_leader_change(&error) && Instant::now() + BACKOFF < end => sleep(BACKOFF).await,
            result => return result.map(|()| retries),
        }
        retries += 1;
    }
}

fn may_be_leader_change(error: &ClientError) -> bool {
    use ResponseError::{LeaderNotAvailable, NotLeaderOrFollower, RequestTimedOut};
    error.is_retriable()
        && matches!(error.code(), None | Some(NotLeaderOrFollower | LeaderNotAvailable | RequestTimedOut))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    /// A batch every 10 ms.
    const PACED: Shape = Shape { record_bytes: 100, batch_records: 10, rate: Some(1_000) };

    #[test]
    fn stall_delays_every_batch_that_was_due() {
        let start = Instant::now();
        let mut tally = Tally::new(PACED, start, SECOND * 4, u64::MAX);
        assert_eq!(tally.take(start), Some((0, start)));
        assert_eq!(tally.take(start + SECOND * 2), Some((1, start + SECOND / 100)), "the schedule does not move");
        assert_eq!(tally.take(start + SECOND * 6), None);
        tally.finish(start + SECOND * 6);
        assert_eq!((tally.unsent, tally.latency.len()), (398, 398));
        let median = tally.latency.value_at_quantile(0.5);
        assert!((3_900_000..4_100_000).contains(&median), "{median}");
    }

    #[test]
    fn leader_change_is_an_error_only_after_the_timeout() {
        use ResponseError::{KafkaStorageError, NotLeaderOrFollower};
        let after_one = |code, limit| {
            let mut error = Some(ClientError::rejected("partition 0", code, None));
            let sent = follow_leader(limit, async move || error.take().map_or(Ok(()), Err));
            crate::terminal::run::block_on(async { Ok(sent.await.ok()) }).unwrap()
        };
        assert_eq!(after_one(NotLeaderOrFollower, SECOND * 600), Some(1));
        assert_eq!(after_one(NotLeaderOrFollower, Duration::ZERO), None);
        assert_eq!(after_one(KafkaStorageError, SECOND * 600), None);
    }

    #[test]
    fn byte_limit_ends_the_period() {
        let start = Instant::now();
        let shape = Shape { rate: None, ..PACED };
        let mut tally = Tally::new(shape, start, SECOND, 3 * shape.stored_bytes());
        assert_eq!(std::iter::from_fn(|| tally.take(start)).take(9).count(), 3);
        assert!(tally.is_cut_short);
    }
}
