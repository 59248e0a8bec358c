//! The supervisor's Unix socket. A connection carries one request and one response, each a line of JSON.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;

use anyhow::{Context, Result};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::status::ClusterStatus;
use crate::supervisor::{READY_LIMIT, Settings};

const MESSAGE_BYTES_MAX: u64 = 1 << 20;

/// The response to each request is the status after it, or an error.
#[derive(Debug, Serialize, Deserialize)]
pub enum Request {
    Status,
    /// Starts the nodes that are down, if the cluster runs with these settings.
    Start(Settings),
    /// Sends SIGKILL to a node.
    Kill(u64),
    /// Starts a node, after a clean shutdown if it is running.
    Restart(u64),
    /// Stops the nodes and the supervisor.
    Stop,
}

/// Sends a request to the supervisor of `dir`. Returns `None` if there is none.
pub fn call(dir: &Path, request: &Request) -> Result<Option<ClusterStatus>> {
    let stream = match with_socket_path(dir, |path| UnixStream::connect(path)) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::ConnectionRefused) => return Ok(None),
        result => result.with_context(|| format!("cannot reach the cluster in {}", dir.display()))?,
    };
    // A supervisor responds only after its first start.
    stream.set_read_timeout(Some(2 * READY_LIMIT))?;
    write(&stream, request)?;
    read_response(&stream).map(Some)
}

pub fn write_response(writer: impl Write, response: Result<ClusterStatus>) -> Result<()> {
    write(writer, &response.map_err(|error| format!("{error:#}")))
}

pub fn read_response(reader: impl Read) -> Result<ClusterStatus> {
    let response: Result<_, String> = read(reader).context("the cluster's `duolog dev` process did not respond")?;
    response.map_err(anyhow::Error::msg)
}

/// Replaces the socket of an earlier supervisor. The caller holds the lock of the directory.
pub(crate) fn listen(dir: &Path) -> Result<UnixListener> {
    let listener = with_socket_path(dir, |path| {
        if path.exists() {
            fs::remove_file(path)?;
        }
        let listener = UnixListener::bind(path)?;
        fs::set_permissions(path, fs::Permissions::from_mode(0o600))?;
        listener.set_nonblocking(true)?;
        Ok(listener)
    });
    listener.with_context(|| format!("cannot create a socket in {}", dir.display()))
}

pub(crate) fn read<T: DeserializeOwned>(reader: impl Read) -> Result<T> {
    let mut line = String::new();
    BufReader::new(reader.take(MESSAGE_BYTES_MAX)).read_line(&mut line)?;
    Ok(serde_json::from_str(&line)?)
}

fn write(mut writer: impl Write, message: &impl Serialize) -> Result<()> {
    Ok(writeln!(writer, "{}", serde_json::to_string(message)?)?)
}

/// The path of a socket has at most 107 bytes, so it names the directory by a file descriptor.
fn with_socket_path<T>(dir: &Path, action: impl FnOnce(&Path) -> io::Result<T>) -> io::Result<T> {
    let dir = File::open(dir)?;
    action(Path::new(&format!("/proc/self/fd/{}/control.sock", dir.as_raw_fd())))
}
