//! The catalog as the group machine needs it.

use std::collections::BTreeMap;

use duolog_leader::groups::{Catalog, CatalogTopic, Event};
use duolog_types::{AclResourceType, BrokerGroupId};

use crate::metadata::cache::MetadataCache;
use crate::metadata::image::{MetadataImage, Topic};
use crate::replica::manager::ReplicaManager;

/// The host of each broker group's preferred leader. Unlike the current leader, it stays the same in a failover.
pub(super) fn preferred_hosts(replicas: &ReplicaManager) -> BTreeMap<BrokerGroupId, String> {
    let topology = replicas.cluster.topology();
    let host = |group: BrokerGroupId| {
        let preferred = topology.groups[&group].preferred_leader()?;
        Some((group, topology.nodes.get(&preferred)?.member.host.clone()))
    };
    topology.data_groups().filter_map(host).collect()
}

pub(super) fn catalog(image: &MetadataImage, hosts: BTreeMap<BrokerGroupId, String>) -> Catalog {
    let topics = image.topics().map(|topic| (topic.row.name.clone(), catalog_topic(topic)));
    let configs = image.groups().map(|(group, row)| (group.clone(), row.config.clone()));
    let topic_acls = image.acls().filter(|acl| acl.resource_type == AclResourceType::Topic).cloned().collect();
    Catalog { version: image.version, topics: topics.collect(), configs: configs.collect(), hosts, topic_acls }
}

/// The event that takes a machine from one image to a later one. `None` if it needs the whole catalog.
pub(super) fn topics_changed(metadata: &MetadataCache, before: &MetadataImage, after: &MetadataImage) -> Option<Event> {
    let delta = metadata.delta(before, after).filter(|delta| !delta.has_group_configs && !delta.has_access)?;
    let names =
        delta.topics.iter().filter_map(|id| after.by_id(*id).or(before.by_id(*id))).map(|topic| &topic.row.name);
    let topics = names.map(|name| (name.clone(), after.by_name(name).ok().map(|topic| catalog_topic(topic)))).collect();
    Some(Event::TopicsChanged { version: after.version, topics })
}

fn catalog_topic(topic: &Topic) -> CatalogTopic {
    CatalogTopic { id: topic.id, partitions: topic.row.partitions.clone() }
}
