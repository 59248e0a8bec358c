//! `up` and `down`: a cluster on this machine.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;

use crate::build::Profile;
use crate::process::{self, NodeFiles};
use crate::secure::{self, SecureFiles};
use crate::{build, http, native, node_config};

const READY_LIMIT: Duration = Duration::from_secs(120);
const STOP_LIMIT: Duration = Duration::from_secs(30);
const NODE_COUNT_MAX: u16 = 3;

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
    if options.fresh && dir.exists() {
        fs::remove_dir_all(&dir).with_context(|| format!("cannot delete {}", dir.display()))?;
    }
    check_node_count(&dir, options.nodes)?;
    let nodes = nodes_in(&dir, options.nodes);
    let secure = options.secure.then(|| SecureFiles { dir: dir.join("security") });
    let secure = secure.as_ref();
    if let Some(node) = nodes.iter().find(|node| node.pid().is_some()) {
        let advice = if is_secure(node) { "with --secure" } else { "without --secure" };
        ensure!(
            is_secure(node) == options.secure,
            "the cluster is running {advice}: use the same option, or stop it first (cargo xtask down)"
        );
    }
    if running == nodes.len() {
        println!("already running:");
        return print_endpoints(options, &nodes, secure);
    }
    native::ensure()?;
    let binary = build::server()?;
    secure.map(|secure| secure.ensure(&binary)).transpose()?;
    interrupt::listen();
    let mut started = Vec::new();
    for (id, node) in (0..).zip(&nodes) {
        if node.pid().is_none() {
            node_config::write(node, id, options.nodes, secure)?;
            node.start(&binary)?;
            started.push(node.clone());
        }
    }
    let ready = wait_ready(&binary, &nodes).and_then(|()| create_topics(&binary, options.nodes, secure));
    if let Err(error) = ready {
        process::stop(&started, STOP_LIMIT)?;
        return Err(error);
    }
    print_endpoints(options, &nodes, secure)?;
    println!("the command line is {}", binary.display());
    // Built after the start, so that the cluster is usable in the meantime.
    println!("the cluster is ready; building the program behind `duolog chaos`");
    if let Err(error) = build::binary(build::CHAOS_RUNNER, Profile::Release) {
        eprintln!("`duolog chaos` is not available: {error:#}. Run `cargo xtask chaos` to build it.");
    }
    if options.detach {
        println!("stop with: cargo xtask down{}", options.place.option());
        return Ok(());
    }
    println!("stop with Ctrl-C; the data is kept in {}", dir.display());
    supervise(&nodes)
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
    let file = dir.join("node-count");
    match fs::read_to_string(&file) {
        Ok(text) if text.trim() == node_count.to_string() => Ok(()),
        Ok(text) => bail!(
            "{} holds a cluster of {} nodes, not {node_count}: use --nodes {}, --fresh, or another --data-dir",
            dir.display(),
            text.trim(),
            text.trim()
        ),
        Err(_) => {
            fs::create_dir_all(dir)?;
            Ok(fs::write(file, node_count.to_string())?)
        }
    }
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
    let flags = [(options.secure, " --secure"), (options.nodes == 1, " --nodes 1")];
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
