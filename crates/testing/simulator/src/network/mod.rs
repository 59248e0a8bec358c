//! The simulated network: byte streams with latency and back-pressure, and the faults of the links between hosts.
//!
//! A host has a number. Its ports are reached by its name, such as `n2`. A port on a loopback address is reached by that
//! address from every host, as if all were processes of one machine.

mod listener;
mod socket;
mod state;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use duolog_net::Network;
use parking_lot::Mutex;

use crate::random::Random;
use listener::HostNet;
pub use state::{CLIENT_HOST, Sent, host, node_of_host};
use state::{Link, State};

/// All links. Each direction between two hosts is one link. Clones share the state.
#[derive(Clone)]
pub struct Links(Arc<Mutex<State>>);

impl Links {
    /// A network without latency.
    pub(crate) fn new(random: Random) -> Self {
        Self(Arc::new(Mutex::new(State::new(random))))
    }

    /// The network as one host sees it.
    pub fn network(&self, host: u32) -> Network {
        Network::simulated(HostNet { state: self.0.clone(), host })
    }

    /// Gives each write a random one-way latency. Most are near the minimum.
    pub fn set_latency(&self, min: Duration, max: Duration) {
        self.0.lock().latency = (min, max);
    }

    /// Fixes the one-way latency between two hosts. `None` restores the default.
    pub fn set_latency_between(&self, a: u32, b: u32, latency: Option<Duration>) {
        self.change(a, b, |link| link.latency = latency);
        self.change(b, a, |link| link.latency = latency);
    }

    /// Sets the number of unread bytes at which the writer of a connection must wait.
    pub fn set_window_bytes(&self, window_bytes: usize) {
        self.0.lock().window_bytes = window_bytes;
    }

    /// Like [`Self::set_window_bytes`], for the data that `from` sends to `to`.
    pub fn set_window_bytes_between(&self, from: u32, to: u32, window_bytes: usize) {
        self.change(from, to, |link| link.window_bytes = Some(window_bytes));
    }

    /// Holds the data that `from` sends to `to`. It arrives after the release, like retransmitted segments.
    pub fn hold(&self, from: u32, to: u32) {
        self.change(from, to, |link| link.is_held = true);
    }

    /// Ends [`Self::hold`].
    pub fn release(&self, from: u32, to: u32) {
        self.change(from, to, |link| link.is_held = false);
    }

    /// Starts or stops dropping the data that `from` sends to `to`. A connection that has lost data stays silent, as
    /// behind a firewall that has dropped its state.
    pub fn set_dropping(&self, from: u32, to: u32, is_dropping: bool) {
        self.change(from, to, |link| link.is_dropping = is_dropping);
    }

    /// Resets all connections between two hosts.
    pub fn reset(&self, a: u32, b: u32) {
        let mut state = self.0.lock();
        state.reset(a, b);
        state.reset(b, a);
    }

    /// Resets the connections that `from` has opened to `to`, and refuses new ones. Those of `to` keep working.
    pub fn cut(&self, from: u32, to: u32) {
        self.change(from, to, |link| link.is_cut = true);
        self.0.lock().reset(from, to);
    }

    /// Ends [`Self::cut`].
    pub fn repair(&self, from: u32, to: u32) {
        self.change(from, to, |link| link.is_cut = false);
    }

    /// The connections that [`Self::cut`] has refused.
    pub fn refused_count(&self, from: u32, to: u32) -> u64 {
        self.0.lock().link(from, to).refused_count
    }

    /// What each node has sent to other nodes since the last call.
    pub fn take_traffic(&self) -> BTreeMap<u32, Sent> {
        std::mem::take(&mut self.0.lock().traffic)
    }

    /// Closes the sockets of a host, as the end of its process does.
    pub fn close_sockets(&self, host: u32) {
        self.0.lock().close_sockets(host);
    }

    /// Cuts the power of a host, before its process is dropped. No peer sees a connection close, and new connections wait.
    pub fn power_off(&self, host: u32) {
        self.0.lock().power_off(host);
    }

    /// Ends [`Self::power_off`]. The host resets its former connections, as if each peer had just retransmitted.
    pub fn power_on(&self, host: u32) {
        self.0.lock().power_on(host);
    }

    /// Wakes the readers whose data has arrived.
    pub(crate) fn deliver(&self) {
        self.0.lock().deliver();
    }

    fn change(&self, from: u32, to: u32, change: impl FnOnce(&mut Link)) {
        let mut state = self.0.lock();
        change(state.links.entry((from, to)).or_default());
        state.wake_link(from, to);
    }
}
