//! Idempotent producers with several batches in flight, like Kafka clients.
//!
//! ```text
//!  in flight   ┌─ 4 ─┬─ 5 ─┬─ 6 ─┬─ 7 ─┐      responses are handled in batch order
//!              └─ ok ┴─ ?  ┴─ ok ┴─ ?  ┘
//!  retry                └─ 5 ───────└─ 7     at the next node
//! ```
//!
//! Some producers retry a failed batch immediately, while later batches are in flight, like the Java client. The others
//! wait until nothing is in flight and retry all failed batches together, like librdkafka.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use duolog_checker::history::{Event, PartitionKey, Sync, Value};
use duolog_record::{BatchBuilder, Compression, RecordHeader};
use duolog_simulator::Random;
use duolog_types::{Offset, ProducerIdentity, TimestampMs};
use kafka_protocol::ResponseError;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{Instant, sleep};

use crate::cluster::PAUSE;
use crate::cluster::kafka::{Connection, Failure};
use crate::cluster::links::Reader;
use crate::load_profile::LoadProfile;
use crate::workload::{Clients, Phase};

/// A producer gives up on a record after this time, which is longer than any fault.
const GIVE_UP: Duration = Duration::from_secs(90);
/// The maximum number of batches in flight, as in Kafka clients.
const IN_FLIGHT_MAX: u64 = 5;
/// One in this many batches follows its predecessor quickly at any load level, so that several are in flight.
const BURST_ONE_IN: u64 = 4;
/// The maximum number of records in a batch.
const BATCH_RECORDS_MAX: u64 = 4;
/// A busy producer gets a new producer id after this many batches.
const BATCHES_PER_ID: u32 = 100;
/// One in this many batches is larger than a log segment.
const LARGE_ONE_IN: u64 = 300;
const LARGE_BYTES: usize = 200 << 10;
const CODECS: [Compression; 4] = [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];
/// One in this many batches is compressed.
const COMPRESSED_ONE_IN: u64 = 8;

/// An idempotent producer's id and sequence state.
struct Identity {
    of: ProducerIdentity,
    next_sequence: i32,
    batches: u32,
}

struct Producer {
    clients: Clients,
    partition_key: PartitionKey,
    /// The producer's number in the history, not its producer id.
    number: u32,
    /// The presumed leader.
    node: usize,
    /// A connection, and its node.
    connection: Option<(usize, Connection)>,
    identity: Option<Identity>,
    /// The number of records sent.
    sent: u64,
    in_flight: VecDeque<InFlight>,
    in_flight_max: usize,
    is_eager: bool,
}

struct Batch {
    /// Its number among the batches of its producer id, from 1.
    number: u32,
    values: Vec<Value>,
    records: Bytes,
}

struct InFlight {
    batch: Batch,
    /// The node that it was sent to.
    node: usize,
    /// Whether no earlier batch was in flight when it was sent.
    is_first: bool,
    response: JoinHandle<Result<(), Failure>>,
}

/// The producer had a fatal error or gave up.
struct Ended;

/// Sends records to one partition until the load ends, retrying each until it is acknowledged.
pub async fn produce(clients: Clients, partition_key: PartitionKey, number: u32, mut random: Random) {
    let node = random.below(clients.cluster.nodes.len() as u64) as usize;
    let in_flight_max = 1 + random.below(IN_FLIGHT_MAX) as usize;
    let (identity, in_flight) = (None, VecDeque::new());
    let is_eager = random.one_in(2);
    let mut producer = Producer {
        clients,
        partition_key,
        number,
        node,
        connection: None,
        identity,
        sent: 0,
        in_flight,
        in_flight_max,
        is_eager,
    };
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
                .in_flight
                .front()
                .is_some_and(|oldest| u64::from(batch.number - oldest.batch.number) >= IN_FLIGHT_MAX)
            {
                self.await_response().await?;
            }
            self.send(batch);
            let pause = random.ms(0..30 * count);
            if self.clients.profile == LoadProfile::Busy || random.one_in(BURST_ONE_IN) {
                sleep(pause).await;
            } else {
                // Retry failed batches without waiting for the next batch.
                self.await_all().await?;
                self.clients.rest(pause).await;
            }
            while self.in_flight.len() >= self.in_flight_max {
                self.await_response().await?;
            }
        }
        self.await_all().await
    }

    /// `None` when the load ends before the producer has an id.
    async fn batch(&mut self, random: &mut Random) -> Result<Option<Batch>, Ended> {
        if self
            .identity
            .as_ref()
            .is_none_or(|identity| identity.batches >= BATCHES_PER_ID / self.clients.profile.divisor())
        {
            // Batches with the old producer id must complete first.
            self.await_all().await?;
            self.identity = self.new_identity().await;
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

    async fn new_identity(&mut self) -> Option<Identity> {
        let Clients { cluster, phase, producer_ids, .. } = &self.clients;
        while phase.get() == Phase::Load {
            if let Ok(of) = cluster.init_producer(self.node).await {
                if !producer_ids.borrow_mut().insert(of.id) {
                    self.clients.report(format!("producer id {} was assigned twice", of.id.0));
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
        let is_first = self.in_flight.is_empty();
        let in_flight = self.begin(batch, is_first);
        self.in_flight.push_back(in_flight);
    }

    fn begin(&mut self, batch: Batch, is_first: bool) -> InFlight {
        let Self { clients, partition_key, node, connection, .. } = self;
        let topic = &clients.cluster.topics[usize::from(partition_key.topic)];
        // As in Kafka clients, a new connection starts with the oldest batch.
        connection.take_if(|(to, connection)| is_first && (to != node || connection.is_closed()));
        let reader = if topic.replication == Sync::Sync { Reader::MayStop } else { Reader::Prompt };
        let (node, connection) = connection.get_or_insert_with(|| (*node, clients.cluster.connect(*node, reader)));
        let produced = connection.produce(&topic.name, partition_key.partition, batch.records.clone());
        let response = spawn_local(record_ack(clients.clone(), *node, *partition_key, batch.values.clone(), produced));
        InFlight { batch, node: *node, is_first, response }
    }

    async fn await_all(&mut self) -> Result<(), Ended> {
        while !self.in_flight.is_empty() {
            self.await_response().await?;
        }
        Ok(())
    }

    /// Waits until the oldest batch in flight is acknowledged.
    async fn await_response(&mut self) -> Result<(), Ended> {
        let end = Instant::now() + GIVE_UP;
        while let Some((failed, node)) = self.response().await? {
            let mut again = vec![failed];
            if !self.is_eager {
                while !self.in_flight.is_empty() {
                    again.extend(self.response().await?.map(|(batch, _)| batch));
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
            // Retries go before the batches in flight.
            for (number, batch) in again.into_iter().enumerate() {
                let in_flight = self.begin(batch, number == 0);
                self.in_flight.insert(number, in_flight);
            }
        }
        Ok(())
    }

    /// Awaits the response to the oldest batch in flight. Returns the batch and its node if it must be retried.
    async fn response(&mut self) -> Result<Option<(Batch, usize)>, Ended> {
        let Some(InFlight { batch, node, is_first, response }) = self.in_flight.pop_front() else { return Ok(None) };
        match response.await.expect("an attempt does not panic") {
            Ok(()) => Ok(None),
            // An earlier batch may have been missing.
            Err(Failure::Final(ResponseError::OutOfOrderSequenceNumber)) if !is_first => Ok(Some((batch, node))),
            Err(Failure::Final(error)) => {
                let (time_ms, error) = (self.clients.recorder.now_ms(), error.to_string());
                let (topic, producer) = (self.partition_key.topic, self.number);
                self.clients.recorder.record(Event::ProducerDied { time_ms, topic, producer, error });
                Err(Ended)
            }
            Err(_) => Ok(Some((batch, node))),
        }
    }

    fn give_up(&self, failed: &[Batch]) {
        let recorder = &self.clients.recorder;
        let left = failed.iter().chain(self.in_flight.iter().map(|in_flight| &in_flight.batch));
        for &value in left.flat_map(|batch| &batch.values) {
            let (time_ms, error) = (recorder.now_ms(), "given up".to_owned());
            recorder.record(Event::NotAcked {
                time_ms,
                partition_key: self.partition_key,
                value,
                error,
                timed_out: false,
            });
        }
    }

    fn record_end(&self) {
        let (topic, producer, sent) = (self.partition_key.topic, self.number, self.sent);
        self.clients.recorder.record(Event::ProducerEnded { topic, producer, sent });
    }
}

/// Records an acknowledgement as soon as it arrives, because a loss may occur before the producer handles it.
pub async fn record_ack(
    clients: Clients,
    node: usize,
    partition_key: PartitionKey,
    values: Vec<Value>,
    produced: impl Future<Output = Result<Offset, Failure>>,
) -> Result<(), Failure> {
    let Clients { cluster, recorder, .. } = &clients;
    let sent_ms = Some(recorder.now_ms());
    let Offset(base) = produced.await?;
    let (by, time_ms) = (Some(cluster.nodes[node].id), recorder.now_ms());
    for (value, number) in values.into_iter().zip(0..) {
        let offset = Some(base + number);
        recorder.record(Event::Acked { sent_ms, time_ms, partition_key, offset, value, by });
    }
    Ok(())
}
