//! The deliveries of share groups on a real node: wakeups, timers, lost members and restarts.

use std::ops::Range;
use std::time::Duration;

use duolog_broker::ShareConnection;
use duolog_broker::api::share::AcknowledgeType::{Accept, Reject, Release};
use duolog_broker::api::share::{
    AcknowledgeType, AcknowledgementBatch, AcquireMode, ShareError, ShareFetch, SharePartition, SharePartitionResponse,
    ShareRequest,
};
use duolog_broker::api::{MemberId, TopicRef};
use duolog_record::{BatchBuilder, Compression, RecordBatch};
use duolog_simulator::{pass, scenario};
use duolog_types::{Offset, TimestampMs, TopicPartition};
use futures_util::FutureExt;

use crate::background::{quiet, rows_per_item, rows_read_by};
use crate::common::{Node, TIMEOUT, fetch_request, topic, until};
use crate::pop::node::{HOUR_MS, group, values};

/// Each offset with its delivery count.
type Acquired = Vec<(i64, u32)>;

/// A member of group "g" that reads partition 0 of topic "t".
pub struct Member<'a> {
    node: &'a Node,
    name: &'a str,
    connection: ShareConnection,
    epoch: i32,
}

impl<'a> Member<'a> {
    pub fn new(node: &'a Node, name: &'a str) -> Self {
        let mut member = Self { node, name, connection: ShareConnection::default(), epoch: -1 };
        // This opens the session on the runtime of the node.
        member.fetch(0, Duration::ZERO);
        member
    }

    async fn call(
        &mut self,
        batches: Vec<AcknowledgementBatch>,
        records_max: usize,
        wait_max: Duration,
    ) -> SharePartitionResponse {
        self.epoch += 1;
        let request = ShareRequest {
            group: group(),
            member: MemberId(self.name.to_owned()),
            session_epoch: self.epoch,
            partitions: vec![(SharePartition { topic: partition(self.node).topic, partition: 0 }, batches)],
            is_renewal: false,
            fetch: Some(ShareFetch {
                forgotten: Vec::new(),
                wait_max,
                bytes_min: 1,
                bytes_max: 1 << 20,
                records_max,
                mode: AcquireMode::RecordLimit,
                client: Default::default(),
            }),
        };
        self.node.broker.pop().share(&self.connection, request, &|_| Ok(())).await.unwrap().partitions.remove(0)
    }

    pub fn fetch(&mut self, records_max: usize, wait_max: Duration) -> Acquired {
        acquired(self.node.runtime.block_on(self.call(Vec::new(), records_max, wait_max)))
    }

    pub fn acknowledge(&mut self, offsets: Range<i64>, kind: AcknowledgeType) -> Result<(), ShareError> {
        self.node.runtime.block_on(self.call(batches(offsets, kind), 0, Duration::ZERO)).acknowledged
    }

    /// Starts a fetch of one record, and returns a function that waits for it. Nothing drives the timers of its runtime, so
    /// only a wakeup ends it.
    fn park(&mut self) -> impl FnOnce() -> Acquired {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let mut fetch = Box::pin(self.call(Vec::new(), 1, Duration::from_millis(HOUR_MS)));
        let mut poll = move || {
            let _context = runtime.enter();
            fetch.as_mut().now_or_never()
        };
        let mut result = poll();
        move || {
            until("the fetch is woken", || {
                result = result.take().or_else(&mut poll);
                result.is_some()
            });
            acquired(result.unwrap())
        }
    }
}

fn batches(offsets: Range<i64>, kind: AcknowledgeType) -> Vec<AcknowledgementBatch> {
    vec![AcknowledgementBatch::of(Offset(offsets.start)..Offset(offsets.end), kind)]
}

fn acquired(response: SharePartitionResponse) -> Acquired {
    let ranges = response.fetched.unwrap().acquired.into_iter();
    ranges
        .flat_map(|range| {
            (range.offsets.start.0..range.offsets.end.0).map(move |offset| (offset, range.delivery_count))
        })
        .collect()
}

fn partition(node: &Node) -> TopicPartition {
    TopicPartition { topic: node.broker.metadata().topic_head(&topic()).unwrap().id, partition: 0 }
}

/// The start offset, the lag and the records in flight.
fn progress(node: &Node) -> (i64, u64, u64) {
    let found = node.runtime.block_on(node.broker.partitions().share_progress(&group(), &[partition(node)])).remove(0);
    found.unwrap().map(|found| (found.start_offset.0, found.lag, found.in_flight)).unwrap()
}

/// A node on which the group starts at offset 0.
fn start(configs: &[(&str, &str)]) -> Node {
    let node = Node::with_topic(&[]);
    node.configure(configs).unwrap();
    assert_eq!(Member::new(&node, "first").fetch(1, Duration::ZERO), []);
    node
}

const LONG_LOCK: (&str, &str) = ("share.record.lock.duration.ms", "3600000");

#[scenario]
fn waiting_member_gets_new_released_and_abandoned_records() {
    let node = start(&[LONG_LOCK]);
    let (mut a, mut b) = (Member::new(&node, "a"), Member::new(&node, "b"));
    let finish = a.park();
    node.send_each(&["x"]);
    assert_eq!(finish(), [(0, 1)]);
    let finish = b.park();
    a.acknowledge(0..1, Release).unwrap();
    assert_eq!(finish(), [(0, 2)]);
    assert_eq!(a.acknowledge(0..1, Accept), Err(ShareError::InvalidRecordState));
    let finish = a.park();
    drop(b);
    assert_eq!(finish(), [(0, 3)]);
    assert_eq!(values(&node.receive(1, HOUR_MS)), ["x"], "a RocketMQ group of the same name is independent");
}

/// Produces one batch. Each value repeats the offset of its record.
fn produce_batch(node: &Node, count: u8) {
    let mut builder = BatchBuilder::new();
    for offset in 0..count {
        builder.push_with_headers(TimestampMs(1), None, Some([offset; 100].as_slice()), &[]).unwrap();
    }
    node.produce_to_first_partition(builder.build().unwrap().into_bytes());
}

#[scenario]
fn only_the_member_that_fills_the_window_returns_early() {
    let node = start(&[LONG_LOCK, ("share.partition.max.record.locks", "100")]);
    produce_batch(&node, 101);
    let (mut a, mut b) = (Member::new(&node, "a"), Member::new(&node, "b"));
    assert_eq!(a.fetch(200, TIMEOUT).len(), 100);
    let finish = b.park();
    let prefetch = async { tokio::time::timeout(TIMEOUT, a.call(Vec::new(), 1, Duration::from_millis(HOUR_MS))).await };
    assert_eq!(acquired(node.runtime.block_on(prefetch).unwrap()), []);
    a.acknowledge(0..100, Accept).unwrap();
    assert_eq!(finish(), [(100, 1)]);
}

#[scenario]
fn redelivery_omits_the_other_records_of_its_batch() {
    let node = start(&[LONG_LOCK]);
    produce_batch(&node, 100);
    let mut member = Member::new(&node, "a");
    assert_eq!(member.fetch(100, TIMEOUT).len(), 100);
    let released = [batches(0..1, Release), batches(40..42, Release), batches(99..100, Release)].concat();
    let mut fetched = node.runtime.block_on(member.call(released, 100, TIMEOUT)).fetched.unwrap();
    let batch = RecordBatch::parse(fetched.batches.remove(0)).unwrap();
    let records = batch.records(1 << 20).unwrap().map(Result::unwrap);
    let found = Vec::from_iter(records.map(|record| (record.offset.0, record.value.unwrap()[0])));
    assert_eq!(found, [(0, 0), (40, 40), (41, 41), (99, 99)]);
}

#[scenario]
fn dropped_fetch_costs_no_delivery() {
    let node = start(&[LONG_LOCK]);
    let mut member = Member::new(&node, "a");
    let mut offset = -1;
    until("a fetch is dropped before its commit", || {
        node.send_each(&["x"]);
        offset += 1;
        let _context = node.runtime.enter();
        member.call(Vec::new(), 1, TIMEOUT).now_or_never().is_none()
    });
    assert_eq!(member.fetch(1, TIMEOUT), [(offset, 1)]);
}

#[scenario]
fn back_off_and_lock_end_without_a_request() {
    let node = start(&[
        ("share.record.lock.duration.ms", "1000"),
        ("share.delivery.count.limit", "2"),
        ("duolog.share.backoff.ms", "50"),
    ]);
    node.send_each(&["x"]);
    assert_eq!(Member::new(&node, "a").fetch(1, TIMEOUT), [(0, 1)]);
    let mut member = Member::new(&node, "b");
    assert_eq!(member.park()(), [(0, 2)]);
    until("the record is exhausted", || progress(&node) == (1, 0, 0));
    assert_eq!(node.broker.pop().share_counts().exhausted, 1);
}

#[scenario]
fn new_leader_releases_deliveries_and_stores_pending_dead_letters() {
    let node = start(&[LONG_LOCK, ("errors.deadletterqueue.topic.name", "dlq.g")]);
    node.send_each(&["rejected", "accepted", "held"]);
    let mut member = Member::new(&node, "a");
    assert_eq!(member.fetch(2, TIMEOUT), [(0, 1), (1, 1)]);
    let both = [batches(0..1, Reject), batches(1..2, Accept)].concat();
    assert_eq!(acquired(node.runtime.block_on(member.call(both, 9, TIMEOUT))), [(2, 1)]);
    assert_eq!(progress(&node), (0, 2, 1));
    let _connection = member.connection;

    let node = node.restart();
    node.create_topic_of("dlq.g", 1, &[("errors.deadletterqueue.group.enable", "true")]);
    until("the dead letter is stored", || progress(&node) == (2, 1, 0));
    assert_eq!(node.receive_with(|request| request.topic = TopicRef::Name("dlq.g".to_owned())).unwrap().len(), 1);
    assert_eq!(Member::new(&node, "b").fetch(9, TIMEOUT), [(2, 1)]);
}

#[scenario]
fn large_dead_letter_is_compressed() {
    let copies = ("errors.deadletterqueue.copy.record.enable", "true");
    let node = start(&[LONG_LOCK, ("errors.deadletterqueue.topic.name", "dlq.g"), copies]);
    node.create_topic_of("dlq.g", 1, &[("errors.deadletterqueue.group.enable", "true")]);
    let (mut builder, value) = (BatchBuilder::new().compression(Compression::Lz4), vec![b'v'; 2 << 20]);
    builder.push(TimestampMs(-1), None, Some(value.as_slice())).unwrap();
    node.produce_to_first_partition(builder.build().unwrap().into_bytes());
    let mut member = Member::new(&node, "a");
    assert_eq!(member.fetch(1, TIMEOUT), [(0, 1)]);
    member.acknowledge(0..1, Reject).unwrap();

    let mut fetch = fetch_request(0, 0, 1 << 20, 10_000);
    fetch.partitions[0].topic = TopicRef::Name("dlq.g".to_owned());
    let fetched = node.runtime.block_on(node.broker.partitions().fetch(fetch)).swap_remove(0).unwrap();
    let batch = RecordBatch::parse(fetched.records[0].clone()).unwrap();
    assert!(batch.size_bytes() < 1 << 20);
    let letter = batch.records(4 << 20).unwrap().next().unwrap().unwrap();
    assert_eq!(letter.value.unwrap().len(), value.len());
}

#[scenario]
fn lock_timer_reads_no_row_of_other_records() {
    let rows = rows_per_item(|count| {
        let node = Node::start_with(quiet);
        node.create_topic("t", &[]);
        node.configure(&[LONG_LOCK, ("share.auto.offset.reset", "earliest")]).unwrap();
        let mut member = Member::new(&node, "a");
        let mut acquire = |offset: i64| {
            node.send_each(&["x"]);
            assert_eq!(member.fetch(1, TIMEOUT), [(offset, 1)]);
        };
        (0..count).for_each(&mut acquire);
        node.configure(&[("share.record.lock.duration.ms", "1000"), ("share.delivery.count.limit", "2")]).unwrap();
        acquire(count);
        assert_eq!(member.fetch(1, TIMEOUT), [(count, 2)]);
        [rows_read_by(&node, || {
            until("the timer has fired", || node.broker.pop().share_counts().exhausted == 1);
            pass(Duration::from_secs(1));
        })]
    });
    assert_eq!(rows, [0]);
}

#[scenario]
fn session_and_acknowledgements_survive_a_split() {
    let node = start(&[LONG_LOCK]);
    let mut member = Member::new(&node, "a");
    produce_batch(&node, 4);
    assert_eq!(member.fetch(3, TIMEOUT), [(0, 1), (1, 1), (2, 1)]);
    for (offset, kind) in [(0, Accept), (1, Release), (2, Accept)] {
        member.acknowledge(offset..offset + 1, kind).unwrap();
    }
    node.split_off(partition(&node));
    assert_eq!(progress(&node).0, 1);
    assert_eq!([member.fetch(1, TIMEOUT), member.fetch(1, TIMEOUT)], [[(1, 2)], [(3, 1)]]);
}
