//! What the replicas of a node share: its identity, its clock, its disk, and whether it may vote and lead.

pub mod clock;
pub mod disk_space;
pub mod fitness;
pub mod generations;
pub mod identity;
pub mod power_loss_guard;
