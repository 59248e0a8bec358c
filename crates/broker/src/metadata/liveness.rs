//! Peer liveness: periodic probes of the other nodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use duolog_replication::DiskState;
use duolog_types::NodeId;
use futures_util::future::join_all;
use tokio::time::Instant;

use crate::metadata::cache::MetadataCache;
use crate::metadata::health_log::HealthLog;
use crate::replica::PeerHealth;

/// Interval between liveness probes.
const LIVENESS_INTERVAL: Duration = Duration::from_millis(500);
/// The leaders of all broker groups are also probed once in this many rounds.
const LEADER_PROBE_ROUNDS: u64 = 4;
/// Consecutive missed probes after which a leader is considered lost.
pub(crate) const LEADER_MISSED_MAX: u32 = 2;
/// Consecutive missed probes after which a node is considered unreachable, not just busy.
pub(crate) const UNREACHABLE_AFTER_PROBES: u32 = 6;
/// How long the disk state of an unreachable node is kept; it may only be restarting.
const DISK_STATE_TTL: Duration = Duration::from_secs(30);

/// Probes the other nodes. The results keep metadata from pointing to dead nodes, feed the readiness check and the
/// health log, and stop a leader from filling the disks of its quorum.
pub(crate) async fn watch(metadata: Arc<MetadataCache>) {
    let mut tick = tokio::time::interval(LIVENESS_INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut disks: BTreeMap<NodeId, (DiskState, Instant)> = BTreeMap::new();
    let own = metadata.replicas.node_id;
    let mut health_log = HealthLog::default();
    for turn in 0_u64.. {
        tick.tick().await;
        let cluster = &metadata.replicas.cluster;
        let reachable = cluster.reachable().await;
        let members = metadata.replicas.system().group().members();
        let silent = members.into_iter().map(|view| view.node_id).filter(|id| !reachable.contains_key(id)).collect();
        metadata.set_unreachable(silent);
        disks.extend(reachable.iter().map(|(node, status)| (*node, (status.disk, Instant::now()))));
        metadata.peers.write().extend(reachable);
        metadata.observe_routes();
        disks.retain(|_, (_, received_at)| received_at.elapsed() < DISK_STATE_TTL);
        let is_time_for_leaders = turn.is_multiple_of(LEADER_PROBE_ROUNDS);
        let probes = metadata.replicas.all().map(|replica| {
            let disks = &disks;
            async move {
                let members = replica.group().members().into_iter().filter(|view| view.voter);
                let voters: Vec<NodeId> = members.map(|view| view.node_id).collect();
                let PeerHealth { mut leader_missed, .. } = replica.peer_health();
                if is_time_for_leaders {
                    let has_leader = cluster.leader_last(replica.id()).await.is_some();
                    leader_missed = if has_leader { 0 } else { leader_missed.saturating_add(1) };
                }
                let are_short_of_disk = are_short_of_disk(own, &voters, disks);
                replica.set_peer_health(PeerHealth { leader_missed, are_short_of_disk });
            }
        });
        join_all(probes).await;
        health_log.update(&metadata);
    }
}

/// Whether too few voters have free disk space for a quorum. Filling their disks would block all commits, including
/// those that free space. The local disk is assumed writable, because the leader checks it on every request.
fn are_short_of_disk(own: NodeId, voters: &[NodeId], disks: &BTreeMap<NodeId, (DiskState, Instant)>) -> bool {
    let peers = || voters.iter().filter(|voter| **voter != own).filter_map(|voter| disks.get(voter));
    let writable = peers().filter(|(disk, _)| *disk == DiskState::Writable).count();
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
            let known = voters.iter().copied().zip(disks.iter().map(|disk| (*disk, Instant::now()))).collect();
            assert_eq!(are_short_of_disk(NodeId(0), voters, &known), expected, "{disks:?}");
        }
    }
}
