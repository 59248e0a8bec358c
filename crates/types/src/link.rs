//! Cluster links, which copy the topics of another cluster with their offsets. The catalog stores these types.

use serde::{Deserialize, Serialize};

use crate::{EncryptedSecret, LeaderEpoch, Offset, TimestampMs, TopicId};

/// Maximum links of a cluster.
pub const LINKS_MAX: usize = 32;

/// A read-only key of DescribeConfigs for a topic: the RocketMQ broker of each partition, in JSON.
pub const LAYOUT_KEY: &str = "duolog.link.layout";
/// A read-only key of DescribeConfigs for a topic: its list of [`PendingState`], in JSON.
pub const PENDING_KEY: &str = "duolog.link.pending";
/// A read-only key of DescribeConfigs for the group with the empty name: the groups that have configs, in JSON.
pub const GROUPS_KEY: &str = "duolog.link.groups";

/// A link. Its patterns are regular expressions in RE2's syntax that must match a whole name. An empty one matches no name.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Link {
    /// Its name.
    pub name: String,
    /// The source's bootstrap addresses, as `HOST:PORT`; at least one.
    pub bootstrap: Vec<String>,
    /// The source's cluster id at the creation. The link reads from no other cluster.
    pub source_cluster_id: String,
    /// `None` for plaintext.
    pub tls: Option<LinkTls>,
    /// `None` without SASL.
    pub login: Option<LinkLogin>,
    /// The pattern of the topics that get a mirror.
    pub topics: String,
    /// The pattern of the exceptions from `topics`.
    pub exclude_topics: String,
    /// The pattern of the consumer groups whose offsets are copied.
    pub groups: String,
    /// The pattern of the exceptions from `groups`.
    pub exclude_groups: String,
    /// The pattern of the topics that continue after the source has deleted records which were not copied.
    pub skip_deleted: String,
    /// Whether ACLs are copied.
    pub copies_acls: bool,
    /// Whether they include the grants to user groups, whose names may mean other people here.
    pub copies_group_acls: bool,
    /// What each node fetches at most; 0 for no limit.
    pub throttle_bytes_per_second: u64,
    /// The interval at which topics, configs, offsets and ACLs are copied.
    pub sync_interval_ms: u64,
    /// Whether the link leaves the source alone.
    pub is_paused: bool,
    /// The catalog version of its last change; 0 before it is stored.
    pub version: u64,
}

/// The TLS settings of a link.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LinkTls {
    /// The trusted CAs in PEM; `None` for those of the operating system.
    pub ca: Option<String>,
    /// The client's certificate chain and its private key, in PEM.
    pub certificate: Option<(String, EncryptedSecret)>,
}

/// The SASL login of a link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkLogin {
    /// The SASL name of the mechanism.
    pub mechanism: String,
    /// The user at the source, or the id of the OAuth client.
    pub user: String,
    /// Its password or secret.
    pub password: EncryptedSecret,
    /// The URL that issues the tokens for OAUTHBEARER.
    pub token_endpoint: Option<String>,
    /// The scope of these tokens.
    pub scope: Option<String>,
}

/// What makes a topic a mirror: only its link appends to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mirror {
    /// The name of the link.
    pub link: String,
    /// The topic's id at the source; `None` if the source has no topic ids.
    pub source_id: Option<TopicId>,
    /// Whether its promotion has begun. Nothing is appended then.
    pub is_fenced: bool,
}

/// A topic that a link no longer copies. It outlives the topic, so that the link does not create another mirror.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promotion {
    /// See [`Mirror::source_id`].
    pub source_id: Option<TopicId>,
    /// By partition, the first offset that was not copied.
    pub ends: Vec<Offset>,
    /// By partition, the source's leader epoch of the last copied batch.
    pub epochs: Vec<Option<LeaderEpoch>>,
    /// Whether the source is known to have lost or replaced records below `ends`. It may hide that later.
    pub has_diverged: bool,
    /// The proposer's clock.
    pub at: TimestampMs,
}

/// A kind of state that a promotion would leave at the source. It prevents a planned promotion, unless the operator abandons it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StateKind {
    /// Delayed messages that are not due.
    DelayedMessages,
    /// Half messages and prepared records that have no offset yet.
    HalfMessages,
    /// The messages in a group's retry topic that it has not consumed.
    Retries,
    /// The messages in a group's dead-letter topic.
    DeadLetters,
    /// The offsets that a pop group has settled beyond its committed offset.
    Acknowledgements,
    /// The positions of groups in lite topics, and light message queues.
    LightQueues,
    /// The acknowledgements and delivery counts within the backlog of a share group.
    ShareProgress,
    /// The members of a group at the source.
    Members,
    /// The source's offsets of a group that has also consumed the mirrors.
    SourceOffsets,
    /// The brokers and queue ids by which RocketMQ clients address the partitions.
    QueueLayout,
}

impl StateKind {
    /// All kinds.
    pub const ALL: [Self; 10] = [
        Self::DelayedMessages,
        Self::HalfMessages,
        Self::Retries,
        Self::DeadLetters,
        Self::Acknowledgements,
        Self::LightQueues,
        Self::ShareProgress,
        Self::Members,
        Self::SourceOffsets,
        Self::QueueLayout,
    ];

    /// Its name in `--abandon` and in JSON.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::DelayedMessages => "delayed-messages",
            Self::HalfMessages => "half-messages",
            Self::Retries => "retries",
            Self::DeadLetters => "dead-letters",
            Self::Acknowledgements => "acknowledgements",
            Self::LightQueues => "light-queues",
            Self::ShareProgress => "share-progress",
            Self::Members => "members",
            Self::SourceOffsets => "source-offsets",
            Self::QueueLayout => "queue-layout",
        }
    }
}

/// State of a topic that no Kafka consumer can read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingState {
    /// One of [`Self::KINDS`].
    pub kind: StateKind,
    /// `None` if it belongs to no consumer group, or if the reader may not describe the group.
    pub group: Option<String>,
    /// The number of messages, offsets or positions; at least 1. Retries and dead letters are those of all the group's topics.
    pub count: u64,
}

impl PendingState {
    /// The kinds that only the source can count.
    pub const KINDS: [StateKind; 6] = [
        StateKind::DelayedMessages,
        StateKind::HalfMessages,
        StateKind::Retries,
        StateKind::DeadLetters,
        StateKind::Acknowledgements,
        StateKind::LightQueues,
    ];
}
