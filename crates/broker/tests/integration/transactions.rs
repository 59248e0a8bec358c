//! Kafka transactions through the broker API. The two partitions of topic "t" are in different broker groups.

use std::cell::Cell;
use std::time::Duration;

use duolog_broker::BrokerError;
use duolog_broker::api::{
    Acks, Fetch, GroupId, OffsetCommits, PartitionOffset, ProducePartition, TopicRef, TransactionPhase,
    TransactionalProducer,
};
use duolog_record::{BatchBuilder, RecordBatch, RecordHeader};
use duolog_simulator::{pass, scenario};
use duolog_types::TransactionOutcome::{Abort, Commit};
use duolog_types::TransactionVersion::{V1, V2};
use duolog_types::{
    IsolationLevel, Offset, TimestampMs, TransactionError, TransactionOutcome, TransactionVersion, TransactionalId,
};
use futures_util::future::join_all;

use crate::background::{quiet, rows_per_item, rows_read_in};
use crate::common::{Node, TIMEOUT, batch_at, copy_dir, fetch_request, pull_request, topic, until};
use crate::pop::node::values;
use crate::pop::share::Member;

const ACKS: Acks = Acks::All { timeout: TIMEOUT };

pub struct Producer {
    pub of: TransactionalProducer,
    version: TransactionVersion,
    sequences: [Cell<i32>; 2],
}

impl Producer {
    pub fn new(node: &Node, id: &str, version: TransactionVersion, timeout_ms: i32) -> Self {
        let id = TransactionalId(id.to_owned());
        let identity =
            retry(|| node.runtime.block_on(node.broker.transactions().init_txn_producer(id.clone(), timeout_ms, None)))
                .unwrap();
        Self { of: TransactionalProducer { id, identity }, version, sequences: Default::default() }
    }

    fn batch(&self, partition: i32, value: &str, headers: &[RecordHeader]) -> ProducePartition {
        let (identity, sequence) = (self.of.identity, &self.sequences[partition as usize]);
        let mut batch = BatchBuilder::new()
            .producer(identity.id, identity.epoch, sequence.replace(sequence.get() + 1))
            .transactional();
        batch.push_with_headers(TimestampMs(1), None, Some(value.as_bytes()), headers).unwrap();
        ProducePartition {
            topic: topic(),
            partition,
            records: batch.build().unwrap().into_bytes(),
            is_pipelined: false,
        }
    }

    fn produce(&self, node: &Node, batch: &ProducePartition) -> Result<i64, BrokerError> {
        let produce = || {
            node.broker.transactions().produce_in_txn(
                self.of.id.clone(),
                self.version,
                vec![batch.clone()],
                ACKS,
                Default::default(),
            )
        };
        retry(|| node.runtime.block_on(produce()).remove(0))
            .and_then(|result| node.broker.partitions().confirm(result))
            .map(|produced| produced.base_offset.0)
    }

    /// Writes the value to both partitions, and commits `offset` for group "g".
    pub fn write(&self, node: &Node, value: &str, offset: i64) {
        if self.version == V1 {
            let add =
                || node.broker.transactions().add_partitions_to_txn(self.of.clone(), vec![(topic(), 0), (topic(), 1)]);
            retry(|| node.runtime.block_on(add()).remove(0)).unwrap();
            node.runtime.block_on(node.broker.transactions().add_offsets_to_txn(self.of.clone(), group())).unwrap();
        }
        for partition in 0..2 {
            self.produce(node, &self.batch(partition, value, &[])).unwrap();
        }
        self.commit_offset(node, offset).unwrap();
    }

    fn commit_offset(&self, node: &Node, offset: i64) -> Result<(), BrokerError> {
        retry(|| {
            node.runtime
                .block_on(node.broker.transactions().commit_offsets_in_txn(
                    self.of.clone(),
                    self.version,
                    commit_of(offset),
                ))
                .remove(0)
        })
    }

    /// Ends the transaction and waits for its markers.
    pub fn end(&mut self, node: &Node, outcome: TransactionOutcome) {
        let next =
            node.runtime.block_on(node.broker.transactions().end_txn(self.of.clone(), outcome, self.version)).unwrap();
        if next != std::mem::replace(&mut self.of.identity, next) {
            self.sequences = Default::default();
        }
        self.until_complete(node, outcome);
    }

    fn until_complete(&self, node: &Node, outcome: TransactionOutcome) {
        let phase = || {
            node.runtime.block_on(node.broker.transactions().describe_txn(self.of.id.clone())).map(|view| view.phase)
        };
        until("the transaction is complete", || phase() == Ok(TransactionPhase::Complete(outcome)));
    }
}

/// Retries what a client retries.
pub fn retry<T>(request: impl Fn() -> Result<T, BrokerError>) -> Result<T, BrokerError> {
    use BrokerError::{CoordinatorLoading, CoordinatorNotAvailable, NotCoordinator, Transaction};
    let result = Cell::new(None);
    until("the request is served", || match request() {
        Err(
            Transaction(TransactionError::Concurrent) | CoordinatorLoading | CoordinatorNotAvailable | NotCoordinator,
        ) => false,
        other => result.replace(Some(other)).is_none(),
    });
    result.into_inner().unwrap()
}

fn group() -> GroupId {
    GroupId("g".to_owned())
}

fn commit_of(offset: i64) -> OffsetCommits {
    let partitions = vec![PartitionOffset {
        topic: topic(),
        partition: 1,
        offset: Offset(offset),
        leader_epoch: None,
        metadata: String::new(),
    }];
    OffsetCommits {
        group: group(),
        member_id: None,
        instance_id: None,
        generation: -1,
        retention_ms: None,
        supports_member_epochs: true,
        partitions,
    }
}

/// The committed offset, and whether it is unstable.
fn offset(node: &Node) -> (Option<i64>, bool) {
    let found = retry(|| node.runtime.block_on(node.broker.groups().fetch_offsets(group(), Some(vec![(topic(), 1)]))))
        .unwrap()
        .remove(0);
    (found.committed.map(|committed| committed.offset.0), found.is_unstable)
}

/// What a `read_committed` consumer gets from a partition, by the rule that Kafka's clients follow.
fn committed_values(node: &Node, partition: i32) -> Vec<String> {
    let fetch = Fetch { isolation: IsolationLevel::ReadCommitted, ..fetch_request(partition, 0, 1 << 20, 0) };
    let mut fetched = node.runtime.block_on(node.broker.partitions().fetch(fetch)).remove(0).unwrap();
    let mut values = Vec::new();
    for batch in fetched.records.into_iter().map(|bytes| RecordBatch::parse(bytes).unwrap()) {
        let view = batch.view();
        let aborted = fetched
            .aborted
            .iter()
            .position(|of| of.producer_id == view.producer_id() && of.first_offset <= view.base_offset());
        match (view.is_control(), aborted) {
            (true, Some(ended)) => drop(fetched.aborted.remove(ended)),
            (false, None) => values.extend(
                batch
                    .records(1 << 20)
                    .unwrap()
                    .map(|record| String::from_utf8(record.unwrap().value.unwrap().to_vec()).unwrap()),
            ),
            (true, None) | (false, Some(_)) => {}
        }
    }
    values
}

fn assert_visible(node: &Node, expected: &[&str]) {
    assert_eq!([committed_values(node, 0), committed_values(node, 1)], [expected; 2]);
}

fn rejected<T>(error: TransactionError) -> Result<T, BrokerError> {
    Err(error.into())
}

#[scenario]
fn records_and_offsets_appear_together_or_not_at_all() {
    for version in [V1, V2] {
        let node = Node::with_topic(&[]);
        let mut producer = Producer::new(&node, "p", version, 60_000);
        producer.write(&node, "aborted", 1);
        assert_visible(&node, &[]);
        assert_eq!(offset(&node), (None, true));
        producer.end(&node, Abort);
        assert_eq!(offset(&node), (None, false));
        producer.write(&node, "committed", 2);
        assert_visible(&node, &[]);
        producer.end(&node, Commit);
        assert_visible(&node, &["committed"]);
        assert_eq!(offset(&node), (Some(2), false));
    }
}

#[scenario]
fn open_transaction_survives_a_restart() {
    let node = Node::with_topic(&[]);
    let mut producer = Producer::new(&node, "p", V2, 600_000);
    producer.write(&node, "before", 1);
    let node = node.restart();
    producer.write(&node, "after", 2);
    assert_visible(&node, &[]);
    producer.end(&node, Commit);
    assert_visible(&node, &["before", "after"]);
}

#[scenario]
fn rocketmq_consumers_read_committed() {
    let node = Node::with_topic(&[]);
    let (mut first, mut second) = (Producer::new(&node, "a", V2, 60_000), Producer::new(&node, "b", V2, 60_000));
    first.write(&node, "aborted", 1);
    second.write(&node, "committed", 1);
    node.produce_to_first_partition(batch_at(TimestampMs(1), b"plain"));
    second.end(&node, Commit);
    let pull = || node.runtime.block_on(node.broker.partitions().pull(pull_request(Offset(0)))).unwrap();
    let receive = || {
        node.receive_with(|request| (request.partition, request.consumer.group.0) = (Some(0), "pop".to_owned()))
            .unwrap()
    };
    assert!(receive().is_empty() && pull().records.is_empty());
    first.end(&node, Abort);
    assert_eq!(values(&receive()), ["committed", "plain"]);
    assert_eq!(pull().records.iter().map(|record| record.offset.0).collect::<Vec<_>>(), [1, 2]);
}

#[scenario]
fn share_group_that_reads_committed_acquires_no_aborted_record() {
    let node = Node::with_topic(&[]);
    node.configure(&[("share.auto.offset.reset", "earliest"), ("share.isolation.level", "read_committed")]).unwrap();
    let (mut producer, mut member) = (Producer::new(&node, "a", V2, 60_000), Member::new(&node, "m"));
    producer.write(&node, "aborted", 1);
    node.produce_to_first_partition(batch_at(TimestampMs(1), b"plain"));
    assert_eq!(member.fetch(9, Duration::ZERO), []);
    producer.end(&node, Abort);
    assert_eq!(member.fetch(9, TIMEOUT), [(1, 1), (2, 1)], "as in Kafka, the marker is acquired");
}

/// Only an acknowledgement without a quorum has a lease.
#[scenario]
fn transactional_batch_waits_for_a_quorum_in_an_async_topic() {
    let node = Node::with_topic(&[("duolog.replication", "async")]);
    let plain = ProducePartition {
        topic: topic(),
        partition: 0,
        records: batch_at(TimestampMs(1), b"plain"),
        is_pipelined: false,
    };
    let produce_plain = || {
        node.runtime.block_on(node.broker.partitions().produce(vec![plain.clone()], ACKS, Default::default())).remove(0)
    };
    until("the topic's own mode applies", || produce_plain().is_ok_and(|produced| produced.depends_on_lease()));
    let producer = Producer::new(&node, "p", V2, 60_000);
    let produce = node.broker.transactions().produce_in_txn(
        producer.of.id.clone(),
        V2,
        vec![producer.batch(0, "v", &[])],
        ACKS,
        Default::default(),
    );
    assert!(!node.runtime.block_on(produce).remove(0).unwrap().depends_on_lease());
}

#[scenario]
fn pipelined_batches_wait_for_the_join_in_order() {
    let node = Node::with_topic(&[]);
    let producer = Producer::new(&node, "p", V2, 60_000);
    let produce = |_| {
        node.broker.transactions().produce_in_txn(
            producer.of.id.clone(),
            V2,
            vec![producer.batch(0, "v", &[])],
            ACKS,
            Default::default(),
        )
    };
    let results = node.runtime.block_on(join_all((0..5).map(produce)));
    assert_eq!(
        results
            .into_iter()
            .flatten()
            .map(|produced| node.broker.partitions().confirm(produced.unwrap()).unwrap().base_offset.0)
            .collect::<Vec<_>>(),
        [0, 1, 2, 3, 4]
    );
}

#[scenario]
fn timeout_successor_and_operator_abort_everything_and_fence() {
    let node = Node::with_topic(&[]);
    for cause in ["timeout", "successor", "operator"] {
        let old = Producer::new(&node, cause, V2, if cause == "timeout" { 1 } else { 600_000 });
        if cause == "timeout" {
            // The timeout may precede any later request.
            let batches = vec![old.batch(0, cause, &[]), old.batch(1, cause, &[])];
            node.runtime.block_on(node.broker.transactions().produce_in_txn(
                old.of.id.clone(),
                V2,
                batches,
                ACKS,
                Default::default(),
            ));
        } else {
            old.write(&node, cause, 1);
        }
        match cause {
            "successor" => drop(Producer::new(&node, cause, V2, 60_000)),
            "operator" => {
                node.runtime.block_on(node.broker.transactions().abort_txn(topic(), 0, old.of.identity)).unwrap()
            }
            _ => {}
        }
        if cause != "successor" {
            old.until_complete(&node, Abort);
        }
        assert_eq!(old.produce(&node, &old.batch(1, cause, &[])), rejected(TransactionError::ProducerFenced));
        assert_eq!(old.commit_offset(&node, 9), rejected(TransactionError::ProducerFenced));
        node.runtime.block_on(node.broker.transactions().end_txn(old.of.clone(), Commit, V2)).unwrap_err();
    }
    let mut producer = Producer::new(&node, "last", V2, 60_000);
    assert_eq!(offset(&node), (None, false));
    producer.write(&node, "last", 1);
    producer.end(&node, Commit);
    assert_visible(&node, &["last"]);
}

#[scenario]
fn commit_that_was_sent_later_wins() {
    let node = Node::with_topic(&[]);
    let mut producer = Producer::new(&node, "p", V2, 60_000);
    producer.commit_offset(&node, 9).unwrap();
    node.runtime.block_on(node.broker.groups().commit_offsets(commit_of(7))).remove(0).unwrap();
    assert_eq!(offset(&node), (Some(7), true));
    producer.end(&node, Commit);
    assert_eq!(offset(&node), (Some(7), false));
}

#[scenario]
fn deleted_topic_and_group_do_not_block_the_end() {
    let node = Node::with_topic(&[]);
    let mut producer = Producer::new(&node, "p", V2, 60_000);
    producer.write(&node, "v", 1);
    node.runtime.block_on(node.broker.groups().delete_group(group())).unwrap();
    node.runtime.block_on(node.broker.controller().delete_topics(vec![topic()], TIMEOUT)).remove(0).unwrap();
    producer.end(&node, Commit);
    assert_eq!(node.runtime.block_on(node.broker.groups().fetch_offsets(group(), None)), Ok(Vec::new()));
}

#[scenario]
fn bad_input_is_rejected_and_stores_nothing() {
    let node = Node::with_topic(&[("message.type", "MIXED")]);
    let init = |timeout_ms| {
        node.runtime.block_on(node.broker.transactions().init_txn_producer(
            TransactionalId("p".to_owned()),
            timeout_ms,
            None,
        ))
    };
    assert_eq!([init(0), init(900_001)], [0; 2].map(|_| rejected(TransactionError::InvalidTimeout)));
    let producer = Producer::new(&node, "p", V1, 60_000);
    let add = node
        .broker
        .transactions()
        .add_partitions_to_txn(producer.of.clone(), vec![(topic(), 0), (TopicRef::Name("no".to_owned()), 0)]);
    assert_eq!(
        node.runtime.block_on(add),
        [rejected(TransactionError::NotAttempted), Err(BrokerError::UnknownTopic("no".to_owned()))]
    );
    let batch = producer.batch(0, "v", &[]);
    assert_eq!(producer.produce(&node, &batch), rejected(TransactionError::NotAdded));
    assert_eq!(producer.commit_offset(&node, 1), rejected(TransactionError::NotAdded));
    assert_eq!(
        node.runtime.block_on(node.broker.partitions().produce(vec![batch], ACKS, Default::default())),
        [rejected(TransactionError::MissingTransactionalId)]
    );
    let delayed = producer.batch(1, "v", &[RecordHeader::text("duolog.deliver-at", soon().to_string())]);
    assert!(
        matches!(producer.produce(&node, &delayed), Err(BrokerError::InvalidRecord(why)) if why.contains("cannot be delayed"))
    );
    assert_eq!(
        node.runtime
            .block_on(node.broker.partitions().fetch(fetch_request(0, 0, 1, 0)))
            .remove(0)
            .unwrap()
            .high_watermark,
        Offset(0)
    );
}

/// One minute from now, in milliseconds since the epoch.
fn soon() -> u128 {
    std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() + 60_000
}

#[scenario]
fn idle_ids_expire_but_a_producer_with_an_open_transaction_does_not() {
    let node = Node::start_with(|settings, _| {
        (settings.producer_id_expiration, settings.producer_id_expiration_check_interval) =
            (Duration::from_millis(1), Duration::from_millis(20));
        settings.transactional_id_expiration = Duration::from_secs(3);
    });
    node.create_topic("t", &[]);
    let mut open = Producer::new(&node, "open", V2, 600_000);
    open.write(&node, "open", 1);
    let mut idle = Producer::new(&node, "idle", V2, 600_000);
    idle.write(&node, "idle", 2);
    idle.end(&node, Commit);
    let ids = || {
        node.runtime
            .block_on(node.broker.transactions().list_txns())
            .unwrap()
            .into_iter()
            .map(|view| view.producer.id.0)
            .collect::<Vec<_>>()
    };
    let producers = || {
        node.runtime
            .block_on(node.broker.partitions().producers(topic(), 0))
            .unwrap()
            .iter()
            .map(|view| view.id)
            .collect::<Vec<_>>()
    };
    until("the idle producer has expired", || ids() == ["open"] && producers() == [open.of.identity.id]);
    open.end(&node, Commit);
    assert_visible(&node, &["open", "idle"]);
}

#[scenario]
fn expiry_and_the_check_for_hanging_transactions_read_each_row_once() {
    /// Also the interval of the check for hanging transactions.
    const PERIOD: Duration = Duration::from_secs(2);
    let one_period = |node: &Node| {
        pass(Duration::from_secs(5));
        rows_read_in(node, PERIOD)
    };
    let [expiry, with_suspect, without_suspect] = rows_per_item(|count| {
        let node = Node::start_with(|settings, options| {
            quiet(settings, options);
            settings.producer_id_expiration_check_interval = PERIOD;
        });
        node.create_topic("t", &[]);
        for number in 0..count {
            let mut idle = Producer::new(&node, &number.to_string(), V2, 600_000);
            idle.commit_offset(&node, number).unwrap();
            idle.end(&node, Commit);
        }
        let expiry = one_period(&node);
        let mut open = Producer::new(&node, "open", V2, 600_000);
        open.write(&node, "of the old term", 1);
        let dir = node.stop();
        let node = Node::start_with(|settings, options| {
            quiet(settings, options);
            copy_dir(dir.path(), &options.data_dir);
        });
        let with_suspect = one_period(&node);
        open.end(&node, Commit);
        open.write(&node, "of the new term", 2);
        [expiry, with_suspect, one_period(&node)]
    });
    // Each id has a row at its coordinator, and one as a producer of offsets.
    assert_eq!((expiry, with_suspect, without_suspect), (2, 2, 0));
}
