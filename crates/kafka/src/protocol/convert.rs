//! Conversions shared by several APIs: ids, names, leaders.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use std::time::SystemTime;

use duolog_broker::api::{
    ClusterView, ConsumerPhase, EpochCheck, GroupId, InstanceId, MemberId, NodeView, PartitionView, Phase, TopicRef,
    TransactionalProducer,
};
use duolog_broker::{Broker, BrokerError};
use duolog_types::{
    IsolationLevel, LeaderEpoch, NodeId, ProducerEpoch, ProducerId, ProducerIdentity, Protocol, TopicId,
    TopicPartition, TransactionVersion, TransactionalId, limits,
};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{self, BrokerId, TopicName};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use super::response::CloseReason;

/// A time in milliseconds from a request. A negative one counts as 0.
pub(crate) fn duration(ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}

/// Authorized operations were not requested.
pub(crate) const OPERATIONS_NOT_REQUESTED: i32 = i32::MIN;

/// Converts a node id to a broker id; −1 (none) if it does not fit.
pub(crate) fn broker_id(id: NodeId) -> BrokerId {
    BrokerId(i32::try_from(id.0).unwrap_or(-1))
}

/// −1 means none.
pub(crate) fn optional_broker_id(id: Option<NodeId>) -> BrokerId {
    id.map_or(BrokerId(-1), broker_id)
}

pub(crate) fn broker_ids(ids: &[NodeId]) -> Vec<BrokerId> {
    ids.iter().copied().map(broker_id).collect()
}

pub(crate) fn topic_name(name: impl Into<String>) -> TopicName {
    TopicName(StrBytes::from_string(name.into()))
}

pub(crate) fn node_ids(brokers: Vec<BrokerId>) -> Vec<i32> {
    brokers.into_iter().map(|broker| broker.0).collect()
}

pub(crate) fn string(text: impl Into<String>) -> StrBytes {
    StrBytes::from_string(text.into())
}

pub(crate) fn uuid(id: TopicId) -> Uuid {
    Uuid::from_bytes(id.0)
}

pub(crate) fn topic_id(id: Uuid) -> TopicId {
    TopicId(id.into_bytes())
}

/// A topic by id when the version has ids, else by name.
pub(crate) fn topic_ref(by_id: bool, name: &TopicName, id: Uuid) -> TopicRef {
    if by_id { TopicRef::Id(topic_id(id)) } else { TopicRef::Name(name.as_str().to_owned()) }
}

/// The replica id with which tools such as `kafka-replica-verification` read from any replica.
pub(crate) const DEBUGGING_REPLICA_ID: i32 = -2;

/// A negative epoch means that the client does not know one.
pub(crate) fn leader_epoch(epoch: i32) -> Option<LeaderEpoch> {
    (epoch >= 0).then_some(LeaderEpoch(epoch))
}

pub(crate) fn epoch_check(current_leader_epoch: i32) -> EpochCheck {
    EpochCheck { current_leader_epoch: leader_epoch(current_leader_epoch), allows_follower: false }
}

pub(crate) fn group_id(id: &StrBytes) -> GroupId {
    GroupId(id.to_string())
}

pub(crate) fn transactional_id(id: &StrBytes) -> TransactionalId {
    TransactionalId(id.to_string())
}

pub(crate) fn producer_identity(id: messages::ProducerId, epoch: i16) -> ProducerIdentity {
    ProducerIdentity { id: ProducerId(id.0), epoch: ProducerEpoch(epoch) }
}

pub(crate) fn transactional_producer(
    id: &StrBytes,
    producer_id: messages::ProducerId,
    epoch: i16,
) -> TransactionalProducer {
    TransactionalProducer { id: transactional_id(id), identity: producer_identity(producer_id, epoch) }
}

/// A client selects transaction version 2 by sending at least version `v2_from` of an API (KIP-890).
pub(crate) fn transaction_version(version: i16, v2_from: i16) -> TransactionVersion {
    if version >= v2_from { TransactionVersion::V2 } else { TransactionVersion::V1 }
}

pub(crate) fn isolation_level(level: i8) -> IsolationLevel {
    if level == 1 { IsolationLevel::ReadCommitted } else { IsolationLevel::ReadUncommitted }
}

/// Kafka's name of a group's state.
pub(crate) fn group_state(phase: Phase) -> &'static str {
    match phase {
        Phase::Empty => "Empty",
        Phase::PreparingRebalance => "PreparingRebalance",
        Phase::CompletingRebalance => "CompletingRebalance",
        Phase::Stable => "Stable",
        Phase::Dead => "Dead",
    }
}

/// Kafka's name of the state of a KIP-848 group.
pub(crate) fn consumer_group_state(phase: ConsumerPhase) -> &'static str {
    match phase {
        ConsumerPhase::Empty => "Empty",
        ConsumerPhase::Assigning => "Assigning",
        ConsumerPhase::Reconciling => "Reconciling",
        ConsumerPhase::Stable => "Stable",
        ConsumerPhase::Dead => "Dead",
    }
}

pub(crate) fn partitions_by_topic(partitions: impl IntoIterator<Item = TopicPartition>) -> BTreeMap<TopicId, Vec<i32>> {
    let mut topics: BTreeMap<TopicId, Vec<i32>> = BTreeMap::new();
    for at in partitions {
        topics.entry(at.topic).or_default().push(at.partition.cast_signed());
    }
    topics
}

/// Milliseconds since the epoch.
pub(crate) fn now_ms() -> i64 {
    let since = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    duolog_types::millis(since)
}

/// An empty member id means none.
pub(crate) fn member_id(id: &StrBytes) -> Option<MemberId> {
    (!id.is_empty()).then(|| MemberId(id.to_string()))
}

pub(crate) fn instance_id(id: Option<&StrBytes>) -> Option<InstanceId> {
    id.map(|id| InstanceId(id.to_string()))
}

/// Kafka's rule for topic names: 1 to 249 letters, digits, dots, underscores and hyphens, but not `.` or `..`.
/// Dead-letter topics additionally have RocketMQ's prefix.
pub(crate) fn is_topic_name(name: &str) -> bool {
    let name = name.strip_prefix(limits::DEAD_LETTER_TOPIC_PREFIX).unwrap_or(name);
    (1..=limits::TOPIC_NAME_BYTES_MAX).contains(&name.len())
        && !matches!(name, "." | "..")
        && name.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-'))
}

/// A partition's error code in metadata. A missing leader is a retriable error.
pub(crate) fn partition_error(partition: &PartitionView) -> i16 {
    if partition.leader.is_some() { 0 } else { ResponseError::LeaderNotAvailable.code() }
}

/// Replicas that neither this node nor the leader hears from. As in Kafka, one that only lags is not offline.
pub(crate) fn offline_replicas(partition: &PartitionView) -> Vec<BrokerId> {
    partition
        .unreachable_replicas
        .iter()
        .copied()
        .filter(|id| !partition.in_sync_replicas.contains(id))
        .map(broker_id)
        .collect()
}

/// Leader id and epoch carried by an error (KIP-951); `None` if it has neither.
pub(crate) fn current_leader(node_id: NodeId, error: &BrokerError) -> Option<(Option<NodeId>, i32)> {
    match error {
        BrokerError::NotLeader { leader, epoch, .. } if leader.is_some() || epoch.is_some() => {
            Some((*leader, epoch.map_or(-1, |epoch| epoch.0)))
        }
        BrokerError::FencedLeaderEpoch { current, .. } => Some((Some(node_id), current.0)),
        _ => None,
    }
}

/// A node as the clients of one listener reach it.
pub(crate) struct KafkaNode {
    pub(crate) id: NodeId,
    pub(crate) host: String,
    pub(crate) kafka_port: u16,
    pub(crate) rack: Option<StrBytes>,
}

impl KafkaNode {
    /// `None` if the node lacks the listener.
    pub(crate) fn of(node: &NodeView, listener: &str) -> Option<Self> {
        let endpoint = node.endpoint(Protocol::Kafka, listener)?;
        Some(Self {
            id: node.id,
            host: endpoint.host.clone(),
            kafka_port: endpoint.port,
            rack: node.rack.as_deref().map(string),
        })
    }
}

/// The cluster as the clients of one listener see it.
pub(crate) struct KafkaCluster {
    pub(crate) cluster_id: String,
    pub(crate) nodes: Vec<KafkaNode>,
    /// The nodes that lack the listener.
    pub(crate) unlisted: Vec<NodeId>,
    pub(crate) controller: Option<NodeId>,
}

impl KafkaCluster {
    /// Every node accepts the controller's requests, so `own` stands in for a controller that lacks the listener.
    pub(crate) fn of(cluster: ClusterView, own: NodeId, listener: &str) -> Self {
        let mut nodes = Vec::new();
        let mut unlisted = Vec::new();
        for node in &cluster.nodes {
            match KafkaNode::of(node, listener) {
                Some(node) => nodes.push(node),
                None => unlisted.push(node.id),
            }
        }
        let controller = cluster.controller.map(|id| if unlisted.contains(&id) { own } else { id });
        Self { cluster_id: cluster.cluster_id, nodes, unlisted, controller }
    }

    /// Fails on a node that has not joined its cluster. A client would take the empty list for the cluster's brokers. After a
    /// closed connection, it asks another node.
    pub(crate) fn check_known(&self) -> Result<(), CloseReason> {
        if self.nodes.is_empty() {
            return Err(CloseReason("this node knows no member of its cluster yet".to_owned()));
        }
        Ok(())
    }
}

/// Addresses of the given leaders on a listener (KIP-951).
pub(crate) fn endpoints(broker: &Broker, listener: &str, leaders: &BTreeSet<NodeId>) -> Vec<KafkaNode> {
    if leaders.is_empty() {
        return Vec::new();
    }
    let nodes = broker.metadata().cluster().nodes;
    nodes.iter().filter(|node| leaders.contains(&node.id)).filter_map(|node| KafkaNode::of(node, listener)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_names_follow_kafkas_rule() {
        for (name, expected) in [
            ("a", true),
            ("A.b_c-9", true),
            ("%DLQ%g", true),
            ("%DLQ%", false),
            ("a%b", false),
            ("", false),
            (".", false),
            ("..", false),
            ("a b", false),
            ("ä", false),
        ] {
            assert_eq!(is_topic_name(name), expected, "{name:?}");
        }
        assert!(is_topic_name(&"x".repeat(249)) && !is_topic_name(&"x".repeat(250)));
    }
}
