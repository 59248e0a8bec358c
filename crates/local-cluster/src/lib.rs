//! Clusters of real `duolog` processes on loopback.
//!
//! - [`Node`] is the files and the process of one node. The server's tests, the chaos runner and the benchmarks own their nodes.
//! - [`Supervisor`] owns the nodes of `duolog dev`. Other processes reach it through [`control`].
//!
//! Invariant: a node is a child of its owner, and the kernel kills it when the owner exits. There are no pid files.
//!
//! With pid files, a restarted node would outlive a killed command. Nodes in one process could not be killed or paused.
//! Ports are reserved in blocks, because each node needs the others' before it starts, and its own again after a
//! restart. The crate does not depend on the server, so it can start an older binary.
//!
//! The thread that starts a node must outlive it, because the kernel's signal follows the thread. SIGKILL of the
//! supervisor leaves a temporary directory behind.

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
