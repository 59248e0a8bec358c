//! The admin calls that show and steer the balancer. The leader of the system group serves them.

use std::time::Duration;

use duolog_types::BrokerGroupId;
use duolog_types::topology::Topology;
use serde::{Deserialize, Serialize};

use super::recovery::splits::check_free_ids;
use super::{AdminError, AdminService};
use crate::control::calls::{Call, CallOptions, CallResult, Calls};
use crate::control::placement::balancer::{BalanceReport, TopologyChange};
use crate::control::topology::TopologyError;

impl From<TopologyError> for AdminError {
    fn from(error: TopologyError) -> Self {
        match error {
            TopologyError::Rejected(reason) => Self::Rejected(reason),
            TopologyError::Unavailable(reason) => Self::Unavailable(reason),
        }
    }
}

/// Returns the topology, the moves in progress, and those still to come.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct DescribeBalance;

impl Call for DescribeBalance {
    const NAME: &'static str = "admin.describe_balance";
    type Service = AdminService;
    type Response = BalanceReport;

    fn options(&self) -> CallOptions {
        CallOptions::idempotent(Duration::from_secs(6))
    }

    async fn serve(self, service: &AdminService) -> CallResult<Self> {
        Ok(service.0.balance_of(&current(service).await?))
    }
}

/// Changes the topology, and returns the moves that follow from it. It does not wait for them.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ChangeTopology {
    /// The change. A rejected one has no effect.
    pub change: TopologyChange,
    /// Whether to only check the change and list its moves.
    pub dry_run: bool,
}

impl Call for ChangeTopology {
    const NAME: &'static str = "admin.change_topology";
    type Service = AdminService;
    type Response = BalanceReport;

    fn options(&self) -> CallOptions {
        CallOptions::idempotent(Duration::from_secs(20))
    }

    async fn serve(self, service: &AdminService) -> CallResult<Self> {
        let shared = &service.0;
        let mut topology = current(service).await?;
        let reports = shared.reports();
        let mut rounds = shared.reports.silent.subscribe();
        if topology.nodes.keys().any(|node| !reports.contains_key(node)) {
            // A node that has just joined must not count as silent. The round of probes in progress may omit it.
            for _ in 0..2 {
                let _ = rounds.changed().await;
            }
        }
        if matches!(self.change, TopologyChange::SetBrokerGroups(count) if count as usize > topology.groups.len()) {
            check_free_ids(&Calls(shared.clone()), &topology).await?;
        }
        let apply = |topology: &mut Topology| self.change.apply(topology, &shared.cluster_load(topology));
        if self.dry_run {
            apply(&mut topology).map_err(AdminError::Rejected)?;
            return Ok(shared.balance_of(&topology));
        }
        shared.update_topology(apply).await?;
        Ok(shared.balance_of(&shared.topology()))
    }
}

pub(super) async fn current(service: &AdminService) -> Result<Topology, AdminError> {
    service.led_group(BrokerGroupId::SYSTEM)?;
    let topology = service.0.current_topology().await?;
    if topology.version == 0 {
        return Err(AdminError::Unavailable("the cluster is still forming: retry".to_owned()));
    }
    Ok(Topology::clone(&topology))
}
