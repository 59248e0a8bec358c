//! The checks that gRPC requests and lanes have in common.

use std::sync::Arc;

use duolog_node::identity::Caller;
use duolog_raft::group::RaftGroup;
use duolog_types::BrokerGroupId;
use duolog_types::topology::{Departure, ReplicaId};
use tonic::Status;
use tonic::metadata::MetadataMap;

use crate::control::Shared;
use crate::control::membership::rollback;

pub(super) fn find_group(shared: &Shared, id: u32) -> Result<Arc<RaftGroup>, Status> {
    let missing = || Status::not_found(format!("this node has no replica of broker group {id}"));
    shared.group(BrokerGroupId(id)).ok_or_else(missing)
}

/// Finds the target of a Raft request. Another replica on this node must not respond for it: it lacks that one's votes and entries.
pub(super) fn find_replica(shared: &Shared, id: u32, replica: u64) -> Result<Arc<RaftGroup>, Status> {
    let group = find_group(shared, id)?;
    let found = group.replica_id();
    let expected = ReplicaId(replica);
    if found != expected {
        return Err(Status::not_found(format!(
            "this node has replica {found} of broker group {id}, not replica {expected}"
        )));
    }
    Ok(group)
}

/// Rejects a caller whose data directory has departed. An unknown one is accepted, because this node's catalog may be old.
/// Stops this node if the caller remembers more of it.
pub(super) fn verify_caller(shared: &Shared, metadata: &MetadataMap) -> Result<Caller, Status> {
    let caller = verify_forwarder(shared, metadata)?;
    if shared.topology().departed.contains_key(&caller.incarnation) {
        return Err(Status::failed_precondition(format!("node {} was removed from the cluster", caller.node_id)));
    }
    Ok(caller)
}

/// Like [`verify_caller`], but accepts a removed node. It forwards requests until its clients have refreshed their routes.
pub(super) fn verify_forwarder(shared: &Shared, metadata: &MetadataMap) -> Result<Caller, Status> {
    let caller = shared.identity.verify(metadata)?;
    if shared.topology().departed.get(&caller.incarnation) == Some(&Departure::Superseded) {
        let reason = format!("node {} has joined again with another data directory", caller.node_id);
        return Err(Status::failed_precondition(reason));
    }
    check_fence(shared, &caller)?;
    shared.accept_level(caller.level).map_err(Status::failed_precondition)?;
    if let Some(witness) = shared.identity.rollback_witness(&caller, metadata) {
        return Err(Status::failed_precondition(rollback::stop(shared, witness)));
    }
    Ok(caller)
}

/// Rejects a caller that an operator has declared lost.
pub(super) fn check_fence(shared: &Shared, caller: &Caller) -> Result<(), Status> {
    if shared.is_fenced(&caller.incarnation) {
        return Err(Status::failed_precondition(format!("node {} was declared lost", caller.node_id)));
    }
    Ok(())
}

/// Rejects records that a full disk has no room for. The leader retries.
pub(super) fn check_disk_space(shared: &Shared, bytes: usize) -> Result<(), Status> {
    if shared.disk_monitor.admit(bytes as u64) {
        Ok(())
    } else {
        Err(Status::resource_exhausted("the disk of this node is full"))
    }
}
