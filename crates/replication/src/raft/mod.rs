//! One replica of a broker group: its Raft core and the tasks around it.

pub(crate) mod error_text;
pub(crate) mod group;
pub(crate) mod heartbeat;
pub(crate) mod leader_transfer;
pub(crate) mod log_recovery;
pub(crate) mod network;
pub(crate) mod progress;
pub(crate) mod repair_source;
pub(crate) mod shards;
pub(crate) mod state_recovery;
