//! Bugs that the simulation injects to prove that it detects them.
//!
//! They need the cargo feature `injected-bugs`, which a release of the server lacks. Without it, [`InjectedBugs`] has no
//! fields and every accessor is a constant `false`.

use duolog_types::BrokerGroupId;
use duolog_types::topology::{MoveReason, Topology};

macro_rules! injected_bugs {
    ($($(#[$doc:meta])* $bug:ident,)*) => {
        /// The bugs injected into a node.
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
        pub struct InjectedBugs {
            $($(#[$doc])* #[cfg(feature = "injected-bugs")] pub $bug: bool,)*
        }

        impl InjectedBugs {
            $(
                $(#[$doc])*
                #[must_use]
                pub const fn $bug(self) -> bool {
                    #[cfg(feature = "injected-bugs")]
                    { self.$bug }
                    #[cfg(not(feature = "injected-bugs"))]
                    { false }
                }
            )*
        }
    };
}

injected_bugs! {
    /// Records are acknowledged as committed once the leader has written them.
    acks,
    /// Committed entries are applied before they are flushed here.
    apply,
    /// Offset commits are acknowledged when they are proposed.
    offset_commits,
    /// Message deliveries and acks are confirmed when they are proposed.
    deliveries,
    /// A leader serves requests without a valid lease.
    leases,
    /// A follower that suspects its leader does not wait for the end of the lease.
    suspicion_ends_lease,
    /// A follower accepts renewals, but promises nothing.
    renewals,
    /// The lease is not checked again before an acknowledgement is written.
    unconfirmed_acks,
    /// A write with an unknown outcome is reported as rejected by a node that is not the leader.
    false_rejections,
    /// A leader rejects the batches that find its queue full.
    full_queue_rejects,
    /// A node takes its own wall clock for the cluster time.
    wall_clocks,
    /// An unfit node keeps its leaderships.
    unfit_leaders,
    /// A move is completed when its membership change is proposed.
    changes,
    /// Member epochs and assignments of KIP-848 groups are sent when they are proposed.
    assignments,
    /// A new transaction coordinator does not repeat the markers of prepared transactions.
    markers,
    /// A transaction's offsets are committed at once, whatever its outcome.
    pending_offsets,
    /// A new leader's last stable offset ignores the transactions that are already open.
    open_transactions,
    /// The log cleaner takes the batches of half and delayed messages for dead.
    deferred_batches,
    /// The log cleaner deletes a file whose summary is empty, without a look at the rows.
    trusted_summaries,
    /// Compaction goes beyond the last stable offset.
    unstable_compaction,
    /// The route of a group without a known leader has the term of the local replica, or 0.
    stale_routes,
    /// A node with an empty disk creates its lost replicas again under their old ids.
    reused_replica_ids,
    /// A node deletes a replica as soon as it begins to move away.
    early_deletion,
    /// The metadata derives the broker group of a partition from the current number of groups.
    renamed_queues,
    /// A transaction coordinator writes markers only to broker groups that have a replica on its node.
    local_markers,
    /// A cancelled move is never completed.
    endless_cancellation,
    /// The balancer starts a move even if the nodes are evenly loaded.
    restless_balancer,
    /// The collector also deletes unnamed objects that are not fenced yet.
    early_collection,
    /// The collector does not raise the epoch of the broker groups, so they accept late uploads.
    unfenced_uploads,
    /// A collector deletes objects although its epoch has ended.
    deposed_collector,
    /// A backup is committed although its epoch has ended.
    deposed_backup,
    /// The collector deletes only the garbage of the epoch that it has just fenced.
    kept_garbage,
    /// A backup lacks the batches that arrived during its upload.
    lost_last_pack,
    /// A read takes the offsets below the local start for a gap.
    skipped_miss,
    /// A backup has some broker groups from a later instant than the others.
    uneven_cut,
    /// A link takes some batches of its source for gaps.
    lost_copies,
    /// A link copies the records of aborted transactions.
    copied_aborts,
    /// A promotion misses the last copied offset, as if its append had passed the fence.
    early_fence_ends,
    /// A planned promotion does not wait until the mirror is complete.
    early_promotion,
    /// A link copies group offsets beyond the mirror's end.
    uncapped_offsets,
    /// A link copies a commit before the mirrors have the records that were written before it.
    early_offset_copies,
    /// A promotion fences its topics one after another.
    separate_fences,
    /// A rebuild does not fence the lost nodes.
    unfenced_rebuild,
    /// A broker group is rebuilt from the survivor with the oldest log.
    worst_survivor,
    /// Size limits and the collector go on after a rebuild.
    ignored_hold,
    /// A rebuild asks only the members that the node of the request knows.
    known_survivors,
    /// A rebuild fences only the transactional producers of rebuilt coordinators.
    unfenced_producers,
    /// A share group whose start a rebuild has lost begins at the end.
    late_share_starts,
    /// The lag of a pop group counts from its commit.
    committed_lag,
    /// A group has no lag in a partition without a commit.
    partial_lag,
    /// Local retention deletes batches without a check of their objects.
    unchecked_objects,
    /// The record locks of share groups expire after a quarter of their time.
    share_locks,
    /// A fetch session misses the wakeups between two of its fetches.
    lost_wakeups,
    /// A witness reports that it has discarded nothing.
    false_witness,
    /// A new leader does not compare `__consumer_offsets` with the rows.
    stale_feed,
    /// Deleted and expired offsets get no tombstones in `__consumer_offsets`.
    lost_tombstones,
    /// A new leader repeats old records of `__consumer_offsets`.
    repeated_feed,
    /// Backups and collections do not wait for those of other nodes. This alone must do no harm.
    bucket_turns,
}

/// The effect of [`InjectedBugs::restless_balancer`].
pub fn start_needless_move(topology: &mut Topology) {
    let group = BrokerGroupId(1);
    let mut nodes: Vec<_> = topology.groups[&group].replicas.iter().map(|replica| replica.node()).collect();
    if topology.groups.values().all(|placement| placement.moving.is_none())
        && let Some(other) = topology.nodes.keys().find(|node| !nodes.contains(node))
    {
        nodes[1] = *other;
        topology.set_target(group, &nodes, MoveReason::Balance);
    }
}
