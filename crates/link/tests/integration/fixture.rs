//! A source, a target and the link between them. Every function waits until it is done, and panics on failure.

use std::cell::RefCell;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use duolog_admin_api::{
    AlterLink, CreateLink, LinkSource, LinkStatus, MirrorPartitionStatus, MirrorState, PromoteTopics, PromotionResult,
    Promotions, RecordDifference, VerifyPartition,
};
use duolog_broker::Settings;
use duolog_broker::api::{
    Acks, GroupId, OffsetCommits, PartitionOffset, ProducePartition, TransactionPhase, TransactionalProducer,
};
use duolog_cluster::ClusterOptions;
use duolog_frontend::config::ListenerConfig;
use duolog_frontend::listener::Port;
use duolog_kafka::{KafkaConfig, KafkaServer};
use duolog_kafka_client::{Bounds, Client, FetchLimits, FetchedBatch, Position, Security};
use duolog_link::Links;
use duolog_record::{BatchBuilder, RecordBatch};
use duolog_simulator::{Executor, links, network, pass};
use duolog_test_broker::{TIMEOUT, TestNode, topic_ref, until};
use duolog_types::link::StateKind;
use duolog_types::{Endpoint, Offset, Protocol, TimestampMs, TransactionOutcome, TransactionVersion, TransactionalId};
use tempfile::TempDir;

pub const LINK: &str = "old";
pub const SYNC_INTERVAL: Duration = Duration::from_secs(1);
/// The Kafka ports of node 0.
pub const SOURCE_PORT: u16 = 19_092;
pub const TARGET_PORT: u16 = 29_092;

/// The request for a planned promotion. Without names, it is that of all topics.
pub fn planned(topics: &[&str]) -> PromoteTopics {
    PromoteTopics {
        topics: topics.iter().map(ToString::to_string).collect(),
        all: topics.is_empty(),
        ..PromoteTopics::default()
    }
}

/// Runs a future as a client.
pub fn run<T>(future: impl Future<Output = T>) -> T {
    Executor::of_test().block_on(future)
}

/// Lets enough time pass for the link to do what it must not do.
pub fn settle() {
    pass(3 * SYNC_INTERVAL);
}

/// A record per word. Its first letter is the key.
pub fn batch(mut builder: BatchBuilder, values: &str) -> RecordBatch {
    for value in values.split(' ').map(str::as_bytes) {
        builder.push(TimestampMs(-1), Some(&value[..1]), Some(value)).unwrap();
    }
    builder.build().unwrap()
}

#[track_caller]
pub fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "{text:?} lacks {part:?}");
}

/// Commits an offset in partition 0 of topic "t", with the metadata "m".
pub fn commit(cluster: &Cluster, group: &str, offset: i64) {
    let (topic, offset, metadata) = (topic_ref("t"), Offset(offset), "m".to_owned());
    let request = OffsetCommits {
        group: GroupId(group.to_owned()),
        member_id: None,
        instance_id: None,
        generation: -1,
        supports_member_epochs: false,
        retention_ms: None,
        partitions: vec![PartitionOffset { topic, partition: 0, offset, leader_epoch: None, metadata }],
    };
    cluster.run(cluster.groups().commit_offsets(request)).remove(0).unwrap();
}

/// The offset followed by its metadata; empty if there is none.
pub fn committed(cluster: &Cluster, group: &str) -> String {
    let mut offsets = cluster.run(cluster.groups().fetch_offsets(GroupId(group.to_owned()), None)).unwrap();
    offsets.pop().and_then(|of| of.committed).map(|of| format!("{}{}", of.offset.0, of.metadata)).unwrap_or_default()
}

/// Nodes with Kafka front ends. It dereferences to its first node, which leads everything at the start.
pub struct Cluster {
    /// It reads uncommitted records too.
    pub client: Client,
    pub nodes: Vec<TestNode>,
    data_dir: PathBuf,
}

impl Cluster {
    pub fn start<const N: usize>(port: u16, configure: &dyn Fn(&mut Settings, &mut ClusterOptions)) -> Self {
        let data_dir = RefCell::new(None);
        let configure = |settings: &mut Settings, options: &mut ClusterOptions| {
            settings.auto_create_topics = false;
            settings.compaction_check_interval = SYNC_INTERVAL;
            for node in &mut options.nodes {
                node.endpoints = vec![Endpoint::of_default(Protocol::Kafka, "127.0.0.1", port + node.id.0 as u16)];
            }
            data_dir.borrow_mut().get_or_insert_with(|| options.data_dir.clone());
            configure(settings, options);
        };
        let nodes =
            if N == 1 { vec![TestNode::start_with(&configure)] } else { TestNode::cluster::<N>(&configure).into() };
        let mut bootstrap = Vec::new();
        for (node, port) in nodes.iter().zip(port..) {
            let socket = node.run(links().network(host(node)).listen(([127, 0, 0, 1], port).into())).unwrap();
            let (broker, ports) =
                (node.broker.clone(), vec![Port { socket, config: Arc::new(ListenerConfig::default()) }]);
            node.runtime().spawn(async move {
                KafkaServer::new(broker, KafkaConfig::default()).serve(ports, Box::pin(std::future::pending())).await;
            });
            bootstrap.push(format!("127.0.0.1:{port}").parse().unwrap());
        }
        let client = Client::new(bootstrap, Security::default(), TIMEOUT).with_network(network());
        Self { client, nodes, data_dir: data_dir.into_inner().unwrap() }
    }

    /// Produces a [`batch`], and returns its base offset.
    pub fn write(&self, topic: &str, partition: i32, values: &str) -> i64 {
        run(self.client.append(topic, partition, &batch(BatchBuilder::new(), values))).unwrap().base_offset
    }

    /// Produces a [`batch`] to partition 0 in a new transaction.
    pub fn begin(&self, topic: &str, values: &str) -> TransactionalProducer {
        let (service, id) = (self.transactions(), TransactionalId(values.to_owned()));
        let identity = self.run(service.init_txn_producer(id.clone(), 600_000, None)).unwrap();
        let records =
            batch(BatchBuilder::new().producer(identity.id, identity.epoch, 0).transactional(), values).into_bytes();
        let (request, acks) = (
            vec![ProducePartition { topic: topic_ref(topic), partition: 0, records, is_pipelined: false }],
            Acks::All { timeout: TIMEOUT },
        );
        let _ = self
            .run(service.produce_in_txn(id.clone(), TransactionVersion::V2, request, acks, Default::default()))
            .remove(0)
            .unwrap();
        TransactionalProducer { id, identity }
    }

    pub fn end(&self, producer: TransactionalProducer, outcome: TransactionOutcome) {
        let id = producer.id.clone();
        self.run(self.transactions().end_txn(producer, outcome, TransactionVersion::V2)).unwrap();
        until("the marker is written", || {
            self.run(self.transactions().describe_txn(id.clone())).unwrap().phase == TransactionPhase::Complete(outcome)
        });
    }

    pub fn delete_records(&self, topic: &str, before: i64) {
        self.run(self.partitions().delete_records(topic_ref(topic), 0, Some(Offset(before)), TIMEOUT)).unwrap();
    }

    pub fn delete_topic(&self, topic: &str) {
        self.run(self.controller().delete_topics(vec![topic_ref(topic)], TIMEOUT)).remove(0).unwrap();
    }

    pub fn has_topic(&self, topic: &str) -> bool {
        self.metadata().topic_head(&topic_ref(topic)).is_ok()
    }

    /// `None` if the partition does not exist.
    pub fn bounds(&self, topic: &str, partition: i32) -> Option<Bounds> {
        let bounds = run(self.client.bounds(&[topic.to_owned()])).unwrap().remove(topic)?.ok()?;
        bounds.partitions.into_iter().nth(partition as usize)
    }

    /// The records from the log start, as in "0:a 2:b".
    pub fn read(&self, topic: &str, partition: i32) -> String {
        let Bounds { log_start, high_watermark, .. } = self.bounds(topic, partition).expect("the partition exists");
        let leader = run(self.client.leaders(topic)).unwrap()[&partition];
        let (mut offset, mut records) = (log_start, Vec::new());
        while offset < high_watermark {
            let position = Position { topic: topic.into(), topic_id: None, partition, leader_epoch: -1, offset };
            let limits = FetchLimits { bytes_max: 1 << 20, partition_bytes_max: 1 << 20, wait: Duration::ZERO };
            for fetched in run(self.client.fetch_at(leader, &[position], limits)).unwrap().remove(0).unwrap().batches {
                let (FetchedBatch::Records(batch) | FetchedBatch::Skipped(batch)) = fetched;
                // A marker without a producer stands for a gap.
                if batch.view().is_control() && batch.view().producer_id().0 < 0 {
                    offset = batch.end_offset().0;
                }
                for record in
                    batch.records(1 << 20).unwrap().map(Result::unwrap).filter(|record| record.offset.0 >= offset)
                {
                    records.push(format!("{}:{}", record.offset.0, record.value.unwrap().escape_ascii()));
                }
                offset = batch.end_offset().0;
            }
        }
        records.join(" ")
    }

    /// A copy of the first node's data directory.
    pub fn copy_disk(&self) -> TempDir {
        let copy = tempfile::tempdir().unwrap();
        copy_dir(&self.data_dir, copy.path());
        copy
    }
}

impl Deref for Cluster {
    type Target = TestNode;

    fn deref(&self) -> &TestNode {
        &self.nodes[0]
    }
}

pub struct Pair {
    /// In the order of the target's nodes.
    pub links: Vec<Links>,
    pub source: Cluster,
    pub target: Cluster,
}

impl Pair {
    /// Two single nodes without a link. The source has the empty topic "t" with one partition.
    pub fn start() -> Self {
        Self::of_sizes::<1, 1>()
    }

    pub fn of_sizes<const SOURCE: usize, const TARGET: usize>() -> Self {
        let source = Cluster::start::<SOURCE>(SOURCE_PORT, &|_, _| {});
        source.create_topic("t", 1, &[]);
        Self::new(source, Cluster::start::<TARGET>(TARGET_PORT, &|_, _| {}))
    }

    pub fn new(source: Cluster, target: Cluster) -> Self {
        let start =
            |node: &TestNode| node.run(async { Links::start(node.broker.clone(), links().network(host(node))) });
        Self { links: target.nodes.iter().map(start).collect(), source, target }
    }

    /// Writes a batch to topic "t", creates the link, and waits until the batch is copied.
    pub fn mirroring(self, values: &str) -> Self {
        self.source.write("t", 0, values);
        self.create(AlterLink::default());
        self.catch_up("t", 0);
        self
    }

    /// Completes the settings with the source and [`SYNC_INTERVAL`].
    pub fn request(mut settings: AlterLink) -> CreateLink {
        settings.source.get_or_insert_with(|| LinkSource {
            bootstrap: vec![format!("127.0.0.1:{SOURCE_PORT}")],
            ..LinkSource::default()
        });
        settings.sync_interval_ms.get_or_insert(SYNC_INTERVAL.as_millis() as u64);
        CreateLink { name: LINK.to_owned(), settings, dry_run: false }
    }

    pub fn create(&self, settings: AlterLink) {
        self.target.run(self.links[0].create(Self::request(settings))).unwrap();
    }

    pub fn alter(&self, settings: AlterLink) {
        self.target.run(self.links[0].alter(LINK.to_owned(), settings)).unwrap();
    }

    /// Changes the source while the link is paused.
    pub fn while_paused(&self, change: impl FnOnce()) {
        self.alter(AlterLink { paused: Some(true), ..AlterLink::default() });
        pass(SYNC_INTERVAL);
        change();
        self.alter(AlterLink { paused: Some(false), ..AlterLink::default() });
    }

    pub fn status(&self) -> LinkStatus {
        self.target.run(self.links[0].status(LINK.to_owned())).unwrap()
    }

    /// Waits for a state of partition 0.
    pub fn until_state(&self, topic: &str, state: MirrorState) -> MirrorPartitionStatus {
        let mut partition = None;
        until(&format!("{topic} is {state:?}"), || {
            let status = self.target.run(self.links[0].status(LINK.to_owned()));
            let topics = status.into_iter().flat_map(|status| status.topics);
            partition = topics.filter(|of| of.name == topic).flat_map(|of| of.partitions).next();
            partition.as_ref().is_some_and(|partition| partition.state == state)
        });
        partition.unwrap()
    }

    /// Waits until the mirror spans the offsets from the source's log start to its last stable offset.
    pub fn catch_up(&self, topic: &str, partition: i32) {
        let source = self.source.bounds(topic, partition).unwrap();
        until("the mirror has caught up", || {
            let bounds = self.target.bounds(topic, partition);
            bounds.is_some_and(|own| (own.log_start, own.high_watermark) == (source.log_start, source.last_stable))
        });
    }

    /// A planned promotion that meets no obstacle.
    #[track_caller]
    pub fn promote(&self, topic: &str) -> PromotionResult {
        let mut outcome = self.send_promotion(planned(&[topic]));
        assert!(outcome.obstacles.is_empty(), "{outcome:?}");
        outcome.topics.remove(0)
    }

    /// Asserts that a planned promotion of topic "t" is refused.
    #[track_caller]
    pub fn assert_not_promotable(&self, cause: &str) {
        self.assert_refused(planned(&["t"]), cause);
    }

    /// Asserts that a promotion needs an operator, and changes no mirror.
    #[track_caller]
    pub fn assert_refused(&self, request: PromoteTopics, cause: &str) {
        let mirrors = self.target.mirrors().topics(LINK);
        let outcome = self.target.run(self.links[0].promote(LINK.to_owned(), request));
        assert!(!outcome.as_ref().is_ok_and(|outcome| outcome.catching_up), "{outcome:?}");
        assert_contains(&outcome.map_or_else(|error| error.to_string(), |outcome| outcome.obstacles.join("\n")), cause);
        assert_eq!(self.target.mirrors().topics(LINK), mirrors);
    }

    /// Asserts that topic "t" is promoted only if this kind is abandoned, and that both attempts name the amount.
    #[track_caller]
    pub fn abandon(&self, kind: StateKind, amount: &str) {
        let others = StateKind::ALL.into_iter().filter(|other| *other != kind).collect();
        self.assert_refused(PromoteTopics { abandon: others, ..planned(&["t"]) }, amount);
        let outcome = self.send_promotion(PromoteTopics { abandon: vec![kind], ..planned(&["t"]) });
        assert!(outcome.topics.len() == 1 && outcome.notes.join("\n").contains(amount), "{outcome:?}");
    }

    pub fn fail_over(&self, topic: &str) -> PromotionResult {
        self.send_promotion(PromoteTopics { accept_loss: true, ..planned(&[topic]) }).topics.remove(0)
    }

    pub fn send_promotion(&self, request: PromoteTopics) -> Promotions {
        self.target.run(self.links[0].promote(LINK.to_owned(), request)).unwrap()
    }

    /// The number of equal records in partition 0, and the differences.
    pub fn verify(&self, topic: &str) -> (u64, Vec<RecordDifference>) {
        let (mut records, mut differences, mut cursor) = (0, Vec::new(), None);
        loop {
            let request = VerifyPartition { topic: topic.to_owned(), partition: 0, cursor };
            let step = self.target.run(self.links[0].verify(LINK.to_owned(), request)).unwrap();
            (records, cursor) = (records + step.records, step.cursor);
            differences.extend(step.differences);
            if cursor.is_none() {
                return (records, differences);
            }
        }
    }

    pub fn kill_first_target_node(&mut self) {
        self.links.remove(0);
        self.target.nodes.remove(0);
    }

    /// Replaces the source with a node that starts from this disk. The link reaches it only after `prepare`.
    pub fn replace_source(&mut self, disk: &TempDir, prepare: impl FnOnce(&Cluster)) {
        // Hosts are numbered in the order of their starts.
        let next_host = self.source.nodes.iter().chain(&self.target.nodes).map(host).max().unwrap() + 1;
        self.target.nodes.iter().for_each(|node| links().cut(host(node), next_host));
        self.source.nodes.clear();
        self.source = Cluster::start::<1>(SOURCE_PORT, &|_, options| copy_dir(disk.path(), &options.data_dir));
        assert_eq!(host(&self.source), next_host);
        prepare(&self.source);
        self.target.nodes.iter().for_each(|node| links().repair(host(node), next_host));
    }
}

fn host(node: &TestNode) -> u32 {
    node.runtime().process().host()
}

fn copy_dir(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        if entry.file_type().unwrap().is_dir() {
            copy_dir(&entry.path(), &to.join(entry.file_name()));
        } else {
            std::fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
        }
    }
}
