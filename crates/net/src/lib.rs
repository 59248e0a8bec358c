//! The layer below TLS on every port: sockets on TCP or on a simulated network.
//!
//! The sockets are enums, so the code above them is compiled once, and TCP needs no dynamic call.
#![warn(missing_docs)]

mod eviction;
mod network;
mod resolver;
mod socket;
pub mod visitor;

pub use eviction::oldest_of_busiest;
pub use network::{CONNECT_TIMEOUT, Net, Network, connect_tcp};
pub use resolver::Resolver;
pub use socket::{ServerSocket, SimulatedServerSocket, SimulatedSocket, Socket};
