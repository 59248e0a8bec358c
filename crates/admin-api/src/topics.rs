//! Topics and partitions.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::Rates;

/// The topics that the user may describe.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TopicList {
    /// By name.
    pub topics: Vec<Topic>,
    /// Why values are unknown.
    pub warnings: Vec<String>,
}

/// A topic, summed over its partitions.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Topic {
    pub name: String,
    pub id: String,
    /// Whether the broker created it for dead letters, traces or committed offsets.
    pub internal: bool,
    /// Whether its deletion is rejected, because it has `duolog.deletion.protection=true`.
    pub protected: bool,
    /// Whether it holds lite topics, because it has `message.type=LITE`.
    pub lite: bool,
    /// Whether it uses tiered storage, because it has `remote.storage.enable=true`.
    pub tiered: bool,
    /// Whether its permission or its queue counts restrict any partition.
    pub restricted: bool,
    /// Null unless a link copies it from another cluster.
    pub mirror: Option<TopicMirror>,
    pub partitions: u32,
    pub replicas: u32,
    /// `REPLICATION/FLUSH`, such as `sync/async`: the weakest mode that a producer can get.
    pub durability: String,
    /// The high watermarks minus the log start offsets. It exceeds the number of records by those that compaction removed, and
    /// by transaction markers. Null if a leader is missing.
    pub retained_offsets: Option<u64>,
    /// The size of the retained record batches. Each counts once, wherever it is stored.
    pub retained_bytes: Option<u64>,
    /// The part of it that each replica has on its disk.
    pub local_bytes: Option<u64>,
    /// The part of it that is in the bucket. A batch can be both local and tiered.
    pub tiered_bytes: Option<u64>,
    /// Over the last seconds. Null if a node that may lead a partition did not respond.
    pub rates: Option<Rates>,
    /// The partitions that have a leader, and a voter that is not in sync.
    pub under_replicated_partitions: u32,
    /// The partitions without a leader.
    pub offline_partitions: u32,
}

/// The link of a mirror topic. Such a topic rejects producers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TopicMirror {
    pub link: String,
    /// Whether its promotion has begun.
    pub promoting: bool,
}

/// A topic with a page of its partitions.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TopicDetails {
    pub topic: Topic,
    /// By number.
    pub partitions: Vec<Partition>,
    /// Why values are unknown.
    pub warnings: Vec<String>,
}

/// A partition. Its offsets are null if its leader is missing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Partition {
    pub partition: u32,
    pub broker_group: u32,
    /// The number of its broker for classic RocketMQ clients, if that differs from the broker group after a split.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub classic_broker: Option<u32>,
    /// What Kafka clients may do: `read-write`, `read-only`, `write-only` or `none`.
    pub kafka_access: String,
    /// What a route offers to RocketMQ clients, with the same values.
    pub rocketmq_access: String,
    pub leader: Option<u64>,
    pub leader_epoch: i32,
    pub replicas: Vec<u64>,
    pub in_sync_replicas: Vec<u64>,
    pub log_start_offset: Option<i64>,
    /// Records below this offset are read from the bucket.
    pub local_start_offset: Option<i64>,
    pub high_watermark: Option<i64>,
    pub retained_bytes: Option<u64>,
    pub local_bytes: Option<u64>,
    pub tiered_bytes: Option<u64>,
}

/// Creates a topic.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateTopic {
    pub name: String,
    /// Default: the nodes' `num.partitions`.
    pub partitions: Option<i32>,
    /// Any from 1 to the number of nodes is accepted. Every node stores every partition.
    pub replication_factor: Option<i16>,
    /// `REPLICATION/FLUSH`. It stands for the configs `duolog.replication` and `duolog.flush`.
    pub durability: Option<String>,
    #[serde(default)]
    pub configs: BTreeMap<String, String>,
}

/// A new topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CreatedTopic {
    pub name: String,
    pub id: String,
    pub partitions: u32,
    pub replicas: u32,
    pub durability: String,
}

/// Adds partitions.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct GrowTopic {
    /// The new total.
    pub partitions: i32,
}

/// Selects a page of lite topics.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct LiteTopicQuery {
    /// The page starts at this name, or else at the next one.
    pub from: Option<String>,
    /// The maximum number of names. Default: 100. At most 1,000.
    pub limit: Option<u32>,
    /// The consumer group whose lag and subscribers are reported. It needs DESCRIBE.
    pub group: Option<String>,
}

/// A page of lite topics.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LiteTopics {
    /// By name.
    pub lite_topics: Vec<LiteTopic>,
    /// The value of `from` for the next page. Null on the last page.
    pub next: Option<String>,
    /// Why rows are missing.
    pub warnings: Vec<String>,
}

/// A lite topic in one partition of its parent. Its offsets count only its own messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LiteTopic {
    pub name: String,
    pub partition: u32,
    pub first_offset: i64,
    pub end_offset: i64,
    pub last_message_ms: i64,
    /// The consumers that subscribe to it by name.
    pub subscribers: u32,
    /// The messages that the group has not consumed. Null without a group.
    pub lag: Option<i64>,
}
