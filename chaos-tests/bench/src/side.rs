//! The cluster on one side of a comparison.

use anyhow::{Context, Result};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process};

use super::duolog::Duolog;
use super::script::Script;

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
        self.pids()?.into_iter().try_for_each(|pid| send_signal(pid, Signal::STOP))
    }

    /// Continues after `pause`, and waits until a peer reports a complete cluster.
    pub fn resume(&self) -> Result<()> {
        self.pids()?.into_iter().try_for_each(|pid| send_signal(pid, Signal::CONT))?;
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

pub fn send_signal(pid: u32, signal: Signal) -> Result<()> {
    let process = Pid::from_raw(i32::try_from(pid)?).context("0 is not a process id")?;
    match kill_process(process, signal) {
        // The process may have exited since the lookup.
        Err(Errno::SRCH) => Ok(()),
        result => result.with_context(|| format!("cannot signal process {pid}")),
    }
}
