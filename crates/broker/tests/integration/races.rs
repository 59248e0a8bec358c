//! The state or the quorum changes in the middle of a request.

use std::cell::Cell;
use std::io;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use duolog_broker::api::messages::{Filter, Pull};
use duolog_broker::api::{AckLease, Acks, Fetch, ProducePartition, TopicRef, Unconfirmed};
use duolog_broker::{Broker, BrokerError, NotLeaderCause, Settings, StateReader, StateStore, StoredTables};
use duolog_bucket::Bucket;
use duolog_cluster::testing::Hooks;
use duolog_cluster::{ClusterOptions, Mark, StateFiles};
use duolog_simulator::{Executor, scenario};
use duolog_state::reader;
use duolog_state::rows::Applied;
use duolog_state::tables::{MemoryTables, Row};
use duolog_state::{StateError, TableId, TableReader, TableWriter, WriteSet};
use duolog_test_broker::{DATA_GROUP, TestNode, tier, wait_for_rest};
use duolog_types::{BrokerGroupId, Offset, TimestampMs};
use futures_util::FutureExt;
use futures_util::future::join;

use crate::common::{Node, TIMEOUT, batch_at, fetch_request, pull_request, topic, until};

thread_local! {
    /// Runs once, before this thread's next scan of the consume queue.
    static BEFORE_SCAN: Cell<Option<Box<dyn FnOnce()>>> = Cell::default();
    /// The single rows that this thread has looked up.
    static LOOKUPS: Cell<usize> = const { Cell::new(0) };
}

/// Tables in memory that call [`BEFORE_SCAN`] and count [`LOOKUPS`].
#[derive(Clone, Default)]
struct Tables(MemoryTables);

impl StateStore for Tables {
    type Tables = Self;

    fn open(&self, _: BrokerGroupId, _: &Path) -> io::Result<Self> {
        Ok(Self::default())
    }
}

impl StoredTables for Tables {
    fn reader(&self) -> Arc<dyn StateReader> {
        Arc::new(self.clone())
    }
    fn files(&self) -> Arc<dyn StateFiles> {
        Arc::new(self.clone())
    }
}

impl StateFiles for Tables {
    fn make_durable(&self) -> io::Result<Option<Mark>> {
        Ok(None)
    }
    fn checkpoint(&self, _: &Path) -> io::Result<Option<Mark>> {
        Err(io::ErrorKind::Unsupported.into())
    }
    fn tables(&self) -> &dyn TableReader {
        self
    }
}

impl StateReader for Tables {
    fn state_hash(&self) -> Result<(Option<Applied>, u64), StateError> {
        Ok((reader::applied(self)?, duolog_state::state_hash(self)?))
    }
}

impl TableWriter for Tables {
    fn write(&mut self, changes: &WriteSet) -> Result<(), StateError> {
        self.0.write(changes)
    }
}

impl TableReader for Tables {
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        LOOKUPS.set(LOOKUPS.get() + 1);
        self.0.get(table, key)
    }
    fn last(&self, table: TableId, from: &[u8], to_exclusive: &[u8]) -> Result<Option<Row>, StateError> {
        LOOKUPS.set(LOOKUPS.get() + 1);
        self.0.last(table, from, to_exclusive)
    }
    fn scan(&self, table: TableId, from: &[u8], to: Option<&[u8]>, limit: usize) -> Result<Vec<Row>, StateError> {
        if table == TableId::ConsumeQueue
            && let Some(run) = BEFORE_SCAN.take()
        {
            run();
        }
        self.0.scan(table, from, to, limit)
    }
}

/// A node on [`Tables`]. The first of the two partitions of its topic has three applied batches.
fn node_with_batches() -> Node {
    configured_node_with_batches(|_, _| {})
}

fn configured_node_with_batches(configure: impl FnOnce(&mut Settings, &mut ClusterOptions)) -> Node {
    let node = Node::start_by(|mut settings, mut options| {
        options.broker_groups = 2;
        configure(&mut settings, &mut options);
        let runtime = Executor::start(0);
        (runtime.block_on(Broker::join_here(settings, options, Tables::default(), Hooks::default())).unwrap(), runtime)
    });
    node.create_topic("t", &[("retention.ms", "-1")]);
    for _ in 0..3 {
        node.produce_to_first_partition(batch_at(TimestampMs(1), b"value"));
    }
    node.until_applied();
    node
}

#[test]
fn fetch_at_the_end_looks_up_the_log_start_only_after_it_moved() {
    let node = node_with_batches();
    let partitions = node.broker.partitions();
    let log_start =
        || node.runtime.block_on(partitions.fetch(fetch_request(0, 3, 1 << 20, 0))).remove(0).unwrap().log_start_offset;
    assert_eq!(log_start(), Offset(0));
    node.runtime.block_on(partitions.delete_records(topic(), 0, Some(Offset(2)), TIMEOUT)).unwrap();
    assert_eq!(log_start(), Offset(2));
    LOOKUPS.set(0);
    assert_eq!((log_start(), LOOKUPS.get()), (Offset(2), 0));
}

#[test]
fn fetch_of_the_newest_applied_batches_looks_up_nothing() {
    let node = node_with_batches();
    let partitions = node.broker.partitions();
    let fetch = |from| node.runtime.block_on(partitions.fetch(fetch_request(0, from, 1 << 20, 0))).remove(0).unwrap();
    // This caches the log start offset.
    fetch(3);
    LOOKUPS.set(0);
    let from_memory = fetch(1).records;
    assert_eq!((from_memory.len(), LOOKUPS.get()), (2, 0));
    node.runtime.block_on(partitions.delete_records(topic(), 0, Some(Offset(1)), TIMEOUT)).unwrap();
    assert_eq!(fetch(1).records, from_memory);
}

#[test]
fn woken_fetch_keeps_the_records_of_other_partitions_and_counts_their_bytes() {
    let node = node_with_batches();
    let partitions = node.broker.partitions();
    let records = batch_at(TimestampMs(1), b"value");
    // The three stored batches leave too little room for a fourth.
    let bytes_max = 4 * i32::try_from(records.len()).unwrap() - 1;
    let mut fetch = Fetch { bytes_min: bytes_max, ..fetch_request(1, 0, bytes_max, 60_000) };
    fetch.partitions.extend(fetch_request(0, 0, bytes_max, 0).partitions);
    node.create_topic("other", &[]);
    let fetched = node.runtime.block_on(async {
        // The sequencer acknowledges a batch before it wakes the polls. After a further one, no wakeup of the stored batches is due.
        let request =
            ProducePartition { topic: TopicRef::Name("other".to_owned()), partition: 0, records: records.clone() };
        partitions.produce(vec![request], Acks::All { timeout: TIMEOUT }, Default::default()).await.remove(0).unwrap();
        let mut waiting = pin!(partitions.fetch(fetch));
        assert!(waiting.as_mut().now_or_never().is_none());
        let request = ProducePartition { topic: topic(), partition: 1, records };
        partitions.produce(vec![request], Acks::All { timeout: TIMEOUT }, Default::default()).await.remove(0).unwrap();
        waiting.await
    });
    let found: Vec<_> =
        fetched.iter().flatten().map(|fetched| (fetched.high_watermark, fetched.records.len())).collect();
    // A new read of both partitions would return one batch of the first and two of the second.
    assert_eq!(found, [(Offset(1), 0), (Offset(3), 3)]);
}

/// A consumer that got later records instead would never notice the gap.
#[test]
fn fetch_overtaken_by_log_start_is_out_of_range() {
    let node = node_with_batches();
    // The leader finds its newest batches without a scan.
    for _ in 0..16 {
        node.produce_to_first_partition(batch_at(TimestampMs(1), b"value"));
    }
    node.until_applied();
    let (broker, handle) = (node.broker.clone(), node.runtime.handle().clone());
    BEFORE_SCAN.set(Some(Box::new(move || {
        let delete = move || handle.block_on(broker.partitions().delete_records(topic(), 0, Some(Offset(2)), TIMEOUT));
        assert_eq!(std::thread::spawn(delete).join().unwrap(), Ok(Offset(2)));
    })));
    let fetch = fetch_request(0, 0, 1 << 20, 10_000);
    let fetched = node.runtime.block_on(node.broker.partitions().fetch(fetch)).remove(0);
    assert!(matches!(fetched, Err(BrokerError::OffsetOutOfRange { found: 0, start: 2, .. })), "{fetched:?}");
}

/// Missing rows look like a gap of compaction, which a consumer would skip.
#[test]
fn pull_overtaken_by_local_start_skips_no_record() {
    for (filter, expected) in [(Filter::All, 0..16), (Filter::Tags(vec!["tag".to_owned()]), 3..4)] {
        let dir = tempfile::tempdir().unwrap();
        let node = configured_node_with_batches(|settings, options| {
            (settings.retention_check_interval, options.bucket) =
                (Duration::from_millis(20), Some(Bucket::directory(dir.path()).unwrap()));
        });
        node.send("tagged", None, &[("TAGS", "tag")]);
        let batch = batch_at(TimestampMs(1), b"value");
        (0..16).for_each(|_| node.produce_to_first_partition(batch.clone()));
        node.until_applied();
        let (broker, handle) = (node.broker.clone(), node.runtime.handle().clone());
        BEFORE_SCAN.set(Some(Box::new(move || {
            std::thread::spawn(move || handle.block_on(tier(&broker, "t", 12 * batch.len(), 8))).join().unwrap();
        })));
        let pull = Pull { filter, wait_max: TIMEOUT, ..pull_request(Offset(0)) };
        let pulled = node.runtime.block_on(node.broker.partitions().pull(pull)).unwrap();
        assert!(BEFORE_SCAN.take().is_none());
        assert_eq!(Vec::from_iter(pulled.records.iter().map(|record| record.offset.0)), Vec::from_iter(expected));
    }
}

/// A follower with a full disk still confirms its leader's lease but accepts no records.
#[scenario]
fn early_ack_is_not_confirmed_without_writable_quorum() {
    let nodes: [_; 2] = TestNode::cluster(&|_, _| {});
    let groups = nodes.each_ref().map(|node| node.broker.replication().group(DATA_GROUP).unwrap());
    let term = |node: usize| groups[node].leadership().borrow().term;
    let confirm = |node: usize| {
        let lease = Some(AckLease { broker_group: DATA_GROUP, term: term(node) });
        let produced = Unconfirmed::new((), lease);
        nodes[node].broker.partitions().confirm(produced)
    };
    until("a leader confirms", || confirm(0).is_ok() || confirm(1).is_ok());
    let leader = usize::from(groups[1].leadership().borrow().is_self);

    nodes[1 - leader].disk.fill();
    until("the leader keeps its lease and confirms nothing", || {
        let has_lease = || groups[leader].lease_is_valid(term(leader));
        has_lease() && matches!(confirm(leader), Err(BrokerError::RequestTimedOut(_))) && has_lease()
    });
}

/// A fetch that has records of other partitions does not wait after an error, and neither does this one.
#[scenario]
fn read_waits_briefly_for_an_expired_lease() {
    let nodes: [_; 2] = TestNode::cluster(&|_, _| {});
    nodes[0].create_topic("t", 1, &[("retention.ms", "-1")]);
    wait_for_rest(&nodes);
    let index = nodes[0].metadata().group_leader(DATA_GROUP).unwrap().0 as usize;
    let leader = &nodes[index];
    let follower = nodes[1 - index].runtime().process();
    leader.produce("t", 0, batch_at(TimestampMs(1), b"value"));
    let group = leader.replication().group(DATA_GROUP).unwrap();
    let term = group.leadership().borrow().term;
    let expire_lease = || {
        follower.pause();
        until("the lease expires", || !group.lease_is_valid(term));
    };
    let fetch = || async { leader.partitions().fetch(fetch_request(0, 0, 1 << 20, 0)).await.remove(0) };

    expire_lease();
    let (fetched, ()) = leader.run(join(fetch(), async { follower.resume() }));
    assert_eq!(fetched.unwrap().records.len(), 1);

    expire_lease();
    let rejection = BrokerError::NotLeader { leader: None, epoch: None, cause: NotLeaderCause::NoLease };
    for waits in [true, false] {
        let started_at = Instant::now();
        assert_eq!(leader.run(fetch()).unwrap_err(), rejection);
        assert_eq!(started_at.elapsed() > Duration::from_millis(400), waits);
    }
    let is_counted = |line: &str| line.contains("cause=\"no_lease\"") && !line.ends_with(" 0");
    assert!(leader.render_metrics().lines().any(is_counted));
    follower.resume();
}
