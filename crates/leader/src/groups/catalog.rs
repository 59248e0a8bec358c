//! The coordinator's view of the cluster: topics, their ACLs, group configs and the hosts of partitions.

use std::collections::BTreeMap;

use duolog_record::group::GroupId;
use duolog_types::{Acl, BrokerGroupId, ConsumptionMode, GroupConfig, TopicId};

/// The catalog at one version. It enters the machine as [`super::Event::Catalog`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Catalog {
    /// Grows with each change of topics, configs or ACLs, and means the same on all nodes.
    pub version: u64,
    /// By name.
    pub topics: BTreeMap<String, CatalogTopic>,
    /// The groups that have configs.
    pub configs: BTreeMap<GroupId, GroupConfig>,
    /// The host of each broker group's preferred leader.
    pub hosts: BTreeMap<BrokerGroupId, String>,
    /// The ACLs of topics. They restrict what a regular expression matches.
    pub topic_acls: Vec<Acl>,
}

/// A topic of the [`Catalog`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CatalogTopic {
    /// Its id.
    pub id: TopicId,
    /// The broker group of each partition.
    pub partitions: Vec<BrokerGroupId>,
}

impl Catalog {
    pub(super) fn change_topics(&mut self, version: u64, topics: Vec<(String, Option<CatalogTopic>)>) {
        self.version = version;
        for (name, topic) in topics {
            match topic {
                Some(topic) => self.topics.insert(name, topic),
                None => self.topics.remove(&name),
            };
        }
    }

    pub(super) fn config(&self, group: &GroupId) -> GroupConfig {
        self.configs.get(group).cloned().unwrap_or_default()
    }

    /// Whether a group is `group@client id`: the own group of a consumer of a broadcasting group.
    pub(super) fn is_own_group(&self, group: &GroupId, client_id: &str) -> bool {
        let shared = group.0.strip_suffix(client_id).and_then(|rest| rest.strip_suffix('@'));
        let config = shared.and_then(|name| self.configs.get(&GroupId(name.to_owned())));
        config.is_some_and(|config| config.mode() == ConsumptionMode::Broadcasting)
    }

    pub(super) fn topic_names(&self) -> BTreeMap<TopicId, &str> {
        self.topics.iter().map(|(name, topic)| (topic.id, name.as_str())).collect()
    }
}
