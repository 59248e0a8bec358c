//! The types and the node-local state that the other folders share.

pub(crate) mod balancer;
pub(crate) mod clock;
pub(crate) mod config_conflicts;
pub(crate) mod disk_space;
pub(crate) mod drain;
pub(crate) mod fitness;
pub(crate) mod generations;
pub(crate) mod identity;
pub(crate) mod in_sync;
pub(crate) mod injected_bugs;
pub(crate) mod lagging_replicas;
pub(crate) mod leader_table;
pub(crate) mod lease;
pub(crate) mod power_loss_guard;
pub(crate) mod raft_times;
pub(crate) mod rebuild;
pub(crate) mod received_marks;
pub(crate) mod replica_list;
pub(crate) mod transfers;
pub(crate) mod type_config;
pub(crate) mod watermarks;
