//! The checks that gRPC requests and lanes have in common.

use std::sync::Arc;

use duolog_types::BrokerGroupId;
use tonic::Status;
use tonic::metadata::MetadataMap;

use crate::cluster::{Shared, rollback};
use crate::model::identity::{Caller, verify_member};
use crate::raft::group::RaftGroup;

pub(super) fn find_group(shared: &Shared, id: u32) -> Result<Arc<RaftGroup>, Status> {
    let missing = || Status::not_found(format!("this node has no broker group {id}; check broker_groups in node.toml"));
    shared.group(BrokerGroupId(id)).ok_or_else(missing)
}

/// Checks the caller's identity against the local membership. Stops this node if the caller remembers more of it.
pub(super) fn verify_caller(shared: &Shared, metadata: &MetadataMap) -> Result<Caller, Status> {
    let caller = shared.identity.verify(metadata)?;
    if let Some(witness) = shared.identity.rollback_witness(&caller, metadata) {
        return Err(Status::failed_precondition(rollback::stop(shared, witness)));
    }
    let known = shared.known_incarnation(caller.node_id);
    verify_member(&caller, known.as_deref())?;
    if known.is_none() && shared.retired_nodes().contains(&caller.node_id) {
        let left = format!("node {} was removed from the cluster, and node ids cannot be reused", caller.node_id);
        return Err(Status::failed_precondition(left));
    }
    Ok(caller)
}

/// Rejects records that a full disk has no room for. The leader retries.
pub(super) fn check_disk_space(shared: &Shared, bytes: usize) -> Result<(), Status> {
    if shared.disk_monitor.admit(bytes as u64) {
        Ok(())
    } else {
        Err(Status::resource_exhausted("the disk of this node is full"))
    }
}
