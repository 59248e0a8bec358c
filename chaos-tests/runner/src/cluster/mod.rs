//! The cluster under test: local nodes, their relays and the operator's commands.
//!
//! Invariant: only this module stops a process. Any other exit is recorded as a violation, and the node is restarted.

mod bucket;
mod config;
mod guest;
mod machine;
mod node;
mod restored;
mod segments;

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use duolog_admin_api::Balance;
use duolog_checker::history::Event;
use duolog_checker::recorder::{Recorder, wait_until};
use duolog_local_cluster::{self as local, PortBlock, SecurityFiles, address_list};

use crate::net::Network;
use crate::preload::{self, Control};

pub use bucket::Backup;
pub use config::{DISK_FREE_BYTES_MIN, HOST_NAME, Plan, SCALED_NODES, SCRUB_BYTES_PER_SECOND};
pub use guest::{Guest, Step};
pub use machine::{FileSystem, Machines};
pub use node::{Build, Node};
pub use restored::RestoredNode;

const HEALTH_LIMIT: Duration = Duration::from_millis(400);
pub const MACHINE_POLL_INTERVAL: Duration = Duration::from_secs(2);
const PAGE_LIMIT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy)]
pub struct FeatureLevels {
    pub current: u64,
    /// The highest level that any node supports.
    pub highest: u64,
    /// Whether all broker groups have the current level.
    pub is_complete: bool,
}

pub struct Cluster {
    /// The binary under test. It also runs most of the operator's commands.
    binary: PathBuf,
    /// The binary from which the cluster is upgraded, or else `binary`.
    older: PathBuf,
    /// The preloaded library.
    preload: Option<PathBuf>,
    nodes: Vec<Node>,
    founder_count: usize,
    network: Option<Network>,
    dir: PathBuf,
    plan: Plan,
    guest: Option<Guest>,
    /// Nodes that have left the cluster.
    former: Vec<Node>,
    /// The ports of each network slot.
    port_blocks: Vec<PortBlock>,
    security: Option<SecurityFiles>,
}

impl Cluster {
    /// Writes each node's configuration under `dir` and starts all nodes. They run `older`, if given, until upgraded.
    pub fn start(binary: &Path, older: Option<&Path>, dir: &Path, node_count: u32, plan: Plan) -> Result<Cluster> {
        for binary in std::iter::once(binary).chain(older) {
            ensure!(binary.is_file(), "there is no duolog binary at {}", binary.display());
        }
        ensure!(
            older != Some(binary) || plan.rehearsal_level,
            "expected two binaries to upgrade from and to, found {} twice",
            binary.display()
        );
        // Nodes see their files under canonical paths.
        let dir = &dir.canonicalize().with_context(|| format!("cannot find {}", dir.display()))?;
        let preload = plan.preload.then(|| preload::write_library(dir)).transpose()?;
        let security = plan.tls.then(|| SecurityFiles::create(binary, dir.join("security"))).transpose()?;
        // The last slot is for the guest.
        let slot_count = 1 + if plan.scales { SCALED_NODES } else { node_count };
        let port_blocks = (0..slot_count).map(|_| PortBlock::reserve()).collect::<Result<Vec<_>>>()?;
        let routes: Vec<_> = (0..).zip(&port_blocks).map(|(slot, block)| plan.route(slot, block)).collect();
        let network = plan.relays.then(|| Network::start(slot_count, &routes)).transpose()?;
        let mut cluster = Cluster {
            binary: binary.to_path_buf(),
            older: older.unwrap_or(binary).to_path_buf(),
            preload,
            nodes: Vec::new(),
            founder_count: node_count as usize,
            network,
            dir: dir.clone(),
            plan: plan.clone(),
            guest: None,
            former: Vec::new(),
            port_blocks,
            security,
        };
        cluster.set_bucket_reachable(true)?;
        for id in 0..node_count {
            cluster.nodes.push(cluster.create_node(older.map_or(Build::Newer, |_| Build::Older), id, id)?);
            cluster.spawn(id)?;
        }
        Ok(cluster)
    }

    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// The nodes that are not gone.
    fn staying(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| !node.is_gone)
    }

    /// The nodes that are not gone, and the guest if it is a member.
    pub fn members(&self) -> Vec<&Node> {
        self.staying().chain(self.guest.iter().filter(|guest| guest.is_member()).map(|guest| &guest.node)).collect()
    }

    /// The ports of all nodes of the run but the guest, including those that join later.
    fn client_ports(&self) -> impl Iterator<Item = local::Ports> {
        self.port_blocks[..self.port_blocks.len() - 1].iter().map(PortBlock::ports)
    }

    /// # Panics
    /// The cluster was started without relays.
    pub fn network(&self) -> &Network {
        self.network.as_ref().expect("faults of the network are chosen before the cluster is started")
    }

    pub fn bootstrap(&self) -> String {
        address_list(self.nodes.iter().map(|node| node.local.ports.kafka), ",")
    }

    fn operator(&self) -> Operator {
        let hosts: Vec<String> =
            self.staying().map(|node| format!("http://127.0.0.1:{}", node.local.ports.http)).collect();
        Operator { binary: self.binary.clone(), addresses: hosts.join(","), log: self.dir.join("operator.log") }
    }

    pub fn rocketmq_ports(&self) -> Vec<u16> {
        self.client_ports().map(|ports| ports.rocketmq).collect()
    }

    /// The nodes' first ports for the remoting protocol.
    pub fn remoting_ports(&self) -> Vec<u16> {
        self.client_ports().map(|ports| ports.remoting).collect()
    }

    /// The broker group of each partition of a topic. Waits up to `limit` for node 0 to know the topic.
    pub fn broker_groups_of(&self, topic: &str, limit: Duration) -> Result<Vec<u16>> {
        let describe = || -> Option<Vec<u16>> {
            let page = self.nodes[0].local.get(&format!("/api/v1/topics/{topic}"), limit).ok()?;
            let details: serde_json::Value = serde_json::from_str(&page.body).ok()?;
            let partitions = details["partitions"].as_array()?.iter();
            partitions.map(|partition| u16::try_from(partition["broker_group"].as_u64()?).ok()).collect()
        };
        let mut groups = None;
        wait_until(limit, || {
            groups = describe();
            groups.is_some()
        });
        groups.with_context(|| format!("node 0 did not describe topic {topic}"))
    }

    /// The `namesrvAddr` of RocketMQ's classic clients.
    pub fn name_servers(&self) -> String {
        address_list(self.remoting_ports(), ";")
    }

    pub fn restart(&mut self, node: u32) -> Result<()> {
        self.node(node).incarnation += 1;
        self.spawn(node)
    }

    /// Gives the stopped virtual machine of a node an empty disk.
    pub fn replace_disk(&self, node: u32) -> Result<()> {
        let machines = self.plan.machines.as_ref().context("only a virtual machine has a disk of its own")?;
        machines.format(&self.nodes[node as usize].local)
    }

    /// Restarts a stopped node with a build, which its later restarts keep.
    pub fn restart_with(&mut self, node: u32, build: Build) -> Result<()> {
        self.node(node).local.binary = self.binary_of(build).to_path_buf();
        self.node(node).collect_peak_bytes();
        self.node(node).build = build;
        self.restart(node)
    }

    fn binary_of(&self, build: Build) -> &Path {
        match build {
            Build::Older => &self.older,
            Build::Newer => &self.binary,
        }
    }

    pub fn describe(&self, limit: Duration) -> Result<duolog_admin_api::Cluster> {
        let page = self.nodes[0].local.get("/api/v1/cluster", limit)?;
        serde_json::from_str(&page.body).with_context(|| format!("node 0 did not describe the cluster: {}", page.body))
    }

    /// `None` unless every node reports its level.
    pub fn feature_levels(&self) -> Option<FeatureLevels> {
        let page = self.staying().next()?.local.get("/api/v1/cluster/upgrade", PAGE_LIMIT).ok()?;
        let status: serde_json::Value = serde_json::from_str(&page.body).ok()?;
        let mut nodes = status["nodes"].as_array()?.iter();
        let highest = nodes.try_fold(0, |highest, node| Some(node["highest_level"].as_u64()?.max(highest)))?;
        Some(FeatureLevels { current: status["level"].as_u64()?, highest, is_complete: status["is_complete"] == true })
    }

    /// Sends SIGTERM and returns whether the node exited within `limit`. A failure status is recorded as an unexpected
    /// exit.
    pub fn stop_one(&mut self, id: u32, limit: Duration, recorder: &Recorder) -> bool {
        let node = &mut self.node(id).local;
        node.request_stop();
        let Some(status) = node.wait_exit(limit) else { return !node.has_started() };
        if !status.success() {
            let status = format!("{status} after SIGTERM");
            recorder.record(Event::NodeExited { time_ms: recorder.now_ms(), node: id, status });
        }
        true
    }

    /// Records unexpected exits and restarts those nodes.
    pub fn notice_exits(&mut self, recorder: &Recorder) -> Result<()> {
        for id in Vec::from_iter(self.staying().map(|node| node.id)) {
            if let Some(status) = self.node(id).local.poll_exit() {
                let time_ms = recorder.now_ms();
                recorder.record(Event::NodeExited { time_ms, node: id, status: status.to_string() });
                self.restart(id)?;
            }
        }
        self.notice_guest_exit(recorder)
    }

    pub fn unhealthy(&self) -> Vec<u32> {
        let limit = if self.plan.machines.is_some() { PAGE_LIMIT } else { HEALTH_LIMIT };
        self.staying().filter(|node| !node.is_healthy_within(limit)).map(|node| node.id).collect()
    }

    /// Waits until all nodes are healthy. Fails early if a process exits.
    pub fn wait_healthy(&mut self, limit: Duration) -> Result<()> {
        local::wait_ready(limit, || {
            // QEMU keeps each connection for a minute, and polls them all.
            sleep(if self.plan.machines.is_some() { MACHINE_POLL_INTERVAL } else { Duration::ZERO });
            Ok(self.nodes.iter_mut().map(|node| node.local.status()).collect())
        })?;
        if self.preload.is_some() && !self.nodes.iter().all(|node| node.control.is_alive()) {
            bail!(
                "{} did not load the preloaded library: expected a dynamically linked binary for this machine; omit \
                 --faults slow-disk, hung-disk, failing-disk, power, clock, dns and stalled-log",
                self.binary.display()
            );
        }
        Ok(())
    }

    /// Whether `duolog cluster health` reports all replicas reachable and none held by the power-loss guard.
    pub fn is_fully_replicated(&self) -> bool {
        self.operator()
            .command(&["health"])
            .is_ok_and(|mut command| command.status().is_ok_and(|status| status.success()))
    }

    /// Sets configs of a group, each given as `KEY=VALUE`.
    pub fn alter_group(&self, group: &str, configs: &[impl AsRef<str>]) -> Result<()> {
        // An older node may not know the request of a newer command line.
        let binary = self.binary_of(self.nodes[0].build).to_path_buf();
        let mut command = Operator { binary, ..self.operator() }.duolog(&["group", "alter", group]);
        command.args(configs.iter().flat_map(|config| ["--config", config.as_ref()]));
        let output = command.output().context("cannot run duolog group alter")?;
        let reason = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "cannot set the configs of group {group}: {reason}");
        Ok(())
    }

    /// Runs `duolog cluster drain` and returns whether it succeeded.
    pub fn drain(&self, node: u32, options: &[&str]) -> Result<bool> {
        self.operate(&[&["drain", "--id", &node.to_string()], options].concat())
    }

    /// Runs `duolog cluster recover` for one node, and returns whether it succeeded. It asks that node itself, because
    /// another one would wait only a second for it.
    pub fn release_guard(&self, node: u32) -> Result<bool> {
        let addresses = format!("http://127.0.0.1:{}", self.nodes[node as usize].local.ports.http);
        let args = ["recover", "--id", &node.to_string(), "--accept-loss", "--yes"];
        let mut command = Operator { addresses, ..self.operator() }.command(&args)?;
        Ok(command.status().context("cannot run duolog cluster")?.success())
    }

    /// Runs a `duolog cluster` command and returns whether it succeeded.
    pub fn operate(&self, args: &[&str]) -> Result<bool> {
        Ok(self.operator().command(args)?.status().context("cannot run duolog cluster")?.success())
    }

    /// The node's sealed segments, archives and packs, and their sizes in bytes.
    pub fn sealed_files(&self, node: u32) -> Result<Vec<(PathBuf, u64)>> {
        segments::sealed(&self.nodes[node as usize].local.data())
    }

    pub fn control(&self, node: u32) -> &Control {
        &self.nodes[node as usize].control
    }

    /// Resumes paused nodes and restarts stopped nodes.
    pub fn resume_all(&mut self) -> Result<()> {
        for id in Vec::from_iter(self.staying().map(|node| node.id)) {
            let node = self.node(id);
            if node.local.is_paused() {
                node.local.resume();
            } else if !node.is_running() {
                self.restart(id)?;
            }
        }
        Ok(())
    }

    /// Sends SIGTERM to all nodes, then SIGKILL after `limit`. Returns the nodes that were killed.
    pub fn stop(&mut self, limit: Duration) -> Vec<u64> {
        let guest = self.guest.iter_mut().map(|guest| &mut guest.node);
        local::stop_all(self.nodes.iter_mut().chain(guest).map(|node| &mut node.local), limit)
    }

    /// Records the peak memory of each node of the run.
    pub fn record_memory(&mut self, recorder: &Recorder) {
        let guest = self.guest.iter_mut().map(|guest| &mut guest.node);
        for node in self.nodes.iter_mut().chain(guest).chain(&mut self.former) {
            let resident_bytes = node.collect_peak_bytes();
            recorder.record(Event::PeakMemory { node: node.id, resident_bytes, limit_bytes: node::MEMORY_LIMIT_BYTES });
        }
    }

    /// Returns the ERROR lines of the nodes' logs as (node, line). Records panics as violations.
    pub fn read_logs(&self, recorder: &Recorder) -> Result<Vec<(u32, String)>> {
        let mut errors = Vec::new();
        let guest = self.guest.iter().map(|guest| &guest.node);
        for node in self.nodes.iter().chain(guest).chain(&self.former) {
            for line in BufReader::new(File::open(node.local.log())?).split(b'\n') {
                let line = String::from_utf8_lossy(&line?).into_owned();
                if line.contains("panicked at") {
                    recorder.record(Event::NodePanicked { node: node.id, line });
                } else if line.contains("ERROR") {
                    errors.push((node.id, line));
                }
            }
        }
        Ok(errors)
    }

    pub fn node(&mut self, id: u32) -> &mut Node {
        &mut self.nodes[id as usize]
    }

    /// Writes the files of the node in a network slot.
    fn create_node(&self, build: Build, id: u32, slot: u32) -> Result<Node> {
        let block = &self.port_blocks[slot as usize];
        let node = local::Node::create(self.binary_of(build), &self.dir, id.into(), block.ports())?;
        let ports: Vec<_> = self.port_blocks.iter().map(|block| self.plan.advertised_ports(block)).collect();
        let mut config = self.plan.config(&node, ports[slot as usize], &ports[..self.founder_count]);
        if let Some(security) = &self.security {
            self.plan.add_tls(&mut config, block, security);
        }
        if let Some(machines) = &self.plan.machines {
            config::move_to_machine(&mut config, block.ports(), machines);
            machines.format(&node)?;
        }
        config.write(&node)?;
        Node::new(node, build)
    }

    fn spawn(&mut self, id: u32) -> Result<()> {
        let node = &mut self.nodes[id as usize];
        match &self.plan.machines {
            Some(machines) => {
                node.local.start_as(machines.command(&node.local, self.port_blocks[id as usize].range()))?
            }
            None => node.spawn(self.preload.as_deref(), self.plan.rehearsal_level)?,
        }
        if let Some(network) = &self.network {
            network.set_process(id, node.local.pid());
        }
        Ok(())
    }

    // ---- membership changes

    /// Starts the next node of a cluster that scales.
    pub fn join(&mut self) -> Result<()> {
        let id = self.nodes.len() as u32;
        self.nodes.push(self.create_node(Build::Newer, id, id)?);
        self.spawn(id)
    }

    /// `None` if the balancer does not respond.
    pub fn balance(&self) -> Option<Balance> {
        let page = self.staying().next()?.local.get("/api/v1/balancer", PAGE_LIMIT).ok()?;
        serde_json::from_str(&page.body).ok()
    }

    /// The nodes of each data group, the preferred leader first; `None` unless the balancer is at rest.
    pub fn data_placements(&self) -> Option<Vec<Vec<u64>>> {
        let balance = self.balance()?;
        let placements = balance.placements.iter().filter(|placement| placement.broker_group != 0);
        balance.is_at_rest().then(|| placements.map(|placement| placement.nodes.clone()).collect())
    }

    pub fn guest(&self) -> Option<&Guest> {
        self.guest.as_ref()
    }

    pub fn guest_mut(&mut self) -> Option<&mut Guest> {
        self.guest.as_mut()
    }

    /// The guest's network slot, after those of the nodes.
    pub fn guest_slot(&self) -> u32 {
        self.nodes.len() as u32
    }

    /// Starts a node with a new id, which joins by itself.
    pub fn invite(&mut self) -> Result<u32> {
        let id = (self.nodes.len() + self.former.len()) as u32;
        self.guest = Some(Guest::new(self.create_node(Build::Newer, id, self.guest_slot())?));
        self.spawn_guest()?;
        Ok(id)
    }

    /// Advances the membership change. Returns `None` if there is no guest.
    pub fn guest_step(&mut self) -> Result<Option<(u32, Step)>> {
        let operator = self.operator();
        let Some(guest) = &mut self.guest else { return Ok(None) };
        Ok(Some((guest.id(), guest.step(&operator)?)))
    }

    /// The output of the operator's commands, the cluster's status and the end of the guest's log.
    pub fn change_logs(&mut self) -> String {
        let operator = self.operator();
        // The log also gets the error of a failed command.
        let _ = (self.operate(&["status"]), self.operate(&["balancer", "status"]));
        let guest = self.guest.as_mut().map(|guest| guest.node.local.status().log_tail());
        std::fs::read_to_string(&operator.log).unwrap_or_default() + &guest.unwrap_or_default()
    }

    /// Waits up to `limit` for the removed guest to exit, and returns whether it did.
    pub fn wait_guest_exit(&mut self, limit: Duration) -> bool {
        let Some(mut guest) = self.guest.take() else { return true };
        let has_exited = guest.node.local.wait_exit(limit).is_some();
        guest.node.local.kill();
        self.former.push(guest.node);
        if let Some(network) = &self.network {
            network.set_process(self.guest_slot(), None);
        }
        has_exited
    }

    fn spawn_guest(&mut self) -> Result<()> {
        let slot = self.guest_slot();
        let Some(guest) = &mut self.guest else { return Ok(()) };
        guest.node.spawn(self.preload.as_deref(), self.plan.rehearsal_level)?;
        if let Some(network) = &self.network {
            network.set_process(slot, guest.node.local.pid());
        }
        Ok(())
    }

    /// Records an unexpected exit of the guest and restarts it.
    fn notice_guest_exit(&mut self, recorder: &Recorder) -> Result<()> {
        let Some(guest) = self.guest.as_mut().filter(|guest| !guest.may_exit()) else { return Ok(()) };
        if let Some(status) = guest.node.local.poll_exit() {
            let (time_ms, node) = (recorder.now_ms(), guest.id());
            recorder.record(Event::NodeExited { time_ms, node, status: status.to_string() });
            self.spawn_guest()?;
        }
        Ok(())
    }
}

/// What the operator's commands need.
struct Operator {
    binary: PathBuf,
    /// The plaintext HTTP ports of the nodes.
    addresses: String,
    log: PathBuf,
}

impl Operator {
    /// Builds a `duolog` command. The user's profile and client variables do not apply.
    fn duolog(&self, args: &[&str]) -> Command {
        let mut command = local::client_command(&self.binary);
        command.args(args).args(["-b", &self.addresses]);
        command
    }

    /// Builds a `duolog cluster` command that appends its output to the log.
    fn command(&self, args: &[&str]) -> Result<Command> {
        let log = File::options().create(true).append(true).open(&self.log);
        let log = log.with_context(|| format!("cannot write {}", self.log.display()))?;
        let mut command = self.duolog(&[&["cluster"], args].concat());
        command.stdout(log.try_clone()?).stderr(log);
        Ok(command)
    }
}
