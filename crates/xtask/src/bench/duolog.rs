//! The Duolog cluster under benchmark: its local nodes and its topics.

use std::fs;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;

use crate::process::{self, NodeFiles};
use crate::secure::{self, SecureFiles};
use crate::{http, local, node_config};

const STOP_LIMIT: Duration = Duration::from_secs(60);
/// A new cluster spreads its leaders within this time.
const BALANCE_LIMIT: Duration = Duration::from_secs(20);
const METRICS_LIMIT: Duration = Duration::from_secs(10);

/// The durability of a topic.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    SyncSync,
    SyncAsync,
}

impl Durability {
    pub fn name(self) -> &'static str {
        match self {
            Durability::SyncSync => "sync-sync",
            Durability::SyncAsync => "sync-async",
        }
    }
}

pub struct Duolog {
    binary: PathBuf,
    dir: PathBuf,
    node_count: u16,
    secure: Option<SecureFiles>,
}

impl Duolog {
    pub fn new(binary: &Path, dir: &Path, node_count: u16) -> Duolog {
        Duolog { binary: binary.to_owned(), dir: dir.join("duolog"), node_count, secure: None }
    }

    pub fn secured_by(self, secure: Option<&SecureFiles>) -> Duolog {
        Duolog { secure: secure.cloned(), ..self }
    }

    /// Starts an empty cluster and waits until every node is a leader.
    pub fn start(&self) -> Result<()> {
        let nodes = self.nodes();
        process::stop(&nodes, STOP_LIMIT)?;
        let taken = (0..self.node_count).find(|id| http::is_healthy(node_config::http_port(*id)));
        ensure!(taken.is_none(), "another Duolog is running on this machine: stop it first (cargo xtask down)");
        if self.dir.exists() {
            fs::remove_dir_all(&self.dir).with_context(|| format!("cannot delete {}", self.dir.display()))?;
        }
        for (id, node) in (0..).zip(&nodes) {
            node_config::write(node, id, self.node_count, self.secure.as_ref())?;
            node.start(&self.binary)?;
        }
        local::wait_ready(&self.binary, &nodes)?;
        if self.secure.is_some() {
            // The metrics of a secured node need TLS and a login.
            sleep(BALANCE_LIMIT);
            return Ok(());
        }
        let begin = Instant::now();
        while !self.metrics()?.is_positive_on_every_node("duolog_broker_group_leader") {
            ensure!(begin.elapsed() < BALANCE_LIMIT, "a node leads nothing after {} s", BALANCE_LIMIT.as_secs());
            sleep(Duration::from_millis(100));
        }
        Ok(())
    }

    /// Deletes the data, so the nodes need no clean shutdown.
    pub fn stop(&self) -> Result<()> {
        self.pids().into_iter().try_for_each(|pid| process::signal(pid, Signal::KILL))?;
        process::stop(&self.nodes(), STOP_LIMIT)?;
        Ok(fs::remove_dir_all(&self.dir)?)
    }

    /// The bootstrap servers for Kafka clients.
    pub fn bootstrap(&self) -> String {
        node_config::bootstrap(self.node_count)
    }

    /// The endpoints for RocketMQ clients.
    pub fn endpoints(&self) -> String {
        let nodes: Vec<String> =
            (0..self.node_count).map(|id| format!("127.0.0.1:{}", node_config::rocketmq_port(id))).collect();
        nodes.join(";")
    }

    /// The `namesrvAddr` for RocketMQ's classic clients.
    pub fn name_servers(&self) -> String {
        node_config::name_servers(self.node_count)
    }

    pub fn create_topic(&self, name: &str, partitions: u32, durability: Durability, configs: &[&str]) -> Result<()> {
        let (partitions, durability) = (partitions.to_string(), durability.name().replace('-', "/"));
        let fixed = ["create", name, "--partitions", &partitions, "--durability", &durability];
        let configs: Vec<&str> = configs.iter().flat_map(|config| ["--config", config]).collect();
        self.topic_command(&[&fixed[..], &configs].concat()).map(drop)
    }

    pub fn delete_topic(&self, name: &str) -> Result<()> {
        self.topic_command(&["delete", name, "--yes"]).map(drop)
    }

    /// Node id of the leader of partition 0.
    pub fn leader(&self, topic: &str) -> Result<u32> {
        let text = self.topic_command(&["describe", topic, "--output", "json"])?;
        let description: serde_json::Value = serde_json::from_str(&text)?;
        let leader = description["partitions"][0]["leader"].as_u64();
        Ok(leader.with_context(|| format!("no leader in {text}"))?.try_into()?)
    }

    pub fn pids(&self) -> Vec<u32> {
        self.nodes().iter().filter_map(NodeFiles::pid).collect()
    }

    pub fn pid(&self, node: u32) -> Result<u32> {
        let pid = self.nodes().get(node as usize).and_then(NodeFiles::pid);
        pid.with_context(|| format!("node {node} is not running"))
    }

    /// The ports on which the nodes talk to each other.
    pub fn node_ports(&self) -> impl Iterator<Item = u16> {
        (0..self.node_count).map(node_config::grpc_port)
    }

    /// Reads the metrics of all nodes.
    pub fn metrics(&self) -> Result<Metrics> {
        let texts = (0..self.node_count).map(|id| http::get(node_config::http_port(id), "/metrics", METRICS_LIMIT));
        Ok(Metrics(texts.collect::<Result<_>>()?))
    }

    /// The directory with the files of all nodes.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Starts a node that has exited, and does not wait until it is ready.
    pub fn launch(&self, node: u32) -> Result<()> {
        process::reap();
        self.nodes()[node as usize].start(&self.binary).map(drop)
    }

    pub fn restart(&self, node: u32) -> Result<()> {
        self.launch(node)?;
        local::wait_ready(&self.binary, &self.nodes())
    }

    /// Seals and packs the logs of all nodes, and waits until that is done.
    pub fn clean(&self) -> Result<()> {
        self.command(&["cluster", "clean", "--wait", "-b", &self.bootstrap()]).map(drop)
    }

    fn nodes(&self) -> Vec<NodeFiles> {
        local::nodes_in(&self.dir, self.node_count)
    }

    /// Runs `duolog topic …` and returns its output.
    fn topic_command(&self, arguments: &[&str]) -> Result<String> {
        let (verb, rest) = arguments.split_first().context("the subcommand is missing")?;
        self.command(&[&["topic", verb, "--bootstrap", &self.bootstrap()], rest].concat())
    }

    /// Runs `duolog …` and returns its output.
    fn command(&self, arguments: &[&str]) -> Result<String> {
        let output = secure::client_command(&self.binary, self.secure.as_ref())?.args(arguments).output();
        let output = output.with_context(|| format!("cannot run {}", self.binary.display()))?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "duolog {} failed: {errors}", arguments.join(" "));
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}

/// The Prometheus text of each node.
pub struct Metrics(Vec<String>);

impl Metrics {
    /// The sum over all nodes and series; None if there is no series.
    pub fn sum(&self, name: &str) -> Option<f64> {
        self.0.iter().flat_map(|text| values(text, name)).reduce(|sum, value| sum + value)
    }

    fn is_positive_on_every_node(&self, name: &str) -> bool {
        self.0.iter().all(|text| values(text, name).any(|value| value > 0.0))
    }

    /// The sum over the series of a value that every node replicates.
    pub fn mean_of_nodes(&self, name: &str) -> Option<f64> {
        Some(self.sum(name)? / self.0.len() as f64)
    }
}

/// The values of a metric's series in the text of one node.
fn values(text: &str, name: &str) -> impl Iterator<Item = f64> {
    let series = text.lines().filter_map(move |line| line.strip_prefix(name));
    series.filter(|rest| rest.starts_with([' ', '{'])).filter_map(|rest| rest.rsplit(' ').next()?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::Metrics;

    #[test]
    fn a_metric_is_summed_by_its_whole_name() {
        let metrics = Metrics(vec!["# HELP a 7\na{x=\"1 2\"} 3\na_total 50\n".to_owned(), "a 5\n".to_owned()]);
        assert_eq!((metrics.sum("a"), metrics.mean_of_nodes("a"), metrics.sum("b")), (Some(8.0), Some(4.0), None));
        assert!(metrics.is_positive_on_every_node("a") && !metrics.is_positive_on_every_node("a_total"));
    }
}
