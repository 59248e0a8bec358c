//! Creates one topic per durability mode, and the RocketMQ topics, through the Kafka admin API.

use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use duolog_checker::history::messages::{Kind, MessageTopic};
use duolog_checker::history::{Sync, Topic};
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;

use super::Shared;
use crate::client::{self, Bootstrap};

pub const PARTITION_COUNT: i32 = 4;

const LOCAL_MS: &str = "2000";
/// A repeated commit of a half message is rejected once the message is only in the bucket. This time outlasts the retries.
const HALF_MESSAGES_LOCAL_MS: &str = "60000";
const CREATE_LIMIT: Duration = Duration::from_secs(30);

/// The topic configs that select the mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConfigNames {
    /// `duolog.replication` and `duolog.flush`.
    Duolog,
    /// `min.insync.replicas` and `flush.messages` wherever they can select the mode.
    Kafka,
    /// Three replicas and `min.insync.replicas=2`. The producer's `acks` selects the mode.
    PlainKafka,
}

/// The four modes, or those among them that `only` names.
pub fn of_modes(only: &[String], has_group: bool) -> Vec<Topic> {
    let mut topics = Vec::new();
    for replication in [Sync::Sync, Sync::Async] {
        for flush in [Sync::Sync, Sync::Async] {
            let name = format!("chaos-{}-{}", replication.as_str(), flush.as_str());
            if only.is_empty() || only.iter().any(|only| name.ends_with(&format!("chaos-{only}"))) {
                topics.push(Topic { name, replication, flush, partition_count: PARTITION_COUNT, has_group });
            }
        }
    }
    topics
}

/// The two modes of a broker with Kafka's contract.
pub fn of_acks(has_group: bool) -> Vec<Topic> {
    let topic = |name: &str, replication| Topic {
        name: name.to_owned(),
        replication,
        flush: Sync::Async,
        partition_count: PARTITION_COUNT,
        has_group,
    };
    vec![topic("acks-all", Sync::Sync), topic("acks-1", Sync::Async)]
}

/// The other modes stay local, so that the cleaner has batches to pack, and backups have packs to reuse.
pub fn is_tiered(replication: Sync, flush: Sync) -> bool {
    replication == flush
}

pub fn create(
    bootstrap: &Bootstrap,
    topics: &[Topic],
    names: ConfigNames,
    message_topics: &[MessageTopic],
    with_bucket: bool,
) -> Result<()> {
    let of_kafka = topics
        .iter()
        .map(|topic| tier(new_topic(topic, names), with_bucket && is_tiered(topic.replication, topic.flush), LOCAL_MS));
    let of_messages = message_topics.iter().map(|topic| {
        let has_half_messages = matches!(topic.kind, Kind::Transaction | Kind::Remoting);
        let local_ms = if has_half_messages { HALF_MESSAGES_LOCAL_MS } else { LOCAL_MS };
        tier(new_message_topic(topic), with_bucket && is_tiered(topic.replication, topic.flush), local_ms)
    });
    create_all(bootstrap, &of_kafka.chain(of_messages).collect::<Vec<_>>())
}

/// Creates a `sync/sync` topic with further configs.
pub fn create_durable(shared: &Shared, name: &str, partition_count: i32, configs: &[(&str, &str)]) -> Result<()> {
    let mut topic = NewTopic::new(name, partition_count, TopicReplication::Fixed(-1));
    topic.config = [&[("duolog.replication", "sync"), ("duolog.flush", "sync")], configs].concat();
    create_all(&shared.bootstrap, &[tier(topic, shared.with_bucket, LOCAL_MS)])
}

pub fn create_all(bootstrap: &Bootstrap, new_topics: &[NewTopic]) -> Result<()> {
    let admin: AdminClient<DefaultClientContext> = client::base(bootstrap).create()?;
    let options = AdminOptions::new().request_timeout(Some(CREATE_LIMIT)).operation_timeout(Some(CREATE_LIMIT));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let created = runtime
        .block_on(async { tokio::time::timeout(2 * CREATE_LIMIT, admin.create_topics(new_topics, &options)).await })
        .context("CreateTopics timed out")??;
    for result in created {
        result.map_err(|(topic, error)| anyhow!("cannot create topic {topic}: {error}"))?;
    }
    Ok(())
}

fn tier<'a>(topic: NewTopic<'a>, is_tiered: bool, local_ms: &'a str) -> NewTopic<'a> {
    if is_tiered { topic.set("remote.storage.enable", "true").set("local.retention.ms", local_ms) } else { topic }
}

fn new_topic(topic: &Topic, names: ConfigNames) -> NewTopic<'_> {
    let new = NewTopic::new(&topic.name, topic.partition_count, TopicReplication::Fixed(-1));
    match names {
        ConfigNames::Duolog => {
            new.set("duolog.replication", topic.replication.as_str()).set("duolog.flush", topic.flush.as_str())
        }
        ConfigNames::PlainKafka => {
            NewTopic { replication: TopicReplication::Fixed(3), ..new }.set("min.insync.replicas", "2")
        }
        ConfigNames::Kafka => {
            // No Kafka config makes the replication of a batch with acks=all asynchronous.
            let (key, value) = if topic.replication == Sync::Sync {
                ("min.insync.replicas", "1")
            } else {
                ("duolog.replication", "async")
            };
            let flush_messages = if topic.flush == Sync::Sync { "1" } else { "1000000" };
            new.set(key, value).set("flush.messages", flush_messages)
        }
    }
}

fn new_message_topic(topic: &MessageTopic) -> NewTopic<'_> {
    let message_type = match topic.kind {
        Kind::Normal | Kind::Letters | Kind::Filtered => "NORMAL",
        Kind::Fifo => "FIFO",
        Kind::Delay => "DELAY",
        Kind::Transaction => "TRANSACTION",
        Kind::Remoting => "MIXED",
    };
    NewTopic::new(&topic.name, topic.partition_count, TopicReplication::Fixed(-1))
        .set("message.type", message_type)
        .set("duolog.replication", topic.replication.as_str())
        .set("duolog.flush", topic.flush.as_str())
}
