//! The clients' view of the simulated cluster.
//!
//! [`kafka`] sends requests over the network. The operator, and the few clients without a wire protocol, call a node's broker directly.

pub mod kafka;
pub mod links;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use duolog_broker::api::{GroupError, ItemResult, NewTopic};
use duolog_broker::{Broker, BrokerError};
use duolog_checker::history::messages::{Kind, MessageTopic};
use duolog_checker::history::{PartitionKey, Topic, Value};
use duolog_record::Record;
use duolog_simulator::Random;
use duolog_types::BrokerGroupId;
use duolog_types::topology::Topology;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep, timeout};

use crate::bucket::SimBucket;
use crate::node::{MembershipStatus, SimNode, node_id};
use kafka::IdleConnections;
use links::ClientLinks;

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
    pub links: ClientLinks,
    pub idle: Arc<Mutex<IdleConnections>>,
}

/// The reason why a direct call failed.
#[derive(Debug)]
pub enum Failure {
    /// The request certainly had no effect.
    Rejected,
    /// The request may have taken effect.
    Unknown(#[expect(dead_code, reason = "violations print it")] String),
    /// The broker returned a non-retriable error.
    Final(BrokerError),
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
        let has_half_messages = self
            .message_topics
            .iter()
            .any(|of| of.name == topic.name && matches!(of.kind, Kind::Transaction | Kind::Remoting));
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

    /// One direct call of one node.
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

    /// The nodes that clients may call.
    pub fn present(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|node| self.nodes[*node].is_present()).collect()
    }

    /// A random node that is present.
    pub fn some_node(&self, random: &mut Random) -> usize {
        let present = self.present();
        present[random.below(present.len() as u64) as usize]
    }

    /// The next node that is present.
    pub fn after(&self, node: usize) -> usize {
        let all = 1..=self.nodes.len();
        let next = all.map(|step| (node + step) % self.nodes.len()).find(|next| self.nodes[*next].is_present());
        next.expect("some node is present")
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
