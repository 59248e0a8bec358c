//! A node's replication layer: its public handle, its start and its gRPC server.

pub(crate) mod cluster;
pub(crate) mod permissions;
pub(crate) mod service;
pub(crate) mod start;
