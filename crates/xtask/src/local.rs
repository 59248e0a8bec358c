//! `up` and `down`: a cluster on this machine.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;

use crate::build::{self, ProfileArgs, disk, rocksdb, tools};
use crate::process::{self, NodeFiles};
use crate::secure::{self, SecureFiles};
use crate::{console, http, node_config};

const READY_LIMIT: Duration = Duration::from_secs(120);
const STOP_LIMIT: Duration = Duration::from_secs(30);
const NODE_COUNT_FILE: &str = "node-count";
const NODE_COUNT_MAX: u16 = 3;
/// The disk space of a new cluster: its first segments, and the reserve below which nodes reject writes.
const DATA_MIB: u64 = 2_048;
/// The disk space of a first build.
const BUILD_MIB: u64 = 4_096;
const QUICK_NOTICE: &str =
    "This is the quick build, which is not optimized. To measure, use `cargo xtask up --release`.";

/// One topic per durability mode: name, `duolog.replication`, `duolog.flush`.
const TOPICS: [(&str, &str, &str); 4] = [
    ("sync-sync", "sync", "sync"),
    ("sync-async", "sync", "async"),
    ("async-sync", "async", "sync"),
    ("async-async", "async", "async"),
];

#[derive(Args)]
pub struct UpOptions {
    /// The number of nodes: 1 or 3.
    #[arg(long, default_value_t = 3)]
    nodes: u16,
    /// Require TLS, a login and ACLs on every port. Creates certificates and the super user `admin`.
    #[arg(long)]
    secure: bool,
    /// Delete the data of earlier runs first.
    #[arg(long)]
    fresh: bool,
    /// Return when every node is ready, and print the process ids.
    #[arg(long)]
    detach: bool,
    #[command(flatten)]
    build: ProfileArgs,
    #[command(flatten)]
    place: DirectoryArgs,
}

#[derive(Args)]
pub struct DownOptions {
    #[command(flatten)]
    place: DirectoryArgs,
}

#[derive(Args)]
struct DirectoryArgs {
    /// The directory for data, configuration and logs. Default: duolog/up in the user's data directory.
    #[arg(long)]
    data_dir: Option<PathBuf>,
}

pub fn up(options: &UpOptions) -> Result<()> {
    ensure!(matches!(options.nodes, 1 | 3), "--nodes must be 1 or 3, not {}", options.nodes);
    let dir = options.place.dir()?;
    let all = nodes_in(&dir, NODE_COUNT_MAX);
    let running = all.iter().filter(|node| node.pid().is_some()).count();
    ensure!(
        !options.fresh || running == 0,
        "a cluster is running in {}: stop it first (cargo xtask down)",
        dir.display()
    );
    if !options.fresh {
        check_node_count(&dir, options.nodes)?;
    }
    let nodes = nodes_in(&dir, options.nodes);
    let secure = options.secure.then(|| SecureFiles { dir: dir.join("security") });
    let secure = secure.as_ref();
    if let Some(node) = nodes.iter().find(|node| node.pid().is_some()) {
        check_same_options(options, node)?;
    }
    if running == nodes.len() {
        println!("already running:");
        return print_endpoints(options, &nodes, secure);
    }
    let (profile, started_at) = (options.build.profile(), Instant::now());
    let step = |number, name| eprintln!("[{number}/5, {} s] {name}", started_at.elapsed().as_secs());
    step(1, "checking ports, disk space and system packages");
    check_resources(options, &nodes)?;
    tools::ensure(&tools::BUILD)?;
    step(2, "preparing RocksDB");
    rocksdb::configure()?;
    step(3, "building the console");
    console::bundle()?;
    step(4, "compiling duolog");
    let binary = build::compile(build::SERVER, profile)?;
    step(5, "starting the nodes");
    if options.fresh && dir.exists() {
        fs::remove_dir_all(&dir).with_context(|| format!("cannot delete {}", dir.display()))?;
    }
    // The build may have taken minutes and gigabytes.
    check_resources(options, &nodes)?;
    let stopped: Vec<NodeFiles> = nodes.iter().filter(|node| node.pid().is_none()).cloned().collect();
    interrupt::listen();
    if let Err(error) = start(&binary, &dir, &nodes, secure).and_then(|()| print_endpoints(options, &nodes, secure)) {
        process::stop(&stopped, STOP_LIMIT)?;
        return Err(error);
    }
    if options.detach {
        println!("stop with: cargo xtask down{}", options.place.option());
        return Ok(());
    }
    println!("stop with Ctrl-C; the data is kept in {}", dir.display());
    supervise(&nodes)
}

/// Starts the nodes that are not running, and creates the topics.
fn start(binary: &Path, dir: &Path, nodes: &[NodeFiles], secure: Option<&SecureFiles>) -> Result<()> {
    let node_count = nodes.len() as u16;
    if !dir.join(NODE_COUNT_FILE).exists() {
        let written =
            fs::create_dir_all(dir).and_then(|()| fs::write(dir.join(NODE_COUNT_FILE), node_count.to_string()));
        written.with_context(|| format!("cannot write to {}", dir.display()))?;
    }
    secure.map(|secure| secure.ensure(binary)).transpose()?;
    for (id, node) in (0..).zip(nodes).filter(|(_, node)| node.pid().is_none()) {
        node_config::write(node, id, node_count, secure)?;
        node.start(binary)?;
    }
    wait_ready(binary, nodes)?;
    create_topics(binary, node_count, secure)
}

fn check_same_options(options: &UpOptions, running: &NodeFiles) -> Result<()> {
    let is_release = running.binary().is_some_and(|binary| binary.ends_with("release/duolog"));
    for (option, is_set, is_requested) in
        [("--secure", is_secure(running), options.secure), ("--release", is_release, options.build.release)]
    {
        ensure!(
            is_set == is_requested,
            "the cluster is running {} {option}: use the same option, or stop it first (cargo xtask down{})",
            if is_set { "with" } else { "without" },
            options.place.option()
        );
    }
    Ok(())
}

/// Checks the ports of the nodes that are not running, and the disk space of a first build and of a new cluster.
fn check_resources(options: &UpOptions, nodes: &[NodeFiles]) -> Result<()> {
    for (id, _) in (0..).zip(nodes).filter(|(_, node)| node.pid().is_none()) {
        node_config::ports(id).try_for_each(|port| check_port(id, port))?;
    }
    let build_dir = options.build.profile().dir();
    // The directory exists before a first build, because it holds xtask.
    if !build_dir.join(build::SERVER).exists() {
        disk::require(&build_dir, BUILD_MIB, disk::TARGET_REMEDY)?;
    }
    if !nodes[0].data().exists() {
        disk::require(&options.place.dir()?, DATA_MIB, "choose another disk with --data-dir")?;
    }
    Ok(())
}

fn check_port(node: u16, port: u16) -> Result<()> {
    if let Err(error) = TcpListener::bind(("127.0.0.1", port)) {
        bail!(
            "node {node} cannot listen on port {port}: {error}. Stop the process that `ss -ltnp 'sport = {port}'` shows. \
             If it is a cluster with another --data-dir, use `cargo xtask down` with that directory"
        );
    }
    Ok(())
}

pub fn down(options: &DownOptions) -> Result<()> {
    let dir = options.place.dir()?;
    match process::stop(&nodes_in(&dir, NODE_COUNT_MAX), STOP_LIMIT)? {
        0 => println!("no node is running in {}", dir.display()),
        count => println!("stopped {count} nodes; the data is kept in {}", dir.display()),
    }
    Ok(())
}

impl DirectoryArgs {
    /// The option as given, with a leading space, for commands that the user is told to run.
    fn option(&self) -> String {
        self.data_dir.as_ref().map(|dir| format!(" --data-dir {}", dir.display())).unwrap_or_default()
    }

    fn dir(&self) -> Result<PathBuf> {
        let dir = match &self.data_dir {
            Some(dir) => dir.clone(),
            None => build::user_dir("XDG_DATA_HOME", ".local/share")?.join("duolog/up"),
        };
        // The path identifies our processes, so it must not depend on the current directory.
        Ok(std::path::absolute(dir)?)
    }
}

pub fn nodes_in(dir: &Path, node_count: u16) -> Vec<NodeFiles> {
    (0..node_count).map(|id| NodeFiles { dir: dir.join(format!("node-{id}")) }).collect()
}

/// A cluster cannot be resized, because its data records its members.
fn check_node_count(dir: &Path, node_count: u16) -> Result<()> {
    let Ok(text) = fs::read_to_string(dir.join(NODE_COUNT_FILE)) else { return Ok(()) };
    let found = text.trim();
    ensure!(
        found == node_count.to_string(),
        "{} holds a cluster of {found} nodes, not {node_count}: use --nodes {found}, --fresh, or another --data-dir",
        dir.display()
    );
    Ok(())
}

fn is_secure(node: &NodeFiles) -> bool {
    fs::read_to_string(node.config()).is_ok_and(|config| config.contains("[tls]"))
}

fn is_ready(binary: &Path, id: u16, node: &NodeFiles) -> bool {
    if !is_secure(node) {
        return http::is_healthy(node_config::http_port(id));
    }
    let mut probe = Command::new(binary);
    probe.args(["ready", "--config"]).arg(node.config()).stdout(Stdio::null()).stderr(Stdio::null());
    probe.status().is_ok_and(|status| status.success())
}

/// Waits until nodes 0.. are healthy. Fails early if one exits.
pub fn wait_ready(binary: &Path, nodes: &[NodeFiles]) -> Result<()> {
    let begin = Instant::now();
    for (id, node) in (0..).zip(nodes) {
        eprint!("waiting for node {id} … ");
        while !is_ready(binary, id, node) {
            process::reap();
            ensure!(!interrupt::is_wanted(), "interrupted");
            ensure!(
                node.pid().is_some(),
                "node {id} exited; last lines of {}:\n{}",
                node.log().display(),
                node.last_log_lines(20)
            );
            ensure!(
                begin.elapsed() < READY_LIMIT,
                "node {id} is not ready after {} s; last lines of {}:\n{}",
                READY_LIMIT.as_secs(),
                node.log().display(),
                node.last_log_lines(20)
            );
            sleep(Duration::from_millis(100));
        }
        eprintln!("ready after {:.1} s", begin.elapsed().as_secs_f64());
    }
    Ok(())
}

fn create_topics(binary: &Path, node_count: u16, secure: Option<&SecureFiles>) -> Result<()> {
    for (name, replication, flush) in TOPICS {
        let status = secure::client_command(binary, secure)?
            .args(["topic", "create", "--bootstrap", &node_config::bootstrap(node_count), "--if-not-exists", name])
            .args(["--partitions", "4"])
            .args(["--config", &format!("duolog.replication={replication}")])
            .args(["--config", &format!("duolog.flush={flush}")])
            .status()?;
        ensure!(status.success(), "cannot create topic {name} ({status})");
    }
    Ok(())
}

fn print_endpoints(options: &UpOptions, nodes: &[NodeFiles], secure: Option<&SecureFiles>) -> Result<()> {
    let bootstrap = node_config::bootstrap(nodes.len() as u16);
    let scheme = if secure.is_some() { "https" } else { "http" };
    let kcat = secure.map_or("kcat".to_owned(), |secure| format!("kcat -F {}", secure.path("kcat.conf").display()));
    let flags =
        [(options.build.release, " --release"), (options.secure, " --secure"), (options.nodes == 1, " --nodes 1")];
    let flags: String = flags.iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| *flag).collect();
    let up = format!("up{flags}{}", options.place.option());
    println!();
    for (id, node) in (0..).zip(nodes) {
        let pid = node.pid().with_context(|| format!("node {id} exited; see {}", node.log().display()))?;
        let (kafka, rocketmq) = (node_config::kafka_port(id), node_config::rocketmq_port(id));
        let http = node_config::http_port(id);
        println!(
            "node {id}  pid {pid:<8} Kafka 127.0.0.1:{kafka}  RocketMQ 127.0.0.1:{rocketmq}  HTTP {scheme}://127.0.0.1:{http} (/health, /metrics)"
        );
    }
    println!("\nnamesrvAddr of classic RocketMQ clients: {}", node_config::name_servers(nodes.len() as u16));
    println!("console: {scheme}://127.0.0.1:{}", node_config::http_port(0));
    if let Some(SecureFiles { dir }) = secure {
        println!(
            "\nevery port requires TLS and a login; the files of the super user {} are in {}:\n  \
             client.env          source it, and `duolog` commands log in\n  \
             client.properties   --command-config of Kafka's tools\n  \
             kcat.conf           -F of kcat\n  \
             ca.crt, password    for the console, other Kafka clients and curl\n  \
             secret              the secret key of RocketMQ clients",
            secure::USER,
            dir.display()
        );
    }
    let names: Vec<&str> = TOPICS.iter().map(|(name, ..)| *name).collect();
    let victim = nodes[nodes.len() / 2].pid().context("a node exited")?;
    println!(
        "\ntopics (replication-flush): {}\n\ntry:\n  \
         seq 1 1000 | {kcat} -P -b {bootstrap} -t sync-sync\n  \
         {kcat} -b {bootstrap} -G my-group sync-sync\n  \
         kill -9 {victim}    # then continue; `cargo xtask {up} --detach` restarts the node\n  \
         duolog cluster status\n",
        names.join(" ")
    );
    println!("the command line is {}", options.build.profile().dir().join(build::SERVER).display());
    if !options.build.release {
        println!("{QUICK_NOTICE}");
    }
    Ok(())
}

/// Waits for Ctrl-C and reports nodes that exit in the meantime.
fn supervise(nodes: &[NodeFiles]) -> Result<()> {
    let mut ran = vec![true; nodes.len()];
    while !interrupt::is_wanted() {
        sleep(Duration::from_millis(200));
        process::reap();
        for (id, (node, ran)) in nodes.iter().zip(&mut ran).enumerate() {
            let runs = node.pid().is_some();
            if *ran && !runs {
                println!(
                    "node {id} exited; restart it by repeating `cargo xtask up` with --detach (log: {})",
                    node.log().display()
                );
            }
            if !*ran && runs {
                println!("node {id} is running again");
            }
            *ran = runs;
        }
        if ran.iter().all(|runs| !runs) {
            println!("all nodes have exited");
            return Ok(());
        }
    }
    println!("\nstopping");
    process::stop(nodes, STOP_LIMIT)?;
    Ok(())
}

/// Ctrl-C and SIGTERM as a flag.
mod interrupt {
    use super::{AtomicBool, Ordering};

    static WANTED: AtomicBool = AtomicBool::new(false);

    extern "C" fn on_signal(_: libc::c_int) {
        WANTED.store(true, Ordering::Relaxed);
    }

    pub fn listen() {
        for signal in [libc::SIGINT, libc::SIGTERM] {
            // SAFETY: the handler only stores into an atomic.
            unsafe { libc::signal(signal, on_signal as *const () as libc::sighandler_t) };
        }
    }

    pub fn is_wanted() -> bool {
        WANTED.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_port_is_reported_with_a_remedy() {
        let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let port = listener.local_addr().unwrap().port();
        let error = check_port(1, port).unwrap_err().to_string();
        assert!(error.contains(&format!("ss -ltnp 'sport = {port}'")), "{error}");
        check_port(1, 0).unwrap();
    }
}
