//! The admission of a node by an operator. The balancer then gives it replicas.

use std::time::Duration;

use duolog_raft::types::type_config::Member;
use duolog_types::NodeId;
use serde::{Deserialize, Serialize};

use crate::admin::{AdminError, AdminService};
use crate::control::calls::{Call, CallOptions, CallResult, Calls};
use crate::control::membership::admission::{self, AdmissionError};

/// Looks up a node that waits to join, or else a member.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FindMember(pub NodeId);

impl Call for FindMember {
    const NAME: &'static str = "admin.find_member";
    type Service = AdminService;
    type Response = Option<Member>;

    fn options(&self) -> CallOptions {
        CallOptions::idempotent(Duration::from_secs(1))
    }

    async fn serve(self, AdminService(shared): &AdminService) -> CallResult<Self> {
        Ok(shared.dialer.announced().remove(&self.0).or_else(|| shared.known_member(self.0)))
    }
}

/// Admits a node that waits to join. Any node serves it. It also succeeds for a member.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct AddNode(pub NodeId);

impl Call for AddNode {
    const NAME: &'static str = "admin.add_node";
    type Service = AdminService;
    type Response = Vec<String>;

    async fn serve(self, AdminService(shared): &AdminService) -> CallResult<Self> {
        let Self(node) = self;
        // The node may have announced itself to only one member.
        let found = Calls(shared.clone()).call_all(FindMember(node)).await.responses;
        let topology = shared.topology();
        let waiting = found.into_values().flatten().filter(|member| {
            !topology.is_member(node, &member.incarnation) && !topology.departed.contains_key(&member.incarnation)
        });
        let waiting: Vec<Member> = waiting.collect();
        let mut result = if topology.nodes.contains_key(&node) {
            Ok(vec![format!("node {node} is already a member")])
        } else {
            Err(AdminError::Rejected(format!(
                "node {node} has not contacted the cluster: start it with an empty data_dir, and with the address of a member in `join`"
            )))
        };
        // Some members may remember an earlier attempt with another directory.
        for member in waiting {
            result = Err(match admission::admit(shared, node, member).await {
                Ok(()) => return Ok(vec![format!("node {node} has joined the cluster")]),
                Err(AdmissionError::Unavailable(reason)) => AdminError::Unavailable(reason),
                Err(error @ (AdmissionError::IdInUse(..) | AdmissionError::Rejected(_))) => {
                    AdminError::Rejected(error.to_string())
                }
            });
        }
        result
    }
}
