//! The wait for the child of a split. A request is held briefly, because a client that finds no leader backs off for longer.

use std::time::Duration;

use duolog_types::{BrokerGroupId, TopicPartition};
use tokio::time::{Instant, sleep_until};

use crate::error::{BrokerError, NotLeaderCause};
use crate::metadata::cache::MetadataCache;
use crate::metadata::image::TopicRef;

const HOLD_MAX: Duration = Duration::from_secs(1);

impl MetadataCache {
    /// Waits briefly while a split moves a partition. Returns the error that names the child's leader, if that is known by then.
    /// The waits of a request share `held_since`.
    pub async fn split_redirect(&self, topic: &TopicRef, partition: i32, held_since: Instant) -> Option<BrokerError> {
        let partition = self.catalog().partition(topic, partition).ok()?.partition;
        let has_left = |host: BrokerGroupId| {
            let local = self.replicas.local(host);
            local.is_some_and(|replica| replica.is_fenced(partition) || replica.has_moved(partition))
        };
        let host = self.host_of(partition).ok()?;
        if !has_left(host) && self.founding_child() != Some(host) {
            return None;
        }
        let redirect = || self.leader_hint(self.host_of(partition).ok().filter(|host| !has_left(*host))?);
        self.hold(held_since, &redirect).await
    }

    /// Waits briefly while a child without a leader has a partition of these topics. `None` means all topics.
    pub async fn wait_for_child(&self, topics: Option<&[TopicRef]>) {
        let Some(child) = self.founding_child() else { return };
        let catalog = self.catalog();
        let is_affected = |topic: &TopicRef| catalog.find(topic).is_ok_and(|topic| topic.hosted_by(child).is_some());
        if catalog.data_groups.contains(&child) && topics.is_none_or(|topics| topics.iter().any(is_affected)) {
            self.hold(Instant::now(), &|| self.leader_hint(child)).await;
        }
    }

    /// Resolves when the catalog has one of these partitions in another broker group.
    pub(crate) async fn wait_for_move(&self, hosts: &[(TopicPartition, BrokerGroupId)]) {
        let mut catalog = self.subscribe_catalog();
        while !hosts.iter().any(|(partition, host)| self.host_of(*partition).is_ok_and(|now| now != *host)) {
            catalog.changed().await.expect("the cache has the sender");
        }
    }

    /// Names the leader in a `NotLeader` of `group`. That is the leader of the child if the partition has moved meanwhile.
    pub(crate) fn with_leader_of(
        &self,
        partition: TopicPartition,
        group: BrokerGroupId,
        error: BrokerError,
    ) -> BrokerError {
        if !matches!(error, BrokerError::NotLeader { .. }) {
            return error;
        }
        let child = self.host_of(partition).ok().filter(|host| *host != group);
        child.and_then(|child| self.leader_hint(child)).unwrap_or_else(|| self.replicas.with_leader(group, error))
    }

    fn founding_child(&self) -> Option<BrokerGroupId> {
        self.replicas.cluster.topology().running_split().map(|(_, child)| child)
    }

    /// It may name this node, whose higher epoch makes a client retry at once (KIP-951).
    fn leader_hint(&self, child: BrokerGroupId) -> Option<BrokerError> {
        let (term, leader) = self.replicas.cluster.leader_of(child);
        Some(BrokerError::NotLeader {
            leader: Some(leader?),
            epoch: Some(term.leader_epoch()),
            cause: NotLeaderCause::PartitionMoved,
        })
    }

    async fn hold(&self, since: Instant, redirect: &(dyn Fn() -> Option<BrokerError> + Sync)) -> Option<BrokerError> {
        let mut catalog = self.subscribe_catalog();
        let mut routes = self.replicas.cluster.watch_routes();
        loop {
            if let Some(error) = redirect() {
                return Some(error);
            }
            tokio::select! {
                biased;
                () = sleep_until(since + HOLD_MAX) => return None,
                Ok(()) = catalog.changed() => {}
                Ok(()) = routes.changed() => {}
            }
        }
    }
}
