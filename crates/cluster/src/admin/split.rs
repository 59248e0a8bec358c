//! The beginning of a split, and its status. The leader of the parent carries it out.

use duolog_state::command::{CatalogCommand, SplitCommand};
use duolog_types::split::SplitReason;
use duolog_types::{BrokerGroupId, TopicPartition};
use serde::{Deserialize, Serialize};

use super::recovery::splits::check_free_ids;
use super::topology::{DescribeBalance, current};
use super::{AdminError, AdminService};
use crate::control::Shared;
use crate::control::calls::{Call, CallOptions, CallResult, Calls};
use crate::control::placement::balancer::splits::{self, SplitNeed, SplitStatus};
use crate::control::topology::TopologyError;

/// Returns the split in progress, and whether another is due. The leader of the system group serves it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct DescribeSplits;

impl Call for DescribeSplits {
    const NAME: &'static str = "admin.describe_splits";
    type Service = AdminService;
    type Response = SplitStatus;

    fn options(&self) -> CallOptions {
        DescribeBalance.options()
    }

    async fn serve(self, service: &AdminService) -> CallResult<Self> {
        let topology = current(service).await?;
        Ok(service.0.splits_of(&topology))
    }
}

/// See [`crate::Cluster::check_split`].
pub(crate) async fn check(shared: &Shared, parent: BrokerGroupId) -> Result<BrokerGroupId, AdminError> {
    let topology = shared.current_topology().await?;
    splits::check(&topology, &shared.cluster_load(&topology), parent).map_err(AdminError::Rejected)?;
    Ok(BrokerGroupId(topology.groups.len() as u32))
}

/// See [`crate::Cluster::begin_split`].
pub(crate) async fn begin(
    shared: &Shared,
    calls: &Calls,
    parent: BrokerGroupId,
    partitions: Vec<TopicPartition>,
    reason: SplitReason,
    planned_version: Option<u64>,
) -> Result<BrokerGroupId, AdminError> {
    // A client repeats a request after `Unavailable`, and that would split the group twice.
    let unknown = |error: TopologyError| match error {
        TopologyError::Rejected(cause) => AdminError::Rejected(format!("cannot split broker group {parent}: {cause}")),
        TopologyError::Unavailable(cause) => AdminError::TimedOut(format!("{cause}; the split may have begun")),
    };
    let mut topology = shared.current_topology().await?;
    loop {
        check_free_ids(calls, &topology).await?;
        let load = shared.cluster_load(&topology);
        splits::check(&topology, &load, parent).map_err(AdminError::Rejected)?;
        let status = splits::status(&topology, &load);
        let (is_due, cause) = match reason {
            SplitReason::Nodes => (status.need == SplitNeed::Now, "nodes"),
            SplitReason::Size => (status.oversized.contains(&parent), "size"),
            SplitReason::Manual => (true, "manual"),
        };
        if !is_due {
            return Err(AdminError::Rejected(format!("the split of broker group {parent} is no longer due")));
        }
        if planned_version.is_some_and(|version| version != topology.version) {
            return Err(AdminError::Busy(format!(
                "the topology has changed while broker group {parent} was measured: retry"
            )));
        }
        let intent = Box::new(splits::intent(&topology, parent, partitions.clone(), reason));
        let child = intent.child;
        let command = CatalogCommand::Split(SplitCommand::Begin { intent, expected_version: topology.version });
        shared.commit_change(command).await.map_err(unknown)?;
        // A conflict proves nothing, because the proposal is repeated after a lost response.
        topology = shared.current_topology().await.map_err(unknown)?;
        if topology.running_split() == Some((parent, child))
            || topology.splits.children.get(&child).is_some_and(|point| point.parent == parent)
        {
            tracing::info!(broker_group = %parent, %child, partitions = partitions.len(), reason = cause, "began a split");
            return Ok(child);
        }
    }
}
