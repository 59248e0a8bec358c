//! The clients' view of the simulated cluster.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use duolog_broker::api::{
    Acks, EpochCheck, EpochEnd, Fetch, FetchPartition, Fetched, GroupError, ItemResult, NewTopic, ProducePartition,
    Produced, TopicRef,
};
use duolog_broker::{Broker, BrokerError};
use duolog_checker::history::messages::{Kind, MessageTopic};
use duolog_checker::history::{PartitionKey, Topic, Value};
use duolog_record::{Record, RecordBatch};
use duolog_types::topology::Topology;
use duolog_types::{BrokerGroupId, IsolationLevel, LeaderEpoch, Offset, TransactionError};
use parking_lot::MutexGuard;
use tokio::time::{Instant, sleep, timeout};

use crate::bucket::SimBucket;
use crate::node::{MembershipStatus, SimNode, node_id};

/// A client retries if no response arrives in this time.
const CALL_TIMEOUT: Duration = Duration::from_millis(3_000);
/// A request is not retried after this time.
const GIVE_UP: Duration = Duration::from_secs(3);
/// The topic that is never tiered.
const LOCAL_TOPIC: usize = 2;
/// The backoff before trying another node.
pub const PAUSE: Duration = Duration::from_millis(20);

/// The nodes and topics of a simulation.
#[derive(Clone)]
pub struct SimCluster {
    pub nodes: Arc<Vec<Arc<SimNode>>>,
    pub topics: Arc<Vec<Topic>>,
    pub message_topics: Arc<Vec<MessageTopic>>,
    /// The topics of Kafka transactions. Empty in a seed without them.
    pub transaction_topics: Arc<Vec<Topic>>,
}

/// The reason why an attempt failed.
#[derive(Debug)]
pub enum Failure {
    /// The request certainly had no effect.
    Rejected,
    /// The request may have taken effect.
    Unknown(String),
    /// The broker returned a non-retriable error.
    Final(BrokerError),
}

/// The result of a fetch from a partition's leader.
pub struct Read {
    /// The point at which the log diverges from the reader's.
    pub diverging: Option<EpochEnd>,
    /// The records with their leader epochs. Empty at the end of the log.
    pub records: Vec<(Record, LeaderEpoch)>,
    pub high_watermark: i64,
    pub log_start_offset: i64,
}

impl Read {
    /// Offsets and values.
    pub fn values(&self) -> impl Iterator<Item = (i64, Value)> + '_ {
        self.records.iter().map(|(record, _)| (record.offset.0, value_of(record)))
    }
}

/// The value that a record carries.
pub fn value_of(record: &Record) -> Value {
    Value::of_payload(record.value.as_deref().unwrap_or_default())
}

impl SimCluster {
    pub fn topic_name(&self, partition_key: PartitionKey) -> &str {
        &self.topics[usize::from(partition_key.topic)].name
    }

    pub fn has_bucket(&self) -> bool {
        self.nodes[0].setup.bucket.is_some()
    }

    /// The object store. It stays empty in a seed without a bucket.
    pub fn bucket(&self) -> MutexGuard<'_, SimBucket> {
        self.nodes[0].bucket.lock()
    }

    /// Makes a topic tiered if the seed has a bucket.
    pub fn tier(&self, mut topic: NewTopic) -> NewTopic {
        let has_half_messages =
            self.message_topics.iter().any(|of| of.name == topic.name && of.kind == Kind::Transaction);
        topic
            .configs
            .extend(self.nodes[0].setup.bucket.into_iter().flat_map(|bucket| bucket.topic_configs(has_half_messages)));
        topic
    }

    /// The newest topology of the running nodes.
    pub fn topology(&self) -> Arc<Topology> {
        let known = self.nodes.iter().filter_map(|node| node.inspect(|broker| broker.replication().topology()));
        known.max_by_key(|topology| topology.version).unwrap_or_default()
    }

    /// Whether a node must have a replica of a broker group.
    pub fn holds(&self, node: &SimNode, group: BrokerGroupId) -> bool {
        self.topology().replica_on(group, node_id(node.id)).is_some()
    }

    /// The nodes that must have a replica of a broker group.
    pub fn holders(&self, group: BrokerGroupId) -> impl Iterator<Item = &Arc<SimNode>> {
        self.nodes.iter().filter(move |node| self.holds(node, group))
    }

    /// One attempt at one node.
    pub async fn attempt<T, F>(&self, node: usize, call: impl FnOnce(Broker) -> F) -> Result<T, Failure>
    where
        T: Send + 'static,
        F: Future<Output = ItemResult<T>> + Send + 'static,
    {
        match timeout(CALL_TIMEOUT, self.nodes[node].call(call)).await {
            Ok(Some(Ok(response))) => Ok(response),
            Ok(Some(Err(error))) => Err(failure(error)),
            Ok(None) => Err(Failure::Unknown("the node is down".to_owned())),
            Err(_) => Err(Failure::Unknown("request timed out".to_owned())),
        }
    }

    /// Makes attempts at one node after another, until one has a final result or the time is up.
    pub async fn retry<T, F>(&self, node: &mut usize, call: impl FnOnce(Broker) -> F + Clone) -> Result<T, Failure>
    where
        T: Send + 'static,
        F: Future<Output = ItemResult<T>> + Send + 'static,
    {
        let end = Instant::now() + GIVE_UP;
        loop {
            let result = self.attempt(*node, call.clone()).await;
            match &result {
                Err(Failure::Final(BrokerError::Transaction(TransactionError::Concurrent))) => {}
                Ok(_) | Err(Failure::Final(_)) => return result,
                Err(Failure::Rejected | Failure::Unknown(_)) => *node = self.after(*node),
            }
            if Instant::now() >= end {
                return result;
            }
            sleep(PAUSE).await;
        }
    }

    /// Returns whether the topic exists. It gives up like [`Self::retry`].
    pub async fn create_topic(&self, topic: NewTopic) -> bool {
        let create = |broker: Broker| async move {
            broker.controller().create_topics(vec![topic], Duration::from_secs(2), false).await.remove(0)
        };
        matches!(self.retry(&mut 0, create).await, Ok(_) | Err(Failure::Final(BrokerError::TopicExists(_))))
    }

    /// Like `produce_to`, with the attempts of [`Self::retry`].
    pub async fn retry_produce(
        &self,
        node: &mut usize,
        topic: &str,
        partition: i32,
        records: Bytes,
    ) -> Result<Offset, Failure> {
        let batch = ProducePartition { topic: TopicRef::Name(topic.to_owned()), partition, records };
        self.retry(node, |broker| produce(broker, batch)).await
    }

    /// The next node that is present.
    pub fn after(&self, node: usize) -> usize {
        let all = 1..=self.nodes.len();
        let next = all.map(|step| (node + step) % self.nodes.len()).find(|next| self.nodes[*next].is_present());
        next.expect("some node is present")
    }

    /// Sends a batch to a node once and returns its base offset.
    pub async fn produce(&self, node: usize, partition_key: PartitionKey, records: Bytes) -> Result<Offset, Failure> {
        self.produce_to(node, self.topic_name(partition_key), partition_key.partition, records).await
    }

    /// Like `produce`, for any topic.
    pub async fn produce_to(
        &self,
        node: usize,
        topic: &str,
        partition: i32,
        records: Bytes,
    ) -> Result<Offset, Failure> {
        let batch = ProducePartition { topic: TopicRef::Name(topic.to_owned()), partition, records };
        self.attempt(node, |broker| produce(broker, batch)).await
    }

    /// Reads a partition of one of the run's topics, if this node leads it.
    pub async fn read(&self, node: usize, partition_key: PartitionKey, from: i64) -> Result<Read, Failure> {
        self.read_topic(node, self.topic_name(partition_key), partition_key.partition, from).await
    }

    /// Like `read`, with the leader epoch of the previous record.
    pub async fn read_after(
        &self,
        node: usize,
        partition_key: PartitionKey,
        from: i64,
        epoch: Option<LeaderEpoch>,
    ) -> Result<Read, Failure> {
        self.fetch(node, self.topic_name(partition_key), partition_key.partition, from, epoch).await
    }

    /// Reads a partition of any topic, if this node leads it.
    pub async fn read_topic(&self, node: usize, topic: &str, partition: i32, from: i64) -> Result<Read, Failure> {
        self.fetch(node, topic, partition, from, None).await
    }

    /// One fetch of a partition, if this node leads it.
    pub async fn fetch_batches(
        &self,
        node: usize,
        topic: &str,
        partition: i32,
        from: i64,
        last_fetched_epoch: Option<LeaderEpoch>,
        isolation: IsolationLevel,
    ) -> Result<Fetched, Failure> {
        let topic = TopicRef::Name(topic.to_owned());
        self.attempt(node, move |broker| async move {
            let partition = FetchPartition {
                topic,
                partition,
                fetch_offset: Offset(from),
                bytes_max: 1 << 20,
                epoch: EpochCheck::default(),
                last_fetched_epoch,
            };
            let fetch = Fetch {
                partitions: vec![partition],
                bytes_min: 1,
                bytes_max: 1 << 20,
                wait_max: Duration::from_millis(200),
                isolation,
            };
            broker.partitions().fetch(fetch).await.remove(0)
        })
        .await
    }

    async fn fetch(
        &self,
        node: usize,
        topic: &str,
        partition: i32,
        from: i64,
        epoch: Option<LeaderEpoch>,
    ) -> Result<Read, Failure> {
        let fetched = self.fetch_batches(node, topic, partition, from, epoch, IsolationLevel::ReadUncommitted).await?;
        let mut records = Vec::new();
        for bytes in fetched.records {
            let batch = RecordBatch::parse(bytes).expect("a batch that was stored");
            let epoch = batch.view().leader_epoch();
            for record in batch.records(1 << 20).expect("a batch that was stored") {
                let record = record.expect("a record that was stored");
                if record.offset.0 >= from {
                    records.push((record, epoch));
                }
            }
        }
        let (high_watermark, log_start_offset) = (fetched.high_watermark.0, fetched.log_start_offset.0);
        Ok(Read { records, high_watermark, log_start_offset, diverging: fetched.diverging })
    }

    /// Creates the topics, trying one node after another.
    pub async fn create_topics(&self) {
        let of_modes = self
            .topics
            .iter()
            .chain(self.transaction_topics.iter())
            .map(|topic| new_topic(&topic.name, topic.partition_count, topic.mode(), None));
        let of_messages = self.message_topics.iter().map(|topic| {
            let mode = format!("{}/{}", topic.replication.as_str(), topic.flush.as_str());
            new_topic(&topic.name, topic.partition_count, mode, Some(message_type(topic.kind)))
        });
        for topic in of_modes.chain(of_messages) {
            // One topic stays local, so that backups reuse packs, and the cleaner finds live batches among the tiered ones.
            let topic = if topic.name == self.topics[LOCAL_TOPIC].name { topic } else { self.tier(topic) };
            for turn in 0.. {
                let topics = vec![topic.clone()];
                let node = turn % self.nodes.len();
                let created = self.attempt(node, move |broker| async move {
                    broker.controller().create_topics(topics, Duration::from_secs(5), false).await.remove(0)
                });
                match created.await {
                    Ok(_) | Err(Failure::Final(BrokerError::TopicExists(_))) => break,
                    Err(Failure::Final(error)) => panic!("topic {}: {error}", topic.name),
                    Err(Failure::Rejected | Failure::Unknown(_)) => sleep(PAUSE).await,
                }
            }
        }
    }

    /// Waits until every node is ready.
    pub async fn ready(&self, limit: Duration) -> Vec<u32> {
        let end = Instant::now() + limit;
        loop {
            let present = self.nodes.iter().filter(|node| node.membership() == MembershipStatus::Present);
            let waiting: Vec<u32> = present.filter(|node| !node.is_ready()).map(|node| node.id).collect();
            if waiting.is_empty() || Instant::now() >= end {
                return waiting;
            }
            sleep(PAUSE).await;
        }
    }
}

async fn produce(broker: Broker, batch: ProducePartition) -> ItemResult<Offset> {
    let acks = Acks::All { timeout: Duration::from_secs(2) };
    let produced: Produced = broker.partitions().produce(vec![batch], acks).await.remove(0)?;
    // No await may come between this and the acknowledgement.
    broker.partitions().confirm(produced).map(|produced| produced.base_offset)
}

pub fn new_topic(name: &str, partitions: i32, mode: String, message_type: Option<&str>) -> NewTopic {
    let (replication, flush) = mode.split_once('/').expect("replication/flush");
    let config = |key: &str, value: &str| (key.to_owned(), Some(value.to_owned()));
    let mut configs = vec![config("duolog.replication", replication), config("duolog.flush", flush)];
    configs.extend(message_type.map(|kind| config("message.type", kind)));
    NewTopic {
        name: name.to_owned(),
        partitions: Some(partitions),
        replication_factor: None,
        assignments: Vec::new(),
        configs,
    }
}

fn message_type(kind: Kind) -> &'static str {
    match kind {
        Kind::Normal | Kind::Letters | Kind::Filtered => "NORMAL",
        Kind::Fifo => "FIFO",
        Kind::Delay => "DELAY",
        Kind::Transaction => "TRANSACTION",
        Kind::Remoting => "MIXED",
    }
}

fn failure(error: BrokerError) -> Failure {
    match error {
        BrokerError::NotLeader { .. }
        | BrokerError::LeaderNotAvailable
        | BrokerError::FencedLeaderEpoch { .. }
        | BrokerError::UnknownLeaderEpoch { .. }
        | BrokerError::UnknownTopic(_)
        | BrokerError::UnknownTopicId(_)
        | BrokerError::UnknownPartition { .. } => Failure::Rejected,
        BrokerError::RequestTimedOut(_)
        | BrokerError::Call(_)
        | BrokerError::Storage(_)
        | BrokerError::NotCoordinator
        | BrokerError::CoordinatorNotAvailable
        | BrokerError::CoordinatorLoading
        | BrokerError::Group(GroupError::NotCoordinator | GroupError::CoordinatorNotAvailable) => {
            Failure::Unknown(error.to_string())
        }
        error => Failure::Final(error),
    }
}
