//! A node's replication layer: its public handle, its start, the life cycle of its replicas and its gRPC server.

mod checks;
pub(crate) mod cluster;
mod lanes;
pub(crate) mod opener;
mod replicas;
pub(crate) mod service;
pub(crate) mod start;
