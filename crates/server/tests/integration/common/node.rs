//! A local node with the requests that tests send to it. Failures panic.

use std::fs;
use std::ops::{Deref, DerefMut};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitStatus};

use duolog_local_cluster::{self as local, Config, PortBlock, Ports};
use rustix::process::{Resource, Rlimit, setrlimit};
use serde_json::json;

use super::LIMIT;
use super::client::Client;
use super::cluster::Layout;

const BINARY: &str = env!("CARGO_BIN_EXE_duolog");
const FLUSH_HOLD: &str = "flush-hold";

pub struct Node {
    local: local::Node,
    port_block: PortBlock,
    /// The config without the tables that a test chooses.
    base: Config,
    files_max: Option<u64>,
}

impl Node {
    /// Writes the files of a stopped node that knows `members`.
    pub fn new(dir: &Path, layout: &Layout, id: u64, port_block: PortBlock, members: &[(u64, Ports)]) -> Self {
        let local = local::Node::create(Path::new(BINARY), dir, id, port_block.ports()).expect("a directory");
        let mut base = Config::new("test", &local, members);
        // A pause beyond the election timeout leaves the outcome of the requests in flight unknown.
        base.set_slow_elections();
        base.merge(json!({
            "broker_groups": layout.broker_groups,
            "boot_id_path": local.path("boot_id"),
            "broker": { "group_initial_rebalance_delay_ms": 0 },
        }));
        let node = Self { local, port_block, base, files_max: None };
        node.set_boot("first boot");
        node.configure(layout.tables);
        node
    }

    /// Adds keys to `node.toml` that [`Self::configure`] keeps. They take effect with its next call.
    pub fn extend_config(&mut self, keys: serde_json::Value) {
        self.base.merge(keys);
    }

    /// Replaces the tables of `node.toml`; takes effect at the next start.
    pub fn configure(&self, tables: &str) {
        let mut config = self.base.clone();
        config.merge_toml(tables).and_then(|()| config.write(self)).expect("node.toml");
    }

    /// Simulates a reboot by changing the boot id.
    pub fn set_boot(&self, boot_id: &str) {
        fs::write(self.path("boot_id"), boot_id).expect("the boot id");
    }

    /// Makes [`Self::hold_flushes`] work, after the next [`Self::configure`] and start.
    pub fn allow_flush_holds(&mut self) {
        self.extend_config(json!({ "testing": { "flush_hold_path": self.path(FLUSH_HOLD) } }));
    }

    /// No further flush of a commit log ends until [`Self::release_flushes`].
    pub fn hold_flushes(&self) {
        fs::write(self.path(FLUSH_HOLD), "").expect("the node's directory");
    }

    pub fn release_flushes(&self) {
        fs::remove_file(self.path(FLUSH_HOLD)).expect("the flushes are held");
    }

    /// A port for a further listener.
    pub fn spare_port(&self) -> u16 {
        self.port_block.spare()[0]
    }

    /// Output of all processes so far.
    pub fn output(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.log()).unwrap_or_default()).into_owned()
    }

    /// A line reaches the output some time after its event.
    pub fn wait_for_output(&self, text: &str) {
        super::wait_for(&format!("node {} logs {text:?}", self.id), || self.output().contains(text));
    }

    pub fn start(&mut self) {
        assert!(!self.has_started(), "node {} is already started", self.id);
        let limit = Rlimit { current: self.files_max, maximum: self.files_max };
        let started = self.local.start_with(|command| {
            if limit.maximum.is_some() {
                // SAFETY: setrlimit is a plain system call.
                unsafe { command.pre_exec(move || Ok(setrlimit(Resource::Nofile, limit)?)) };
            }
        });
        started.expect("the binary starts");
    }

    /// Sets the open file limit, which includes sockets, for the next start.
    pub fn limit_files(&mut self, files_max: u64) {
        self.files_max = Some(files_max);
    }

    /// Resident memory of the process.
    pub fn resident_bytes(&self) -> u64 {
        let pid = self.pid().expect("the node runs");
        let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("the process runs");
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("a line of /proc/PID/status");
        let kib: u64 = line.trim().trim_end_matches(" kB").parse().expect("a number");
        kib << 10
    }

    /// Sends SIGTERM and returns the exit status.
    pub fn terminate(&mut self) -> ExitStatus {
        self.request_stop();
        self.wait_for_end()
    }

    pub fn wait_for_end(&mut self) -> ExitStatus {
        self.wait_exit(LIMIT).unwrap_or_else(|| panic!("node {} did not exit", self.id))
    }

    pub fn is_running(&mut self) -> bool {
        self.has_started() && self.poll_exit().is_none()
    }

    pub fn client(&self) -> Client {
        Client::connect(self.ports.kafka).expect("the node accepts connections")
    }

    pub fn is_healthy(&self) -> bool {
        self.is_healthy_within(LIMIT)
    }

    /// Status and body of a GET; `None` if the node is unreachable.
    pub fn get(&self, path: &str) -> Option<(u16, String)> {
        self.local.get(path, LIMIT).ok().map(|response| (response.status, response.body))
    }

    /// The applied index and the state hash of each of its replicas; `None` unless the node reports them.
    pub fn state_hashes(&self) -> Option<Vec<duolog_admin_api::StateHash>> {
        let (_, body) = self.get(&format!("/api/v1/cluster/state-hashes?node_id={}", self.id))?;
        Some(serde_json::from_str::<duolog_admin_api::StateHashes>(&body).ok()?.nodes.pop()?.broker_groups)
    }

    /// The sum of the samples whose line starts with `prefix`.
    pub fn metric(&self, prefix: &str) -> u64 {
        let (_, metrics) = self.get("/metrics").expect("metrics");
        let lines = metrics.lines().filter(|line| line.starts_with(prefix));
        lines.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum()
    }

    pub fn grpc_address(&self) -> String {
        format!("127.0.0.1:{}", self.ports.grpc)
    }

    /// A broker group's address in the routes of classic clients.
    pub fn remoting_address(&self, broker_group: u32) -> String {
        format!("127.0.0.1:{}", u32::from(self.ports.remoting) + 3 * broker_group + 2)
    }

    /// The address two ports below [`Self::remoting_address`]. That of group 0 is the name server address.
    pub fn vip_address(&self, broker_group: u32) -> String {
        format!("127.0.0.1:{}", u32::from(self.ports.remoting) + 3 * broker_group)
    }

    pub fn http_address(&self) -> String {
        format!("127.0.0.1:{}", self.ports.http)
    }

    /// This node's own view of all broker groups; `None` if it is unreachable.
    pub fn cluster_status(&self) -> Option<serde_json::Value> {
        let (_, body) = self.get(&format!("/api/v1/nodes/{}/diagnostics", self.id))?;
        let diagnostics: duolog_admin_api::Diagnostics = serde_json::from_str(&body).ok()?;
        Some(serde_json::json!({ "groups": diagnostics.broker_groups }))
    }
}

impl Deref for Node {
    type Target = local::Node;

    fn deref(&self) -> &local::Node {
        &self.local
    }
}

impl DerefMut for Node {
    fn deref_mut(&mut self) -> &mut local::Node {
        &mut self.local
    }
}

/// A `duolog` command that neither reads the user's profiles nor inherits the user's client variables.
pub fn command() -> Command {
    local::client_command(Path::new(BINARY))
}

/// Runs a `duolog` command to completion.
pub fn duolog(arguments: &[&str]) -> std::process::Output {
    let output = command().args(arguments).output().expect("the binary runs");
    super::assert_no_debug_format(&String::from_utf8_lossy(&output.stderr));
    output
}
