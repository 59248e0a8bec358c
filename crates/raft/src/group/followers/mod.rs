//! What a leader knows about its followers: its lease, their progress, and which are in sync.

pub(crate) mod in_sync;
pub(crate) mod lagging_replicas;
pub(crate) mod lease;
pub(crate) mod received_marks;
