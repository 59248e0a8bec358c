//! The consumer groups of the partitions that this node leads.
//!
//! The node reads what their coordinators store from its own replicas, which may briefly trail them. It fetches the
//! rest beforehand.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use duolog_cluster::{Call, CallOptions, CallResult};
use duolog_node::blocking;
use duolog_record::group::GroupId;
use duolog_state::reader;
use duolog_types::{BrokerGroupId, TopicPartition};
use futures_util::future::{BoxFuture, join_all};
use serde::{Deserialize, Serialize};

use super::basis::{self, Basis};
use crate::group::stored_progress::StoredProgress;
use crate::metadata::consumers;
use crate::metadata::image::MetadataImage;
use crate::operations::Operations;
use crate::operations::clients::{self, ConnectedClient, Selection};
use crate::replica::Replica;
use crate::replica::manager::ReplicaManager;

/// A response ends with the consumer group that takes it beyond this size.
const RESPONSE_BYTES_MAX: usize = 2 << 20;
/// The estimated size of a partition and its offset in a response, or of a topic.
const OFFSET_BYTES: usize = 32;

/// Gets a group and its partitions, and returns `None` to stop.
pub(super) type Visit<'a> = &'a mut dyn FnMut(&GroupId, &StoredProgress, BTreeMap<TopicPartition, Basis>) -> Option<()>;

/// What this node cannot read from its replicas.
#[derive(Default)]
pub(crate) struct LagSources {
    /// The groups of the data groups in which this node does not vote.
    remote: BTreeMap<BrokerGroupId, ListedGroups>,
    /// The connected RocketMQ consumers.
    clients: BTreeMap<GroupId, Vec<ConnectedClient>>,
}

/// The consumer groups that one data group stores.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct ListedGroups {
    groups: Vec<(GroupId, StoredProgress)>,
    /// False if the list is truncated, or the leader did not respond.
    is_complete: bool,
}

impl Operations {
    /// Fetches what the next scrape needs from other nodes.
    pub fn prepare_metrics(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            // Behind a load balancer, a consumer need not be connected to the leader.
            let (connected, _) = clients::list(self, Selection::Consumers(None)).await;
            let mut sources = LagSources::fetch(&self.replicas).await;
            for client in connected {
                sources.clients.entry(GroupId(client.group.clone().unwrap_or_default())).or_default().push(client);
            }
            *self.0.lag_sources.lock() = Arc::new(sources);
        })
    }
}

impl LagSources {
    /// Fetches the stored groups, but no consumers.
    pub(super) async fn fetch(replicas: &ReplicaManager) -> Self {
        let (cluster, own) = (&replicas.cluster, replicas.node_id);
        let mut data_groups = cluster.group_ids();
        data_groups.retain(|id| !id.is_system());
        let hosts: BTreeSet<_> =
            data_groups.iter().copied().filter(|id| cluster.route(*id).leader == Some(own)).collect();
        data_groups.retain(|id| !hosts.is_empty() && !cluster.route(*id).replicas.contains(&own));
        let mut calls = Vec::new();
        for &broker_group in &data_groups {
            calls.push(
                cluster.calls().call_leader_once(broker_group, ListStored { broker_group, hosts: hosts.clone() }),
            );
        }
        let listed = join_all(calls).await.into_iter().map(Result::unwrap_or_default);
        Self { remote: data_groups.into_iter().zip(listed).collect(), clients: BTreeMap::new() }
    }

    /// Visits all consumer groups but share groups. Returns `None` if it has missed some. Blocks on the tables.
    ///
    /// The commits of a group may be missing in partitions that another node leads.
    pub(super) fn visit(&self, replicas: &ReplicaManager, catalog: &MetadataImage, visit: Visit<'_>) -> Option<()> {
        let mut clients: BTreeMap<&GroupId, &[ConnectedClient]> =
            self.clients.iter().map(|(group, clients)| (group, clients.as_slice())).collect();
        let local = replicas.all().filter(|replica| !self.remote.contains_key(&replica.id()));
        let local = local.flat_map(|replica| stored_groups(replica, catalog));
        for (group, stored) in local.chain(self.remote.values().flat_map(|listed| listed.groups.iter().cloned())) {
            let connected = clients.remove(&group).unwrap_or_default();
            visit(&group, &stored, basis::of_group(catalog, &group, &stored, connected))?;
        }
        // The remaining groups may have commits that are missing here.
        if self.remote.values().any(|listed| !listed.is_complete) {
            return None;
        }
        let nothing = StoredProgress::default();
        clients.into_iter().try_for_each(|(id, of)| visit(id, &nothing, basis::of_group(catalog, id, &nothing, of)))
    }
}

/// Reads the consumer groups of a replica, one at a time.
fn stored_groups(replica: Arc<Replica>, catalog: &MetadataImage) -> impl Iterator<Item = (GroupId, StoredProgress)> {
    let tables = replica.tables();
    // An unreadable state stops its replica elsewhere.
    let mut groups = BTreeSet::from_iter(reader::groups_with_offsets(&*tables).unwrap_or_default());
    groups.extend(reader::groups(&*tables).unwrap_or_default().into_iter().map(|stored| stored.group));
    groups.extend(reader::consumer_groups(&*tables).unwrap_or_default().into_iter().map(|stored| stored.header.group));
    // Per-client broadcasting groups are short-lived and would inflate label cardinality.
    groups.retain(|group| consumers::broadcasting(catalog, group).is_none());
    groups.into_iter().filter_map(move |group| {
        let stored = StoredProgress::read(&*replica.tables(), catalog, &group).ok()?;
        Some((group, stored))
    })
}

/// Returns the groups that a data group stores, with their commits in the partitions of `hosts`.
#[derive(Serialize, Deserialize)]
pub(crate) struct ListStored {
    broker_group: BrokerGroupId,
    hosts: BTreeSet<BrokerGroupId>,
}

impl Call for ListStored {
    const NAME: &'static str = "metrics.list_stored_progress";
    type Service = Operations;
    type Response = ListedGroups;

    /// Well within the default scrape timeout of 10 s.
    fn options(&self) -> CallOptions {
        CallOptions::idempotent(Duration::from_secs(2))
    }

    async fn serve(self, operations: &Operations) -> CallResult<Self> {
        let replica = operations.replicas.get(self.broker_group)?;
        let catalog = operations.metadata.catalog();
        let list = move || {
            let host =
                |at: &TopicPartition| catalog.by_id(at.topic)?.row.partitions.get(at.partition as usize).copied();
            let mut groups = Vec::new();
            let mut bytes = 0;
            for (group, mut stored) in stored_groups(replica, &catalog) {
                if bytes > RESPONSE_BYTES_MAX {
                    return ListedGroups { groups, is_complete: false };
                }
                stored.commits.retain(|at, _| host(at).is_some_and(|host| self.hosts.contains(&host)));
                if !stored.topics.is_empty() {
                    bytes += group.0.len() + (stored.commits.len() + stored.topics.len()) * OFFSET_BYTES;
                    groups.push((group, stored));
                }
            }
            ListedGroups { groups, is_complete: true }
        };
        Ok(blocking(move || Ok(list())).await.unwrap_or_default())
    }
}
