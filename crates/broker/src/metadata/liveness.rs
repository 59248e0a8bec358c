//! Peer liveness: what the broker derives from the probes of the other nodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use duolog_node::disk_space::DiskState;
use duolog_types::NodeId;

use crate::metadata::cache::MetadataCache;
use crate::metadata::health_log::HealthLog;

/// Consecutive missed probes after which a node is considered unreachable, not just busy.
pub(crate) const UNREACHABLE_AFTER_PROBES: u32 = 6;
/// How long the disk state of an unreachable node is kept; it may only be restarting.
const DISK_STATE_TTL: Duration = Duration::from_secs(30);

/// Follows the probes. The results keep metadata from pointing to dead nodes, feed the readiness check and the
/// health log, and stop a leader from filling the disks of its quorum.
pub(crate) async fn watch(metadata: Arc<MetadataCache>) {
    let cluster = &metadata.replicas.cluster;
    let own = metadata.replicas.node_id;
    let mut silent = cluster.watch_silent();
    let mut health_log = HealthLog::default();
    while silent.changed().await.is_ok() {
        metadata.set_unreachable(silent.borrow_and_update().clone());
        let reports = cluster.reports();
        let recent = reports.iter().filter(|(_, (_, received_at))| received_at.elapsed() < DISK_STATE_TTL);
        let disks: BTreeMap<_, _> = recent.map(|(node, (report, _))| (*node, report.disk)).collect();
        *metadata.peers.write() = reports.into_iter().map(|(node, (report, _))| (node, report)).collect();
        let is_any_short = disks.values().any(|disk| *disk != DiskState::Writable);
        for replica in metadata.replicas.all() {
            replica.set_quorum_lacks_disk(
                is_any_short && are_short_of_disk(own, &replica.group().voters_by_preference(), &disks),
            );
        }
        metadata.observe_routes();
        // Readiness remembers what the node has reached, whether or not anyone asks for it.
        metadata.unready();
        health_log.update(&metadata);
    }
}

/// Whether too few voters have free disk space for a quorum. Filling their disks would block all commits, including
/// those that free space. The local disk is assumed writable, because the leader checks it on every request.
fn are_short_of_disk(own: NodeId, voters: &[NodeId], disks: &BTreeMap<NodeId, DiskState>) -> bool {
    let peers = || voters.iter().filter(|voter| **voter != own).filter_map(|voter| disks.get(voter));
    let writable = peers().filter(|disk| **disk == DiskState::Writable).count();
    peers().count() > writable && writable < voters.len() / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quorum_requires_disk_space() {
        use DiskState::{Exhausted, ReadOnly, Writable};
        let voters = [0, 1, 2].map(NodeId);
        for (voters, disks, expected) in [
            (&voters[..], vec![Writable, Writable, Writable], false),
            (&voters, vec![Writable, Writable, Exhausted], false),
            (&voters, vec![Writable, ReadOnly, ReadOnly], true),
            // An unreachable node may have free space.
            (&voters, vec![Writable], false),
            (&voters, vec![Writable, ReadOnly], true),
            // The probed state of the local disk may be stale.
            (&voters, vec![ReadOnly, Writable, ReadOnly], false),
            (&voters[..1], vec![ReadOnly], false),
        ] {
            let known = voters.iter().copied().zip(disks.iter().copied()).collect();
            assert_eq!(are_short_of_disk(NodeId(0), voters, &known), expected, "{disks:?}");
        }
    }
}
