//! Node-local metadata cache. Until it has caught up after a restart, unknown topics return a retriable error.

use std::sync::Arc;
use std::time::Duration;

use duolog_state::reader;
use duolog_types::{BrokerGroupId, Term, TopicId};
use tokio::time::{Instant, sleep};

use crate::api::ItemResult;
use crate::error::BrokerError;
use crate::metadata::image::MetadataImage;
use crate::node::broker::Broker;
use crate::partition::fetch::PARK_MAX;
use crate::replica::{Replica, storage};

/// Poll interval while catching up.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Broker {
    /// Turns an unknown topic or partition into a retriable error while the catalog is loading.
    pub(crate) fn retriable_if_loading<T>(&self, catalog: &MetadataImage, found: ItemResult<T>) -> ItemResult<T> {
        match found {
            Err(
                BrokerError::UnknownTopic(_) | BrokerError::UnknownTopicId(_) | BrokerError::UnknownPartition { .. },
            ) if self.is_behind(catalog) => Err(BrokerError::LeaderNotAvailable),
            found => found,
        }
    }

    /// Whether `catalog` may lack state from before the restart, because the log is not yet applied or loaded.
    pub(crate) fn is_behind(&self, catalog: &MetadataImage) -> bool {
        let system = self.system();
        if !system.group().has_caught_up() {
            return true;
        }
        // Ignore later changes, or every topic creation would make all unknown topics retriable.
        let applied = || reader::catalog_version(&*system.tables()).unwrap_or(0);
        catalog.version < *self.recovered_catalog_version().get_or_init(applied)
    }

    /// Waits briefly for the catalog to load, then returns it even if it is incomplete.
    pub(crate) async fn loaded_catalog(&self) -> Arc<MetadataImage> {
        self.wait_until_loaded(PARK_MAX).await;
        self.catalog()
    }

    /// Waits up to `limit` until the catalog has all state from before the restart.
    pub async fn wait_until_loaded(&self, limit: Duration) {
        let deadline = Instant::now() + limit;
        while !self.system().group().has_caught_up() && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
        // Ignore entries applied meanwhile: a busy catalog always lags slightly.
        if let Ok(applied) = reader::catalog_version(&*self.system().tables()) {
            let _ = self.wait_catalog(applied, deadline).await;
        }
    }

    /// Waits until the local replica has applied the leader's current log, and returns the leader's term. `None` on
    /// timeout or if the replica is closed.
    pub(crate) async fn catch_up(&self, runtime: &Replica, deadline: Instant) -> Option<Term> {
        let caught_up = async {
            let (term, last) = loop {
                match self.cluster_handle().leader_last(runtime.id()).await {
                    Some(response) => break response,
                    None => sleep(POLL_INTERVAL).await,
                }
            };
            let mut applied = runtime.group().applied();
            let reached = applied.wait_for(|mark| mark.is_some_and(|mark| mark.index >= last.0)).await;
            reached.is_ok().then_some(term)
        };
        tokio::time::timeout_at(deadline, caught_up).await.ok().flatten()
    }

    /// Waits until the local catalog has caught up with its leader, so that a change is not rejected on stale state.
    pub(crate) async fn catch_up_catalog(&self, deadline: Instant) -> ItemResult<()> {
        let system = self.system();
        if self.catch_up(&system, deadline).await.is_none() {
            return Err(BrokerError::RequestTimedOut("this node's catalog is behind".to_owned()));
        }
        let version = reader::catalog_version(&*system.tables()).map_err(storage)?;
        self.wait_catalog(version, deadline).await
    }

    /// The data groups, once the catalog is initialized.
    pub(crate) async fn data_groups(&self, deadline: Instant) -> ItemResult<Vec<BrokerGroupId>> {
        let mut changed = self.subscribe_catalog();
        loop {
            changed.mark_unchanged();
            let catalog = self.catalog();
            if catalog.initialized {
                return Ok(catalog.data_groups.clone());
            }
            tokio::time::timeout_at(deadline, changed.changed())
                .await
                .map_err(|_| BrokerError::RequestTimedOut("the cluster is not ready yet".to_owned()))?
                .map_err(|_| BrokerError::LeaderNotAvailable)?;
        }
    }

    /// Waits until this node's catalog has a version.
    pub(crate) async fn wait_catalog(&self, version: u64, deadline: Instant) -> ItemResult<()> {
        let mut changed = self.subscribe_catalog();
        let reached = changed.wait_for(|known| *known >= version);
        tokio::time::timeout_at(deadline, reached)
            .await
            .map_err(|_| BrokerError::RequestTimedOut("this node's catalog is behind".to_owned()))?
            .map(|_| ())
            .map_err(|_| BrokerError::LeaderNotAvailable)
    }

    /// Waits until a topic appears in, or disappears from, the local catalog.
    pub(crate) async fn wait_topic(&self, id: TopicId, should_exist: bool, deadline: Instant) -> ItemResult<()> {
        let mut changed = self.subscribe_catalog();
        let known = changed.wait_for(|_| self.catalog().by_id(id).is_some() == should_exist);
        let behind = || BrokerError::RequestTimedOut("this node's catalog is behind".to_owned());
        tokio::time::timeout_at(deadline, known).await.map_err(|_| behind())?.map_err(|_| behind())?;
        Ok(())
    }

    /// Waits until this node's catalog has a topic at a version.
    pub(crate) async fn wait_topic_version(&self, id: TopicId, version: u64, deadline: Instant) -> ItemResult<()> {
        let mut changed = self.subscribe_catalog();
        loop {
            changed.mark_unchanged();
            if self.catalog().by_id(id).is_none_or(|topic| topic.row.version >= version) {
                return Ok(());
            }
            tokio::time::timeout_at(deadline, changed.changed())
                .await
                .map_err(|_| BrokerError::RequestTimedOut("this node's catalog is behind".to_owned()))?
                .map_err(|_| BrokerError::LeaderNotAvailable)?;
        }
    }
}
