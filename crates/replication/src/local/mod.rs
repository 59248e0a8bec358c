//! What the replicas of a node share: its identity, its clock, its disk, and whether it may vote and lead.

pub(crate) mod clock;
pub(crate) mod disk_space;
pub(crate) mod fitness;
pub(crate) mod generations;
pub(crate) mod identity;
pub(crate) mod power_loss_guard;
