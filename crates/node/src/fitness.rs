//! Whether this node is fit to lead. Each monitor sets and clears its own reason.
//! The leader balancer moves leadership away from a node with any reason.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tokio::sync::watch;

/// Why a running node should not lead.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UnfitReason {
    /// Its disk is nearly full.
    Disk,
    /// Its clock disagrees with the cluster's.
    Clock,
    /// Its addresses or timeouts contradict the cluster's.
    Config,
    /// It has no file descriptor left, so new clients cannot reach it.
    FileLimit,
    /// It cannot read its tiered records, although another node reads the bucket.
    Bucket,
    /// Its disk completes no flush, although other disks do.
    Flush,
    /// The network between it and another running node is cut.
    Network,
}

impl UnfitReason {
    /// All reasons.
    pub const ALL: [Self; 7] =
        [Self::Disk, Self::Clock, Self::Config, Self::FileLimit, Self::Bucket, Self::Flush, Self::Network];

    /// The name in logs, in metrics and between nodes.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Disk => "disk",
            Self::Clock => "clock",
            Self::Config => "config",
            Self::FileLimit => "file_limit",
            Self::Bucket => "bucket",
            Self::Flush => "flush",
            Self::Network => "network",
        }
    }
}

/// The reasons of one node, each with a description of its cause and remedy. Empty if the node is fit.
pub type UnfitReasons = BTreeMap<UnfitReason, String>;

/// The current reasons of this node. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Fitness(watch::Sender<UnfitReasons>);

impl Fitness {
    /// Sets a reason, or updates its description. Only a new reason is logged.
    pub fn set(&self, reason: UnfitReason, description: String) {
        self.0.send_if_modified(|reasons| {
            if !reasons.contains_key(&reason) {
                tracing::error!(reason = reason.name(), "this node is unfit to lead: {description}");
            }
            reasons.insert(reason, description).is_none()
        });
    }

    /// Clears a reason, and logs that if it was set.
    pub fn clear(&self, reason: UnfitReason) {
        if self.0.send_if_modified(|reasons| reasons.remove(&reason).is_some()) {
            tracing::info!(reason = reason.name(), "this node's {} is in order again", reason.name());
        }
    }

    /// The current reasons.
    #[must_use]
    pub fn reasons(&self) -> UnfitReasons {
        self.0.borrow().clone()
    }

    /// Watches for a reason that is set or cleared.
    pub fn subscribe(&self) -> watch::Receiver<UnfitReasons> {
        self.0.subscribe()
    }

    /// Whether this reason is set.
    #[must_use]
    pub fn has(&self, reason: UnfitReason) -> bool {
        self.0.borrow().contains_key(&reason)
    }

    /// Whether no reason is set.
    #[must_use]
    pub fn is_fit(&self) -> bool {
        self.0.borrow().is_empty()
    }
}
