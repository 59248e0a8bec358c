//! Producers of the topics of all modes: idempotent, with several batches under way, as Kafka's clients are.
//!
//! ```text
//!  under way   ┌─ 4 ─┬─ 5 ─┬─ 6 ─┬─ 7 ─┐      answers are taken in the order of the batches
//!              └─ ok ┴─ ?  ┴─ ok ┴─ ?  ┘
//!  again                └─ 5 ───────└─ 7     at the next node
//! ```
//!
//! Some send what failed again at once, while the first attempts of later batches are under way, as Java's client does; the others wait until
//! nothing is, and then send all of it together, as librdkafka does.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use duolog_broker::BrokerError;
use duolog_broker::api::{BrokerApi, ProducerIdentity};
use duolog_chaos::history::{Event, Place, Value};
use duolog_record::{BatchBuilder, Compression, RecordHeader};
use duolog_types::{Offset, TimestampMs};
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{Instant, sleep};

use super::{Clients, Phase};
use crate::cluster::{Failure, PAUSE};
use crate::pace::Pace;
use crate::random::Random;

/// A producer that cannot get rid of a record gives up after this time: no fault lasts so long.
const GIVE_UP: Duration = Duration::from_secs(90);
/// Batches under way at a time, at most: as many as Kafka's clients allow.
const UNDER_WAY_MAX: u64 = 5;
/// A batch in so many follows the one before it soon at any pace, so that several are under way.
const BURST_ONE_IN: u64 = 4;
/// Records of a batch, at most.
const BATCH_RECORDS_MAX: u64 = 4;
/// A busy producer begins anew, with another id, after so many batches.
const BATCHES_PER_ID: u32 = 100;
/// A batch in so many is larger than a segment of the log.
const LARGE_ONE_IN: u64 = 300;
const LARGE_BYTES: usize = 200 << 10;
const CODECS: [Compression; 4] = [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];
/// A batch in so many is compressed.
const COMPRESSED_ONE_IN: u64 = 8;

/// An idempotent producer's place in its own sequence.
struct Identity {
    of: ProducerIdentity,
    next_sequence: i32,
    batches: u32,
}

struct Producer {
    clients: Clients,
    place: Place,
    /// Its number in the history, unlike its id.
    number: u32,
    /// The node that it takes for the leader.
    node: usize,
    identity: Option<Identity>,
    /// Records so far.
    sent: u64,
    under_way: VecDeque<UnderWay>,
    under_way_max: usize,
    is_eager: bool,
}

#[derive(Clone)]
struct Batch {
    /// Its number among the batches of its producer id, from 1.
    number: u32,
    values: Vec<Value>,
    records: Bytes,
}

struct UnderWay {
    batch: Batch,
    /// Where it was sent.
    node: usize,
    /// Nothing before it was without an answer when it was sent.
    is_first: bool,
    answer: JoinHandle<Result<(), Failure>>,
}

/// The producer's client has ended it, or it has given up.
struct Ended;

/// Sends records to one partition until the load ends, and each until it is known to be there.
pub async fn produce(clients: Clients, place: Place, number: u32, mut random: Random) {
    let node = random.below(clients.cluster.nodes.len() as u64) as usize;
    let under_way_max = 1 + random.below(UNDER_WAY_MAX) as usize;
    let (identity, under_way) = (None, VecDeque::new());
    let is_eager = random.one_in(2);
    let mut producer = Producer { clients, place, number, node, identity, sent: 0, under_way, under_way_max, is_eager };
    // A producer that fails has recorded the reason.
    let _ = producer.run(&mut random).await;
    producer.record_end();
}

impl Producer {
    async fn run(&mut self, random: &mut Random) -> Result<(), Ended> {
        while self.clients.phase.get() == Phase::Load {
            let Some(batch) = self.batch(random).await? else { break };
            let count = batch.values.len() as u64;
            // The broker recognizes a retry among the last five batches only.
            while self
                .under_way
                .front()
                .is_some_and(|oldest| u64::from(batch.number - oldest.batch.number) >= UNDER_WAY_MAX)
            {
                self.settle().await?;
            }
            self.send(batch);
            let pause = random.ms(0..30 * count);
            if self.clients.pace == Pace::Busy || random.one_in(BURST_ONE_IN) {
                sleep(pause).await;
            } else {
                // What has failed does not wait for the next batch.
                self.settle_all().await?;
                self.clients.rest(pause).await;
            }
            while self.under_way.len() >= self.under_way_max {
                self.settle().await?;
            }
        }
        self.settle_all().await
    }

    /// `None` when the load ends before the producer has an id.
    async fn batch(&mut self, random: &mut Random) -> Result<Option<Batch>, Ended> {
        if self
            .identity
            .as_ref()
            .is_none_or(|identity| identity.batches >= BATCHES_PER_ID / self.clients.pace.divisor())
        {
            // What has another id has no place in the same sequence.
            self.settle_all().await?;
            self.identity = self.begin_anew().await;
        }
        let Some(identity) = &mut self.identity else { return Ok(None) };
        let number = self.number;
        let sequences = self.sent..self.sent + 1 + random.below(BATCH_RECORDS_MAX);
        self.sent = sequences.end;
        let values: Vec<Value> = sequences.map(|sequence| Value::Sent { producer: number, sequence }).collect();
        let mut builder = BatchBuilder::new().producer(identity.of.id, identity.of.epoch, identity.next_sequence);
        if random.one_in(COMPRESSED_ONE_IN) {
            builder = builder.compression(CODECS[random.below(CODECS.len() as u64) as usize]);
        }
        let filling = if random.one_in(LARGE_ONE_IN) { LARGE_BYTES } else { 0 };
        for value in &values {
            let headers = [RecordHeader { key: "filling".into(), value: Some(vec![7; filling].into()) }];
            let headers = if filling == 0 { &[][..] } else { &headers };
            builder.push_with_headers(TimestampMs(-1), None, Some(&value.payload()), headers).expect("a record");
        }
        identity.batches += 1;
        identity.next_sequence += values.len() as i32;
        Ok(Some(Batch { number: identity.batches, values, records: builder.build().expect("a batch").into_bytes() }))
    }

    async fn begin_anew(&mut self) -> Option<Identity> {
        let Clients { cluster, phase, producer_ids, .. } = &self.clients;
        while phase.get() == Phase::Load {
            let answer = cluster.attempt(self.node, |broker| async move { broker.init_producer_id().await }).await;
            if let Ok(of) = answer {
                if !producer_ids.borrow_mut().insert(of.id) {
                    self.clients.report(format!("producer id {} was given twice", of.id.0));
                }
                return Some(Identity { of, next_sequence: 0, batches: 0 });
            }
            self.node = cluster.after(self.node);
            sleep(PAUSE).await;
        }
        None
    }

    /// Batches arrive in the order in which they are sent.
    fn send(&mut self, batch: Batch) {
        let is_first = self.under_way.is_empty();
        let under_way = self.begin(batch, is_first);
        self.under_way.push_back(under_way);
    }

    fn begin(&self, batch: Batch, is_first: bool) -> UnderWay {
        let answer = spawn_local(attempt(self.clients.clone(), self.node, self.place, batch.clone()));
        UnderWay { batch, node: self.node, is_first, answer }
    }

    async fn settle_all(&mut self) -> Result<(), Ended> {
        while !self.under_way.is_empty() {
            self.settle().await?;
        }
        Ok(())
    }

    /// Returns once the first batch that is under way is there.
    async fn settle(&mut self) -> Result<(), Ended> {
        let end = Instant::now() + GIVE_UP;
        while let Some((failed, node)) = self.answer().await? {
            let mut again = vec![failed];
            if !self.is_eager {
                while !self.under_way.is_empty() {
                    again.extend(self.answer().await?.map(|(batch, _)| batch));
                }
            }
            if Instant::now() >= end {
                self.give_up(&again);
                return Err(Ended);
            }
            if node == self.node {
                self.node = self.clients.cluster.after(node);
            }
            sleep(PAUSE).await;
            // Before what is under way.
            for (number, batch) in again.into_iter().enumerate() {
                let under_way = self.begin(batch, number == 0);
                self.under_way.insert(number, under_way);
            }
        }
        Ok(())
    }

    /// Takes the answer to the first batch that is under way; gives it, and where it was sent, when it has to be sent again.
    async fn answer(&mut self) -> Result<Option<(Batch, usize)>, Ended> {
        let Some(UnderWay { batch, node, is_first, answer }) = self.under_way.pop_front() else { return Ok(None) };
        match answer.await.expect("an attempt does not panic") {
            Ok(()) => Ok(None),
            // One before it may have been missing.
            Err(Failure::Final(BrokerError::OutOfOrderSequence { .. })) if !is_first => Ok(Some((batch, node))),
            Err(Failure::Final(error)) => {
                let (time_ms, error) = (self.clients.recorder.now_ms(), error.to_string());
                let (topic, producer) = (self.place.topic, self.number);
                self.clients.recorder.record(Event::ProducerDied { time_ms, topic, producer, error });
                Err(Ended)
            }
            Err(Failure::Refused | Failure::Unknown(_)) => Ok(Some((batch, node))),
        }
    }

    fn give_up(&self, failed: &[Batch]) {
        let recorder = &self.clients.recorder;
        let left = failed.iter().chain(self.under_way.iter().map(|under_way| &under_way.batch));
        for &value in left.flat_map(|batch| &batch.values) {
            let (time_ms, error) = (recorder.now_ms(), "given up".to_owned());
            recorder.record(Event::NotAcked { time_ms, place: self.place, value, error, timed_out: false });
        }
    }

    fn record_end(&self) {
        let (topic, producer, sent) = (self.place.topic, self.number, self.sent);
        self.clients.recorder.record(Event::ProducerEnded { topic, producer, sent });
    }
}

/// Sends a batch once, and notes at once that it is there: a loss may come before the producer asks.
async fn attempt(clients: Clients, node: usize, place: Place, batch: Batch) -> Result<(), Failure> {
    let Clients { cluster, recorder, .. } = &clients;
    let Offset(base) = cluster.produce(node, place, batch.records).await?;
    let (by, time_ms) = (Some(cluster.nodes[node].id), recorder.now_ms());
    for (value, number) in batch.values.into_iter().zip(0..) {
        let offset = Some(base + number);
        recorder.record(Event::Acked { sent_ms: None, time_ms, place, offset, value, by });
    }
    Ok(())
}
