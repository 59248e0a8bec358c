//! Exit codes, for scripts. `docs/reference/cli.md` lists them.

use std::process::ExitCode;

/// The outcome of a command that ran without an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// Success, or healthy: 0.
    Success,
    /// `cluster health`: available with reduced fault tolerance. `cluster can-stop`: no. `verify`, `cert check`: a problem was found. 1.
    Degraded,
    /// `cluster health`: part of the cluster is unavailable: 2.
    Unavailable,
}

impl Exit {
    /// The command failed, and the reason was printed.
    pub const FAILURE: u8 = 1;
    /// Invalid command line: `EX_USAGE` of sysexits.h, distinct from the codes of `cluster health`.
    pub const USAGE: u8 = 64;
    /// Invalid node config, or data of an unsupported feature level: `EX_CONFIG` of sysexits.h. A restart does not help.
    pub const CONFIG: u8 = 78;
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(match exit {
            Exit::Success => 0,
            Exit::Degraded => 1,
            Exit::Unavailable => 2,
        })
    }
}
