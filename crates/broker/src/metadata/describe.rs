//! Cluster and topic metadata for front ends.

use std::collections::BTreeMap;

use duolog_types::{BrokerGroupId, LeaderEpoch, NodeId};

use crate::api::{ClusterView, NodeView, PartitionView, TopicView};
use crate::metadata::cache::MetadataCache;
use crate::metadata::image::Topic;

/// The cluster as this node sees it, including unreachable nodes. If a broker disappears from metadata, librdkafka
/// treats its in-flight batches as definitely failed and stops its idempotent producer.
pub(crate) fn cluster(metadata: &MetadataCache) -> ClusterView {
    let identity = metadata.replicas.cluster.identity().get();
    let system = metadata.replicas.system();
    let members = system.group().members();
    let mut nodes: Vec<NodeView> = members
        .into_iter()
        .map(|view| NodeView { id: view.node_id, host: view.member.host, endpoints: view.member.endpoints })
        .collect();
    nodes.sort_by_key(|node| node.id);
    ClusterView { cluster_id: identity.cluster_id.unwrap_or_default(), nodes, controller: system.leadership().leader }
}

/// A topic with its partitions' leaders.
pub(crate) fn topic(metadata: &MetadataCache, topic: &Topic) -> TopicView {
    // Compute each broker group's view once: there may be a thousand partitions.
    let mut hosts: BTreeMap<BrokerGroupId, PartitionView> = BTreeMap::new();
    let partitions = topic.row.partitions.iter().zip(0_u32..).map(|(group, partition)| {
        let host = hosts.entry(*group).or_insert_with(|| hosted_by(metadata, *group));
        PartitionView { partition, ..host.clone() }
    });
    let partitions = partitions.collect();
    TopicView { name: topic.row.name.clone(), id: topic.id, partitions, config: topic.row.config.clone() }
}

/// A template for the partitions of a broker group, with number 0.
fn hosted_by(metadata: &MetadataCache, group: BrokerGroupId) -> PartitionView {
    let unknown = PartitionView {
        partition: 0,
        broker_group: group,
        leader: None,
        leader_epoch: LeaderEpoch(-1),
        replicas: Vec::new(),
        in_sync_replicas: Vec::new(),
    };
    let Ok(replica) = metadata.replicas.get(group) else { return unknown };
    let leadership = replica.leadership();
    // Clients treat the first replica as the preferred leader.
    let voters: Vec<NodeId> = replica.group().voters_by_preference();
    PartitionView {
        leader: leadership.leader,
        leader_epoch: leadership.term.leader_epoch(),
        in_sync_replicas: voters.iter().copied().filter(|id| metadata.is_alive(*id)).collect(),
        replicas: voters,
        ..unknown
    }
}
