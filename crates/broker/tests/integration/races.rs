//! The state or the quorum changes in the middle of a request.

use std::cell::{Cell, RefCell};
use std::io;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use duolog_broker::api::lite::{LITE_TOPIC_HEADER, LightQueue};
use duolog_broker::api::messages::{Consumer, Filter, Pull, Receive};
use duolog_broker::api::search::{Criterion, Search};
use duolog_broker::api::share::{AcquireMode, OPEN_SESSION_EPOCH, ShareFetch, SharePartition, ShareRequest};
use duolog_broker::api::{
    AckLease, Acks, ConfigChange, ConfigEdit, EpochCheck, Fetch, GroupId, ItemResult, MemberId, OffsetQuery,
    ProducePartition, Unconfirmed,
};
use duolog_broker::{
    Broker, BrokerError, NotLeaderCause, Settings, ShareConnection, StateReader, StateStore, StoredTables,
};
use duolog_bucket::Bucket;
use duolog_cluster::ClusterOptions;
use duolog_cluster::testing::Hooks;
use duolog_raft::storage::state_dir::StateFiles;
use duolog_raft::types::watermarks::Mark;
use duolog_record::BatchView;
use duolog_simulator::{Executor, scenario};
use duolog_state::command::{Command, PartitionCommand, Rewrite};
use duolog_state::rows::Applied;
use duolog_state::tables::{MemoryTables, Row};
use duolog_state::{AppliedEntry, EntryKind, Machine, StateError, TableId, TableReader, TableWriter, WriteSet, reader};
use duolog_test_broker::{DATA_GROUP, TestNode, tier, wait_for_rest};
use duolog_types::split::{SplitIntent, SplitReason};
use duolog_types::{
    BrokerGroupId, FeatureLevel, IsolationLevel, LeaderEpoch, LogIndex, Offset, TimestampMs, TopicConfig,
    TopicPartition, TransactionOutcome, TransactionVersion,
};
use futures_util::FutureExt;
use futures_util::future::join;

use crate::common::{Node, TIMEOUT, batch_at, fetch_request, light_pull_request, pull_request, topic, until};
use crate::pop::node::{consumer, request as receive_request};
use crate::transactions::Producer;

thread_local! {
    /// Runs once, before this thread's next scan of the consume queue.
    static BEFORE_SCAN: Cell<Option<Box<dyn FnOnce()>>> = Cell::default();
    /// The single rows that this thread has looked up.
    static LOOKUPS: Cell<usize> = const { Cell::new(0) };
    /// The state that replaces that of the data group, and the lookups of this thread that still precede it.
    static NEXT_STATE: RefCell<Option<(MemoryTables, usize)>> = RefCell::default();
    /// The calls of [`new_group`].
    static GROUP_COUNT: Cell<usize> = const { Cell::new(0) };
}

/// Tables in memory that call [`BEFORE_SCAN`], count [`LOOKUPS`] and switch to [`NEXT_STATE`].
#[derive(Clone, Default)]
struct Tables {
    rows: MemoryTables,
    is_data_group: bool,
}

impl Tables {
    fn for_lookup(&self) -> MemoryTables {
        NEXT_STATE.with_borrow_mut(|next| match next.as_mut().filter(|_| self.is_data_group) {
            Some((state, 0)) => state.clone(),
            Some((_, remaining)) => {
                *remaining -= 1;
                self.rows.clone()
            }
            None => self.rows.clone(),
        })
    }
}

impl StateStore for Tables {
    type Tables = Self;

    fn open(&self, group: BrokerGroupId, _: &Path) -> io::Result<Self> {
        Ok(if group == DATA_GROUP { self.clone() } else { Self::default() })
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
        self.rows.write(changes)
    }
}

impl TableReader for Tables {
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        LOOKUPS.set(LOOKUPS.get() + 1);
        self.for_lookup().get(table, key)
    }
    fn last(&self, table: TableId, from: &[u8], to_exclusive: &[u8]) -> Result<Option<Row>, StateError> {
        LOOKUPS.set(LOOKUPS.get() + 1);
        self.for_lookup().last(table, from, to_exclusive)
    }
    fn scan(&self, table: TableId, from: &[u8], to: Option<&[u8]>, limit: usize) -> Result<Vec<Row>, StateError> {
        if table == TableId::ConsumeQueue
            && let Some(run) = BEFORE_SCAN.take()
        {
            run();
        }
        self.for_lookup().scan(table, from, to, limit)
    }
}

/// A node on [`Tables`]. The first of the two partitions of its topic has three applied batches.
fn node_with_batches() -> Node {
    configured_node_with_batches(MemoryTables::new(), |_, _| {})
}

fn configured_node_with_batches(
    rows: MemoryTables,
    configure: impl FnOnce(&mut Settings, &mut ClusterOptions),
) -> Node {
    let node = Node::start_by(|mut settings, mut options| {
        options.broker_groups = 2;
        configure(&mut settings, &mut options);
        let runtime = Executor::start(0);
        let tables = Tables { rows, is_data_group: true };
        (runtime.block_on(Broker::join_here(settings, options, tables, Hooks::default())).unwrap(), runtime)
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
    let fetched = node.runtime.block_on(async {
        let mut waiting = pin!(partitions.fetch(fetch));
        assert!(waiting.as_mut().now_or_never().is_none());
        let request = ProducePartition { topic: topic(), partition: 1, records, is_pipelined: false };
        let _ = partitions
            .produce(vec![request], Acks::All { timeout: TIMEOUT }, Default::default())
            .await
            .remove(0)
            .unwrap();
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
        let node = configured_node_with_batches(MemoryTables::new(), |settings, options| {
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

/// A copy of the tables that has also applied a command.
fn after(rows: &MemoryTables, command: &Command) -> MemoryTables {
    let mut machine = Machine::open(MemoryTables::restore(rows.snapshot())).unwrap();
    let Applied { index, term } = machine.applied().unwrap();
    let body = command.encode(FeatureLevel::LATEST);
    machine.apply(&[AppliedEntry { index: LogIndex(index.0 + 1), term, kind: EntryKind::Command, body }]).unwrap();
    machine.tables().clone()
}

/// Runs `read` once per lookup that it makes, with a change to `next` just before that lookup.
fn change_before_each_lookup<T>(next: &MemoryTables, read: impl Fn() -> T) -> Vec<T> {
    let run = |preceding| {
        let rows_read = next.rows_read();
        NEXT_STATE.set(Some((next.clone(), preceding)));
        let result = read();
        NEXT_STATE.set(None);
        (next.rows_read() > rows_read).then_some(result)
    };
    (0..).map_while(run).collect()
}

/// The readers of a partition.
#[derive(Debug, Clone, Copy)]
enum Reader {
    Fetch,
    Pull,
    PullByTag,
    ListOffset(OffsetQuery),
    EpochEnd,
    LiteOffsets,
    LiteTopics,
    LitePull,
    CommittedFetch,
    Search(fn(String) -> Criterion, &'static str),
    Pop,
    Share,
}

impl Reader {
    /// The offsets in the response.
    async fn read(self, broker: &Broker, partition: TopicPartition) -> ItemResult<Vec<Offset>> {
        let queue = &LightQueue::lite(partition, "a");
        let partitions = broker.partitions();
        let pull = async |filter| {
            let pulled = partitions.pull(Pull { filter, count_max: 100, ..pull_request(Offset(0)) }).await?;
            ItemResult::Ok(pulled.records.iter().map(|record| record.offset).collect())
        };
        Ok(match self {
            Self::Fetch => {
                let fetched = partitions.fetch(fetch_request(0, 0, 1 << 20, 0)).await.remove(0)?;
                fetched.records.iter().map(|batch| BatchView::parse(batch).unwrap().base_offset()).collect()
            }
            Self::Pull => pull(Filter::All).await?,
            Self::PullByTag => pull(Filter::Tags(vec!["6".to_owned()])).await?,
            Self::ListOffset(query) => {
                vec![partitions.list_offset(topic(), 0, query, EpochCheck::default()).await?.offset]
            }
            Self::EpochEnd => {
                let end = partitions.leader_epoch_end(topic(), 0, LeaderEpoch(0), EpochCheck::default()).await?;
                Vec::from_iter(end.map(|end| end.end_offset))
            }
            Self::LiteOffsets => vec![broker.pop().light_offsets(DATA_GROUP, queue).await?.end],
            Self::LiteTopics => {
                let listed = broker.pop().light_queues(DATA_GROUP, queue.parent, "", 10, None).await?;
                listed.iter().map(|view| view.offsets.end).collect()
            }
            Self::LitePull => {
                let pull = light_pull_request(DATA_GROUP, queue.clone());
                broker.pop().pull_light(pull).await?.messages.iter().map(|message| message.record.offset).collect()
            }
            Self::CommittedFetch => fetch_committed(broker).await?,
            Self::Search(criterion, text) => search(broker, partition, criterion(text.to_owned())).await?,
            Self::Pop => {
                let consumer = Consumer { group: new_group(), ..consumer() };
                let receive = Receive { consumer, partition: Some(0), count_max: 100, ..receive_request() };
                broker.pop().receive(receive).await?.iter().map(|message| message.record.offset).collect()
            }
            Self::Share => acquire_committed(broker, partition).await?,
        })
    }
}

/// A group that has consumed nothing.
fn new_group() -> GroupId {
    GroupId(format!("g{}", GROUP_COUNT.replace(GROUP_COUNT.get() + 1)))
}

/// The batches that a client keeps.
async fn fetch_committed(broker: &Broker) -> ItemResult<Vec<Offset>> {
    let fetch = Fetch { isolation: IsolationLevel::ReadCommitted, ..fetch_request(0, 0, 1 << 20, 0) };
    let fetched = broker.partitions().fetch(fetch).await.remove(0)?;
    let mut offsets =
        Vec::from_iter(fetched.records.iter().map(|batch| BatchView::parse(batch).unwrap().base_offset()));
    for aborted in &fetched.aborted {
        offsets.retain(|offset| !(aborted.first_offset..=aborted.marker_offset).contains(offset));
    }
    Ok(offsets)
}

async fn search(broker: &Broker, partition: TopicPartition, criterion: Criterion) -> ItemResult<Vec<Offset>> {
    let request = Search {
        partitions: vec![partition],
        criterion,
        times: None,
        count_max: 100,
        bytes_max: 1 << 20,
        time_max: TIMEOUT,
    };
    let searched = broker.partitions().search(&request).await?;
    Ok(searched.records.iter().rev().map(|(_, record)| record.offset).collect())
}

/// The first fetch of a new share group.
async fn acquire_committed(broker: &Broker, partition: TopicPartition) -> ItemResult<Vec<Offset>> {
    let group = new_group();
    let configs = [("share.auto.offset.reset", "earliest"), ("share.isolation.level", "read_committed")];
    let edit = ConfigEdit::Replacement(configs.map(|(key, value)| (key.to_owned(), value.to_owned())).to_vec());
    broker.controller().alter_group_config(group.clone(), edit, false).await.unwrap();
    let request = ShareRequest {
        group,
        member: MemberId("m".to_owned()),
        session_epoch: OPEN_SESSION_EPOCH,
        partitions: vec![(SharePartition { topic: partition.topic, partition: 0 }, Vec::new())],
        is_renewal: false,
        fetch: Some(ShareFetch {
            forgotten: Vec::new(),
            wait_max: Duration::ZERO,
            bytes_min: 1,
            bytes_max: 1 << 20,
            records_max: 100,
            mode: AcquireMode::RecordLimit,
            client: Default::default(),
        }),
    };
    let connection = ShareConnection::default();
    let mut response = broker.pop().share(&connection, request, &|_| Ok(())).await.unwrap();
    let acquired = response.partitions.remove(0).fetched?.acquired;
    Ok(acquired.iter().flat_map(|range| range.offsets.start.0..range.offsets.end.0).map(Offset).collect())
}

#[test]
fn readers_survive_a_split_retention_and_compaction_before_each_lookup() {
    let rows = MemoryTables::new();
    let node = configured_node_with_batches(rows.clone(), |_, _| {});
    let edit = ConfigEdit::Changes(vec![ConfigChange::Set("message.type".to_owned(), "LITE".to_owned())]);
    node.runtime.block_on(node.broker.controller().alter_topic_config("t".to_owned(), edit, false)).unwrap();
    for offset in 3..24 {
        node.send_at(TimestampMs(offset), "value", None, &[(LITE_TOPIC_HEADER, "a"), ("TAGS", &offset.to_string())]);
    }
    let readers = [
        Reader::Fetch,
        Reader::Pull,
        Reader::PullByTag,
        Reader::ListOffset(OffsetQuery::AtOrAfter(TimestampMs(6))),
        Reader::ListOffset(OffsetQuery::MaxTimestamp),
        Reader::EpochEnd,
        Reader::LiteOffsets,
        Reader::LiteTopics,
        Reader::LitePull,
    ];
    check_readers(&node, &rows, &readers, None);
}

/// Each change deletes the outcome of the transaction, possibly after its record was read.
#[test]
fn committed_readers_survive_a_split_retention_and_compaction_before_each_lookup() {
    let rows = MemoryTables::new();
    let node = configured_node_with_batches(rows.clone(), |_, _| {});
    let mut producer = Producer::new(&node, "p", TransactionVersion::V2, 600_000);
    producer.write(&node, "value", 0);
    producer.end(&node, TransactionOutcome::Abort);
    for offset in 5..24 {
        node.send("value", None, &[("KEYS", "k"), ("UNIQ_KEY", &offset.to_string())]);
    }
    let readers = [
        Reader::CommittedFetch,
        Reader::Pull,
        Reader::Search(Criterion::Key, "k"),
        Reader::Search(Criterion::Id, "6"),
        Reader::Search(Criterion::Value, "value"),
        Reader::Pop,
        Reader::Share,
    ];
    check_readers(&node, &rows, &readers, Some(Offset(3)));
}

/// Reads a partition of 24 offsets. A response may lack deleted offsets, and may end early unless it is that of a search.
/// It must not be empty, skip any other offset or have the aborted one.
fn check_readers(node: &Node, rows: &MemoryTables, readers: &[Reader], aborted: Option<Offset>) {
    node.until_applied();
    let partition = node.runtime.block_on(node.broker.partitions().pull(pull_request(Offset(24)))).unwrap().partition;

    let intent = SplitIntent {
        parent: DATA_GROUP,
        child: BrokerGroupId(2),
        placement: node.broker.replication().topology().groups[&DATA_GROUP].clone(),
        partitions: vec![partition],
        reason: SplitReason::Manual,
    };
    let retention = PartitionCommand::AdvanceLogStart { partition, offset: Offset(5) };
    // Only the copy is compacted, so that the node deletes nothing by itself.
    let config = TopicConfig::new([("cleanup.policy", "compact")]).unwrap();
    let compact = PartitionCommand::UpsertTopic {
        topic_id: partition.topic,
        catalog_version: 1_000,
        partitions: vec![0, 1],
        config,
    };
    let applied = reader::applied(rows).unwrap().unwrap();
    let mut rewrite = Rewrite::new(partition, applied.term, applied.index);
    (0..5).for_each(|offset| rewrite.delete(Offset(offset)));
    let changes = [
        ("split", 0..0, after(rows, &Command::Split(Box::new(intent)))),
        ("retention", 0..5, after(rows, &Command::Partitions(retention))),
        ("compaction", 0..5, after(&after(rows, &Command::Partitions(compact)), &Command::Rewrite(rewrite))),
    ];

    for (change, deleted, next) in changes {
        assert_eq!(reader::find_batch(&next, partition, Offset(4)), Ok(None), "{change}");
        let retained =
            |offsets: &[Offset]| Vec::from_iter(offsets.iter().copied().filter(|at| !deleted.contains(&at.0)));
        for reader in readers {
            let read = || node.runtime.block_on(reader.read(&node.broker, partition));
            let expected = retained(&read().unwrap());
            let results = change_before_each_lookup(&next, read);
            assert!(!results.is_empty(), "{reader:?} looks up nothing");
            for (lookup, result) in results.iter().enumerate() {
                let is_valid = match result {
                    // The first epoch begins at the log start.
                    Ok(offsets) if matches!(reader, Reader::EpochEnd) && *offsets == [Offset(5)] => {
                        change == "retention"
                    }
                    Ok(offsets) if aborted.is_some_and(|aborted| offsets.contains(&aborted)) => false,
                    Ok(offsets) if matches!(reader, Reader::Search(..)) && retained(offsets) != expected => false,
                    Ok(offsets) => !offsets.is_empty() && expected.starts_with(&retained(offsets)),
                    Err(BrokerError::NotLeader { cause: NotLeaderCause::PartitionMoved, .. }) => change == "split",
                    Err(BrokerError::OffsetOutOfRange { start: 5, .. }) => change == "retention",
                    Err(BrokerError::Storage(cause)) if cause.to_string().contains("deleted during the read") => {
                        change == "compaction" && aborted.is_some()
                    }
                    Err(_) => false,
                };
                assert!(is_valid, "{reader:?} with {change} before lookup {lookup}: {result:?}");
            }
        }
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
fn read_and_group_request_wait_briefly_for_an_expired_lease() {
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
    let describe = leader.groups().describe_group(GroupId("g".to_owned()));
    let (described, ()) = leader.run(join(describe, async { follower.resume() }));
    assert!(matches!(described, Ok(None)), "{described:?}");

    expire_lease();
    let rejection = BrokerError::NotLeader { leader: None, epoch: None, cause: NotLeaderCause::NoLease };
    for waits in [true, false] {
        let started_at = Instant::now();
        assert_eq!(leader.run(fetch()).unwrap_err(), rejection);
        assert_eq!(started_at.elapsed() > Duration::from_millis(400), waits);
    }
    let is_counted = |line: &str| line.contains("cause=\"no_lease\"") && !line.ends_with(" 0");
    assert!(leader.operations().render_metrics().lines().any(is_counted));
    follower.resume();
}
