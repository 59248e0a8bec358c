//! The kernel's side of the network: links, ports and the data in flight.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;

use crate::interpose::now;
use crate::random::Random;

/// The host of the test and of all clients.
pub const CLIENT_HOST: u32 = 9_999;
/// The default for the unread bytes of one direction of a connection.
const WINDOW_BYTES: usize = 1 << 20;

/// The name of a host.
pub fn host(id: u32) -> String {
    format!("n{id}")
}

/// The host with this name.
pub fn node_of_host(name: &str) -> Option<u32> {
    name.strip_prefix('n')?.parse().ok()
}

/// What a node has written to its connections, without the headers of TCP.
#[derive(Default)]
pub struct Sent {
    pub bytes: u64,
    pub writes: u64,
}

/// The faults of one direction between two hosts.
#[derive(Clone, Copy, Default)]
pub(super) struct Link {
    pub is_held: bool,
    pub is_dropping: bool,
    pub is_cut: bool,
    pub refused_count: u64,
    pub latency: Option<Duration>,
    pub window_bytes: Option<usize>,
}

/// Identifies one end of a connection. The end that has connected is even, and the other one follows it.
pub(super) type EndId = u64;

pub(super) fn other(end: EndId) -> EndId {
    end ^ 1
}

/// An open end of a connection.
#[derive(Default)]
pub(super) struct End {
    pub host: u32,
    pub peer: u32,
    /// The unread data with its time of arrival. An empty segment is the end of the stream.
    pub inbox: VecDeque<(Duration, Bytes)>,
    pub inbox_bytes: usize,
    /// Whether some of its data was dropped, so that none of its later data arrives.
    pub is_silent: bool,
    pub reader: Option<Waker>,
    pub writer: Option<Waker>,
}

/// A host, or `None` for loopback, and a port number.
pub(super) type PortKey = (Option<u32>, u16);

/// An open port.
pub(super) struct Port {
    /// Tells it from a later port with the same key.
    pub id: u64,
    pub host: u32,
    /// The connections that are not accepted yet, with their local and remote addresses.
    pub backlog: VecDeque<(EndId, SocketAddr, SocketAddr)>,
    pub acceptor: Option<Waker>,
}

pub(super) struct State {
    pub links: BTreeMap<(u32, u32), Link>,
    pub ends: BTreeMap<EndId, End>,
    pub ports: BTreeMap<PortKey, Port>,
    /// The hosts without power.
    pub powered_off: BTreeSet<u32>,
    /// The connection attempts that wait for a link or a host.
    pub connecting: Vec<Waker>,
    /// The minimum and the maximum.
    pub latency: (Duration, Duration),
    pub window_bytes: usize,
    pub traffic: BTreeMap<u32, Sent>,
    arrivals: BTreeSet<(Duration, EndId)>,
    last_id: u64,
    random: Random,
}

pub(super) fn wake(waker: &mut Option<Waker>) {
    if let Some(waker) = waker.take() {
        waker.wake();
    }
}

impl State {
    pub fn new(random: Random) -> Self {
        Self {
            links: BTreeMap::new(),
            ends: BTreeMap::new(),
            ports: BTreeMap::new(),
            powered_off: BTreeSet::new(),
            connecting: Vec::new(),
            latency: Default::default(),
            window_bytes: WINDOW_BYTES,
            traffic: BTreeMap::new(),
            arrivals: BTreeSet::new(),
            last_id: 0,
            random,
        }
    }

    /// An even number that is unique in the network.
    pub fn next_id(&mut self) -> u64 {
        self.last_id += 2;
        self.last_id
    }

    pub fn link(&self, from: u32, to: u32) -> Link {
        self.links.get(&(from, to)).copied().unwrap_or_default()
    }

    /// The latency of the next segment. The product of two uniform numbers favours short ones.
    pub fn draw_latency(&mut self, from: u32, to: u32) -> Duration {
        let (min, max) = if from == to { Default::default() } else { self.latency };
        let share_ppm = (self.random.below(1_000) * self.random.below(1_000)) as u32;
        self.link(from, to).latency.unwrap_or(min + (max - min) * share_ppm / 1_000_000)
    }

    /// Sends a segment to the other end. Segments keep their order.
    pub fn send(&mut self, id: EndId, segment: Bytes) {
        let Some(&End { host, peer, is_silent, .. }) = self.ends.get(&id) else { return };
        if is_silent || self.link(host, peer).is_dropping {
            self.ends.entry(id).and_modify(|end| end.is_silent = true);
            return;
        }
        let arrival = now() + self.draw_latency(host, peer);
        let Some(receiver) = self.ends.get_mut(&other(id)) else { return };
        let arrival = receiver.inbox.back().map_or(arrival, |(last, _)| arrival.max(*last));
        receiver.inbox_bytes += segment.len();
        receiver.inbox.push_back((arrival, segment));
        if arrival <= now() {
            wake(&mut receiver.reader);
        } else {
            self.arrivals.insert((arrival, other(id)));
        }
    }

    pub fn deliver(&mut self) {
        while let Some(&(_, id)) = self.arrivals.first().filter(|(arrival, _)| *arrival <= now()) {
            self.arrivals.pop_first();
            self.ends.entry(id).and_modify(|end| wake(&mut end.reader));
        }
    }

    /// Closes one end. The other one reads the data in flight, and then the end of the stream.
    pub fn close(&mut self, id: EndId) {
        self.send(id, Bytes::new());
        self.remove(id);
        self.ends.entry(other(id)).and_modify(|end| wake(&mut end.writer));
    }

    pub fn close_sockets(&mut self, host: u32) {
        self.ports.retain(|_, port| port.host != host);
        self.find_ends(|_, end| end.host == host).into_iter().for_each(|id| self.close(id));
    }

    pub fn power_off(&mut self, host: u32) {
        self.powered_off.insert(host);
        self.ports.retain(|_, port| port.host != host);
        self.find_ends(|_, end| end.host == host).into_iter().for_each(|id| self.remove(id));
    }

    pub fn power_on(&mut self, host: u32) {
        if self.powered_off.remove(&host) {
            self.find_ends(|_, end| end.peer == host).into_iter().for_each(|id| self.remove(id));
            self.connecting.drain(..).for_each(Waker::wake);
        }
    }

    /// Fails both ends of the connections that `from` has opened to `to`.
    pub fn reset(&mut self, from: u32, to: u32) {
        let hosts = |id: EndId| if id.is_multiple_of(2) { (from, to) } else { (to, from) };
        self.find_ends(|id, end| (end.host, end.peer) == hosts(id)).into_iter().for_each(|id| self.remove(id));
    }

    /// Wakes whatever may wait for a change of this link.
    pub fn wake_link(&mut self, from: u32, to: u32) {
        self.connecting.drain(..).for_each(Waker::wake);
        self.ends.values_mut().filter(|end| (end.peer, end.host) == (from, to)).for_each(|end| wake(&mut end.reader));
    }

    fn find_ends(&self, matches: impl Fn(EndId, &End) -> bool) -> Vec<EndId> {
        self.ends.iter().filter(|(id, end)| matches(**id, end)).map(|(id, _)| *id).collect()
    }

    fn remove(&mut self, id: EndId) {
        if let Some(mut end) = self.ends.remove(&id) {
            wake(&mut end.reader);
            wake(&mut end.writer);
        }
    }
}
