//! The committed offsets behind the lag metrics.
//!
//! A partition's leader reports its lags, because only it knows the high watermark. It reads the committed offsets from its own
//! replicas, which may briefly trail their coordinators. Before a scrape, it fetches those of the other data groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use duolog_cluster::{Call, CallOptions, CallResult, blocking};
use duolog_record::group::GroupId;
use duolog_state::reader;
use duolog_types::{BrokerGroupId, Offset, TopicPartition};
use futures_util::future::{BoxFuture, join_all};
use serde::{Deserialize, Serialize};

use crate::metadata::consumers;
use crate::metadata::image::MetadataImage;
use crate::node::Broker;
use crate::replica::Replica;

/// A response ends with the consumer group that takes it beyond this size.
const RESPONSE_BYTES_MAX: usize = 2 << 20;
/// The estimated size of a partition and its offset in a response.
const OFFSET_BYTES: usize = 32;

/// A consumer group and its committed offsets.
pub(crate) type GroupOffsets = (GroupId, Vec<(TopicPartition, Offset)>);

/// The offsets of the data groups in which this node does not vote.
pub(crate) type RemoteOffsets = BTreeMap<BrokerGroupId, ListedOffsets>;

/// The offsets that one data group stores.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct ListedOffsets {
    pub(crate) groups: Vec<GroupOffsets>,
    /// False if the list is truncated, or the leader did not respond.
    pub(crate) is_complete: bool,
}

impl Broker {
    /// Fetches what the next scrape needs from other nodes. A node that votes in every broker group calls none.
    pub fn prepare_metrics(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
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
            *self.0.remote_offsets.lock() = Arc::new(data_groups.into_iter().zip(listed).collect());
        })
    }
}

/// Reads the committed offsets of a replica, one consumer group at a time.
pub(crate) fn stored_offsets(replica: Arc<Replica>, catalog: &MetadataImage) -> impl Iterator<Item = GroupOffsets> {
    // An unreadable state stops its replica elsewhere.
    let mut groups = reader::groups_with_offsets(&*replica.tables()).unwrap_or_default();
    // Per-client broadcasting groups are short-lived and would inflate label cardinality.
    groups.retain(|group| consumers::broadcasting(catalog, group).is_none());
    groups.into_iter().map(move |group| {
        let offsets = reader::committed_offsets(&*replica.tables(), &group).unwrap_or_default();
        (group, offsets.into_iter().map(|(at, committed)| (at, committed.offset)).collect())
    })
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
                offsets.retain(|(at, _)| host(at).is_some_and(|host| self.hosts.contains(&host)));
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
