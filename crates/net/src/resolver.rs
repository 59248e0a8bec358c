//! The resolver of the other nodes' host names. It keeps the last good addresses while DNS fails.
//!
//! Every connection attempt starts a lookup, so nothing is cached while DNS responds quickly. A lookup has a thread of its own,
//! because `getaddrinfo` cannot be cancelled, and must not hold a runtime's blocking threads.
//!
//! The addresses are only in memory. Links and the identity provider get no old address, which another host may have
//! taken.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// How long a lookup may delay a connection to a host that has known addresses.
const LOOKUP_WAIT: Duration = Duration::from_millis(50);
/// A lookup that takes longer counts as failed, and another one may start.
const LOOKUP_OVERDUE: Duration = Duration::from_secs(1);
/// The lookups of one name that run at the same time.
const LOOKUPS_MAX: usize = 4;
/// The interval of lookups while the known addresses do not respond.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The interval of lookups for a host that needs no new connection.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// Beyond this many names, a new one replaces that with the oldest lookup.
const NAMES_MAX: usize = 1_024;

type Lookup = Arc<dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync>;

/// The addresses of host names. Clones share them. The default uses the system's resolver.
#[derive(Clone)]
pub struct Resolver {
    lookup: Lookup,
    names: Arc<Mutex<BTreeMap<String, Arc<Name>>>>,
}

/// One host name.
pub(crate) struct Name {
    host: String,
    lookup: Lookup,
    state: watch::Sender<State>,
}

#[derive(Default)]
struct State {
    /// The last good result, with port 0.
    addresses: Vec<SocketAddr>,
    /// Why the newest completed lookup failed.
    error: Option<String>,
    /// When the newest completed lookup started.
    result_of: Option<Instant>,
    /// When the running lookups started, the oldest first.
    running: Vec<Instant>,
}

impl fmt::Debug for Resolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Resolver").finish_non_exhaustive()
    }
}

impl Default for Resolver {
    fn default() -> Self {
        Self { lookup: Arc::new(|host| Ok((host, 0).to_socket_addrs()?.collect())), names: Arc::default() }
    }
}

impl Resolver {
    /// Starts a lookup of a known name if the last one is old, so that [`Self::failure`] is current.
    pub fn refresh(&self, host: &str) {
        let name = self.names().get(host).cloned();
        let is_due = |name: &Arc<Name>| name.state.borrow().result_of.is_none_or(|at| at.elapsed() >= REFRESH_INTERVAL);
        name.filter(is_due).inspect(|name| name.start_lookup());
    }

    /// The last good address of a host name, preferring IPv4 as Java does. Only the first lookup of a name is awaited, for at most a
    /// second. `None` if no lookup has succeeded, or if the host is an IP address.
    pub async fn last_address(&self, host: &str) -> Option<IpAddr> {
        let name = self.name(host)?;
        let is_new = |state: &State| state.result_of.is_none() && state.failure().is_none();
        if is_new(&name.state.borrow()) {
            // The state has the outcome.
            let _ = timeout(LOOKUP_OVERDUE, name.addresses()).await;
        }
        self.refresh(host);
        name.state.borrow().addresses.iter().map(SocketAddr::ip).min_by_key(IpAddr::is_ipv6)
    }

    /// Why the lookups of a host fail; `None` if they work or were never tried.
    #[must_use]
    pub fn failure(&self, host: &str) -> Option<String> {
        self.names().get(host)?.state.borrow().failure()
    }

    /// `None` if the host is an IP address.
    pub(crate) fn name(&self, host: &str) -> Option<Arc<Name>> {
        if host.starts_with('[') || host.parse::<IpAddr>().is_ok() {
            return None;
        }
        let mut names = self.names();
        if names.len() >= NAMES_MAX && !names.contains_key(host) {
            let oldest = names.values().min_by_key(|name| name.state.borrow().result_of)?.clone();
            names.remove(&oldest.host);
        }
        let new = || Arc::new(Name { host: host.to_owned(), lookup: self.lookup.clone(), state: Default::default() });
        Some(names.entry(host.to_owned()).or_insert_with(new).clone())
    }

    fn names(&self) -> MutexGuard<'_, BTreeMap<String, Arc<Name>>> {
        self.names.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Name {
    /// The result of a new lookup, or the last good one if DNS fails or is slow.
    ///
    /// # Errors
    /// No lookup has ever succeeded.
    pub(crate) async fn addresses(self: &Arc<Self>) -> io::Result<Vec<SocketAddr>> {
        let mut state = self.state.subscribe();
        self.start_lookup();
        let is_known = !state.borrow().addresses.is_empty();
        let started_at = state.borrow().pending_since();
        // This name holds the sender, so the channel is open.
        match started_at {
            Some(at) if is_known => _ = timeout_at(at + LOOKUP_WAIT, state.changed()).await,
            Some(_) => _ = state.changed().await,
            None => {}
        }
        let state = state.borrow();
        match state.failure().filter(|_| state.addresses.is_empty()) {
            Some(cause) => Err(io::Error::other(format!("DNS does not resolve {}: {cause}", self.host))),
            None => Ok(state.addresses.clone()),
        }
    }

    /// Repeats the lookup until it finds an address that is not among `known`.
    pub(crate) async fn moved_from(self: &Arc<Self>, known: &[SocketAddr]) -> Vec<SocketAddr> {
        let mut state = self.state.subscribe();
        loop {
            let has_moved = |state: &State| state.addresses.iter().any(|address| !known.contains(address));
            tokio::select! {
                biased;
                Ok(moved) = state.wait_for(has_moved) => return moved.addresses.clone(),
                () = sleep(RETRY_INTERVAL) => {}
            }
            self.start_lookup();
        }
    }

    /// Starts a lookup, unless a recent one is running. Only its end notifies the watchers.
    fn start_lookup(self: &Arc<Self>) {
        let now = Instant::now();
        let mut is_due = false;
        self.state.send_if_modified(|state| {
            is_due = state.running.len() < LOOKUPS_MAX && state.running.iter().all(|at| *at + LOOKUP_OVERDUE <= now);
            state.running.extend(is_due.then_some(now));
            false
        });
        let name = self.clone();
        let look_up = move || name.complete(now, (name.lookup)(&name.host));
        if is_due && let Err(error) = std::thread::Builder::new().name("dns".to_owned()).spawn(look_up) {
            self.complete(now, Err(error));
        }
    }

    fn complete(&self, started_at: Instant, result: io::Result<Vec<SocketAddr>>) {
        self.state.send_modify(|state| {
            state.running.retain(|at| *at != started_at);
            if Some(started_at) < state.result_of {
                return;
            }
            state.result_of = Some(started_at);
            state.error = result.map(|addresses| state.addresses = addresses).err().map(|error| error.to_string());
        });
    }
}

impl State {
    /// The start of the oldest running lookup that no later one has overtaken.
    fn pending_since(&self) -> Option<Instant> {
        self.running.iter().copied().find(|at| Some(*at) > self.result_of)
    }

    fn failure(&self) -> Option<String> {
        let is_overdue = self.pending_since().is_some_and(|at| at.elapsed() >= LOOKUP_OVERDUE);
        self.error.clone().or_else(|| is_overdue.then(|| "the name server does not respond".to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    type Responses = mpsc::Sender<io::Result<Vec<SocketAddr>>>;

    /// A resolver whose lookups hang until the test sends their results, and a name that it has resolved to `address(1)`.
    async fn resolved() -> (Resolver, Arc<Name>, Responses) {
        let (responses, queue) = mpsc::channel();
        let queue = Mutex::new(queue);
        let lookup: Lookup = Arc::new(move |_| queue.lock().unwrap().recv().map_err(io::Error::other)?);
        let resolver = Resolver { lookup, ..Resolver::default() };
        let name = resolver.name("peer").unwrap();
        responses.send(Err(io::Error::other("no such name"))).unwrap();
        assert_eq!(name.addresses().await.unwrap_err().to_string(), "DNS does not resolve peer: no such name");
        responses.send(Ok(address(1))).unwrap();
        assert_eq!(name.addresses().await.unwrap(), address(1));
        (resolver, name, responses)
    }

    fn address(last: u8) -> Vec<SocketAddr> {
        vec![([127, 0, 0, last], 0).into()]
    }

    #[tokio::test]
    async fn failed_lookup_keeps_the_address_until_the_host_moves() {
        let (resolver, name, responses) = resolved().await;
        responses.send(Err(io::Error::other("try again"))).unwrap();
        assert_eq!(name.addresses().await.unwrap(), address(1));
        name.state.subscribe().wait_for(|state| state.running.is_empty()).await.unwrap();
        assert_eq!(resolver.failure("peer").unwrap(), "try again");
        responses.send(Ok(address(1))).unwrap();
        responses.send(Ok(address(2))).unwrap();
        assert_eq!(name.moved_from(&address(1)).await, address(2));
        assert_eq!(resolver.failure("peer"), None);
    }

    #[tokio::test]
    async fn hung_lookups_are_reported_and_limited() {
        let (resolver, name, _responses) = resolved().await;
        for _ in 0..=LOOKUPS_MAX {
            assert_eq!(name.addresses().await.unwrap(), address(1));
            sleep(LOOKUP_OVERDUE).await;
        }
        assert_eq!(resolver.failure("peer").unwrap(), "the name server does not respond");
        assert_eq!(name.state.borrow().running.len(), LOOKUPS_MAX);
    }
}
