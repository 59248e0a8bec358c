//! A share consumer with one session after another. It fetches all partitions that its node leads, so that consumers compete.
//!
//! It acknowledges with a fetch or separately, early or too late. It renews locks, closes its session, or drops its connection.

use std::cell::Cell;
use std::collections::BTreeMap;

use duolog_broker::api::share::{AcknowledgeType, CLOSE_SESSION_EPOCH, OPEN_SESSION_EPOCH};
use duolog_checker::decisions::acknowledgement;
use duolog_checker::history::shares::{Acknowledgement, Delivery, ShareEvent, ShareRecord};
use duolog_simulator::Random;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::ShareFetchRequest;
use kafka_protocol::messages::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic};
use kafka_protocol::messages::share_fetch_response::PartitionData;
use tokio::time::sleep;

use super::{NAME, record};
use crate::cluster::kafka::{Connection, LedPartition, records_of, split_batches, text};
use crate::cluster::links::Reader;
use crate::cluster::{PAUSE, value_of};
use crate::workload::{Clients, Phase};

/// The error code of the acknowledgements in each partition.
type Codes = BTreeMap<i32, i16>;

struct Session<'a> {
    clients: &'a Clients,
    node: usize,
    connection: Connection,
    member: String,
    epoch: i32,
    led: Vec<LedPartition>,
    /// What the last fetch has acquired, by partition and offset. A marker has no delivery.
    held: BTreeMap<(i32, i64), Option<Delivery>>,
}

pub async fn run(clients: &Clients, is_consuming: &Cell<bool>, mut random: Random) {
    let cluster = &clients.cluster;
    while is_consuming.get() {
        sleep(PAUSE).await;
        let node = cluster.some_node(&mut random);
        let led = cluster.led_by(node, &[NAME]).await;
        if led.is_empty() {
            continue;
        }
        let connection = cluster.connect(node, Reader::MayStop);
        let (member, held) = (format!("consumer-{}", clients.number()), BTreeMap::new());
        let mut session = Session { clients, node, connection, member, epoch: OPEN_SESSION_EPOCH, led, held };
        session.run(&mut random).await;
        session.record_held();
    }
}

impl Session<'_> {
    /// Returns `None` after a failure.
    async fn run(&mut self, random: &mut Random) -> Option<()> {
        for _ in 0..random.within(1..12) {
            self.fetch(random).await?;
            if self.held.is_empty() || self.clients.phase.get() != Phase::Load {
                continue;
            }
            let work_ms = if random.one_in(12) { 0..3_000 } else { 0..150 };
            sleep(random.ms(work_ms)).await;
            if random.one_in(12) {
                self.renew().await?;
                sleep(random.ms(0..2_500)).await;
            }
            if random.one_in(4) {
                self.acknowledge().await?;
            }
        }
        if random.one_in(2) {
            self.epoch = CLOSE_SESSION_EPOCH;
            self.acknowledge().await?;
        }
        Some(())
    }

    async fn fetch(&mut self, random: &mut Random) -> Option<()> {
        self.decide();
        let records_max = random.within(1..24) as i32;
        let request = self
            .request(false)
            .with_max_wait_ms(300)
            .with_min_bytes(1)
            .with_max_bytes(256 << random.below(10))
            .with_max_records(records_max)
            .with_batch_size(records_max);
        let start_ms = self.clients.recorder.now_ms();
        let response = self.connection.share_fetch(request, random.one_in(2)).await.ok()?;
        let partitions = || response.responses.iter().flat_map(|topic| &topic.partitions);
        self.settle(start_ms, &partitions().map(|of| (of.partition_index, of.acknowledge_error_code)).collect());
        let acquired_ms = self.clients.recorder.now_ms();
        let lock_end_ms = self.lock_end_ms(start_ms, response.acquisition_lock_timeout_ms);
        let has_same_leader = self.clients.cluster.led_by(self.node, &[NAME]).await == self.led;
        for of in partitions() {
            let led = self.led.iter().find(|led| has_same_leader && led.partition == of.partition_index);
            let leader_epoch = led.map(|led| led.leader_epoch);
            for (offset, count, record) in acquired(of) {
                let delivery = |record| Delivery::new(record, count, leader_epoch, start_ms..acquired_ms, lock_end_ms);
                self.held.insert((of.partition_index, offset), record.map(delivery));
            }
        }
        (has_same_leader && partitions().any(|of| of.error_code == 0)).then_some(())
    }

    async fn renew(&mut self) -> Option<()> {
        let start_ms = self.clients.recorder.now_ms();
        let (codes, lock_timeout_ms) = self.send_acknowledgements(true).await?;
        let (now_ms, lock_end_ms) = (self.clients.recorder.now_ms(), self.lock_end_ms(start_ms, lock_timeout_ms));
        for delivery in self.held.values_mut().flatten() {
            if now_ms < delivery.lock_end_ms && codes[&delivery.record.partition] == 0 {
                delivery.lock_end_ms = lock_end_ms;
            }
        }
        Some(())
    }

    /// Returns the held records.
    async fn acknowledge(&mut self) -> Option<()> {
        self.decide();
        let returned_ms = self.clients.recorder.now_ms();
        let (codes, _) = self.send_acknowledgements(false).await?;
        self.settle(returned_ms, &codes);
        Some(())
    }

    /// Chooses the acknowledgements of the held records.
    fn decide(&mut self) {
        for delivery in self.held.values_mut().flatten() {
            delivery.acknowledgement = match self.clients.phase.get() {
                Phase::Load => acknowledgement(delivery.record.value, delivery.count),
                Phase::Drain | Phase::Over => Some(Acknowledgement::Accept),
            };
        }
    }

    /// Records the held records with the results of their acknowledgements.
    fn settle(&mut self, returned_ms: u64, codes: &Codes) {
        for delivery in self.held.values_mut().flatten() {
            delivery.returned_ms = Some(returned_ms);
            match ResponseError::try_from_code(codes[&delivery.record.partition]) {
                None => delivery.confirmed_ms = Some(self.clients.recorder.now_ms()),
                Some(ResponseError::InvalidRecordState) => delivery.acknowledgement = None,
                Some(_) => {}
            }
        }
        self.record_held();
    }

    /// Also returns the lock timeout in milliseconds.
    async fn send_acknowledgements(&mut self, is_renewal: bool) -> Option<(Codes, i32)> {
        let request = self.request(is_renewal);
        let response = self.connection.share_acknowledge(request, is_renewal).await.ok()?;
        let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        Some((partitions.map(|of| (of.partition_index, of.error_code)).collect(), response.acquisition_lock_timeout_ms))
    }

    /// The next request of the session, with the acknowledgements of the held records.
    fn request(&mut self, is_renewal: bool) -> ShareFetchRequest {
        let partitions = self.led.iter().map(|of| {
            FetchPartition::default()
                .with_partition_index(of.partition)
                .with_acknowledgement_batches(self.batches(of.partition, is_renewal))
        });
        let topic = FetchTopic::default().with_topic_id(self.led[0].topic_id).with_partitions(partitions.collect());
        let request = ShareFetchRequest::default()
            .with_group_id(Some(text(NAME)))
            .with_member_id(Some(text(&self.member)))
            .with_share_session_epoch(self.epoch);
        self.epoch += 1;
        request.with_topics(vec![topic])
    }

    /// The acknowledgements for a partition. Adjacent offsets share a batch.
    fn batches(&self, partition: i32, is_renewal: bool) -> Vec<AcknowledgementBatch> {
        let mut batches: Vec<AcknowledgementBatch> = Vec::new();
        for (&(_, offset), delivery) in self.held.iter().filter(|((of, _), _)| *of == partition) {
            let kind = match delivery.as_ref().map(|delivery| delivery.acknowledgement) {
                _ if is_renewal => AcknowledgeType::Renew as i8,
                None => AcknowledgeType::Gap as i8,
                Some(Some(acknowledgement)) => acknowledgement as i8,
                Some(None) => continue,
            };
            match batches.last_mut().filter(|last| last.last_offset + 1 == offset) {
                Some(last) => {
                    last.last_offset = offset;
                    last.acknowledge_types.push(kind);
                }
                None => batches.push(
                    AcknowledgementBatch::default()
                        .with_first_offset(offset)
                        .with_last_offset(offset)
                        .with_acknowledge_types(vec![kind]),
                ),
            }
        }
        batches
    }

    fn lock_end_ms(&self, start_ms: u64, lock_timeout_ms: i32) -> u64 {
        start_ms + (lock_timeout_ms as u64).saturating_sub(2 * self.clients.skew.as_millis() as u64)
    }

    fn record_held(&mut self) {
        for delivery in std::mem::take(&mut self.held).into_values().flatten() {
            record(self.clients, ShareEvent::Delivered(delivery));
        }
    }
}

/// The acquired offsets, with their delivery counts and records.
fn acquired(fetched: &PartitionData) -> Vec<(i64, u32, Option<ShareRecord>)> {
    let (partition, batches) = (fetched.partition_index, split_batches(fetched.records.clone()));
    let records = batches.iter().filter(|batch| !batch.view().is_control()).flat_map(records_of);
    let values: BTreeMap<_, _> = records.map(|record| (record.offset.0, value_of(&record))).collect();
    let record = |offset| values.get(&offset).map(|&value| ShareRecord { partition, offset, value });
    let ranges = fetched.acquired_records.iter();
    ranges
        .flat_map(|of| (of.first_offset..=of.last_offset).map(|at| (at, of.delivery_count as u32, record(at))))
        .collect()
}
