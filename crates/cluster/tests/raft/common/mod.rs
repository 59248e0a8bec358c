//! Three nodes in one process.

pub mod corruption;
pub mod disk;
pub mod gate;
pub mod links;
pub mod nodes;
pub mod state;

pub use nodes::{GROUP, Nodes, Settings};
