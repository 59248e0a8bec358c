//! The switches of a topic per broker group: its permission, its read and write queues, and its deletion there.
//!
//! A *queue* is a partition, numbered from 0 within its broker group. Partitions are never removed. A queue that is neither a
//! read queue nor a write queue is *closed*.

use std::collections::BTreeMap;

use super::TopicConfig;
use crate::{BrokerGroupId, ConfigError};

const DELETED: &str = "duolog.deleted.broker.groups";
const PERMISSION: &str = "duolog.permission";
const READ_QUEUES: &str = "duolog.read.queues";
const WRITE_QUEUES: &str = "duolog.write.queues";
/// The default of both queue counts.
const ALL: &str = "all";

/// What clients may do with a topic, whatever their ACLs allow (`duolog.permission`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TopicPermission {
    /// Whether consumers get messages.
    pub may_read: bool,
    /// Whether producers may send.
    pub may_write: bool,
}

impl TopicPermission {
    /// The default.
    pub const READ_WRITE: Self = Self { may_read: true, may_write: true };

    /// The value of `duolog.permission`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match (self.may_read, self.may_write) {
            (true, true) => "read-write",
            (true, false) => "read-only",
            (false, true) => "write-only",
            (false, false) => "none",
        }
    }
}

/// The queues of a topic in one broker group, as in RocketMQ's `QueueData`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueueSettings {
    /// RocketMQ consumers read the queues below this id.
    pub read_count: u32,
    /// RocketMQ producers choose among the queues below this id.
    pub write_count: u32,
    /// The permission of all of them.
    pub permission: TopicPermission,
}

impl QueueSettings {
    /// Queues that are all read and written.
    #[must_use]
    pub fn unrestricted(count: u32) -> Self {
        Self { read_count: count, write_count: count, permission: TopicPermission::READ_WRITE }
    }

    /// The queues from this id on are closed.
    #[must_use]
    pub fn open_count(self) -> u32 {
        self.read_count.max(self.write_count)
    }

    /// What these settings mean for one queue.
    #[must_use]
    pub fn access(self, id: u32) -> PartitionAccess {
        let TopicPermission { may_read, may_write } = self.permission;
        let is_open = id < self.open_count();
        PartitionAccess {
            is_open,
            kafka: TopicPermission { may_read, may_write: may_write && is_open },
            rocketmq: TopicPermission {
                may_read: may_read && id < self.read_count,
                may_write: may_write && id < self.write_count,
            },
        }
    }
}

/// What the switches of a topic mean for one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionAccess {
    /// Whether it is a read queue or a write queue. A closed partition accepts records from no client.
    pub is_open: bool,
    /// What Kafka clients may do. Their metadata cannot omit a partition, so the queue counts matter only if they close it.
    pub kafka: TopicPermission,
    /// What a route offers to RocketMQ clients.
    pub rocketmq: TopicPermission,
}

impl PartitionAccess {
    /// The default.
    pub const UNRESTRICTED: Self =
        Self { is_open: true, kafka: TopicPermission::READ_WRITE, rocketmq: TopicPermission::READ_WRITE };
}

impl TopicConfig {
    /// The key of [`Self::is_static`]. It needs feature level 6.
    pub const STATIC: &str = "duolog.static";

    /// Whether it is a static topic: RocketMQ clients know its queues by their partition numbers.
    #[must_use]
    pub fn is_static(&self) -> bool {
        self.set_value(Self::STATIC) == Some("true")
    }

    /// The settings in a broker group that has this many of the topic's partitions. A deletion there closes all queues.
    #[must_use]
    pub fn queue_settings(&self, group: BrokerGroupId, partitions: u32) -> QueueSettings {
        let count_max = if self.is_deleted_in(group) { 0 } else { partitions };
        let count = |key| {
            let set = self.value_in(key, group).and_then(|count| count.parse::<u32>().ok());
            set.unwrap_or(u32::MAX).min(count_max)
        };
        let permission = self.value_in(PERMISSION, group).map_or(TopicPermission::READ_WRITE, |name| TopicPermission {
            may_read: name.contains("read"),
            may_write: name.contains("write"),
        });
        QueueSettings { read_count: count(READ_QUEUES), write_count: count(WRITE_QUEUES), permission }
    }

    /// Whether the topic was deleted in a broker group.
    #[must_use]
    pub fn is_deleted_in(&self, group: BrokerGroupId) -> bool {
        self.set_value(DELETED).is_some_and(|list| list.split(',').any(|id| id.parse() == Ok(group.0)))
    }

    /// This config with other settings in one broker group; `None` deletes the topic there. `hosts` has the number of
    /// partitions in each broker group, including that one. The result inherits nothing.
    ///
    /// # Errors
    /// As [`TopicConfig::new`].
    pub fn with_queue_settings(
        &self,
        hosts: &BTreeMap<BrokerGroupId, u32>,
        group: BrokerGroupId,
        settings: Option<QueueSettings>,
    ) -> Result<Self, ConfigError> {
        let mut deleted = Vec::new();
        let mut permissions = Vec::new();
        let mut reads = Vec::new();
        let mut writes = Vec::new();
        for (&host, &partitions) in hosts {
            let current = (!self.is_deleted_in(host)).then(|| self.queue_settings(host, partitions));
            let count = |count: u32| if count < partitions { count.to_string() } else { ALL.to_owned() };
            match if host == group { settings } else { current } {
                Some(QueueSettings { read_count, write_count, permission }) => {
                    permissions.push((host, permission.name().to_owned()));
                    reads.push((host, count(read_count)));
                    writes.push((host, count(write_count)));
                }
                None => deleted.push(host.0.to_string()),
            }
        }
        let values = [
            (DELETED, deleted.join(",")),
            (PERMISSION, shortest(&permissions, TopicPermission::READ_WRITE.name())),
            (READ_QUEUES, shortest(&reads, ALL)),
            (WRITE_QUEUES, shortest(&writes, ALL)),
        ];
        self.altered(values.iter().map(|(key, value)| (*key, (!value.is_empty()).then_some(value.as_str()))))
    }

    /// The value for one broker group of a config that is either `VALUE` or a list of `GROUP:VALUE`.
    fn value_in(&self, key: &str, group: BrokerGroupId) -> Option<&str> {
        self.set_value(key)?.split(',').find_map(|item| match item.split_once(':') {
            Some((id, value)) => (id.parse() == Ok(group.0)).then_some(value),
            None => Some(item),
        })
    }
}

/// The shortest config value that gives each broker group its value; empty if all have the default.
fn shortest(values: &[(BrokerGroupId, String)], default: &str) -> String {
    if let Some((_, first)) = values.first()
        && first != default
        && values.iter().all(|(_, value)| value == first)
    {
        return first.clone();
    }
    let changed = values.iter().filter(|(_, value)| value != default);
    changed.map(|(group, value)| format!("{}:{value}", group.0)).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_in_one_broker_group_keeps_the_others() {
        let hosts = BTreeMap::from([(BrokerGroupId(1), 4), (BrokerGroupId(2), 4)]);
        let all = QueueSettings::unrestricted(4);
        let read_only = QueueSettings { permission: TopicPermission { may_read: true, may_write: false }, ..all };
        let mut config = TopicConfig::default();
        for (group, settings, expected) in [
            (1, Some(read_only), &[(PERMISSION, "1:read-only")][..]),
            (2, Some(read_only), &[(PERMISSION, "read-only")]),
            (1, Some(QueueSettings { write_count: 2, ..all }), &[(PERMISSION, "2:read-only"), (WRITE_QUEUES, "1:2")]),
            (2, None, &[(DELETED, "2"), (WRITE_QUEUES, "2")]),
            (1, Some(all), &[(DELETED, "2")]),
            (2, Some(QueueSettings::unrestricted(0)), &[(READ_QUEUES, "2:0"), (WRITE_QUEUES, "2:0")]),
            (2, Some(all), &[]),
        ] {
            let group = BrokerGroupId(group);
            config = config.with_queue_settings(&hosts, group, settings).unwrap();
            assert_eq!(config.explicit().collect::<Vec<_>>(), expected);
            assert_eq!(config.queue_settings(group, 4), settings.unwrap_or(QueueSettings::unrestricted(0)));
        }
    }

    #[test]
    fn value_is_single_or_names_each_broker_group_once() {
        let stored = |key: &str, value: &str| Some(TopicConfig::new([(key, value)]).ok()?.value(key).to_owned());
        assert_eq!(stored(WRITE_QUEUES, "3:all, 01 : 02").as_deref(), Some("1:2,3:all"));
        assert_eq!(stored(DELETED, "3, 1,3").as_deref(), Some("1,3"));
        for wrong in ["", "-1", "1:", "1:2,1:3", "2,1:3", "x:1", "1:2:3", "1024:1"] {
            assert_eq!(stored(WRITE_QUEUES, wrong), None, "{wrong}");
        }
        assert_eq!((stored(PERMISSION, "1:read"), stored(DELETED, "1,")), (None, None));
    }
}
