//! One node: its files, its process and its HTTP port.

use std::fs::{self, File};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use duolog_http_client::{Request, Response, header};
use rustix::io::Errno;
use rustix::process::{self, Pid, Signal};

use crate::command::client_command;
use crate::directory::{create_private, node_dir};
use crate::ports::Ports;
use crate::status::{NodeState, NodeStatus};

const HEALTH_LIMIT: Duration = Duration::from_secs(1);
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(10);
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// A node that is running, paused or down. Dropping it kills the process and keeps the files.
pub struct Node {
    pub id: u64,
    pub ports: Ports,
    /// The address of its client listeners: loopback, or all interfaces. It takes effect with a new [`Config`](crate::Config).
    pub listen: IpAddr,
    /// The `duolog` binary of the next start.
    pub binary: PathBuf,
    dir: PathBuf,
    process: Process,
    peak_resident_bytes: u64,
}

enum Process {
    /// It was never started, or its owner has killed it or waited for its exit.
    Stopped,
    /// It is not reaped yet, so its id is not reused.
    Started { child: Child, is_paused: bool },
    /// It has exited, and its owner has not waited for that.
    Exited(ExitStatus),
}

impl Node {
    /// Creates the directory `node-ID` of a stopped node, which then needs a [`Config`](crate::Config).
    pub fn create(binary: &Path, cluster_dir: &Path, id: u64, ports: Ports) -> Result<Self> {
        let dir = node_dir(cluster_dir, id);
        create_private(&dir)?;
        let (listen, binary) = (Ipv4Addr::LOCALHOST.into(), binary.to_owned());
        Ok(Self { id, ports, listen, binary, dir, process: Process::Stopped, peak_resident_bytes: 0 })
    }

    /// The host that it advertises: the loopback address of its listeners' family.
    pub fn loopback(&self) -> IpAddr {
        if self.listen.is_ipv6() { Ipv6Addr::LOCALHOST.into() } else { Ipv4Addr::LOCALHOST.into() }
    }

    /// The address at which this machine reaches a port of the node.
    pub fn address(&self, port: u16) -> SocketAddr {
        SocketAddr::new(self.loopback(), port)
    }

    /// A file in the node's directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    pub fn config(&self) -> PathBuf {
        self.path("node.toml")
    }

    pub fn data(&self) -> PathBuf {
        self.path("data")
    }

    /// The default bucket, which the nodes of a cluster share. The path is absolute and has no `..`, as a URL requires.
    pub fn bucket_dir(&self) -> PathBuf {
        self.dir.canonicalize().as_ref().unwrap_or(&self.dir).with_file_name("bucket")
    }

    /// The file with the output of all its processes so far.
    pub fn log(&self) -> PathBuf {
        self.path("duolog.log")
    }

    /// Starts the process. The kernel kills it when the calling **thread** exits.
    pub fn start(&mut self) -> Result<()> {
        self.start_with(|_| {})
    }

    /// Like [`Node::start`], with changes to the command, such as its environment.
    pub fn start_with(&mut self, customize: impl FnOnce(&mut Command)) -> Result<()> {
        self.spawn(self.command("start"), customize)
    }

    /// Like [`Node::start`], with another process that runs the node, such as a virtual machine.
    pub fn start_as(&mut self, command: Command) -> Result<()> {
        self.spawn(command, |_| {})
    }

    /// `customize` comes last, so that it can replace the output.
    fn spawn(&mut self, mut command: Command, customize: impl FnOnce(&mut Command)) -> Result<()> {
        ensure!(self.pid().is_none(), "node {} is already running", self.id);
        let log = File::options().create(true).append(true).open(self.log());
        let log = log.with_context(|| format!("cannot write {}", self.log().display()))?;
        isolate(command.stdout(log.try_clone()?).stderr(log));
        let owner = process::getpid();
        // SAFETY: the closure only makes system calls that are async-signal-safe.
        unsafe {
            command.pre_exec(move || {
                process::set_parent_process_death_signal(Some(Signal::KILL))?;
                // The owner may have been killed before that call.
                if process::getppid() == Some(owner) { Ok(()) } else { Err(Errno::SRCH.into()) }
            });
        }
        customize(&mut command);
        let child = command.spawn().with_context(|| format!("cannot start {}", command.get_program().display()))?;
        self.process = Process::Started { child, is_paused: false };
        Ok(())
    }

    /// The process id, until an exit is noticed.
    pub fn pid(&self) -> Option<u32> {
        match &self.process {
            Process::Started { child, .. } => Some(child.id()),
            Process::Stopped | Process::Exited(_) => None,
        }
    }

    /// Whether its owner has started it, and has neither killed it nor waited for its exit.
    pub fn has_started(&self) -> bool {
        !matches!(self.process, Process::Stopped)
    }

    pub fn is_paused(&self) -> bool {
        matches!(self.process, Process::Started { is_paused: true, .. })
    }

    /// The status of a process that has exited while its owner did not wait for that.
    pub fn poll_exit(&mut self) -> Option<ExitStatus> {
        self.sample_memory();
        if let Process::Started { child, .. } = &mut self.process {
            self.process = Process::Exited(child.try_wait().expect("only this node reaps its child")?);
        }
        if let Process::Exited(status) = self.process { Some(status) } else { None }
    }

    /// Waits up to `limit` for the exit. Returns `None` if the process still runs, or if the node was already stopped.
    pub fn wait_exit(&mut self, limit: Duration) -> Option<ExitStatus> {
        let deadline = Instant::now() + limit;
        while self.has_started() && self.poll_exit().is_none() && Instant::now() < deadline {
            sleep(EXIT_POLL_INTERVAL);
        }
        self.poll_exit().inspect(|_| self.process = Process::Stopped)
    }

    /// Sends SIGKILL and waits for the exit. Like the other signals, it does nothing to a node that is down.
    pub fn kill(&mut self) {
        self.signal(Signal::KILL);
        if let Process::Started { mut child, .. } = std::mem::replace(&mut self.process, Process::Stopped) {
            child.wait().expect("only this node reaps its child");
        }
    }

    /// Sends SIGTERM, which starts a clean shutdown.
    pub fn request_stop(&mut self) {
        self.signal(Signal::TERM);
        self.resume();
    }

    /// Sends SIGSTOP.
    pub fn pause(&mut self) {
        self.signal(Signal::STOP);
    }

    pub fn resume(&mut self) {
        self.signal(Signal::CONT);
    }

    /// The highest resident memory of the processes that have run since the last call; 0 if none has.
    pub fn take_peak_resident_bytes(&mut self) -> u64 {
        self.sample_memory();
        std::mem::take(&mut self.peak_resident_bytes)
    }

    /// The kernel drops the figure when a process exits. So it is read before each signal and each check for an exit.
    fn sample_memory(&mut self) {
        let status =
            self.pid().and_then(|pid| fs::read_to_string(format!("/proc/{pid}/status")).ok()).unwrap_or_default();
        let peak_kib =
            status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next()?.parse::<u64>().ok());
        self.peak_resident_bytes = self.peak_resident_bytes.max(peak_kib.unwrap_or(0) << 10);
    }

    fn signal(&mut self, signal: Signal) {
        self.sample_memory();
        if let Process::Started { child, is_paused } = &mut self.process {
            process::kill_process(Pid::from_child(child), signal).expect("a child exists until it is reaped");
            *is_paused = signal == Signal::STOP;
        }
    }

    /// Sends a GET request without TLS, and returns the response regardless of its status.
    ///
    /// # Errors
    /// The node is unreachable, or the response is not HTTP, is too large, or is incomplete after `limit`.
    pub fn get(&self, path: &str, limit: Duration) -> Result<Response> {
        let address = self.address(self.ports.http);
        let request = Request::get(path).header(header::HOST, address.to_string()).body(String::new())?;
        let send = move || -> Result<Response> {
            let exchange = async move {
                let connection = tokio::net::TcpStream::connect(address).await?;
                duolog_http_client::send(Box::new(connection), request, RESPONSE_BYTES_MAX).await
            };
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            Ok(runtime.block_on(async move { tokio::time::timeout(limit, exchange).await })??)
        };
        // The caller's thread may already run a runtime.
        std::thread::spawn(send).join().expect("a request does not panic")
    }

    /// Whether `GET /health` returns 200 within `limit`, without TLS.
    pub fn is_healthy_within(&self, limit: Duration) -> bool {
        self.get("/health", limit).is_ok_and(|response| response.status == 200)
    }

    /// Checks the process and its readiness.
    pub fn status(&mut self) -> NodeStatus {
        let has_tls = fs::read_to_string(self.config()).is_ok_and(|config| config.lines().any(|line| line == "[tls]"));
        let exit = self.poll_exit();
        let state = match self.process {
            Process::Stopped => NodeState::Stopped,
            Process::Exited(_) => NodeState::Exited,
            Process::Started { .. } if self.is_ready(has_tls) => NodeState::Ready,
            Process::Started { .. } => NodeState::Unready,
        };
        NodeStatus {
            id: self.id,
            state,
            pid: self.pid(),
            exit: exit.map(|status| status.to_string()),
            kafka: self.address(self.ports.kafka),
            rocketmq: self.address(self.ports.rocketmq),
            remoting: self.address(self.ports.remoting),
            url: format!("{}://{}", if has_tls { "https" } else { "http" }, self.address(self.ports.http)),
            log: self.log(),
        }
    }

    fn is_ready(&self, has_tls: bool) -> bool {
        if has_tls {
            return self.command("ready").output().is_ok_and(|output| output.status.success());
        }
        self.is_healthy_within(HEALTH_LIMIT)
    }

    fn command(&self, subcommand: &str) -> Command {
        let mut command = client_command(&self.binary);
        command.args([subcommand, "--config"]).arg(self.config());
        command
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Sends SIGTERM to all nodes, and SIGKILL after `limit`. Returns the ids of those that were killed.
pub fn stop_all<'a>(nodes: impl IntoIterator<Item = &'a mut Node>, limit: Duration) -> Vec<u64> {
    let mut nodes: Vec<_> = nodes.into_iter().filter(|node| node.has_started()).collect();
    nodes.iter_mut().for_each(|node| node.request_stop());
    let deadline = Instant::now() + limit;
    nodes.retain_mut(|node| node.wait_exit(deadline.saturating_duration_since(Instant::now())).is_none());
    nodes.iter_mut().for_each(|node| node.kill());
    nodes.iter().map(|node| node.id).collect()
}

/// Gives the process its own session, so that Ctrl-C does not reach it, and lets it inherit only the standard streams.
pub fn isolate(command: &mut Command) {
    // SAFETY: the closure only makes system calls that are async-signal-safe.
    unsafe {
        command.pre_exec(|| {
            // The call fails before Linux 5.11, which is harmless.
            libc::syscall(libc::SYS_close_range, 3, u32::MAX, libc::CLOSE_RANGE_CLOEXEC);
            process::setsid()?;
            Ok(())
        });
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;

    use super::*;
    use crate::ports::address;

    #[test]
    fn only_200_is_healthy() {
        let dir = tempfile::tempdir().unwrap();
        for (response, is_healthy) in
            [("HTTP/1.1 200 OK\r\n\r\n", true), ("HTTP/1.1 503 no\r\n\r\n", false), ("?", false)]
        {
            let listener = TcpListener::bind(address(0)).unwrap();
            let ports = Ports { http: listener.local_addr().unwrap().port(), ..Ports::default_of(0) };
            let server = std::thread::spawn(move || {
                let (mut stream, _) = listener.accept().unwrap();
                assert_ne!(stream.read(&mut [0; 1024]).unwrap(), 0);
                stream.write_all(response.as_bytes()).unwrap();
            });
            let node = Node::create(Path::new("duolog"), dir.path(), 0, ports).unwrap();
            assert_eq!(node.is_healthy_within(Duration::from_secs(30)), is_healthy, "{response}");
            server.join().unwrap();
        }
    }
}
