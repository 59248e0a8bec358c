//! openraft's log storage, state machine and snapshots, on the commit log and the state directory.

pub mod apply_pacer;
pub mod cleaning;
pub mod copy;
pub mod discarded;
pub mod fork;
pub mod kept_files;
pub mod log_store;
pub mod maintenance;
pub(crate) mod page_eviction;
pub(crate) mod pinned_files;
pub(crate) mod repair_queue;
pub(crate) mod run_size;
pub mod scrub;
pub mod scrub_schedule;
pub mod snapshot;
pub mod state_dir;
pub mod state_machine;
pub mod transfers;
