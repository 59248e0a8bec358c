//! A relay: accepts connections, identifies their source node, and forwards bytes according to the link state.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

use super::socket_owner::{self, Owner};
use super::{Link, Route, Shared};

const CHUNK_BYTES: usize = 64 << 10;
/// Chunks in flight per direction. Beyond this, the sender's buffers fill, as on a real network.
const CHUNKS_MAX: usize = 16;
/// The backoff after an accept error, such as too many open files.
const PAUSE: Duration = Duration::from_millis(100);

/// Never returns.
pub async fn serve(shared: Arc<Shared>, route: Route, listener: std::net::TcpListener) -> io::Result<()> {
    let listener = TcpListener::from_std(listener)?;
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                let of_task = shared.clone();
                tokio::spawn(async move { begin(&of_task, route, stream).await });
            }
            Err(_) => tokio::time::sleep(PAUSE).await,
        }
    }
}

async fn begin(shared: &Arc<Shared>, route: Route, from: TcpStream) -> Option<()> {
    let client_port = from.peer_addr().ok()?.port();
    // If the node is down, the relay resets the connection.
    let to = match TcpStream::connect(("127.0.0.1", route.target_port)).await {
        Ok(to) => to,
        Err(_) => return from.set_zero_linger().ok(),
    };
    // The search is expensive, so it is skipped for the frequent attempts to reach a node that is down.
    let of_search = shared.clone();
    let source = tokio::task::spawn_blocking(move || source(&of_search, client_port, route)).await.ok()??;
    let task = tokio::spawn(pass(shared.clone(), source, route.node, from, to));
    if let Some(source) = source {
        let mut connections = shared.lock();
        connections.retain(|(.., connection)| !connection.is_finished());
        connections.push((source, route.node, task.abort_handle()));
    }
    Some(())
}

/// Returns the peer that opened the connection: `Some(None)` for a client or the node itself, `None` if it has closed.
fn source(shared: &Shared, client_port: u16, route: Route) -> Option<Option<u32>> {
    let processes: Vec<u32> = shared.processes.iter().map(|process| process.load(Ordering::Relaxed)).collect();
    let owner = match socket_owner::owner(client_port, route.relay_port, processes.iter().copied()) {
        Owner::Process(owner) => owner,
        Owner::Other => return Some(None),
        Owner::Gone => return None,
    };
    let source = processes.iter().position(|process| *process == owner).map(|source| source as u32);
    Some(source.filter(|source| *source != route.node))
}

/// Forwards both directions until one fails or both close. An abort resets both ends.
async fn pass(shared: Arc<Shared>, source: Option<u32>, node: u32, mut from: TcpStream, mut to: TcpStream) {
    for stream in [&from, &to] {
        let _ = stream.set_nodelay(true);
        // Any exit other than an orderly close of both directions sends a reset.
        let _ = stream.set_zero_linger();
    }
    let (from_read, from_write) = from.split();
    let (to_read, to_write) = to.split();
    let link = |from, to| shared.link(from, to).subscribe();
    let (there, back) = match source {
        Some(source) => (link(source, node), link(node, source)),
        None => (watch::channel(Link::Open).1, watch::channel(Link::Open).1),
    };
    let _ = tokio::try_join!(one_way(from_read, to_write, there), one_way(to_read, from_write, back));
}

async fn one_way(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>, link: watch::Receiver<Link>) -> io::Result<()> {
    let (in_flight, mut arriving) = mpsc::channel::<(Instant, Vec<u8>)>(CHUNKS_MAX);
    let mut gate = link.clone();
    let read = async move {
        loop {
            let mut chunk = Vec::with_capacity(CHUNK_BYTES);
            if from.read_buf(&mut chunk).await? == 0 {
                return Ok(());
            }
            let delay = match *link.borrow() {
                Link::Slow(delay) => delay,
                Link::Open | Link::Held => Duration::ZERO,
            };
            if in_flight.send((Instant::now() + delay, chunk)).await.is_err() {
                return Ok(());
            }
        }
    };
    let write = async move {
        while let Some((due, chunk)) = arriving.recv().await {
            sleep_until(due).await;
            wait_open(&mut gate).await;
            to.write_all(&chunk).await?;
        }
        // A held link also holds the close.
        wait_open(&mut gate).await;
        to.shutdown().await
    };
    tokio::try_join!(read, write).map(|_: ((), ())| ())
}

/// Waits until the link is not held. Never returns if a held link is dropped.
async fn wait_open(link: &mut watch::Receiver<Link>) {
    // A client's link has no sender and stays open.
    if link.wait_for(|link| *link != Link::Held).await.is_err() && *link.borrow() == Link::Held {
        std::future::pending::<()>().await;
    }
}
