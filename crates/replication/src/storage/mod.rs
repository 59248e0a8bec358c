//! openraft's log storage, state machine and snapshots, on the commit log and the state directory.

pub(crate) mod cleaning;
pub(crate) mod copy;
pub(crate) mod log_store;
pub(crate) mod page_eviction;
pub(crate) mod repair_queue;
pub(crate) mod scrub;
pub(crate) mod snapshot;
pub(crate) mod state_dir;
pub(crate) mod state_machine;
pub(crate) mod transfers;
