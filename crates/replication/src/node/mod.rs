//! A node's replication layer: its public handle, its start and its gRPC server.

mod checks;
pub(crate) mod cluster;
mod lanes;
pub(crate) mod service;
pub(crate) mod start;
