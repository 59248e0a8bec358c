//! Clusters of real `duolog` processes on loopback (ADR 0043).
//!
//! - [`Node`] is the files and the process of one node. The server's tests, the chaos runner and the benchmarks own their nodes.
//! - [`Supervisor`] owns the nodes of `duolog dev`. Other processes reach it through [`control`].
//!
//! Invariant: a node is a child of its owner, and the kernel kills it when the owner exits. There are no pid files.

mod command;
mod config;
pub mod control;
mod directory;
mod node;
mod port_block;
mod ports;
mod security;
mod status;
mod supervisor;

pub use command::client_command;
pub use config::Config;
pub use directory::user_dir;
pub use node::{Node, isolate, stop_all};
pub use port_block::PortBlock;
pub use ports::{PortChoice, Ports, address, address_list};
pub use security::{SUPER_USER, SecurityFiles};
pub use status::{ClusterStatus, NodeState, NodeStatus, wait_ready};
pub use supervisor::{READY_LIMIT, Settings, Supervisor};
