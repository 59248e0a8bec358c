//! The connections of a node, and their limits. Each protocol is counted separately.

use std::collections::BTreeMap;
use std::sync::Arc;

use duolog_types::{Principal, Protocol, Session};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;

use crate::client::{Account, Client, ClientUsage};
use crate::limits::{Limits, PerPool, PoolKind};
use crate::pool::{Held, Holder, Pool, PoolUsage};
use crate::request_log::{ClientLog, RequestLog, Stage};

/// One owner can hold this many times as many connections as are free: eight ninths of all.
const OWNER_FACTOR: usize = 8;

/// The pools and the connections of a node; a clone is a handle.
#[derive(Clone)]
pub struct Resources {
    limits: Limits,
    pools: Arc<PerPool<Pool>>,
    connections: Arc<Mutex<Connections>>,
    request_log: Arc<RequestLog>,
    pub(crate) rejected_connections: Counter,
}

/// The limits that apply to a new connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admission {
    /// None, as for an administrator.
    Always,
    /// The configured ones, per address and per user.
    Limited,
    /// Those, and its owner's share of this many connections.
    ShareOf(usize),
}

/// A connection over a limit.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TooManyConnections {
    /// The limit per address.
    #[error("address {0} has {1} connections: close some, or raise broker.max_connections_per_ip")]
    OfAddress(Arc<str>, usize),
    /// The limit per user.
    #[error("user {0:?} has {1} connections: close some, or raise broker.max_connections_per_user")]
    OfUser(Arc<str>, usize),
    /// The owner's share.
    #[error("{0:?} has {1} connections, and the node keeps the rest for others: close some, or use more nodes")]
    OverShare(Arc<str>, usize),
}

/// A set of connections.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    All,
    Address(Arc<str>),
    User(Arc<str>),
}

#[derive(Default)]
struct Connections {
    by_id: BTreeMap<u64, Connection>,
    next_id: u64,
    counts: BTreeMap<(Protocol, Scope), usize>,
    /// With the number of their connections.
    owners: BTreeMap<Scope, (Arc<Held>, usize)>,
}

struct Connection {
    session: Session,
    protocol: Protocol,
    account: Arc<Account>,
    /// Where it is counted.
    scopes: Vec<Scope>,
}

struct Registration {
    connections: Arc<Mutex<Connections>>,
    id: u64,
}

fn owner_of(session: &Session) -> Scope {
    match &session.principal {
        Principal::User(name) => Scope::User(name.clone()),
        Principal::Anonymous | Principal::Node => Scope::Address(session.host.clone()),
    }
}

impl Resources {
    /// Creates empty pools.
    #[must_use]
    pub fn new(limits: Limits) -> Self {
        let pools = Arc::new(PoolKind::ALL.map(|kind| Pool::new(kind, limits.bytes(kind))));
        let request_log = Arc::new(RequestLog::new(limits.request_log_threshold));
        Self { limits, pools, connections: Arc::default(), request_log, rejected_connections: Counter::default() }
    }

    /// Registers an authenticated connection.
    ///
    /// # Errors
    /// It is over a limit, and must be closed.
    pub fn connect(
        &self,
        session: &Session,
        protocol: Protocol,
        admission: Admission,
    ) -> Result<Client, TooManyConnections> {
        let mut connections = self.connections.lock();
        self.check(&connections, session, protocol, admission).inspect_err(|_| {
            self.rejected_connections.inc();
        })?;
        let mut scopes = vec![Scope::All, Scope::Address(session.host.clone()), owner_of(session)];
        scopes.dedup();
        Ok(self.register(&mut connections, session, protocol, scopes))
    }

    /// Registers a request that another node has forwarded. It counts against its owner's memory, but as no connection.
    #[must_use]
    pub fn forwarded(&self, session: &Session, protocol: Protocol) -> Client {
        self.register(&mut self.connections.lock(), session, protocol, Vec::new())
    }

    /// A client that is its own owner and is not listed. For example, connections share one until they have authenticated.
    #[must_use]
    pub fn unlisted(&self) -> Client {
        Client::new(self.pools.clone(), Arc::default(), None)
    }

    /// The state of a pool.
    #[must_use]
    pub fn usage(&self, pool: PoolKind) -> PoolUsage {
        self.pools[pool as usize].usage()
    }

    /// The number of slow requests that have waited longest at this stage.
    #[must_use]
    pub fn slow_requests(&self, stage: Stage) -> u64 {
        self.request_log.slow_requests[stage as usize].get()
    }

    /// All connections and forwarded requests, the oldest first.
    #[must_use]
    pub fn clients(&self) -> Vec<ClientUsage> {
        let connections = self.connections.lock();
        connections.by_id.iter().map(|(id, of)| of.account.usage(*id, of.session.clone(), of.protocol)).collect()
    }

    fn check(
        &self,
        connections: &Connections,
        session: &Session,
        protocol: Protocol,
        admission: Admission,
    ) -> Result<(), TooManyConnections> {
        let count = |scope| connections.counts.get(&(protocol, scope)).copied().unwrap_or(0);
        let of_address = count(Scope::Address(session.host.clone()));
        let of_owner = count(owner_of(session));
        match (admission, owner_of(session)) {
            (Admission::Always, _) => Ok(()),
            _ if of_address >= self.limits.connections_per_address_max => {
                Err(TooManyConnections::OfAddress(session.host.clone(), of_address))
            }
            (_, Scope::User(name)) if of_owner >= self.limits.connections_per_user_max => {
                Err(TooManyConnections::OfUser(name, of_owner))
            }
            (Admission::ShareOf(all), Scope::User(name) | Scope::Address(name))
                if of_owner / OWNER_FACTOR >= all.saturating_sub(count(Scope::All)) =>
            {
                Err(TooManyConnections::OverShare(name, of_owner))
            }
            _ => Ok(()),
        }
    }

    fn register(
        &self,
        connections: &mut Connections,
        session: &Session,
        protocol: Protocol,
        scopes: Vec<Scope>,
    ) -> Client {
        for scope in &scopes {
            *connections.counts.entry((protocol, scope.clone())).or_default() += 1;
        }
        let (owner, count) = connections.owners.entry(owner_of(session)).or_default();
        *count += 1;
        let log = ClientLog { node: self.request_log.clone(), session: session.clone(), protocol };
        let account = Arc::new(Account::new(Holder { connection: Held::default(), owner: owner.clone() }, log));
        let id = connections.next_id;
        connections.next_id += 1;
        connections
            .by_id
            .insert(id, Connection { session: session.clone(), protocol, account: account.clone(), scopes });
        let registration = Registration { connections: self.connections.clone(), id };
        Client::new(self.pools.clone(), account, Some(Box::new(registration)))
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let Connections { by_id, counts, owners, .. } = &mut *self.connections.lock();
        let Connection { session, protocol, scopes, .. } = by_id.remove(&self.id).expect("it is registered");
        for scope in scopes {
            decrement(counts, &(protocol, scope), |count| count);
        }
        decrement(owners, &owner_of(&session), |(_, count)| count);
    }
}

/// Removes an entry when its count reaches 0.
fn decrement<K: Ord, V>(map: &mut BTreeMap<K, V>, key: &K, count_of: fn(&mut V) -> &mut usize) {
    let count = count_of(map.get_mut(key).expect("a connection is counted until it is dropped"));
    *count -= 1;
    if *count == 0 {
        map.remove(key);
    }
}
