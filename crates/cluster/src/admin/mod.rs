//! The calls that administer nodes and broker groups. The HTTP API authorizes and sends them.
//!
//! A change responds with one line of text per step.

mod membership;
mod node;
pub(crate) mod prepare_fork;
pub(crate) mod recovery;
pub(crate) mod split;
mod status;
mod topology;
mod upgrade;

use std::sync::Arc;
use std::time::Duration;

use duolog_node::ThreadSafe;
use duolog_raft::group::RaftGroup;
use duolog_types::{BrokerGroupId, NodeId};
use serde::{Deserialize, Serialize};

use crate::control::Shared;
use crate::control::calls::{CallError, CallOptions, CallService, Calls};

pub use self::membership::{AddNode, FindMember};
pub use self::node::{Clean, DescribeCleaners, Drain, Recover, TransferToPreferred};
pub use self::recovery::Rebuilder;
pub use self::recovery::plan::{LostGroup, Rebuild, RebuildPlan};
pub use self::recovery::survey::find_coordinator;
pub use self::split::DescribeSplits;
pub(crate) use self::status::group_status;
pub use self::status::{GroupStatus, ReplicaStatus};
pub use self::topology::{ChangeTopology, DescribeBalance};
pub use self::upgrade::{DescribeLevels, Levels, NodeLevels, RaiseLevel};
pub use crate::control::placement::balancer::splits::{GROUP_BYTES_MAX, SPLIT_NODES_MIN, SplitNeed, SplitStatus};
pub use crate::control::placement::balancer::{
    AlertKind, BalanceAlert, BalanceReport, MoveStatus, NodeLoad, TopologyChange,
};
pub use recovery::rules::Survivor;

pub(crate) fn register(calls: &Calls) {
    let service = Arc::new(AdminService(calls.0.clone()));
    calls.register::<FindMember>(&service);
    calls.register::<AddNode>(&service);
    calls.register::<ChangeTopology>(&service);
    calls.register::<DescribeBalance>(&service);
    calls.register::<DescribeSplits>(&service);
    calls.register::<Drain>(&service);
    calls.register::<TransferToPreferred>(&service);
    calls.register::<DescribeCleaners>(&service);
    calls.register::<Clean>(&service);
    calls.register::<prepare_fork::PrepareFork>(&service);
    calls.register::<Recover>(&service);
    calls.register::<recovery::survivor::StoreCatalog>(&service);
    calls.register::<recovery::survivor::Inspect>(&service);
    calls.register::<recovery::survivor::ForceMembership>(&service);
    calls.register::<upgrade::DescribeNodeLevels>(&service);
    calls.register::<DescribeLevels>(&service);
    calls.register::<RaiseLevel>(&service);
}

/// Serves the admin calls of a node.
pub struct AdminService(pub(crate) ThreadSafe<Arc<Shared>>);

impl CallService for AdminService {
    const OPTIONS: CallOptions = CallOptions::at_most_once(Duration::from_secs(50));
    type Error = AdminError;

    fn is_transient(error: &AdminError) -> bool {
        match error {
            AdminError::NotLeader(_) | AdminError::Unavailable(_) => true,
            AdminError::TimedOut(_) | AdminError::Rejected(_) | AdminError::Busy(_) => false,
            AdminError::Call(error) => error.is_transient(),
        }
    }
}

impl AdminService {
    pub(crate) fn group(&self, id: BrokerGroupId) -> Result<Arc<RaftGroup>, AdminError> {
        self.0.group(id).ok_or_else(|| AdminError::Rejected(format!("there is no broker group {id}")))
    }

    /// A broker group that this node leads.
    pub(crate) fn led_group(&self, id: BrokerGroupId) -> Result<Arc<RaftGroup>, AdminError> {
        let group = self.group(id)?;
        let leadership = *group.leadership().borrow();
        if leadership.is_self { Ok(group) } else { Err(AdminError::NotLeader(leadership.leader)) }
    }
}

/// Why an admin call failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum AdminError {
    /// The node does not lead the broker group. It names the leader that it knows.
    #[error("the leader has changed")]
    NotLeader(Option<NodeId>),
    /// A node or a quorum is missing. The request may succeed later.
    #[error("{0}")]
    Unavailable(String),
    /// The change may still take effect.
    #[error("{0}")]
    TimedOut(String),
    /// The request cannot be carried out. The text has the cause and the remedy.
    #[error("{0}")]
    Rejected(String),
    /// The call has no result.
    #[error(transparent)]
    Call(#[from] CallError),
    /// Another operation must end first. Nothing was changed.
    #[error("{0}")]
    Busy(String),
}
