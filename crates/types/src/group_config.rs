//! Consumer group configs, which control delivery to RocketMQ clients and share groups, and the timeouts of members.
//!
//! Invariant: a [`GroupConfig`] holds only validated keys and values, so its accessors cannot fail.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::config::{ConfigError, ConfigKey, ConfigKeys, ConfigSource, ConfigValue, Kind};
use crate::{BrokerSwitch, MachineRooms, TimestampMs};

/// All accepted consumer group configs, in describe order.
pub const GROUP_CONFIG_KEYS: &[ConfigKey] = &[
    ConfigKey {
        name: "assignment.rooms",
        default: "",
        doc: "With the machine-room strategy or assignor, the machine rooms and their members: addresses, networks and host names of nodes and consumers. A Kafka consumer may name its room in client.rack.",
        expected: "rooms as east=10.1.0.0/16,node-1.example; west=10.2.0.0/16",
        kind: Kind::MachineRooms,
    },
    ConfigKey {
        name: "assignment.strategy",
        default: "shared",
        doc: "How queues are allocated to RocketMQ push consumers. With shared, every consumer polls a node for any message. The other strategies give each queue to one consumer.",
        expected: "shared, averaging, averaging-by-circle, consistent-hashing, sticky or machine-room",
        kind: Kind::OneOf(&[
            "shared",
            "averaging",
            "averaging-by-circle",
            "consistent-hashing",
            "sticky",
            "machine-room",
        ]),
    },
    ConfigKey {
        name: "consumer.assignment.interval.ms",
        default: "1000",
        doc: "With group.protocol=consumer, the shortest time between two computations of the target assignment.",
        expected: "an integer from 0 to 15000",
        kind: Kind::Integer { min: 0, max: 15_000 },
    },
    ConfigKey {
        name: "consumer.heartbeat.interval.ms",
        default: "5000",
        doc: "With group.protocol=consumer, the time between two heartbeats of a member. It must be below the session timeout.",
        expected: "an integer from 100 to 15000",
        kind: Kind::Integer { min: 100, max: 15_000 },
    },
    ConfigKey {
        name: "consumer.session.timeout.ms",
        default: "45000",
        doc: "With group.protocol=consumer, a member is removed after this long without a heartbeat.",
        expected: "an integer from 6000 to 1800000",
        kind: Kind::Integer { min: 6_000, max: 1_800_000 },
    },
    ConfigKey {
        name: "consumption.mode",
        default: "clustering",
        doc: "Whether the consumers share the messages (clustering) or each gets all of them (broadcasting).",
        expected: "clustering or broadcasting",
        kind: Kind::OneOf(&["clustering", "broadcasting"]),
    },
    ConfigKey {
        name: "consumption.order",
        default: "topic",
        doc: "The delivery order. topic orders each message group in FIFO and MIXED topics. fifo orders each queue, like an ordered RocketMQ group. concurrent does not order.",
        expected: "topic, fifo or concurrent",
        kind: Kind::OneOf(&["topic", "fifo", "concurrent"]),
    },
    ConfigKey {
        name: GroupConfig::PAUSED,
        default: "false",
        doc: "Whether RocketMQ consumers get no messages, or the broker groups from which they get none. Kafka consumers are not affected, because a fetch names no group.",
        expected: "true, false or broker groups such as 1,3",
        kind: Kind::BrokerSwitch,
    },
    ConfigKey {
        name: "consumption.request.mode",
        default: "pull",
        doc: "How the broker tells classic RocketMQ push consumers with client rebalance turned off to consume. With pull, each queue has one consumer. With pop, the consumers share the messages of all queues.",
        expected: "pull or pop",
        kind: Kind::OneOf(&["pull", "pop"]),
    },
    ConfigKey {
        name: "consumption.start",
        default: "first",
        doc: "Where a group starts in a topic that it has never consumed: at the earliest retained record, at the end, or at a store time in milliseconds since the epoch. Partitions added later are read from their first record.",
        expected: "first, last or milliseconds since the epoch",
        kind: Kind::OneOfOrInteger(&["first", "last"]),
    },
    ConfigKey {
        name: "duolog.share.backoff.ms",
        default: "",
        doc: "In a share group, the delay after each failed delivery of a record. The last delay applies to all further deliveries. Without delays, the record is available again at once, as in Kafka.",
        expected: "at most 32 comma-separated delays from 1 to 43200000 milliseconds, or nothing",
        kind: Kind::OptionalDelays,
    },
    ConfigKey {
        name: "errors.deadletterqueue.copy.record.enable",
        default: "false",
        doc: "In a share group, whether a dead letter contains the key, the value and the headers of its record.",
        expected: "true or false",
        kind: Kind::Boolean,
    },
    ConfigKey {
        name: "errors.deadletterqueue.topic.name",
        default: "",
        doc: "In a share group, the topic for records that are rejected or reach the delivery limit. That topic needs errors.deadletterqueue.group.enable=true. Without a name, such records are skipped.",
        expected: "a topic name that does not start with __, or nothing",
        kind: Kind::UserTopic,
    },
    ConfigKey {
        name: "lite.bind.topic",
        default: "",
        doc: "The topic with message.type=LITE whose lite topics the consumers subscribe to. From that topic, a consumer receives only its lite topics.",
        expected: "a topic name",
        kind: Kind::Name,
    },
    ConfigKey {
        name: "lite.sub.client.quota",
        default: "2000",
        doc: "Maximum lite topics per consumer. The RocketMQ clients enforce it. -1 selects the default.",
        expected: "an integer from -1 to 16384",
        kind: Kind::Integer { min: -1, max: 16_384 },
    },
    ConfigKey {
        name: "lite.sub.model",
        default: "Shared",
        doc: "With Shared, the subscribers of a lite topic share its messages. With Exclusive, a new subscriber replaces the previous one.",
        expected: "Shared or Exclusive",
        kind: Kind::OneOf(&["Shared", "Exclusive"]),
    },
    ConfigKey {
        name: "lite.sub.reset.offset.exclusive",
        default: "false",
        doc: "Whether a subscriber that replaces another starts at the first message of the lite topic.",
        expected: "true or false",
        kind: Kind::Boolean,
    },
    ConfigKey {
        name: "lite.sub.reset.offset.unsubscribe",
        default: "false",
        doc: "Whether unsubscribing resets the group to the first message of the lite topic.",
        expected: "true or false",
        kind: Kind::Boolean,
    },
    ConfigKey {
        name: "lite.sub.wildcard",
        default: "",
        doc: "With any value, the consumers receive all lite topics of lite.bind.topic without subscribing.",
        expected: "text of at most 249 bytes",
        kind: Kind::Name,
    },
    ConfigKey {
        name: "retry.customized.next.ms",
        default: "1000,5000,10000,30000,60000,120000,180000,240000,300000,360000,420000,480000,540000,600000,1200000,1800000,3600000,7200000",
        doc: "With retry.policy=customized, the redelivery delay after each failed attempt.",
        expected: "at most 32 comma-separated delays from 1 to 43200000 milliseconds",
        kind: Kind::Delays,
    },
    ConfigKey {
        name: "retry.exponential.initial.ms",
        default: "5000",
        doc: "With retry.policy=exponential, the first delay.",
        expected: "an integer from 1 to 43200000",
        kind: RETRY_MS,
    },
    ConfigKey {
        name: "retry.exponential.max.ms",
        default: "7200000",
        doc: "With retry.policy=exponential, the longest delay.",
        expected: "an integer from 1 to 43200000",
        kind: RETRY_MS,
    },
    ConfigKey {
        name: "retry.exponential.multiplier",
        default: "2",
        doc: "With retry.policy=exponential, the factor by which each delay grows.",
        expected: "a number from 1 to 100",
        kind: Kind::Factor,
    },
    ConfigKey {
        name: "retry.max.times",
        default: "16",
        doc: "Maximum redeliveries of a message before it goes to the dead-letter topic.",
        expected: "an integer from 0 to 10000",
        kind: Kind::Integer { min: 0, max: 10_000 },
    },
    ConfigKey {
        name: "retry.policy",
        default: "customized",
        doc: "The backoff between deliveries of a message.",
        expected: "customized or exponential",
        kind: Kind::OneOf(&["customized", "exponential"]),
    },
    ConfigKey {
        name: GroupConfig::CREATED,
        default: "false",
        doc: "Whether a RocketMQ tool has created the group, or on which broker groups. Such a group is listed before its first use.",
        expected: "true, false or broker groups such as 1,3",
        kind: Kind::BrokerSwitch,
    },
    ConfigKey {
        name: "share.assignment.interval.ms",
        default: "1000",
        doc: "In a share group, the shortest time between two computations of the assignment.",
        expected: "an integer from 0 to 15000",
        kind: Kind::Integer { min: 0, max: 15_000 },
    },
    ConfigKey {
        name: "share.auto.offset.reset",
        default: "latest",
        doc: "Where a share group starts in a partition that it has never fetched.",
        expected: "earliest, latest, or by_duration: with an ISO 8601 duration, such as by_duration:PT1H",
        kind: Kind::ShareStart,
    },
    ConfigKey {
        name: "share.delivery.count.limit",
        default: "5",
        doc: "In a share group, the maximum deliveries of a record.",
        expected: "an integer from 2 to 25",
        kind: Kind::Integer { min: 2, max: 25 },
    },
    ConfigKey {
        name: "share.heartbeat.interval.ms",
        default: "5000",
        doc: "In a share group, the time between two heartbeats of a member. It must be below the session timeout.",
        expected: "an integer from 100 to 15000",
        kind: Kind::Integer { min: 100, max: 15_000 },
    },
    ConfigKey {
        name: "share.isolation.level",
        default: "read_uncommitted",
        doc: "With read_committed, a share group gets no records of open or aborted transactions.",
        expected: "read_committed or read_uncommitted",
        kind: Kind::OneOf(&["read_committed", "read_uncommitted"]),
    },
    ConfigKey {
        name: "share.partition.max.record.locks",
        default: "2000",
        doc: "In a share group, the maximum records in flight per partition.",
        expected: "an integer from 100 to 10000",
        kind: Kind::Integer { min: 100, max: 10_000 },
    },
    ConfigKey {
        name: "share.record.lock.duration.ms",
        default: "30000",
        doc: "In a share group, how long a member holds a record before it is delivered again.",
        expected: "an integer from 1000 to 3600000",
        kind: Kind::Integer { min: 1_000, max: 3_600_000 },
    },
    ConfigKey {
        name: "share.renew.acknowledge.enable",
        default: "true",
        doc: "In a share group, whether members may renew their record locks.",
        expected: "true or false",
        kind: Kind::Boolean,
    },
    ConfigKey {
        name: "share.session.timeout.ms",
        default: "45000",
        doc: "In a share group, a member is removed after this long without a heartbeat.",
        expected: "an integer from 6000 to 1800000",
        kind: Kind::Integer { min: 6_000, max: 1_800_000 },
    },
];

const RETRY_MS: Kind = Kind::Integer { min: 1, max: 12 * 3_600 * 1_000 };

const KEYS: ConfigKeys = ConfigKeys { what: "group", keys: GROUP_CONFIG_KEYS };

/// Whether consumers share messages (`consumption.mode`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConsumptionMode {
    /// Each message goes to one consumer.
    Clustering,
    /// Each message goes to all consumers.
    Broadcasting,
}

/// The delivery order (`consumption.order`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConsumptionOrder {
    /// Determined by the topic's message type.
    Topic,
    /// All messages of a queue in order.
    Fifo,
    /// In any order.
    Concurrent,
}

/// How classic RocketMQ push consumers request messages (`consumption.request.mode`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestMode {
    /// Each consumer reads its own queues and commits offsets.
    Pull,
    /// Each consumer takes messages from all queues and acknowledges them one by one.
    Pop,
}

/// Where a group starts consuming (`consumption.start`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConsumptionStart {
    /// At the earliest retained record.
    First,
    /// At the end.
    Last,
    /// At the first record that arrived at this time or later.
    At(TimestampMs),
}

/// The queue allocation strategy for push consumers (`assignment.strategy`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AssignmentStrategy {
    /// All consumers poll every node for any message.
    Shared,
    /// An equal range of adjacent queues per consumer.
    Averaging,
    /// Round robin.
    AveragingByCircle,
    /// A hash ring.
    ConsistentHashing,
    /// An equal number per consumer, moving as few queues as possible.
    Sticky,
    /// The queues of a machine room's nodes are averaged over its consumers, or over all consumers if it has none.
    MachineRoom,
}

/// The backoff between deliveries (`retry.policy`).
#[derive(Debug, Clone, PartialEq)]
pub enum RetryPolicy {
    /// Delays in milliseconds; the last one applies to all further attempts.
    Customized(Vec<u64>),
    /// Exponential backoff.
    Exponential {
        /// The first delay, in milliseconds.
        initial_ms: u64,
        /// The longest delay, in milliseconds.
        max_ms: u64,
        /// The growth factor.
        multiplier: f32,
    },
}

impl RetryPolicy {
    /// The redelivery delay in milliseconds after delivery `attempt`, counted from 1.
    #[must_use]
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        clippy::cast_precision_loss,
        reason = "milliseconds"
    )]
    pub fn delay_ms(&self, attempt: u32) -> u64 {
        let before = attempt.saturating_sub(1);
        match self {
            Self::Customized(delays) => {
                let last = delays.len().saturating_sub(1);
                delays.get(last.min(before as usize)).copied().unwrap_or_default()
            }
            Self::Exponential { initial_ms, max_ms, multiplier } => {
                let factor = f64::from(*multiplier).powi(i32::try_from(before).unwrap_or(i32::MAX));
                (*max_ms).min((*initial_ms as f64 * factor) as u64)
            }
        }
    }
}

/// The intervals of a group whose coordinator computes the assignment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupTiming {
    /// The shortest time between two target assignments.
    pub assignment_interval_ms: u32,
    /// The time between two heartbeats of a member.
    pub heartbeat_interval_ms: u32,
    /// How long a member may go without a heartbeat.
    pub session_timeout_ms: u32,
}

/// The validated explicit configs of a consumer group.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct GroupConfig {
    explicit: BTreeMap<String, String>,
}

impl GroupConfig {
    /// The key of [`Self::paused`].
    pub const PAUSED: &str = "consumption.paused";
    /// The key of [`Self::created`].
    pub const CREATED: &str = "rocketmq.created";

    /// Validates explicit configs.
    ///
    /// # Errors
    /// An unknown key, an invalid value, or a heartbeat interval that is not below the session timeout.
    pub fn new<I, K, V>(configs: I) -> Result<Self, ConfigError>
    where
        I: IntoIterator<Item = (K, V)>,
        K: Into<String>,
        V: Into<String>,
    {
        let config = Self { explicit: KEYS.normalize_all(configs)? };
        for (prefix, timing) in [("consumer", config.consumer_timing()), ("share", config.share_timing())] {
            if timing.heartbeat_interval_ms >= timing.session_timeout_ms {
                return Err(ConfigError::Contradiction {
                    first: format!("{prefix}.heartbeat.interval.ms={}", timing.heartbeat_interval_ms),
                    second: format!("{prefix}.session.timeout.ms={}", timing.session_timeout_ms),
                    remedy: "set the heartbeat interval below the session timeout",
                });
            }
        }
        Ok(config)
    }

    /// This config with some keys set (`Some`) or reset to their default (`None`).
    ///
    /// # Errors
    /// As [`GroupConfig::new`]; a key to delete must be known too.
    pub fn altered<'a, I>(&self, changes: I) -> Result<Self, ConfigError>
    where
        I: IntoIterator<Item = (&'a str, Option<&'a str>)>,
    {
        Self::new(KEYS.alter(self.explicit.clone(), changes)?)
    }

    /// The configs that were set on the group.
    pub fn explicit(&self) -> impl Iterator<Item = (&str, &str)> {
        self.explicit.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }

    /// Whether nothing is set.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.explicit.is_empty()
    }

    /// Whether anything is set that affects consumers.
    #[must_use]
    pub fn has_settings(&self) -> bool {
        self.explicit.keys().any(|key| key != Self::CREATED)
    }

    /// Where RocketMQ consumers get no messages.
    #[must_use]
    pub fn paused(&self) -> BrokerSwitch {
        self.switch(Self::PAUSED)
    }

    /// Where a RocketMQ tool has created the group.
    #[must_use]
    pub fn created(&self) -> BrokerSwitch {
        self.switch(Self::CREATED)
    }

    fn switch(&self, key: &str) -> BrokerSwitch {
        self.explicit
            .get(key)
            .map_or(BrokerSwitch::Off, |value| BrokerSwitch::parse(value).expect("checked to be a switch"))
    }

    /// Every config with its effective value.
    #[must_use]
    pub fn describe(&self) -> Vec<ConfigValue> {
        GROUP_CONFIG_KEYS
            .iter()
            .map(|key| match self.explicit.get(key.name) {
                Some(value) => ConfigValue { key, value: value.clone(), source: ConfigSource::Explicit },
                None => ConfigValue { key, value: key.default.to_owned(), source: ConfigSource::Default },
            })
            .collect()
    }

    /// Whether consumers share messages.
    #[must_use]
    pub fn mode(&self) -> ConsumptionMode {
        match self.value("consumption.mode") {
            "broadcasting" => ConsumptionMode::Broadcasting,
            _ => ConsumptionMode::Clustering,
        }
    }

    /// The delivery order within a message group.
    #[must_use]
    pub fn order(&self) -> ConsumptionOrder {
        match self.value("consumption.order") {
            "fifo" => ConsumptionOrder::Fifo,
            "concurrent" => ConsumptionOrder::Concurrent,
            _ => ConsumptionOrder::Topic,
        }
    }

    /// How classic push consumers request messages.
    #[must_use]
    pub fn request_mode(&self) -> RequestMode {
        match self.value("consumption.request.mode") {
            "pop" => RequestMode::Pop,
            _ => RequestMode::Pull,
        }
    }

    /// Where the group starts consuming.
    #[must_use]
    pub fn start(&self) -> ConsumptionStart {
        match self.value("consumption.start") {
            "first" => ConsumptionStart::First,
            "last" => ConsumptionStart::Last,
            time => ConsumptionStart::At(TimestampMs(time.parse().expect("checked to be an integer"))),
        }
    }

    /// The queue allocation strategy for push consumers.
    #[must_use]
    pub fn strategy(&self) -> AssignmentStrategy {
        match self.value("assignment.strategy") {
            "averaging" => AssignmentStrategy::Averaging,
            "averaging-by-circle" => AssignmentStrategy::AveragingByCircle,
            "consistent-hashing" => AssignmentStrategy::ConsistentHashing,
            "sticky" => AssignmentStrategy::Sticky,
            "machine-room" => AssignmentStrategy::MachineRoom,
            _ => AssignmentStrategy::Shared,
        }
    }

    /// The machine rooms.
    #[must_use]
    pub fn rooms(&self) -> MachineRooms {
        MachineRooms::parse(self.value("assignment.rooms")).expect("checked to be rooms")
    }

    /// The backoff between deliveries.
    #[must_use]
    pub fn retry_policy(&self) -> RetryPolicy {
        let ms = |value: &str| value.trim().parse().expect("checked to be a positive integer");
        match self.value("retry.policy") {
            "exponential" => RetryPolicy::Exponential {
                initial_ms: ms(self.value("retry.exponential.initial.ms")),
                max_ms: ms(self.value("retry.exponential.max.ms")),
                multiplier: self.value("retry.exponential.multiplier").parse().expect("checked to be a number"),
            },
            _ => RetryPolicy::Customized(self.value("retry.customized.next.ms").split(',').map(ms).collect()),
        }
    }

    /// Maximum deliveries of a message before it is dead-lettered, if configured.
    #[must_use]
    pub fn attempts_max(&self) -> Option<u32> {
        let times = self.explicit.get("retry.max.times")?;
        times.parse::<u32>().ok().map(|times| times + 1)
    }

    /// The topic whose lite topics the group consumes.
    #[must_use]
    pub fn lite_parent(&self) -> Option<&str> {
        self.explicit.get("lite.bind.topic").map(String::as_str).filter(|name| !name.is_empty())
    }

    /// Maximum lite topics per consumer.
    #[must_use]
    pub fn lite_quota(&self) -> i32 {
        let quota = self.value("lite.sub.client.quota").parse().expect("checked to be a small integer");
        if quota < 0 { Self::default().lite_quota() } else { quota }
    }

    /// Whether a lite topic has at most one subscriber.
    #[must_use]
    pub fn is_lite_exclusive(&self) -> bool {
        self.value("lite.sub.model") == "Exclusive"
    }

    /// Whether the consumers receive all lite topics without subscribing.
    #[must_use]
    pub fn is_lite_wildcard(&self) -> bool {
        !self.value("lite.sub.wildcard").is_empty()
    }

    /// Whether a lite topic is consumed from its start again after a subscriber replaced another.
    #[must_use]
    pub fn resets_lite_on_eviction(&self) -> bool {
        self.value("lite.sub.reset.offset.exclusive") == "true"
    }

    /// Whether a lite topic is consumed from its start again after a consumer unsubscribed.
    #[must_use]
    pub fn resets_lite_on_unsubscribe(&self) -> bool {
        self.value("lite.sub.reset.offset.unsubscribe") == "true"
    }

    /// The intervals of a KIP-848 group.
    #[must_use]
    pub fn consumer_timing(&self) -> GroupTiming {
        GroupTiming {
            assignment_interval_ms: self.integer("consumer.assignment.interval.ms"),
            heartbeat_interval_ms: self.integer("consumer.heartbeat.interval.ms"),
            session_timeout_ms: self.integer("consumer.session.timeout.ms"),
        }
    }

    /// The intervals of a share group.
    #[must_use]
    pub fn share_timing(&self) -> GroupTiming {
        GroupTiming {
            assignment_interval_ms: self.integer("share.assignment.interval.ms"),
            heartbeat_interval_ms: self.integer("share.heartbeat.interval.ms"),
            session_timeout_ms: self.integer("share.session.timeout.ms"),
        }
    }

    pub(crate) fn integer(&self, key: &'static str) -> u32 {
        self.value(key).parse().expect("checked to be a small integer")
    }

    pub(crate) fn value(&self, key: &'static str) -> &str {
        self.explicit.get(key).map_or_else(|| KEYS.find(key).expect("a known key").default, String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one(key: &str, value: &str) -> Result<GroupConfig, ConfigError> {
        GroupConfig::new([(key, value)])
    }

    #[test]
    fn defaults_are_valid_and_match_rocketmq() {
        for key in GROUP_CONFIG_KEYS {
            one(key.name, key.default).unwrap();
        }
        let config = GroupConfig::default();
        assert_eq!(config.mode(), ConsumptionMode::Clustering);
        assert_eq!((config.start(), config.order()), (ConsumptionStart::First, ConsumptionOrder::Topic));
        assert_eq!((config.strategy(), config.attempts_max()), (AssignmentStrategy::Shared, None));
        let policy = config.retry_policy();
        assert!(matches!(&policy, RetryPolicy::Customized(delays) if delays.len() == 18));
        assert_eq!(
            [0, 1, 2, 18, 19].map(|attempt| policy.delay_ms(attempt)),
            [1_000, 1_000, 5_000, 7_200_000, 7_200_000]
        );
    }

    #[test]
    fn each_value_is_checked() {
        for (key, value) in [
            ("consumption.mode", "both"),
            ("consumption.request.mode", "push"),
            ("consumption.start", "-1"),
            ("consumption.start", "yesterday"),
            ("retry.customized.next.ms", "1000,,5"),
            ("retry.customized.next.ms", "0"),
            ("retry.customized.next.ms", "1000,43200001"),
            ("retry.exponential.multiplier", "0.5"),
            ("retry.exponential.multiplier", "NaN"),
            ("retry.max.times", "-1"),
            ("assignment.rooms", "10.0.0.0/8"),
            ("duolog.share.backoff.ms", "10,"),
            ("errors.deadletterqueue.topic.name", "__letters"),
            ("errors.deadletterqueue.topic.name", "dead letters"),
            ("share.auto.offset.reset", "none"),
        ] {
            assert!(matches!(one(key, value), Err(ConfigError::InvalidValue { .. })), "{key}={value}");
        }
        let slow = [("consumer.heartbeat.interval.ms", "6000"), ("consumer.session.timeout.ms", "6000")];
        assert!(matches!(GroupConfig::new(slow), Err(ConfigError::Contradiction { .. })));
        let slow = [("share.heartbeat.interval.ms", "6000"), ("share.session.timeout.ms", "6000")];
        assert!(matches!(GroupConfig::new(slow), Err(ConfigError::Contradiction { .. })));
        let typo = one("consumption.mod", "clustering").unwrap_err().to_string();
        assert_eq!(typo, "unknown group config consumption.mod; did you mean consumption.mode?");
    }

    #[test]
    fn set_values_override_defaults() {
        let config = GroupConfig::new([
            ("consumption.start", "1700000000000"),
            ("retry.policy", "exponential"),
            ("retry.exponential.multiplier", "1.5"),
            ("retry.max.times", "2"),
        ])
        .unwrap();
        assert_eq!(config.start(), ConsumptionStart::At(TimestampMs(1_700_000_000_000)));
        assert_eq!(config.attempts_max(), Some(3));
        let policy = RetryPolicy::Exponential { initial_ms: 5_000, max_ms: 7_200_000, multiplier: 1.5 };
        assert_eq!(config.retry_policy(), policy);
        assert_eq!(
            [1, 2, 3, 99, u32::MAX].map(|attempt| policy.delay_ms(attempt)),
            [5_000, 7_500, 11_250, 7_200_000, 7_200_000]
        );
        let back = config.altered([("retry.policy", None), ("retry.max.times", Some("0"))]).unwrap();
        assert_eq!(back.attempts_max(), Some(1));
        assert!(matches!(back.retry_policy(), RetryPolicy::Customized(_)));
    }
}
