//! The catalog as the group machine needs it.

use std::collections::BTreeMap;

use duolog_coordinator::groups::{Catalog, CatalogTopic};
use duolog_types::{AclResourceType, BrokerGroupId};

use crate::metadata::image::MetadataImage;
use crate::replica::Replica;
use crate::replica::manager::ReplicaManager;

/// The host of each broker group's preferred leader. Unlike the current leader, it stays the same in a failover.
pub(super) fn preferred_hosts(replicas: &ReplicaManager) -> BTreeMap<BrokerGroupId, String> {
    let host = |replica: &Replica| {
        let preferred = *replica.group().voters_by_preference().first()?;
        replica.group().members().into_iter().find(|view| view.node_id == preferred).map(|view| view.member.host)
    };
    replicas.all().filter_map(|replica| Some((replica.id(), host(replica)?))).collect()
}

pub(super) fn catalog(image: &MetadataImage, hosts: BTreeMap<BrokerGroupId, String>) -> Catalog {
    let topics = image
        .topics()
        .map(|topic| (topic.row.name.clone(), CatalogTopic { id: topic.id, partitions: topic.row.partitions.clone() }));
    let configs = image.groups().map(|(group, row)| (group.clone(), row.config.clone()));
    let topic_acls = image.acls().filter(|acl| acl.resource_type == AclResourceType::Topic).cloned().collect();
    Catalog { version: image.version, topics: topics.collect(), configs: configs.collect(), hosts, topic_acls }
}
