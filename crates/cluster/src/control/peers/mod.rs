//! What nodes tell each other outside Raft: probes, reports, leaders and stop notices.

pub(crate) mod discovery;
pub(crate) mod leader_table;
pub(crate) mod partial_cut;
pub(crate) mod peer_client;
pub(crate) mod reports;
pub(crate) mod routes;
pub(crate) mod stop_notice;
