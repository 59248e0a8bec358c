//! The network of the clients, with faults of single connections.
//!
//! A write may start a fault: the connection breaks inside that write or inside the next response, or the client stops reading for a while.
//! The cuts between nodes do not affect these links, so clients keep using a leader that is cut off.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use duolog_net::{Net, Network, ServerSocket, SimulatedSocket, Socket};
use duolog_simulator::Random;
use duolog_types::fnv1a;
use futures_util::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

/// Some stops outlast a client's timeout.
const STOP_MS: Range<u64> = 50..3_500;

/// Whether a client may stop reading.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reader {
    MayStop,
    /// For producers of `async` topics. The checkers take the arrival of an acknowledgement for the time at which it was written.
    Prompt,
}

/// The links from all clients to all nodes. Clones share the state.
#[derive(Clone)]
pub struct ClientLinks {
    network: Network,
    state: Arc<Mutex<State>>,
}

pub struct State {
    /// One in this many writes starts a fault.
    pub fault_one_in: Option<u64>,
    /// Number of faults of each kind.
    pub counts: BTreeMap<&'static str, u64>,
    /// A digest of all bytes that clients have read, in their order.
    pub digest: u64,
    random: Random,
}

impl ClientLinks {
    pub fn new(network: Network, random: Random) -> Self {
        let state = State { fault_one_in: None, counts: BTreeMap::new(), digest: 0, random };
        Self { network, state: Arc::new(Mutex::new(state)) }
    }

    pub fn network(&self, reader: Reader) -> Network {
        Network::simulated(FaultyNet { links: self.clone(), reader })
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

#[derive(Clone)]
struct FaultyNet {
    links: ClientLinks,
    reader: Reader,
}

impl Net for FaultyNet {
    fn listen(&self, _: SocketAddr) -> io::Result<ServerSocket> {
        Err(io::Error::other("clients open no ports"))
    }

    fn connect(&self, host: String, port: u16) -> BoxFuture<'static, io::Result<Socket>> {
        let net = self.clone();
        Box::pin(async move {
            let Socket::Simulated(socket) = net.links.network.connect(&host, port).await? else {
                unreachable!("the simulation has no TCP")
            };
            Ok(Socket::Simulated(Box::new(FaultySocket { net, socket, fault: None })))
        })
    }
}

/// The client closes the connection when it gets an error.
struct FaultySocket {
    net: FaultyNet,
    socket: Box<dyn SimulatedSocket>,
    fault: Option<Fault>,
}

enum Fault {
    Reset,
    /// The connection is reset when the next data arrives. The client gets a part of it.
    LosesResponse,
    Stopped(Pin<Box<Sleep>>),
}

impl FaultySocket {
    /// Sometimes starts a fault. Returns how many bytes of a write are sent.
    fn disturb(&mut self, bytes: usize) -> usize {
        let State { fault_one_in, counts, random, .. } = &mut *self.net.links.state();
        if self.fault.is_some() || bytes < 2 || !fault_one_in.is_some_and(|writes| random.one_in(writes)) {
            return bytes;
        }
        let (name, fault, sent_bytes) = match random.below(if self.net.reader == Reader::MayStop { 3 } else { 2 }) {
            0 => ("fault: reset inside a request", Fault::Reset, random.within(1..bytes as u64) as usize),
            1 => ("fault: lost response", Fault::LosesResponse, bytes),
            _ => ("fault: client stops reading", Fault::Stopped(Box::pin(sleep(random.ms(STOP_MS)))), bytes),
        };
        *counts.entry(name).or_default() += 1;
        self.fault = Some(fault);
        sent_bytes
    }
}

impl SimulatedSocket for FaultySocket {
    fn local_addr(&self) -> SocketAddr {
        self.socket.local_addr()
    }

    fn poll_peek(&self, context: &mut Context<'_>) -> Poll<io::Result<Option<u8>>> {
        self.socket.poll_peek(context)
    }
}

impl AsyncRead for FaultySocket {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Self { net, socket, fault } = self.get_mut();
        match fault {
            Some(Fault::Reset) => return Poll::Ready(Err(ErrorKind::ConnectionReset.into())),
            Some(Fault::Stopped(end)) => {
                ready!(end.as_mut().poll(context));
                *fault = None;
            }
            Some(Fault::LosesResponse) | None => {}
        }
        let start = buffer.filled().len();
        ready!(Pin::new(socket).poll_read(context, buffer))?;
        let mut state = net.links.state();
        state.digest = state.digest.rotate_left(1).wrapping_add(fnv1a(&buffer.filled()[start..]));
        if let Some(Fault::LosesResponse) = fault {
            buffer.set_filled(state.random.within(start as u64..buffer.filled().len() as u64) as usize);
            *fault = Some(Fault::Reset);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for FaultySocket {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if let Some(Fault::Reset) = self.fault {
            return Poll::Ready(Err(ErrorKind::ConnectionReset.into()));
        }
        let sent_bytes = self.disturb(bytes.len());
        Pin::new(&mut self.socket).poll_write(context, &bytes[..sent_bytes])
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
