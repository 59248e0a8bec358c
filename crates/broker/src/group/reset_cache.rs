//! The pending resets of the consumer groups whose coordinating broker group has no voter on this node.
//!
//! A reset clears the cache. A node that misses that call serves the old position until the cache expires.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use duolog_record::group::GroupId;
use duolog_state::reader;
use duolog_types::{BrokerGroupId, TopicPartition};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::OnceCell;
use tokio::time::Instant;

use crate::error::ItemResult;
use crate::partition::leader_query::{Leader, LeaderQuery, ask};
use crate::replica::manager::ReplicaManager;

const AGE_MAX: Duration = Duration::from_secs(5);
/// How long pulls wait for a coordinator before they go on without it.
const COORDINATOR_WAIT: Duration = Duration::from_millis(800);

/// The partitions in which a consumer group has a pending reset.
pub(super) type PendingResets = Arc<Mutex<BTreeSet<TopicPartition>>>;

type Entries = HashMap<GroupId, Arc<OnceCell<PendingResets>>>;

/// The entries since a time. They expire together, so no idle group stays.
#[derive(Default)]
pub(crate) struct ResetCache(Mutex<Option<(Instant, Entries)>>);

impl ResetCache {
    /// Concurrent pulls of a consumer group share one query.
    pub(super) async fn get(
        &self,
        replicas: &ReplicaManager,
        coordinator: BrokerGroupId,
        group: &GroupId,
    ) -> PendingResets {
        let entry = {
            let mut cache = self.0.lock();
            cache.take_if(|(since, _)| since.elapsed() > AGE_MAX);
            let (_, entries) = cache.get_or_insert_with(|| (Instant::now(), Entries::new()));
            entries.entry(group.clone()).or_default().clone()
        };
        let query = || async {
            let found = ask(replicas, coordinator, ListResets(group.clone()), Instant::now() + COORDINATOR_WAIT).await;
            Arc::new(Mutex::new(found.unwrap_or_default()))
        };
        entry.get_or_init(query).await.clone()
    }

    pub(super) fn clear(&self) {
        *self.0.lock() = None;
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct ListResets(GroupId);

impl LeaderQuery for ListResets {
    const NAME: &'static str = "groups.list_resets";
    type Response = BTreeSet<TopicPartition>;

    async fn read(self, leader: &Leader<'_>) -> ItemResult<Self::Response> {
        let offsets = reader::committed_offsets(&*leader.replica.tables(), &self.0)?;
        Ok(offsets.into_iter().filter(|(_, stored)| stored.redirects().is_some()).map(|(at, _)| at).collect())
    }
}
