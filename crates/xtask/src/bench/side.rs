//! The cluster on one side of a comparison.

use anyhow::Result;
use rustix::process::Signal;

use super::duolog::Duolog;
use super::script::Script;
use crate::process;

/// Duolog or a reference broker.
pub enum Side {
    Duolog(Duolog),
    Peer { script: Script, nodes: u16 },
}

impl Side {
    /// Starts an empty cluster.
    pub fn start(&self) -> Result<()> {
        match self {
            Side::Peer { script, nodes } => script.call_unread(&["start", &nodes.to_string()]),
            Side::Duolog(cluster) => cluster.start(),
        }
    }

    /// Stops the cluster and removes its data.
    pub fn stop(&self) -> Result<()> {
        match self {
            Side::Peer { script, .. } => script.call(&["stop"]).map(drop),
            Side::Duolog(cluster) => cluster.stop(),
        }
    }

    /// Suspends all server processes.
    pub fn pause(&self) -> Result<()> {
        self.pids()?.into_iter().try_for_each(|pid| process::signal(pid, Signal::STOP))
    }

    /// Continues after `pause`, and waits until a peer reports a complete cluster.
    pub fn resume(&self) -> Result<()> {
        self.pids()?.into_iter().try_for_each(|pid| process::signal(pid, Signal::CONT))?;
        match self {
            Side::Peer { script, .. } => script.call_unread(&["settle"]),
            Side::Duolog(_) => Ok(()),
        }
    }

    /// Returns the ids of all server processes.
    pub fn pids(&self) -> Result<Vec<u32>> {
        match self {
            Side::Peer { script, .. } => Ok(script.pids()?.into_iter().map(|(_, pid)| pid).collect()),
            Side::Duolog(cluster) => Ok(cluster.pids()),
        }
    }
}
