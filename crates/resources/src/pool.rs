//! A memory pool with fair shares.
//!
//! A connection gets `n` bytes if the pool then has free at least what the connection holds, plus a third of what its owner
//! held before. So the more a client holds, the earlier it waits, and room always remains for a smaller one:
//!
//! ```text
//! connection + n + owner / 3  <=  free - n
//! ```
//!
//! Two exceptions guarantee progress:
//! - A connection never waits for its first bytes, its *allowance*. They suffice for heartbeats and metadata.
//! - One reservation at a time is an *overdraft*, beside the pool. It serves a very large request, or one that smaller ones starve.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use crate::limits::{PerPool, PoolKind};

/// One owner can hold this many times as much as is free: three quarters of a pool.
const OWNER_FACTOR: usize = 3;
const ALLOWANCE_BYTES_MAX: usize = 32 << 10;
/// The allowances of this many connections fit any pool.
const ALLOWANCES_MIN: usize = 64;
/// A reservation that has waited this long may take the overdraft.
const STARVED_AFTER: Duration = Duration::from_secs(1);

/// The bytes that a connection or an owner holds in each pool.
pub(crate) type Held = PerPool<AtomicUsize>;

/// What a connection and its owner hold, without overdrafts.
#[derive(Default)]
pub(crate) struct Holder {
    pub(crate) connection: Held,
    pub(crate) owner: Arc<Held>,
}

/// The state of a pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PoolUsage {
    /// Its size.
    pub limit_bytes: usize,
    /// The sum of its reservations. Allowances, an overdraft or a large batch may raise it above the limit.
    pub reserved_bytes: usize,
    /// The requests that wait for it now.
    pub waiting: usize,
    /// The requests that have waited for it, or were rejected, since the start.
    pub shortages: u64,
}

/// Where the bytes of a reservation are counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    Pool,
    Overdraft,
}

pub(crate) struct Pool {
    kind: PoolKind,
    limit_bytes: usize,
    reserved_bytes: AtomicUsize,
    /// The length of the queue. A release takes the lock only if it is not 0.
    waiting: AtomicUsize,
    queue: Mutex<Queue>,
    pub(crate) shortages: Counter,
}

#[derive(Default)]
struct Queue {
    /// By order of arrival.
    waiters: BTreeMap<u64, Waiter>,
    next_id: u64,
    overdraft_bytes: Option<usize>,
}

struct Waiter {
    holder: Arc<Holder>,
    bytes: usize,
    since: Instant,
    grant: oneshot::Sender<Source>,
}

/// A place in the queue. Dropping it returns a grant that was not received.
struct Ticket<'a> {
    pool: &'a Pool,
    holder: &'a Holder,
    id: u64,
    bytes: usize,
    grant: oneshot::Receiver<Source>,
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        let mut queue = self.pool.queue.lock();
        queue.waiters.remove(&self.id);
        self.pool.waiting.store(queue.waiters.len(), SeqCst);
        drop(queue);
        if let Ok(source) = self.grant.try_recv() {
            self.pool.release(self.holder, self.bytes, source);
        }
    }
}

impl Pool {
    pub(crate) fn new(kind: PoolKind, limit_bytes: usize) -> Self {
        let (reserved_bytes, waiting, queue, shortages) = Default::default();
        Self { kind, limit_bytes, reserved_bytes, waiting, queue, shortages }
    }

    pub(crate) fn limit_bytes(&self) -> usize {
        self.limit_bytes
    }

    pub(crate) fn usage(&self) -> PoolUsage {
        PoolUsage {
            limit_bytes: self.limit_bytes,
            reserved_bytes: self.reserved_bytes.load(SeqCst) + self.queue.lock().overdraft_bytes.unwrap_or(0),
            waiting: self.waiting.load(SeqCst),
            shortages: self.shortages.get(),
        }
    }

    /// The most bytes that a holder would get now.
    pub(crate) fn available_bytes(&self, holder: &Holder) -> usize {
        let free = self.limit_bytes.saturating_sub(self.reserved_bytes.load(SeqCst));
        let [own, of_owner] = [&holder.connection, &*holder.owner].map(|held| held[self.kind as usize].load(Relaxed));
        let allowance = ALLOWANCE_BYTES_MAX.min(self.limit_bytes / ALLOWANCES_MIN);
        (free.saturating_sub(own + of_owner / OWNER_FACTOR) / 2).max(allowance.saturating_sub(own))
    }

    /// Counts bytes, whether or not they fit.
    pub(crate) fn add(&self, holder: &Holder, bytes: usize) {
        holder.connection[self.kind as usize].fetch_add(bytes, Relaxed);
        holder.owner[self.kind as usize].fetch_add(bytes, Relaxed);
        self.reserved_bytes.fetch_add(bytes, SeqCst);
    }

    /// Takes what is available of `bytes_max`, or nothing if that is less than `bytes_min`.
    pub(crate) fn take(&self, holder: &Holder, bytes_min: usize, bytes_max: usize) -> Option<usize> {
        // Without the lock, each thread can exceed the rule by one small reservation.
        let _queue = (bytes_max > ALLOWANCE_BYTES_MAX).then(|| self.queue.lock());
        let bytes = self.available_bytes(holder).min(bytes_max);
        (bytes >= bytes_min).then(|| self.add(holder, bytes)).map(|()| bytes)
    }

    /// Waits in the queue. Nothing is held if the future is dropped.
    pub(crate) async fn wait(&self, holder: &Arc<Holder>, bytes: usize) -> Source {
        let mut ticket = {
            let ((sender, grant), mut queue) = (oneshot::channel(), self.queue.lock());
            let id = queue.next_id;
            queue.next_id += 1;
            queue.waiters.insert(id, Waiter { holder: holder.clone(), bytes, since: Instant::now(), grant: sender });
            // A release that has missed this store is seen by the grant below.
            self.waiting.store(queue.waiters.len(), SeqCst);
            self.grant(&mut queue);
            Ticket { pool: self, holder, id, bytes, grant }
        };
        let grant = match timeout(STARVED_AFTER, &mut ticket.grant).await {
            Ok(grant) => grant,
            Err(_) => {
                self.grant(&mut self.queue.lock());
                (&mut ticket.grant).await
            }
        };
        grant.expect("only its ticket removes a waiter without a grant")
    }

    pub(crate) fn release(&self, holder: &Holder, bytes: usize, source: Source) {
        match source {
            Source::Overdraft => self.queue.lock().overdraft_bytes = None,
            Source::Pool => {
                holder.connection[self.kind as usize].fetch_sub(bytes, Relaxed);
                holder.owner[self.kind as usize].fetch_sub(bytes, Relaxed);
                self.reserved_bytes.fetch_sub(bytes, SeqCst);
            }
        }
        if self.waiting.load(SeqCst) > 0 {
            self.grant(&mut self.queue.lock());
        }
    }

    /// Serves every waiter that fits, the oldest first.
    fn grant(&self, queue: &mut Queue) {
        let mut granted = Vec::new();
        let now = Instant::now();
        for (id, Waiter { holder, bytes, since, .. }) in &queue.waiters {
            // A response can be made smaller, and its memory outlives the reservation that waits here.
            let may_overdraw = self.kind != PoolKind::Responses && queue.overdraft_bytes.is_none();
            if *bytes <= self.available_bytes(holder) {
                self.add(holder, *bytes);
                granted.push((*id, Source::Pool));
            } else if may_overdraw && (*bytes > self.limit_bytes / 4 || now >= *since + STARVED_AFTER) {
                queue.overdraft_bytes = Some(*bytes);
                granted.push((*id, Source::Overdraft));
            }
        }
        for (id, source) in granted {
            let waiter = queue.waiters.remove(&id).expect("it was just found");
            waiter.grant.send(source).expect("a ticket outlives its waiter");
        }
        self.waiting.store(queue.waiters.len(), SeqCst);
    }
}
