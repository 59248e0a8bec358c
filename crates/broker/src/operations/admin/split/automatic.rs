//! The task that begins the splits which the balancer finds due.
//!
//! Every node tells its balancer which groups can split, so that a new leader of the system group knows them at once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use duolog_cluster::admin::{AdminError, GROUP_BYTES_MAX, SPLIT_NODES_MIN, SplitNeed};
use duolog_node::clock::until_tick;
use duolog_types::BrokerGroupId;
use duolog_types::split::SplitReason;
use futures_util::future::try_join_all;
use tokio::time::{Instant, sleep};

use super::halves::{self, Load, Loads};
use super::measure::{measure, movable};
use crate::metadata::image::MetadataImage;
use crate::operations::Operations;

const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// How often large groups, and those with light message queues, are measured.
const REVIEW_INTERVAL: Duration = Duration::from_secs(600);

const LIGHT_QUEUES: &str = "it has light message queues, which span its partitions. Add groups with `duolog cluster alter`, and then partitions";
const LOPSIDED: &str = "one partition has most of its data. Add partitions to that topic, or shorten its retention";

struct Splitter {
    operations: Operations,
    /// The groups with at least two partitions in `catalog`.
    divisible: BTreeSet<BrokerGroupId>,
    catalog: Weak<MetadataImage>,
    /// The groups that were found to have light message queues.
    pinned: BTreeSet<BrokerGroupId>,
    /// Why the last review has not split these large groups.
    too_large: BTreeMap<BrokerGroupId, &'static str>,
    reviewed_at: Instant,
    /// When a deferred split was last logged.
    logged_at: Option<Instant>,
}

/// Runs until shutdown.
pub(crate) async fn run(operations: Operations) {
    let mut topology = operations.replication().watch_topology();
    let mut catalog = operations.metadata().subscribe_catalog();
    let mut splitter = Splitter {
        operations,
        divisible: BTreeSet::new(),
        catalog: Weak::new(),
        pinned: BTreeSet::new(),
        too_large: BTreeMap::new(),
        reviewed_at: Instant::now(),
        logged_at: None,
    };
    while topology.wait_for(|topology| topology.nodes.len() >= SPLIT_NODES_MIN).await.is_ok() {
        if let Err(error) = splitter.round().await {
            tracing::info!(%error, "an automatic split is postponed");
        }
        tokio::select! {
            biased;
            () = sleep(until_tick(ROUND_INTERVAL)) => {}
            // The first partitions can make a split due. The balancer must not report rest until the next round.
            Ok(()) = catalog.changed(), if splitter.divisible.is_empty() => {}
        }
    }
}

impl Splitter {
    async fn round(&mut self) -> Result<(), AdminError> {
        let splittable = self.splittable();
        let mut obstacles = self.too_large.clone();
        obstacles.extend(self.pinned.iter().map(|group| (*group, LIGHT_QUEUES)));
        self.operations.replication().set_splittable(splittable.clone(), obstacles);
        let Some(status) = self.operations.replication().split_status() else { return Ok(()) };
        if let SplitNeed::Deferred(reason) = &status.need
            && self.logged_at.is_none_or(|at| at.elapsed() >= REVIEW_INTERVAL)
        {
            self.logged_at = Some(Instant::now());
            tracing::info!(reason = reason.as_str(), "an automatic split is deferred");
        }
        if status.need == SplitNeed::Now {
            self.split_for_nodes(splittable).await?;
        } else if self.reviewed_at.elapsed() >= REVIEW_INTERVAL {
            self.reviewed_at = Instant::now();
            self.pinned.clear();
            self.too_large.clear();
            self.split_for_size(status.oversized).await?;
        }
        Ok(())
    }

    fn splittable(&mut self) -> BTreeSet<BrokerGroupId> {
        let catalog = self.operations.metadata().catalog();
        if !self.catalog.ptr_eq(&Arc::downgrade(&catalog)) {
            let mut seen = BTreeSet::new();
            let hosts = movable(&catalog).into_iter().map(|(group, _)| group);
            self.divisible = hosts.filter(|group| !seen.insert(*group)).collect();
            self.catalog = Arc::downgrade(&catalog);
        }
        &self.divisible - &self.pinned
    }

    async fn split_for_nodes(&mut self, groups: BTreeSet<BrokerGroupId>) -> Result<(), AdminError> {
        let operations = &self.operations;
        let _turn = operations.bucket().take_turn_for_split().await;
        let version = operations.replication().topology().version;
        let queries: Vec<_> = groups.iter().map(|group| measure(&operations.replicas, *group)).collect();
        let measured = try_join_all(queries).await?;
        let mut candidates = BTreeMap::<BrokerGroupId, Loads>::new();
        for (group, loads) in groups.into_iter().zip(measured) {
            self.pinned.extend(loads.is_none().then_some(group));
            candidates.extend(loads.filter(|loads| loads.len() > 1).map(|loads| (group, loads)));
        }
        let Some((parent, loads)) = halves::heaviest(candidates) else { return Ok(()) };
        let [_, moved] = halves::divide(loads);
        operations
            .replication()
            .begin_split(parent, moved.into_keys().collect(), SplitReason::Nodes, Some(version))
            .await
            .map(drop)
    }

    async fn split_for_size(&mut self, groups: Vec<BrokerGroupId>) -> Result<(), AdminError> {
        let operations = &self.operations;
        for parent in groups {
            let _turn = operations.bucket().take_turn_for_split().await;
            let version = operations.replication().topology().version;
            let Some(loads) = measure(&operations.replicas, parent).await? else {
                self.too_large.insert(parent, LIGHT_QUEUES);
                continue;
            };
            let [kept, moved] = halves::divide(loads);
            let kept_bytes = Load::sum(kept.values()).bytes;
            let moved_bytes = Load::sum(moved.values()).bytes;
            if is_worthwhile(kept_bytes, moved_bytes) {
                let partitions = moved.into_keys().collect();
                return operations
                    .replication()
                    .begin_split(parent, partitions, SplitReason::Size, Some(version))
                    .await
                    .map(drop);
            }
            if kept_bytes + moved_bytes > GROUP_BYTES_MAX {
                self.too_large.insert(parent, LOPSIDED);
            }
        }
        Ok(())
    }
}

/// A group with one huge partition must not shed its small ones split by split.
fn is_worthwhile(kept_bytes: u64, moved_bytes: u64) -> bool {
    kept_bytes + moved_bytes > GROUP_BYTES_MAX && kept_bytes.min(moved_bytes) >= GROUP_BYTES_MAX / 4
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_split_by_size_needs_two_large_halves() {
        for (kept_gib, moved_gib, expected) in [(600_u64, 500_u64, true), (500, 500, false), (5_000, 10, false)] {
            assert_eq!(is_worthwhile(kept_gib << 30, moved_gib << 30), expected, "{kept_gib} and {moved_gib}");
        }
    }
}
