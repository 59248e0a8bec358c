//! A cluster of real `duolog` processes on loopback: configuration, startup, signals, logs and relays.
//!
//! Invariant: only this module stops a process. Any other exit is recorded as a violation, and the node is restarted.
//! The nodes die with the runner (PR_SET_PDEATHSIG), so an interrupted run leaves no processes behind.

mod config;
mod guest;
mod node;
mod segments;

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use duolog_checker::history::Event;
use duolog_checker::recorder::{Recorder, wait_until};

use crate::http;
use crate::net::{Network, Route};
use crate::power::{self, Lost};
use crate::preload::{self, Control};
use config::{Files, Ports, certificates_dir, free_ports, node_toml};

pub use config::{DISK_FREE_BYTES_MIN, Plan, SCRUB_BYTES_PER_SECOND};
pub use guest::{Guest, Step};
pub use node::Node;

/// The simulated free space of a disk that is not full.
const MUCH_FREE_BYTES: u64 = 100 << 30;

pub struct Cluster {
    /// The binary under test. It also runs the operator's commands.
    binary: PathBuf,
    /// The preloaded library.
    preload: Option<PathBuf>,
    nodes: Vec<Node>,
    network: Option<Network>,
    dir: PathBuf,
    plan: Plan,
    guest: Option<Guest>,
    /// Nodes that have left the cluster.
    former: Vec<Node>,
    guest_ports: Ports,
}

impl Cluster {
    /// Writes each node's configuration under `dir` and starts all nodes. They run `older`, if given, until upgraded.
    pub fn start(binary: &Path, older: Option<&Path>, dir: &Path, node_count: u32, plan: Plan) -> Result<Cluster> {
        for binary in std::iter::once(binary).chain(older) {
            ensure!(binary.is_file(), "there is no duolog binary at {}", binary.display());
        }
        ensure!(
            older != Some(binary),
            "expected two binaries to upgrade from and to, found {} twice",
            binary.display()
        );
        // Nodes see their files under canonical paths.
        let dir = &dir.canonicalize().with_context(|| format!("cannot find {}", dir.display()))?;
        let preload = plan.preload.then(|| preload::write_library(dir)).transpose()?;
        if plan.tls {
            create_certificates(binary, dir)?;
        }
        // The last ports are for the guest.
        let mut ports = free_ports(node_count + 1)?;
        let network = plan.relays.then(|| relays(&ports, plan)).transpose()?;
        let guest_ports = ports.pop().expect("one more than there are nodes");
        let known: Vec<(u32, Ports)> = (0..).zip(ports).collect();
        let first = older.unwrap_or(binary);
        let nodes = known.iter().map(|(id, _)| make_node(*id, &known, first, dir, plan)).collect::<Result<_>>()?;
        let mut cluster = Cluster {
            binary: binary.to_path_buf(),
            preload,
            nodes,
            network,
            dir: dir.clone(),
            plan,
            guest: None,
            former: Vec::new(),
            guest_ports,
        };
        for id in 0..node_count {
            cluster.spawn(id)?;
        }
        Ok(cluster)
    }

    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// # Panics
    /// The cluster was started without relays.
    pub fn network(&self) -> &Network {
        self.network.as_ref().expect("faults of the network are chosen before the cluster is started")
    }

    pub fn bootstrap(&self) -> String {
        let hosts: Vec<String> = self.nodes.iter().map(|node| format!("127.0.0.1:{}", node.ports.kafka)).collect();
        hosts.join(",")
    }

    fn operator(&self) -> Operator {
        let hosts: Vec<String> =
            self.nodes.iter().map(|node| format!("http://127.0.0.1:{}", node.ports.http)).collect();
        Operator { binary: self.binary.clone(), addresses: hosts.join(","), log: self.dir.join("operator.log") }
    }

    pub fn rocketmq_ports(&self) -> Vec<u16> {
        self.nodes.iter().map(|node| node.ports.rocketmq).collect()
    }

    /// The nodes' first ports for the remoting protocol.
    pub fn remoting_ports(&self) -> Vec<u16> {
        self.nodes.iter().map(|node| node.ports.remoting).collect()
    }

    /// The broker group of each partition of a topic. Waits up to `limit` for node 0 to know the topic.
    pub fn broker_groups_of(&self, topic: &str, limit: Duration) -> Result<Vec<u16>> {
        let ask = || -> Option<Vec<u16>> {
            let page = http::get(self.nodes[0].ports.http, &format!("/api/v1/topics/{topic}"), limit).ok()?;
            let details: serde_json::Value = serde_json::from_str(&page.body).ok()?;
            let partitions = details["partitions"].as_array()?.iter();
            partitions.map(|partition| u16::try_from(partition["broker_group"].as_u64()?).ok()).collect()
        };
        let mut groups = None;
        wait_until(limit, || {
            groups = ask();
            groups.is_some()
        });
        groups.with_context(|| format!("node 0 did not describe topic {topic}"))
    }

    /// The `namesrvAddr` of RocketMQ's classic clients.
    pub fn name_servers(&self) -> String {
        let hosts: Vec<String> = self.nodes.iter().map(|node| format!("127.0.0.1:{}", node.ports.remoting)).collect();
        hosts.join(";")
    }

    pub fn kill(&mut self, node: u32) -> Result<()> {
        self.node(node).kill()
    }

    pub fn restart(&mut self, node: u32) -> Result<()> {
        self.node(node).incarnation += 1;
        self.spawn(node)
    }

    pub fn runs_older(&self, node: u32) -> bool {
        self.nodes[node as usize].binary != self.binary
    }

    /// Restarts a stopped node with the newer binary, permanently.
    pub fn upgrade(&mut self, node: u32) -> Result<()> {
        self.node(node).binary = self.binary.clone();
        self.restart(node)
    }

    pub fn pause(&mut self, node: u32) -> Result<()> {
        self.node(node).pause()
    }

    pub fn resume(&mut self, node: u32) -> Result<()> {
        self.node(node).resume()
    }

    /// Sends SIGTERM and returns whether the node exited within `limit`. A failure status is recorded as an unexpected
    /// exit.
    pub fn stop_one(&mut self, id: u32, limit: Duration, recorder: &Recorder) -> Result<bool> {
        let node = self.node(id);
        node.terminate()?;
        let Some(ended) = node.wait_end(limit) else { return Ok(false) };
        if let Some(status) = ended.filter(|status| !status.success()) {
            let status = format!("{status} after SIGTERM");
            recorder.record(Event::NodeExited { time_ms: recorder.now_ms(), node: id, status });
        }
        Ok(true)
    }

    /// Sets the node's simulated free disk space. `None` means plenty.
    pub fn set_free_bytes(&mut self, node: u32, free_bytes: Option<u64>) -> Result<()> {
        let file = &self.node(node).files.free_bytes;
        // Rename into place, so that the node never reads a partial number.
        let new = file.with_extension("new");
        write(&new, &free_bytes.unwrap_or(MUCH_FREE_BYTES).to_string())?;
        Ok(fs::rename(&new, file)?)
    }

    /// Records unexpected exits and restarts those nodes.
    pub fn notice_exits(&mut self, recorder: &Recorder) -> Result<()> {
        for id in 0..self.nodes.len() as u32 {
            if let Some(status) = self.node(id).take_exit()? {
                let time_ms = recorder.now_ms();
                recorder.record(Event::NodeExited { time_ms, node: id, status: status.to_string() });
                self.restart(id)?;
            }
        }
        self.notice_guest_exit(recorder)
    }

    pub fn unhealthy(&self) -> Vec<u32> {
        self.nodes.iter().filter(|node| !node.is_healthy()).map(|node| node.id).collect()
    }

    /// Waits until all nodes are healthy. Fails early if a process exits.
    pub fn wait_healthy(&mut self, limit: Duration) -> Result<()> {
        let mut ended = None;
        let healthy = wait_until(limit, || {
            for node in &mut self.nodes {
                if let Ok(Some(status)) = node.take_exit() {
                    ended = Some((node.id, node.files.log.clone(), status));
                }
            }
            ended.is_some() || self.unhealthy().is_empty()
        });
        if let Some((id, log, status)) = ended {
            bail!("node {id} exited during startup ({status}); last lines of {}:\n{}", log.display(), tail(&log, 20));
        }
        ensure!(
            healthy,
            "nodes {} did not return 200 for /health within {} s",
            duolog_checker::text::list(&self.unhealthy(), ""),
            limit.as_secs()
        );
        if self.preload.is_some() && !self.nodes.iter().all(|node| node.control.is_alive()) {
            bail!(
                "{} did not load the preloaded library: expected a dynamically linked binary for this machine; omit \
                 --faults slow-disk, failing-disk, power and clock",
                self.binary.display()
            );
        }
        Ok(())
    }

    /// Whether `duolog cluster health` reports all replicas reachable and none held by the power-loss guard.
    pub fn is_whole(&self) -> bool {
        self.operator()
            .command(&["health"])
            .is_ok_and(|mut command| command.status().is_ok_and(|status| status.success()))
    }

    /// Configures the group so that each consumer receives every message, starting with the first.
    pub fn make_broadcasting(&self, group: &str) -> Result<()> {
        let mut command = self.operator().duolog(&["group", "alter", group]);
        command.args(["--config", "consumption.mode=broadcasting", "--config", "consumption.start=first"]);
        let output = command.stdin(Stdio::null()).output().context("cannot run duolog group alter")?;
        let reason = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "cannot set group {group} to broadcasting: {reason}");
        Ok(())
    }

    /// Runs `duolog cluster drain` and returns whether it succeeded.
    pub fn drain(&self, node: u32, options: &[&str]) -> Result<bool> {
        let mut command = self.operator().command(&["drain", "--id", &node.to_string()])?;
        Ok(command.args(options).status().context("cannot run duolog cluster drain")?.success())
    }

    /// The node's sealed segments, archives and packs, and their sizes in bytes.
    pub fn sealed_files(&self, node: u32) -> Result<Vec<(PathBuf, u64)>> {
        segments::sealed(&self.nodes[node as usize].files.data)
    }

    pub fn control(&self, node: u32) -> &Control {
        &self.nodes[node as usize].control
    }

    /// Simulates a power loss on a stopped node's data. `is_new_boot` also changes the boot id.
    pub fn cut_power(&mut self, id: u32, seed: u64, is_new_boot: bool) -> Result<Lost> {
        let node = self.node(id);
        ensure!(node.process().is_none(), "node {id} is running");
        let lost = power::cut(&node.files.data, &node.files.shadow, seed)?;
        if is_new_boot {
            write(&node.files.boot_id, &format!("boot-{seed}-{}", node.incarnation))?;
        }
        Ok(lost)
    }

    /// Waits up to `limit` for the node to exit, and returns whether it did.
    pub fn wait_end(&mut self, id: u32, limit: Duration) -> bool {
        self.node(id).wait_end(limit).is_some()
    }

    /// Resumes paused nodes and restarts stopped nodes.
    pub fn resume_all(&mut self) -> Result<()> {
        for id in 0..self.nodes.len() as u32 {
            let node = self.node(id);
            if node.is_paused() {
                node.resume()?;
            } else if !node.is_running() {
                self.restart(id)?;
            }
        }
        Ok(())
    }

    /// Sends SIGTERM to all nodes, then SIGKILL after `limit`. Returns the nodes that were killed.
    pub fn stop(&mut self, limit: Duration) -> Result<Vec<u32>> {
        let mut killed = Vec::new();
        let guest = self.guest.iter().map(|guest| &guest.node);
        self.nodes.iter().chain(guest).try_for_each(Node::terminate)?;
        let end = Instant::now() + limit;
        for node in self.nodes.iter_mut().chain(self.guest.iter_mut().map(|guest| &mut guest.node)) {
            if node.wait_end(end.saturating_duration_since(Instant::now())).is_none() {
                killed.push(node.id);
            }
            node.kill()?;
        }
        Ok(killed)
    }

    /// Returns the ERROR lines of the nodes' logs as (node, line). Records panics as violations.
    pub fn read_logs(&self, recorder: &Recorder) -> Result<Vec<(u32, String)>> {
        let mut errors = Vec::new();
        let guest = self.guest.iter().map(|guest| &guest.node);
        for node in self.nodes.iter().chain(guest).chain(&self.former) {
            for line in BufReader::new(File::open(&node.files.log)?).split(b'\n') {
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

    fn node(&mut self, id: u32) -> &mut Node {
        &mut self.nodes[id as usize]
    }

    fn spawn(&mut self, id: u32) -> Result<()> {
        let node = &mut self.nodes[id as usize];
        node.spawn(self.preload.as_deref())?;
        if let Some(network) = &self.network {
            network.set_process(id, node.process());
        }
        Ok(())
    }

    // ---- membership changes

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

    /// Starts a node with a new id, which waits to be added.
    pub fn invite(&mut self) -> Result<u32> {
        let id = (self.nodes.len() + self.former.len()) as u32;
        let mut known: Vec<(u32, Ports)> = self.nodes.iter().map(|node| (node.id, node.ports)).collect();
        known.push((id, self.guest_ports));
        self.guest = Some(Guest::new(make_node(id, &known, &self.binary, &self.dir, self.plan)?));
        self.spawn_guest()?;
        Ok(id)
    }

    /// Advances the membership change. Returns `None` if there is no guest.
    pub fn guest_step(&mut self) -> Result<Option<(u32, Step)>> {
        let operator = self.operator();
        let Some(guest) = &mut self.guest else { return Ok(None) };
        Ok(Some((guest.id(), guest.step(&operator)?)))
    }

    /// Waits up to `limit` for the removed guest to exit, and returns whether it did.
    pub fn wait_guest_exit(&mut self, limit: Duration) -> Result<bool> {
        let Some(mut guest) = self.guest.take() else { return Ok(true) };
        let has_ended = guest.node.wait_end(limit).is_some();
        guest.node.kill()?;
        self.former.push(guest.node);
        if let Some(network) = &self.network {
            network.set_process(self.guest_slot(), None);
        }
        Ok(has_ended)
    }

    fn spawn_guest(&mut self) -> Result<()> {
        let slot = self.guest_slot();
        let Some(guest) = &mut self.guest else { return Ok(()) };
        guest.node.spawn(self.preload.as_deref())?;
        if let Some(network) = &self.network {
            network.set_process(slot, guest.node.process());
        }
        Ok(())
    }

    /// Records an unexpected exit of the guest and restarts it.
    fn notice_guest_exit(&mut self, recorder: &Recorder) -> Result<()> {
        let Some(guest) = self.guest.as_mut().filter(|guest| !guest.may_end()) else { return Ok(()) };
        if let Some(status) = guest.node.take_exit()? {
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
        let mut command = Command::new(&self.binary);
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("DUOLOG_CLIENT_")) {
            command.env_remove(name);
        }
        command.args(args).args(["--profile", "none", "-b", &self.addresses]);
        command
    }

    /// Builds a `duolog cluster` command that appends its output to the log.
    fn command(&self, args: &[&str]) -> Result<Command> {
        let log = File::options().create(true).append(true).open(&self.log);
        let log = log.with_context(|| format!("cannot write {}", self.log.display()))?;
        let mut command = self.duolog(&[&["cluster"], args].concat());
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        Ok(command)
    }
}

fn create_certificates(binary: &Path, dir: &Path) -> Result<()> {
    for args in [&["ca"][..], &["node", "node", "--host", "127.0.0.1"]] {
        let output = Command::new(binary).arg("cert").args(args).arg("--dir").arg(certificates_dir(dir)).output()?;
        ensure!(output.status.success(), "duolog cert failed: {}", String::from_utf8_lossy(&output.stderr));
    }
    Ok(())
}

fn make_node(id: u32, known: &[(u32, Ports)], binary: &Path, dir: &Path, plan: Plan) -> Result<Node> {
    let files = Files::new(dir, id);
    let text = node_toml(id, known, &files, plan)?;
    write(&files.config, &text)?;
    write(&files.boot_id, "boot-0")?;
    write(&files.free_bytes, &MUCH_FREE_BYTES.to_string())?;
    let control = Control::create(&files.control)?;
    let (_, ports) = *known.iter().find(|(known, _)| *known == id).expect("a node knows itself");
    Ok(Node::new(id, binary.to_path_buf(), ports, files, control))
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in self.nodes.iter_mut().chain(self.guest.iter_mut().map(|guest| &mut guest.node)) {
            // Ignore the error and kill the other processes.
            let _ = node.kill();
        }
    }
}

/// Starts a relay for each port that other nodes connect to. This includes the RocketMQ port, because requests are
/// forwarded to the leader.
fn relays(ports: &[Ports], plan: Plan) -> Result<Network> {
    let routes = (0..).zip(ports).flat_map(|(node, ports)| {
        [(ports.grpc_relay, ports.grpc), (ports.rocketmq_relay, ports.defaults(plan)[1])]
            .map(|(relay_port, target_port)| Route { node, relay_port, target_port })
    });
    Network::start(ports.len() as u32, &routes.collect::<Vec<_>>())
}

fn write(file: &Path, text: &str) -> Result<()> {
    fs::write(file, text).with_context(|| format!("cannot write {}", file.display()))
}

/// The last lines of a text file, or nothing.
pub fn tail(file: &Path, line_count: usize) -> String {
    let text = fs::read(file).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(line_count)..].join("\n")
}
