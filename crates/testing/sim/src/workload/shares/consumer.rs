//! A share consumer with one session after another. It fetches all partitions that its node leads, so that consumers compete.
//!
//! It acknowledges with a fetch or separately, early or too late. It renews locks, closes its session, or drops its connection.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use duolog_broker::api::share::{
    AcknowledgeType, AcknowledgementBatch, AcquireMode, CLOSE_SESSION_EPOCH, OPEN_SESSION_EPOCH, ShareError,
    ShareFetch, SharePartition, ShareRecords, ShareRequest, ShareResponse,
};
use duolog_broker::api::{GroupId, MemberId, TopicRef};
use duolog_broker::{Broker, ShareConnection};
use duolog_checker::decisions::acknowledgement;
use duolog_checker::history::shares::{Acknowledgement, Delivery, ShareEvent, ShareRecord};
use duolog_record::RecordBatch;
use duolog_simulator::Random;
use duolog_types::Offset;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use super::{NAME, record};
use crate::cluster::{PAUSE, value_of};
use crate::node::{SimNode, node_id};
use crate::workload::{Clients, Phase};

/// The partitions that a node leads, with their leader epochs.
type Led = BTreeMap<SharePartition, i32>;

struct Session<'a> {
    clients: &'a Clients,
    node: usize,
    connection: Weak<ShareConnection>,
    member: MemberId,
    epoch: i32,
    led: Led,
    /// What the last fetch has acquired, by partition and offset. A marker has no delivery.
    held: BTreeMap<(i32, Offset), Option<Delivery>>,
}

pub async fn run(clients: &Clients, is_consuming: &Cell<bool>, mut random: Random) {
    let nodes = &clients.cluster.nodes;
    while is_consuming.get() {
        sleep(PAUSE).await;
        let node = random.below(nodes.len() as u64) as usize;
        let Some(led) = led_by(&nodes[node]).filter(|led| !led.is_empty()) else { continue };
        let Some((connection, _owner)) = nodes[node].inspect(|_| connect()) else { continue };
        let (member, held) = (MemberId(format!("consumer-{}", clients.number())), BTreeMap::new());
        let mut session = Session { clients, node, connection, member, epoch: OPEN_SESSION_EPOCH, led, held };
        session.run(&mut random).await;
        session.record_held();
    }
}

/// A task of the node owns the connection, so that nothing of a killed process lives on.
fn connect() -> (Weak<ShareConnection>, AbortOnDropHandle<()>) {
    let connection = Arc::new(ShareConnection::default());
    let weak = Arc::downgrade(&connection);
    let owner = tokio::spawn(async move {
        let _connection = connection;
        std::future::pending().await
    });
    (weak, AbortOnDropHandle::new(owner))
}

fn led_by(node: &SimNode) -> Option<Led> {
    let topic = node.inspect(|broker| broker.metadata().topic(&TopicRef::Name(NAME.to_owned())))?.ok()?;
    let led = topic.partitions.iter().filter(|view| view.leader == Some(node_id(node.id)));
    Some(
        led.map(|view| (SharePartition { topic: topic.id, partition: view.partition as i32 }, view.leader_epoch.0))
            .collect(),
    )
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
                self.acknowledge(None).await?;
            }
        }
        if random.one_in(2) {
            self.epoch = CLOSE_SESSION_EPOCH;
            self.acknowledge(None).await?;
        }
        Some(())
    }

    async fn fetch(&mut self, random: &mut Random) -> Option<()> {
        let fetch = ShareFetch {
            forgotten: Vec::new(),
            wait_max: Duration::from_millis(300),
            bytes_max: 256 << random.below(10),
            records_max: random.within(1..24) as usize,
            mode: if random.one_in(2) { AcquireMode::RecordLimit } else { AcquireMode::BatchOptimized },
        };
        let start_ms = self.clients.recorder.now_ms();
        let response = self.acknowledge(Some(fetch)).await?;
        let (acquired_ms, lock_end_ms) = (self.clients.recorder.now_ms(), self.lock_end_ms(start_ms, &response));
        let has_same_leader = led_by(&self.clients.cluster.nodes[self.node]).is_some_and(|led| led == self.led);
        for of in &response.partitions {
            let (partition, leader_epoch) = (of.partition.partition, has_same_leader.then(|| self.led[&of.partition]));
            for (offset, count, record) in of.fetched.iter().flat_map(|fetched| acquired(partition, fetched)) {
                let delivery = |record| Delivery::new(record, count, leader_epoch, start_ms..acquired_ms, lock_end_ms);
                self.held.insert((partition, offset), record.map(delivery));
            }
        }
        (has_same_leader && response.partitions.iter().any(|of| of.fetched.is_ok())).then_some(())
    }

    async fn renew(&mut self) -> Option<()> {
        let start_ms = self.clients.recorder.now_ms();
        let response = self.send(None, true).await?;
        let (now_ms, lock_end_ms) = (self.clients.recorder.now_ms(), self.lock_end_ms(start_ms, &response));
        for delivery in self.held.values_mut().flatten() {
            if now_ms < delivery.lock_end_ms && result(&response, delivery).is_ok() {
                delivery.lock_end_ms = lock_end_ms;
            }
        }
        Some(())
    }

    /// Returns the held records.
    async fn acknowledge(&mut self, fetch: Option<ShareFetch>) -> Option<ShareResponse> {
        for delivery in self.held.values_mut().flatten() {
            delivery.acknowledgement = match self.clients.phase.get() {
                Phase::Load => acknowledgement(delivery.record.value, delivery.count),
                Phase::Drain | Phase::Over => Some(Acknowledgement::Accept),
            };
        }
        let returned_ms = self.clients.recorder.now_ms();
        let response = self.send(fetch, false).await?;
        for delivery in self.held.values_mut().flatten() {
            delivery.returned_ms = Some(returned_ms);
            match result(&response, delivery) {
                Ok(()) => delivery.confirmed_ms = Some(self.clients.recorder.now_ms()),
                Err(ShareError::InvalidRecordState) => delivery.acknowledgement = None,
                Err(_) => {}
            }
        }
        self.record_held();
        Some(response)
    }

    async fn send(&mut self, fetch: Option<ShareFetch>, is_renewal: bool) -> Option<ShareResponse> {
        let partitions = self.led.keys().map(|of| (*of, self.batches(of.partition, is_renewal))).collect();
        let (group, member, connection) = (GroupId(NAME.to_owned()), self.member.clone(), self.connection.upgrade()?);
        let request = ShareRequest { group, member, session_epoch: self.epoch, partitions, is_renewal, fetch };
        self.epoch += 1;
        let call = |broker: Broker| async move { Ok(broker.pop().share(&connection, request, &|_| Ok(())).await) };
        self.clients.cluster.attempt(self.node, call).await.ok()?.ok()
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
            match batches.last_mut().filter(|last| last.last_offset_inclusive.plus(1) == offset) {
                Some(last) => {
                    last.last_offset_inclusive = offset;
                    last.types.push(kind);
                }
                None => batches.push(AcknowledgementBatch {
                    first_offset: offset,
                    last_offset_inclusive: offset,
                    types: vec![kind],
                }),
            }
        }
        batches
    }

    fn lock_end_ms(&self, start_ms: u64, response: &ShareResponse) -> u64 {
        start_ms + response.lock_duration.saturating_sub(2 * self.clients.skew).as_millis() as u64
    }

    fn record_held(&mut self) {
        for delivery in std::mem::take(&mut self.held).into_values().flatten() {
            record(self.clients, ShareEvent::Delivered(delivery));
        }
    }
}

/// The result of the acknowledgements in a delivery's partition.
fn result<'a>(response: &'a ShareResponse, delivery: &Delivery) -> &'a Result<(), ShareError> {
    let found = response.partitions.iter().find(|of| of.partition.partition == delivery.record.partition);
    &found.expect("a response has the partitions of its request").acknowledged
}

/// The acquired offsets, with their delivery counts and records.
fn acquired(partition: i32, fetched: &ShareRecords) -> Vec<(Offset, u32, Option<ShareRecord>)> {
    let mut records = BTreeMap::new();
    let batches =
        fetched.batches.iter().map(|bytes| RecordBatch::parse(bytes.clone()).expect("a batch that was stored"));
    for batch in batches.filter(|batch| !batch.view().is_control()) {
        for record in batch.records(1 << 20).expect("a batch that was stored") {
            let record = record.expect("a record that was stored");
            records
                .insert(record.offset.0, ShareRecord { partition, offset: record.offset.0, value: value_of(&record) });
        }
    }
    let offsets = fetched
        .acquired
        .iter()
        .flat_map(|of| (of.offsets.start.0..of.offsets.end.0).map(move |at| (at, of.delivery_count)));
    offsets.map(|(offset, count)| (Offset(offset), count, records.get(&offset).copied())).collect()
}
