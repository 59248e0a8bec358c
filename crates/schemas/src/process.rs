//! The child process that parses schemas and decodes records.
//!
//! The libraries can need unbounded time, memory or stack for a small input. The kernel then ends this process, and one schema or
//! record fails. Its standard input is a socket, on which it responds to one request at a time.

use std::collections::BTreeMap;
use std::io::{self, BufReader, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use bincode::error::DecodeError;
use rustix::process::{Resource, Rlimit, setrlimit};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::schema::{Schema, Source};

/// The command of this program that calls [`serve`].
pub const COMMAND: &str = "decode-records";
#[cfg(not(test))]
const ARGUMENTS: &[&str] = &[COMMAND];
#[cfg(test)]
const ARGUMENTS: &[&str] = &["--exact", "tests::a_killed_child_process_is_replaced", COMMAND];

const MEMORY_BYTES_MAX: u64 = 128 << 20;
/// The CPU time of one request.
const CPU_SECONDS_MAX: libc::time_t = 2;
/// How long the parent waits at the socket. A stopped child uses no CPU time. The limit leaves room for a busy machine.
const SOCKET_TIMEOUT: Duration = Duration::from_secs(30);
/// A new process replaces one that has parsed this many schemas.
const SCHEMAS_MAX: usize = 64;
/// A library's error may quote a whole schema or value.
const REASON_BYTES_MAX: usize = 300;
const EXCEEDED: &str = "it needs more than 2 s or 128 MiB, or is nested too deeply";

#[derive(Serialize, Deserialize)]
enum Request {
    Parse(u32, Arc<Source>),
    Decode(u32, Vec<u8>),
}

/// The JSON, which is empty for a schema, or the reason.
type Response = Result<String, String>;

/// Why a record has no JSON.
pub(crate) enum Failure {
    Schema(String),
    Record(String),
    Start(io::Error),
    /// A new child did not respond. That says nothing about the schema or the record.
    Timeout,
}

/// The parent's side. The child starts with the first record, and ends with this value or with the parent.
#[derive(Default)]
pub(crate) struct Process(Option<Running>);

struct Running {
    child: Child,
    socket: BufReader<UnixStream>,
    parsed: BTreeMap<u32, Arc<Source>>,
}

impl Process {
    /// Blocks. `body` follows the schema id.
    pub(crate) fn decode(&mut self, id: u32, source: &Arc<Source>, body: &[u8]) -> Result<String, Failure> {
        self.0.take_if(|running| running.parsed.len() >= SCHEMAS_MAX && !running.parsed.contains_key(&id));
        loop {
            // A used process may have been killed or stopped, or may have spent its memory on other schemas.
            let is_used = self.0.is_some();
            let mut running = self.0.take().map_or_else(Running::start, Ok).map_err(Failure::Start)?;
            let mut failure: fn(String) -> Failure = Failure::Schema;
            let mut response = running.parse(id, source);
            if matches!(response, Ok(Ok(_))) {
                failure = Failure::Record;
                response = running.call(&Request::Decode(id, body.to_vec()));
            }
            match response {
                Ok(response) => {
                    self.0 = Some(running);
                    return response.map_err(failure);
                }
                Err(_) if is_used => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Err(Failure::Timeout),
                Err(_) => return Err(failure(EXCEEDED.to_owned())),
            }
        }
    }

    #[cfg(test)]
    pub(crate) fn kill(&mut self) {
        self.0.as_mut().expect("it runs").child.kill().expect("it is our child");
    }

    /// Sends SIGSTOP, and shortens the socket's timeout if it has one.
    #[cfg(test)]
    pub(crate) fn stop(&mut self) {
        use rustix::process::{Pid, Signal, kill_process};
        let Running { child, socket, .. } = self.0.as_ref().expect("it runs");
        kill_process(Pid::from_child(child), Signal::STOP).expect("it is our child");
        let timeout = socket.get_ref().read_timeout().unwrap();
        socket.get_ref().set_read_timeout(timeout.map(|timeout| timeout / 100)).unwrap();
    }
}

impl Running {
    fn start() -> io::Result<Self> {
        let (socket, other_end) = UnixStream::pair()?;
        socket.set_read_timeout(Some(SOCKET_TIMEOUT))?;
        socket.set_write_timeout(Some(SOCKET_TIMEOUT))?;
        // This path stays valid when an upgrade replaces the file.
        let mut command = Command::new("/proc/self/exe");
        command.args(ARGUMENTS).stdin(OwnedFd::from(other_end)).stdout(Stdio::null()).stderr(Stdio::null());
        Ok(Self { child: command.spawn()?, socket: BufReader::new(socket), parsed: BTreeMap::new() })
    }

    fn parse(&mut self, id: u32, source: &Arc<Source>) -> io::Result<Response> {
        if self.parsed.get(&id).is_some_and(|parsed| Arc::ptr_eq(parsed, source)) {
            return Ok(Ok(String::new()));
        }
        let response = self.call(&Request::Parse(id, source.clone()))?;
        if response.is_ok() {
            self.parsed.insert(id, source.clone());
        }
        Ok(response)
    }

    fn call(&mut self, request: &Request) -> io::Result<Response> {
        send(self.socket.get_mut(), request)?;
        receive(&mut self.socket)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Runs as the child, until the parent closes the socket.
///
/// # Errors
/// A limit cannot be set, or standard input is no socket.
pub fn serve() -> io::Result<()> {
    for (resource, bytes) in [(Resource::Data, MEMORY_BYTES_MAX), (Resource::Core, 0)] {
        setrlimit(resource, Rlimit { current: Some(bytes), maximum: Some(bytes) })?;
    }
    // If the machine runs out of memory, the kernel ends this process before the node. A sandbox may forbid the write.
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    let mut socket = BufReader::new(UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?));
    let mut schemas = BTreeMap::new();
    while let Ok(request) = receive(&mut socket) {
        restart_cpu_timer()?;
        let response = match request {
            Request::Parse(id, source) => Schema::parse(&source).map(|schema| {
                schemas.insert(id, schema);
                String::new()
            }),
            Request::Decode(id, body) => schemas[&id].decode(&body),
        };
        let response: Response =
            response.map_err(|reason| reason[..reason.floor_char_boundary(REASON_BYTES_MAX)].to_owned());
        send(socket.get_mut(), &response)?;
    }
    Ok(())
}

/// The timer's signal has no handler, so it ends the process.
fn restart_cpu_timer() -> io::Result<()> {
    let limit = libc::timeval { tv_sec: CPU_SECONDS_MAX, tv_usec: 0 };
    let timer = libc::itimerval { it_interval: limit, it_value: limit };
    // SAFETY: setitimer reads the one struct, which outlives the call.
    let result = unsafe { libc::setitimer(libc::ITIMER_PROF, &timer, std::ptr::null_mut()) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

fn send(socket: &mut UnixStream, message: &impl Serialize) -> io::Result<()> {
    socket.write_all(&bincode::serde::encode_to_vec(message, bincode::config::standard()).map_err(io::Error::other)?)
}

fn receive<T: DeserializeOwned>(socket: &mut impl Read) -> io::Result<T> {
    bincode::serde::decode_from_std_read(socket, bincode::config::standard()).map_err(|error| match error {
        DecodeError::Io { inner, .. } => inner,
        error => io::Error::other(error),
    })
}
