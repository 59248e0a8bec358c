//! The start of a node and its gRPC server.

pub(crate) mod service;
