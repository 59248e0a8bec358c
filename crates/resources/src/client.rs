//! A connection as the holder of resources.

use std::fmt;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::sync::{Arc, OnceLock};

use duolog_types::{Protocol, Session};

use crate::limits::{PerPool, PoolKind};
use crate::pool::{Holder, Pool, PoolUsage};
use crate::request_log::{ClientLog, PerStage, Stage};

/// A longer client id is truncated.
const CLIENT_ID_BYTES_MAX: usize = 255;

/// A client's connection; a clone is a handle. It counts as open until all handles and reservations are dropped.
///
/// The default has pools of its own, without a limit. It serves the broker's own reads and writes, which have their own bounds.
#[derive(Clone)]
pub struct Client(Arc<Inner>);

struct Inner {
    pools: Arc<PerPool<Pool>>,
    account: Arc<Account>,
    /// Dropping it removes the connection from the registry.
    _registration: Option<Box<dyn Send + Sync>>,
}

/// What the registry reads of a connection.
#[derive(Default)]
pub(crate) struct Account {
    pub(crate) holder: Arc<Holder>,
    client_id: OnceLock<String>,
    requests: AtomicU64,
    received_bytes: AtomicU64,
    sent_bytes: AtomicU64,
    shortages: AtomicU64,
    /// `None` for a client without a session.
    log: Option<ClientLog>,
    /// The waits of the request that is being read.
    early_waits_ms: PerStage<AtomicU32>,
}

/// What a connection holds now, and what it has used since it opened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientUsage {
    /// Identifies the connection on this node.
    pub id: u64,
    /// Its user and address.
    pub session: Session,
    /// Its protocol.
    pub protocol: Protocol,
    /// The first client id that it has named; empty if none.
    pub client_id: String,
    /// Its reservations, in the order of [`PoolKind::ALL`]. An overdraft is not included.
    pub reserved_bytes: [usize; PoolKind::ALL.len()],
    /// Its requests.
    pub requests: u64,
    /// The size of its requests.
    pub received_bytes: u64,
    /// The size of its responses.
    pub sent_bytes: u64,
    /// Its requests that have waited for memory, or were rejected for lack of it.
    pub shortages: u64,
}

impl Account {
    pub(crate) fn new(holder: Holder, log: ClientLog) -> Self {
        Self { holder: Arc::new(holder), log: Some(log), ..Self::default() }
    }

    pub(crate) fn usage(&self, id: u64, session: Session, protocol: Protocol) -> ClientUsage {
        ClientUsage {
            id,
            session,
            protocol,
            client_id: self.client_id.get().cloned().unwrap_or_default(),
            reserved_bytes: self.holder.connection.each_ref().map(|bytes| bytes.load(Relaxed)),
            requests: self.requests.load(Relaxed),
            received_bytes: self.received_bytes.load(Relaxed),
            sent_bytes: self.sent_bytes.load(Relaxed),
            shortages: self.shortages.load(Relaxed),
        }
    }
}

impl Client {
    pub(crate) fn new(
        pools: Arc<PerPool<Pool>>,
        account: Arc<Account>,
        registration: Option<Box<dyn Send + Sync>>,
    ) -> Self {
        Self(Arc::new(Inner { pools, account, _registration: registration }))
    }

    /// Records the client's id, unless it has one.
    pub fn name<S: AsRef<str>>(&self, client_id: impl FnOnce() -> S) {
        self.0.account.client_id.get_or_init(|| {
            let id = client_id();
            id.as_ref()[..id.as_ref().floor_char_boundary(CLIENT_ID_BYTES_MAX)].to_owned()
        });
    }

    /// Counts a request of this size.
    pub fn count_request(&self, bytes: usize) {
        self.0.account.requests.fetch_add(1, Relaxed);
        self.0.account.received_bytes.fetch_add(bytes as u64, Relaxed);
    }

    /// Counts bytes of responses.
    pub fn count_sent(&self, bytes: usize) {
        self.0.account.sent_bytes.fetch_add(bytes as u64, Relaxed);
    }

    /// The size of a pool.
    #[must_use]
    pub fn limit_bytes(&self, pool: PoolKind) -> usize {
        self.pool(pool).limit_bytes()
    }

    /// The most bytes that it would get of a pool now.
    #[must_use]
    pub fn available_bytes(&self, pool: PoolKind) -> usize {
        self.pool(pool).available_bytes(self.holder())
    }

    /// The state of a pool, for all clients.
    #[must_use]
    pub fn pool_usage(&self, pool: PoolKind) -> PoolUsage {
        self.pool(pool).usage()
    }

    pub(crate) fn client_id(&self) -> &str {
        self.0.account.client_id.get().map_or("", String::as_str)
    }

    pub(crate) fn log(&self) -> Option<&ClientLog> {
        self.0.account.log.as_ref()
    }

    /// The requests of a gRPC connection wait concurrently, so only the longest wait is kept.
    pub(crate) fn add_early_wait(&self, stage: Stage, time_ms: u32) {
        self.0.account.early_waits_ms[stage as usize].fetch_max(time_ms, Relaxed);
    }

    pub(crate) fn take_early_waits(&self) -> PerStage<u32> {
        self.0.account.early_waits_ms.each_ref().map(|ms| if ms.load(Relaxed) == 0 { 0 } else { ms.swap(0, Relaxed) })
    }

    pub(crate) fn count_shortage(&self, pool: PoolKind) {
        self.0.account.shortages.fetch_add(1, Relaxed);
        self.pool(pool).shortages.inc();
    }

    pub(crate) fn pool(&self, pool: PoolKind) -> &Pool {
        &self.0.pools[pool as usize]
    }

    pub(crate) fn holder(&self) -> &Arc<Holder> {
        &self.0.account.holder
    }
}

impl Default for Client {
    fn default() -> Self {
        Self::new(Arc::new(PoolKind::ALL.map(|kind| Pool::new(kind, usize::MAX / 4))), Arc::default(), None)
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("client_id", &self.0.account.client_id.get()).finish_non_exhaustive()
    }
}
