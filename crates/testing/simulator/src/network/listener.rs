//! The start of a simulated connection: listening, connecting and accepting.

use std::collections::VecDeque;
use std::collections::btree_map::Entry;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::task::{Context, Poll};

use duolog_net::{Net, ServerSocket, SimulatedServerSocket, Socket};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use super::socket::SimSocket;
use super::state::{End, Port, PortKey, State, node_of_host, other, wake};

/// The address of host 0.
const FIRST_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);

/// The network as one host sees it.
#[derive(Clone)]
pub(super) struct HostNet {
    pub state: Arc<Mutex<State>>,
    pub host: u32,
}

impl Net for HostNet {
    fn listen(&self, mut address: SocketAddr) -> io::Result<ServerSocket> {
        let mut state = self.state.lock();
        let id = state.next_id();
        if address.port() == 0 {
            address.set_port(ephemeral_port(id));
        }
        let key = ((!address.ip().is_loopback()).then_some(self.host), address.port());
        let Entry::Vacant(entry) = state.ports.entry(key) else { return Err(ErrorKind::AddrInUse.into()) };
        entry.insert(Port { id, host: self.host, backlog: VecDeque::new(), acceptor: None });
        Ok(ServerSocket::Simulated(Box::new(SimListener { state: self.state.clone(), key, id, address })))
    }

    fn connect(&self, name: String, port: u16) -> BoxFuture<'static, io::Result<Socket>> {
        let net = self.clone();
        Box::pin(async move {
            let key = (resolve(&name)?, port);
            let peer = key.0.or_else(|| Some(net.state.lock().ports.get(&key)?.host)).unwrap_or(net.host);
            let latency = net.state.lock().draw_latency(net.host, peer);
            if !latency.is_zero() {
                tokio::time::sleep(latency).await;
            }
            poll_fn(|context| net.poll_connect(peer, key, context)).await
        })
    }
}

impl HostNet {
    fn poll_connect(&self, peer: u32, key: PortKey, context: &Context<'_>) -> Poll<io::Result<Socket>> {
        let (mut state, host) = (self.state.lock(), self.host);
        if let Some(link) = state.links.get_mut(&(host, peer)).filter(|link| link.is_cut) {
            link.refused_count += 1;
            return Poll::Ready(Err(ErrorKind::ConnectionRefused.into()));
        }
        let links = [state.link(host, peer), state.link(peer, host)];
        if state.powered_off.contains(&peer) || links.iter().any(|link| link.is_held || link.is_dropping) {
            state.connecting.push(context.waker().clone());
            return Poll::Pending;
        }
        let id = state.next_id();
        let Some(port) = state.ports.get_mut(&key) else {
            return Poll::Ready(Err(ErrorKind::ConnectionRefused.into()));
        };
        let address = address_of((key.0.map(|_| host), ephemeral_port(id)));
        port.backlog.push_back((other(id), address_of(key), address));
        wake(&mut port.acceptor);
        state.ends.insert(id, End { host, peer, ..End::default() });
        state.ends.insert(other(id), End { host: peer, peer: host, ..End::default() });
        Poll::Ready(Ok(Socket::Simulated(Box::new(SimSocket { state: self.state.clone(), id, address }))))
    }
}

/// The host of a name or an address; `None` for loopback.
fn resolve(name: &str) -> io::Result<Option<u32>> {
    let host = match name.parse::<Ipv4Addr>() {
        Ok(address) if address.is_loopback() => return Ok(None),
        Ok(address) => address.to_bits().checked_sub(FIRST_ADDRESS.to_bits()),
        Err(_) if name == "localhost" => return Ok(None),
        Err(_) => node_of_host(name),
    };
    host.map(Some).ok_or_else(|| io::Error::other(format!("there is no host {name}")))
}

fn address_of((host, port): PortKey) -> SocketAddr {
    let ip = host.map_or(Ipv4Addr::LOCALHOST, |host| Ipv4Addr::from_bits(FIRST_ADDRESS.to_bits() + host));
    SocketAddr::new(IpAddr::V4(ip), port)
}

fn ephemeral_port(id: u64) -> u16 {
    32_768 + (id / 2 % 32_768) as u16
}

struct SimListener {
    state: Arc<Mutex<State>>,
    key: PortKey,
    id: u64,
    address: SocketAddr,
}

impl SimulatedServerSocket for SimListener {
    fn local_addr(&self) -> SocketAddr {
        self.address
    }

    fn poll_accept(&self, context: &mut Context<'_>) -> Poll<(Socket, SocketAddr)> {
        let mut state = self.state.lock();
        let Some(port) = state.ports.get_mut(&self.key).filter(|port| port.id == self.id) else { return Poll::Pending };
        let Some((id, address, peer)) = port.backlog.pop_front() else {
            port.acceptor = Some(context.waker().clone());
            return Poll::Pending;
        };
        Poll::Ready((Socket::Simulated(Box::new(SimSocket { state: self.state.clone(), id, address })), peer))
    }
}

impl Drop for SimListener {
    fn drop(&mut self) {
        let mut state = self.state.lock();
        if let Entry::Occupied(port) = state.ports.entry(self.key)
            && port.get().id == self.id
        {
            port.remove().backlog.into_iter().for_each(|(id, ..)| state.close(id));
        }
    }
}
