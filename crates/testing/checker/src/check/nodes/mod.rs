//! Properties of the nodes and their replicas.

pub mod equal_replicas;
pub mod full_disk;
pub mod liveness;
pub mod memory;
pub mod processes;
