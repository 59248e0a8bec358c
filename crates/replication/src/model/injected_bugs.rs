//! Bugs that the simulation injects to prove that it detects them.
//!
//! They need the cargo feature `injected-bugs`, which only `crates/sim` enables. Without it, [`InjectedBugs`] has no
//! fields and every accessor is a constant `false`.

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
    /// A node takes its own wall clock for the cluster time.
    wall_clocks,
    /// An unfit node keeps its leaderships.
    unfit_leaders,
    /// Membership changes are acknowledged when they are proposed.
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
    /// Compaction goes beyond the last stable offset.
    unstable_compaction,
}
