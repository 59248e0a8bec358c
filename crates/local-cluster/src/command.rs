//! The environment of a `duolog` command for a local cluster.

use std::path::Path;
use std::process::{Command, Stdio};

/// The image sets these for a single node. They would give all nodes the same directory and ports.
const SINGLE_NODE_VARIABLES: [&str; 6] = [
    "DUOLOG_DATA_DIR",
    "DUOLOG_LISTEN_KAFKA",
    "DUOLOG_LISTEN_ROCKETMQ",
    "DUOLOG_LISTEN_REMOTING",
    "DUOLOG_LISTEN_HTTP",
    "DUOLOG_LISTEN_GRPC",
];

/// A `duolog` command for a local cluster. The user's own profile and client variables do not apply. Neither do the
/// variables of a single node, which would override a node's config in any command that reads it.
pub fn client_command(binary: &Path) -> Command {
    let mut command = Command::new(binary);
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("DUOLOG_CLIENT_")) {
        command.env_remove(name);
    }
    for name in SINGLE_NODE_VARIABLES {
        command.env_remove(name);
    }
    command.env("DUOLOG_CLIENT_PROFILE", "none").stdin(Stdio::null());
    command
}
