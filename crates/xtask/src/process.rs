//! Node processes that outlive xtask. Each runs in its own session and has a pid file.
//!
//! A pid file may be stale and its id reused, so a process matches only if its command line names the node's
//! configuration file.

use std::fs::{self, OpenOptions};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, kill_process, setsid, wait};

/// The arguments that start a node: `duolog start --config node.toml`. The chaos runner uses the same.
const SERVE: [&str; 2] = ["start", "--config"];

/// The files of one node.
#[derive(Debug, Clone)]
pub struct NodeFiles {
    pub dir: PathBuf,
}

impl NodeFiles {
    pub fn config(&self) -> PathBuf {
        self.dir.join("node.toml")
    }

    pub fn data(&self) -> PathBuf {
        self.dir.join("data")
    }

    pub fn log(&self) -> PathBuf {
        self.dir.join("duolog.log")
    }

    fn pid_file(&self) -> PathBuf {
        self.dir.join("pid")
    }

    /// The node's process id, if it is running.
    pub fn pid(&self) -> Option<u32> {
        let pid: u32 = fs::read_to_string(self.pid_file()).ok()?.trim().parse().ok()?;
        // A zombie's command line is empty.
        let cmdline = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
        let config = self.config();
        cmdline
            .split(|byte| *byte == 0)
            .any(|argument| argument == config.as_os_str().as_encoded_bytes())
            .then_some(pid)
    }

    /// The path by which the running node was started.
    pub fn binary(&self) -> Option<PathBuf> {
        let cmdline = fs::read_to_string(format!("/proc/{}/cmdline", self.pid()?)).ok()?;
        cmdline.split('\0').next().map(PathBuf::from)
    }

    pub fn start(&self, binary: &Path) -> Result<u32> {
        let log = OpenOptions::new().create(true).append(true).open(self.log())?;
        let mut command = Command::new(binary);
        command.args(SERVE).arg(self.config());
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        // SAFETY: setsid is async-signal-safe and touches nothing of the parent.
        unsafe {
            command.pre_exec(|| setsid().map(|_| ()).map_err(std::io::Error::from));
        }
        let mut child = command.spawn().with_context(|| format!("cannot start {}", binary.display()))?;
        if let Err(error) = fs::write(self.pid_file(), child.id().to_string()) {
            // Without the file, `down` could not find the node.
            child.kill()?;
            return Err(error).with_context(|| format!("cannot write {}", self.pid_file().display()));
        }
        Ok(child.id())
    }

    pub fn last_log_lines(&self, count: usize) -> String {
        let text = fs::read(self.log()).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(count)..].join("\n")
    }
}

/// Sends SIGTERM to the running nodes, then SIGKILL after `limit`. Returns how many were running.
pub fn stop(nodes: &[NodeFiles], limit: Duration) -> Result<usize> {
    let running = || nodes.iter().filter_map(NodeFiles::pid).collect::<Vec<_>>();
    let first = running();
    for pid in &first {
        signal(*pid, Signal::TERM)?;
    }
    let end = Instant::now() + limit;
    while !running().is_empty() && Instant::now() < end {
        reap();
        sleep(Duration::from_millis(50));
    }
    for pid in running() {
        eprintln!("process {pid} did not exit within {} s of SIGTERM; sending SIGKILL", limit.as_secs());
        signal(pid, Signal::KILL)?;
    }
    while !running().is_empty() {
        reap();
        sleep(Duration::from_millis(50));
    }
    for node in nodes {
        // The file is absent if the node never started.
        let _ = fs::remove_file(node.pid_file());
    }
    Ok(first.len())
}

pub fn signal(pid: u32, signal: Signal) -> Result<()> {
    let process = Pid::from_raw(i32::try_from(pid)?).context("0 is not a process id")?;
    match kill_process(process, signal) {
        // The process may have exited since the lookup.
        Err(Errno::SRCH) => Ok(()),
        result => result.with_context(|| format!("cannot signal process {pid}")),
    }
}

/// Reaps exited children.
pub fn reap() {
    while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
}
