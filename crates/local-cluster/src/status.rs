//! The status of a local cluster, as `duolog dev --output json` prints it, and the wait for readiness.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use serde::{Deserialize, Serialize};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
const LOG_TAIL_LINES: usize = 30;

#[derive(Debug, Serialize, Deserialize)]
pub struct ClusterStatus {
    pub data_dir: PathBuf,
    /// The process id of the supervisor.
    pub pid: u32,
    /// For Kafka clients.
    pub bootstrap_servers: String,
    /// For RocketMQ 5 clients.
    pub rocketmq_endpoints: String,
    /// The `namesrvAddr` of RocketMQ's classic clients.
    pub name_servers: String,
    /// The directory with the super user's credentials, if the cluster is secure.
    pub security_dir: Option<PathBuf>,
    pub nodes: Vec<NodeStatus>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct NodeStatus {
    pub id: u64,
    pub state: NodeState,
    /// `None` while the node is down.
    pub pid: Option<u32>,
    /// The exit code or signal, in the state `Exited`.
    pub exit: Option<String>,
    pub kafka: SocketAddr,
    pub rocketmq: SocketAddr,
    pub remoting: SocketAddr,
    /// The URL of the console and the admin API.
    pub url: String,
    pub log: PathBuf,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeState {
    /// The node serves clients.
    Ready,
    /// The process runs, but it is starting, is paused or has no quorum.
    Unready,
    /// The node is down on request.
    Stopped,
    /// The process has failed, or another program has killed it.
    Exited,
}

impl NodeStatus {
    /// The name and the last lines of the node's log.
    pub fn log_tail(&self) -> String {
        let bytes = std::fs::read(&self.log).unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);
        let lines: Vec<&str> = text.lines().collect();
        let tail = &lines[lines.len().saturating_sub(LOG_TAIL_LINES)..];
        format!("last lines of {}:\n{}", self.log.display(), tail.join("\n"))
    }
}

/// Calls `poll` until all of its nodes are ready, except the stopped ones.
///
/// # Errors
/// `poll` has failed, a node has exited, or `limit` has passed. The error quotes the node's log.
pub fn wait_ready(limit: Duration, mut poll: impl FnMut() -> Result<Vec<NodeStatus>>) -> Result<()> {
    let deadline = Instant::now() + limit;
    loop {
        let nodes = poll()?;
        if let Some((node, exit)) = nodes.iter().find_map(|node| Some((node, node.exit.as_ref()?))) {
            bail!("node {} exited ({exit}); {}", node.id, node.log_tail());
        }
        let Some(node) = nodes.iter().find(|node| node.state == NodeState::Unready) else { return Ok(()) };
        ensure!(Instant::now() < deadline, "node {} is not ready after {limit:?}; {}", node.id, node.log_tail());
        sleep(POLL_INTERVAL);
    }
}
