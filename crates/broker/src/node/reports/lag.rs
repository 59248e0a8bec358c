//! The positions of consumer groups behind the lag metrics.
//!
//! A partition's leader reports its lags, because only it knows the high watermark. It reads the committed offsets from its own
//! replicas, which may briefly trail their coordinators. Before a scrape, it fetches those of the other data groups.
//!
//! A group also has a position where a member has not committed yet: in the partitions of a Kafka member, and in the topics of
//! a classic RocketMQ consumer. Pop consumers need no such rule, because the broker commits for them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use duolog_cluster::{Call, CallOptions, CallResult, blocking};
use duolog_record::group::GroupId;
use duolog_state::{TableReader, reader};
use duolog_types::{BrokerGroupId, ConsumptionMode, Offset, Protocol, TimestampMs, TopicId, TopicPartition};
use futures_util::future::{BoxFuture, join_all};
use serde::{Deserialize, Serialize};

use crate::metadata::consumers;
use crate::metadata::image::MetadataImage;
use crate::node::Broker;
use crate::node::clients::{self, Selection};
use crate::node::reports::group_overview::{CONSUMER, assigned_partitions};
use crate::replica::Replica;

/// A response ends with the consumer group that takes it beyond this size.
const RESPONSE_BYTES_MAX: usize = 2 << 20;
/// The estimated size of a partition and its offset in a response.
const OFFSET_BYTES: usize = 32;

/// A committed offset, and when it was committed.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Commit {
    pub(crate) offset: Offset,
    pub(crate) time: TimestampMs,
}

/// The partitions of a consumer group; `None` where it has not committed.
pub(crate) type Positions = BTreeMap<TopicPartition, Option<Commit>>;

/// A consumer group and its partitions.
pub(crate) type GroupOffsets = (GroupId, Positions);

/// What a scrape cannot read from this node's replicas.
#[derive(Default)]
pub(crate) struct LagSources {
    /// The offsets of the data groups in which this node does not vote.
    pub(crate) remote: BTreeMap<BrokerGroupId, ListedOffsets>,
    /// The topics of the classic RocketMQ consumers, unless they broadcast.
    pub(crate) subscriptions: BTreeMap<GroupId, BTreeSet<TopicId>>,
}

/// The offsets that one data group stores.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct ListedOffsets {
    pub(crate) groups: Vec<GroupOffsets>,
    /// False if the list is truncated, or the leader did not respond.
    pub(crate) is_complete: bool,
}

impl Broker {
    /// Fetches what the next scrape needs from other nodes.
    pub fn prepare_metrics(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let subscriptions = self.classic_subscriptions().await;
            let cluster = self.replication();
            let own = self.node_id();
            let mut data_groups = cluster.group_ids();
            data_groups.retain(|id| !id.is_system());
            let hosts: BTreeSet<_> =
                data_groups.iter().copied().filter(|id| cluster.route(*id).leader == Some(own)).collect();
            data_groups.retain(|id| !hosts.is_empty() && !cluster.route(*id).replicas.contains(&own));
            let mut calls = Vec::new();
            for &broker_group in &data_groups {
                calls.push(
                    self.calls().call_leader_once(broker_group, ListCommitted { broker_group, hosts: hosts.clone() }),
                );
            }
            let listed = join_all(calls).await.into_iter().map(Result::unwrap_or_default);
            let remote: BTreeMap<_, _> = data_groups.into_iter().zip(listed).collect();
            *self.0.lag_sources.lock() = Arc::new(LagSources { remote, subscriptions });
        })
    }

    async fn classic_subscriptions(&self) -> BTreeMap<GroupId, BTreeSet<TopicId>> {
        // Behind a load balancer, a consumer need not be connected to the leader.
        let (connected, _) = clients::list(self, Selection::Consumers(None)).await;
        let catalog = self.0.metadata.catalog();
        let mut subscriptions = BTreeMap::<GroupId, BTreeSet<TopicId>>::new();
        for client in connected {
            if client.protocol == Protocol::Remoting
                && !client.is_broadcasting
                && let Some(group) = client.group.map(GroupId)
                && consumers::configured(&catalog, &group).1.mode() == ConsumptionMode::Clustering
            {
                let topics = client.topics.keys().filter_map(|name| Some(catalog.by_name(name).ok()?.id));
                subscriptions.entry(group).or_default().extend(topics);
            }
        }
        subscriptions
    }
}

/// Reads the assignments and the committed offsets of a replica, the latter for one consumer group at a time.
pub(crate) fn stored_offsets(replica: Arc<Replica>, catalog: &MetadataImage) -> impl Iterator<Item = GroupOffsets> {
    let mut groups = assignments(&*replica.tables(), catalog);
    // An unreadable state stops its replica elsewhere.
    for group in reader::groups_with_offsets(&*replica.tables()).unwrap_or_default() {
        groups.entry(group).or_default();
    }
    // Per-client broadcasting groups are short-lived and would inflate label cardinality.
    groups.retain(|group, _| consumers::broadcasting(catalog, group).is_none());
    groups.into_iter().filter_map(move |(group, assigned)| {
        let offsets = reader::committed_offsets(&*replica.tables(), &group).ok()?;
        let mut positions: Positions = assigned.into_iter().map(|at| (at, None)).collect();
        for (at, committed) in offsets {
            positions.insert(at, Some(Commit { offset: committed.offset, time: committed.commit_timestamp }));
        }
        Some((group, positions))
    })
}

/// The partitions of the Kafka members, by group. Those of a classic group are from its last completed rebalance.
fn assignments(tables: &dyn TableReader, catalog: &MetadataImage) -> BTreeMap<GroupId, Vec<TopicPartition>> {
    let mut groups = BTreeMap::<GroupId, Vec<TopicPartition>>::new();
    for group in reader::groups(tables).unwrap_or_default() {
        if group.protocol_type.as_deref() != Some(CONSUMER) {
            continue;
        }
        let assigned = groups.entry(group.group).or_default();
        for (name, numbers) in
            group.members.iter().filter_map(|member| assigned_partitions(&member.assignment)).flatten()
        {
            let Ok(topic) = catalog.by_name(&name) else { continue };
            assigned.extend(numbers.into_iter().map(|partition| TopicPartition { topic: topic.id, partition }));
        }
    }
    for group in reader::consumer_groups(tables).unwrap_or_default() {
        if group.header.share.is_none() {
            let assigned = group.members.iter().flat_map(|member| member.assigned.keys().copied());
            groups.entry(group.header.group).or_default().extend(assigned);
        }
    }
    groups
}

/// Returns the offsets that a data group stores for the partitions of `hosts`.
#[derive(Serialize, Deserialize)]
pub(crate) struct ListCommitted {
    broker_group: BrokerGroupId,
    hosts: BTreeSet<BrokerGroupId>,
}

impl Call for ListCommitted {
    const NAME: &'static str = "metrics.list_committed";
    type Service = Broker;
    type Response = ListedOffsets;

    /// Well within the default scrape timeout of 10 s.
    fn options(&self) -> CallOptions {
        CallOptions::idempotent(Duration::from_secs(2))
    }

    async fn serve(self, broker: &Broker) -> CallResult<Self> {
        let replica = broker.0.replicas.get(self.broker_group)?;
        let catalog = broker.0.metadata.catalog();
        let list = move || {
            let host =
                |at: &TopicPartition| catalog.by_id(at.topic)?.row.partitions.get(at.partition as usize).copied();
            let mut groups = Vec::new();
            let mut bytes = 0;
            for (group, mut offsets) in stored_offsets(replica, &catalog) {
                if bytes > RESPONSE_BYTES_MAX {
                    return ListedOffsets { groups, is_complete: false };
                }
                offsets.retain(|at, _| host(at).is_some_and(|host| self.hosts.contains(&host)));
                if !offsets.is_empty() {
                    bytes += group.0.len() + offsets.len() * OFFSET_BYTES;
                    groups.push((group, offsets));
                }
            }
            ListedOffsets { groups, is_complete: true }
        };
        Ok(blocking(move || Ok(list())).await.unwrap_or_default())
    }
}
