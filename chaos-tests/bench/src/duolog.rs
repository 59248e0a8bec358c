//! The Duolog cluster under benchmark: its local nodes and its topics.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use duolog_local_cluster::{
    Config, Node, Ports, READY_LIMIT, SecurityFiles, address, address_list, client_command, wait_ready,
};
use parking_lot::Mutex;

use super::proxy::{Delay, Proxy};

/// A new cluster spreads its leaders within this time.
const BALANCE_LIMIT: Duration = Duration::from_secs(20);
const MOVES_LIMIT: Duration = Duration::from_secs(600);
const METRICS_LIMIT: Duration = Duration::from_secs(10);
/// A tmpfs.
const MEMORY_DIR: &str = "/dev/shm";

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

/// How a cluster differs from the default one.
#[derive(Clone, Default)]
pub struct Setup {
    pub secure: Option<SecurityFiles>,
    /// A library for the nodes' `LD_PRELOAD`.
    pub preload: Option<PathBuf>,
    /// Whether the files are in [`MEMORY_DIR`] instead of the benchmark's directory.
    pub is_in_memory: bool,
    /// The name that the nodes advertise in place of 127.0.0.1.
    pub host: Option<&'static str>,
    pub data_groups: Option<u32>,
    /// The round trip that proxies add between the nodes.
    pub round_trip_ms: Option<u32>,
    /// Further keys of `node.toml`.
    pub config: Option<serde_json::Value>,
    /// Returns further keys for the node with these ports.
    pub node_config: Option<fn(&Duolog, Ports) -> serde_json::Value>,
}

pub struct Duolog {
    binary: PathBuf,
    dir: PathBuf,
    /// Each node has the default ports of one of these node ids.
    port_ids: Range<u16>,
    setup: Setup,
    /// Empty while the cluster is stopped.
    nodes: Mutex<Vec<Node>>,
}

impl Duolog {
    pub fn new(binary: &Path, dir: PathBuf, port_ids: Range<u16>, setup: Setup) -> Duolog {
        // The name is fixed, so that a start deletes what an interrupted run has left.
        let dir = if setup.is_in_memory {
            Path::new(MEMORY_DIR).join(format!("duolog-bench-{}", port_ids.start))
        } else {
            dir
        };
        Duolog { binary: binary.to_owned(), dir, port_ids, setup, nodes: Mutex::default() }
    }

    /// Starts an empty cluster and waits until every node is a leader.
    pub fn start(&self) -> Result<()> {
        self.stop()?;
        self.ports().try_for_each(Ports::check_free)?;
        let advertised = self.ports().map(|ports| self.advertise(ports)).collect::<Result<Vec<_>>>()?;
        let members: Vec<(u64, Ports)> = (0..).zip(advertised).collect();
        for (id, ports) in (0..).zip(self.ports()) {
            let mut node = Node::create(&self.binary, &self.dir, id, ports)?;
            let mut config = Config::new("local", &node, &members);
            if let Some(secure) = &self.setup.secure {
                config.merge(secure.config()?);
            }
            if let Some(count) = self.setup.data_groups {
                config.merge(serde_json::json!({ "broker_groups": count + 1 }));
            }
            self.write_config(config, &node)?;
            self.start_node(&mut node, &[])?;
            self.nodes.lock().push(node);
        }
        self.wait_ready()?;
        if self.setup.secure.is_some() {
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

    /// Starts more nodes, and waits until they have joined. They are not among the bootstrap servers.
    pub fn add_nodes(&self, count: u16) -> Result<()> {
        let (members, first) = (Vec::from_iter(self.ports()), self.nodes.lock().len() as u16);
        for id in first..first + count {
            let ports = Ports::default_of(self.port_ids.start + id);
            ports.check_free()?;
            let mut node = Node::create(&self.binary, &self.dir, id.into(), ports)?;
            self.write_config(Config::joining("local", &node, self.advertise(ports)?, &members), &node)?;
            self.start_node(&mut node, &[])?;
            self.nodes.lock().push(node);
        }
        self.wait_ready()
    }

    /// Runs `duolog cluster balancer …`.
    pub fn balancer(&self, arguments: &[&str]) -> Result<()> {
        self.command(&[&["cluster", "balancer"], arguments, &["-b", &self.bootstrap()]].concat()).map(drop)
    }

    /// Reads a page of the admin API from the first node.
    pub fn get(&self, path: &str) -> Result<serde_json::Value> {
        Ok(serde_json::from_str(&self.nodes.lock()[0].get(path, METRICS_LIMIT)?.body)?)
    }

    /// Waits until no split or move is in progress or planned. Returns the bytes that each node has last reported as stored.
    pub fn wait_for_rest(&self) -> Result<Vec<f64>> {
        let begin = Instant::now();
        loop {
            let balance = self.get("/api/v1/balancer")?;
            if balance["split"].is_null()
                && balance["split_due"] != true
                && ["moves", "planned"].iter().all(|key| balance[key].as_array().is_some_and(Vec::is_empty))
            {
                let nodes = balance["nodes"].as_array().into_iter().flatten();
                return Ok(nodes.filter_map(|node| node["stored_bytes"].as_f64()).collect());
            }
            ensure!(begin.elapsed() < MOVES_LIMIT, "replicas still move after {} s: {balance}", MOVES_LIMIT.as_secs());
            sleep(Duration::from_millis(100));
        }
    }

    /// Deletes the data, so the nodes need no clean shutdown.
    pub fn stop(&self) -> Result<()> {
        self.nodes.lock().clear();
        if self.dir.exists() {
            fs::remove_dir_all(&self.dir).with_context(|| format!("cannot delete {}", self.dir.display()))?;
        }
        Ok(())
    }

    /// The bootstrap servers for Kafka clients.
    pub fn bootstrap(&self) -> String {
        address_list(self.ports().map(|ports| ports.kafka), ",")
    }

    /// The endpoints for RocketMQ clients.
    pub fn endpoints(&self) -> String {
        address_list(self.ports().map(|ports| ports.rocketmq), ";")
    }

    /// The `namesrvAddr` for RocketMQ's classic clients.
    pub fn name_servers(&self) -> String {
        address_list(self.ports().map(|ports| ports.remoting), ";")
    }

    pub fn create_topic(&self, name: &str, partitions: u32, durability: Durability, configs: &[&str]) -> Result<()> {
        let (partitions, durability) = (partitions.to_string(), durability.name().replace('-', "/"));
        let fixed = ["create", name, "--partitions", &partitions, "--durability", &durability];
        let configs: Vec<&str> = configs.iter().flat_map(|config| ["--config", config]).collect();
        self.topic_command(&[&fixed[..], &configs].concat()).map(drop)
    }

    pub fn configure_group(&self, name: &str, config: &str) -> Result<()> {
        self.command(&["group", "alter", name, "--bootstrap", &self.bootstrap(), "--config", config]).map(drop)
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
        self.nodes.lock().iter_mut().filter_map(running_pid).collect()
    }

    pub fn pid(&self, node: u32) -> Result<u32> {
        let pid = self.nodes.lock().get_mut(node as usize).and_then(running_pid);
        pid.with_context(|| format!("node {node} is not running"))
    }

    /// The ports on which the nodes talk to each other.
    pub fn node_ports(&self) -> impl Iterator<Item = u16> {
        self.ports().map(|ports| ports.grpc)
    }

    /// Reads the metrics of all nodes.
    pub fn metrics(&self) -> Result<Metrics> {
        let read = |node: &Node| {
            let response = node.get("/metrics", METRICS_LIMIT)?;
            ensure!(response.status == 200, "GET /metrics returned {}", response.status);
            Ok(response.body)
        };
        Ok(Metrics(self.nodes.lock().iter().map(read).collect::<Result<_>>()?))
    }

    /// Reads the log of each node.
    pub fn logs(&self) -> Result<Vec<String>> {
        self.nodes.lock().iter().map(|node| Ok(fs::read_to_string(node.log())?)).collect()
    }

    pub fn setup(&self) -> &Setup {
        &self.setup
    }

    /// The directory with the files of all nodes.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    pub fn data_dir(&self, node: u32) -> PathBuf {
        self.nodes.lock()[node as usize].data()
    }

    /// Starts a node that has exited, and does not wait until it is ready.
    pub fn launch(&self, node: u32) -> Result<()> {
        let node = &mut self.nodes.lock()[node as usize];
        // The exit may not have been noticed yet.
        node.kill();
        self.start_node(node, &[])
    }

    pub fn restart(&self, node: u32) -> Result<()> {
        self.launch(node)?;
        self.wait_ready()
    }

    /// Starts the nodes that have exited, and waits until all are ready.
    pub fn restart_exited(&self) -> Result<()> {
        let mut exited = (0..self.port_ids.len() as u32).filter(|node| self.pid(*node).is_err());
        exited.try_for_each(|node| self.launch(node))?;
        self.wait_ready()
    }

    /// Kills all nodes, and starts them with these environment variables. Returns the time from the start until all are ready.
    pub fn restart_all(&self, variables: &[(&str, &str)]) -> Result<Duration> {
        self.nodes.lock().iter_mut().for_each(Node::kill);
        let begin = Instant::now();
        self.nodes.lock().iter_mut().try_for_each(|node| self.start_node(node, variables))?;
        self.wait_ready()?;
        Ok(begin.elapsed())
    }

    /// Seals and packs the logs of all nodes, and waits until that is done.
    pub fn clean(&self) -> Result<()> {
        self.command(&["cluster", "clean", "--wait", "-b", &self.bootstrap()]).map(drop)
    }

    /// The command that writes a backup, and waits for it.
    pub fn backup_command(&self) -> Command {
        let mut command = client_command(&self.binary);
        command.args(["backup", "create", "-b", &self.bootstrap()]);
        command
    }

    /// What the cleaner has copied to sort or merge files.
    pub fn packed_bytes_per_node(&self) -> Result<f64> {
        let bytes = self.metrics()?.mean_of_nodes("duolog_broker_group_cleaner_repacked_bytes_total");
        bytes.context("the metrics have no repacked bytes")
    }

    /// Returns the ports that a node advertises. With a round trip, the other nodes reach it through a new proxy.
    fn advertise(&self, ports: Ports) -> Result<Ports> {
        let Some(round_trip_ms @ 1..) = self.setup.round_trip_ms else { return Ok(ports) };
        let one_way = Duration::from_millis(round_trip_ms.into()) / 2;
        let proxy = Proxy::start(address(ports.grpc), Delay { to_server: one_way, to_client: one_way })?;
        Ok(Ports { grpc: proxy.address.port(), ..ports })
    }

    /// Removes the small memory limit of test clusters, and adds the keys of the setup.
    fn write_config(&self, mut config: Config, node: &Node) -> Result<()> {
        config.merge(serde_json::json!({ "memory": { "limit_bytes": null } }));
        if let Some(host) = self.setup.host {
            config.set_host(host);
        }
        if let Some(keys) = &self.setup.config {
            config.merge(keys.clone());
        }
        if let Some(keys_of) = self.setup.node_config {
            config.merge(keys_of(self, node.ports));
        }
        config.write(node)
    }

    fn start_node(&self, node: &mut Node, variables: &[(&str, &str)]) -> Result<()> {
        node.start_with(|command| {
            command.envs(self.setup.preload.iter().map(|library| ("LD_PRELOAD", library)));
            command.envs(variables.iter().copied());
        })
    }

    pub fn ports(&self) -> impl Iterator<Item = Ports> {
        self.port_ids.clone().map(Ports::default_of)
    }

    pub fn wait_ready(&self) -> Result<()> {
        wait_ready(READY_LIMIT, || Ok(self.nodes.lock().iter_mut().map(Node::status).collect()))
    }

    /// Runs `duolog topic …` and returns its output.
    pub fn topic_command(&self, arguments: &[&str]) -> Result<String> {
        let (verb, rest) = arguments.split_first().context("the subcommand is missing")?;
        self.command(&[&["topic", verb, "--bootstrap", &self.bootstrap()], rest].concat())
    }

    /// Runs `duolog …` and returns its output.
    pub fn command(&self, arguments: &[&str]) -> Result<String> {
        let login = self.setup.secure.as_ref().map(SecurityFiles::client_environment).transpose()?;
        let output = client_command(&self.binary).envs(login.into_iter().flatten()).args(arguments).output();
        let output = output.with_context(|| format!("cannot run {}", self.binary.display()))?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "duolog {} failed: {errors}", arguments.join(" "));
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}

fn running_pid(node: &mut Node) -> Option<u32> {
    node.poll_exit();
    node.pid()
}

/// The Prometheus text of each node.
pub struct Metrics(Vec<String>);

impl Metrics {
    /// The sum over all nodes and series; None if there is no series.
    pub fn sum(&self, name: &str) -> Option<f64> {
        self.0.iter().flat_map(|text| values(text, name)).reduce(|sum, value| sum + value)
    }

    /// The sum over the series of each node.
    pub fn by_node(&self, name: &str) -> Vec<f64> {
        self.0.iter().map(|text| values(text, name).sum()).collect()
    }

    pub fn leads_data_on_every_node(&self) -> bool {
        let system = self.by_node("duolog_broker_group_leader{broker_group=\"0\"}");
        self.by_node("duolog_broker_group_leader").into_iter().zip(system).all(|(all, system)| all > system)
    }

    pub fn is_positive_on_every_node(&self, name: &str) -> bool {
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
