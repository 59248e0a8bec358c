//! How a node founds, joins and leaves a cluster, and the checks of its data directory and config.

pub(crate) mod addresses;
pub(crate) mod admission;
pub(crate) mod bootstrap;
pub(crate) mod config_check;
pub(crate) mod config_conflicts;
pub(crate) mod decommission;
pub(crate) mod member_cache;
pub(crate) mod members;
pub(crate) mod rollback;
pub(crate) mod set_aside;
