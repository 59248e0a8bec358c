//! The share sessions of a node. A session lasts until its member closes it, or its connection ends.

use std::collections::{BTreeMap, BTreeSet};

use duolog_leader::pop::Outcomes;
use duolog_record::group::{GroupId, MemberId};
use duolog_types::{DeliveryId, TopicPartition};
use parking_lot::Mutex;

use super::acknowledgements::invalid;
use crate::delivery::share::{ShareError, SharePartition, ShareRequest};

/// Kafka's default of `group.share.max.share.sessions`.
const SESSIONS_MAX: usize = 2_000;
/// The most partitions in all sessions. A client can name partitions that do not exist.
const PARTITIONS_MAX: usize = 1_000_000;

pub(super) type SessionKey = (GroupId, MemberId);

/// The partitions in which a session may hold records, each with a bound of its deliveries. The bound keeps a late release
/// from taking the records of the member's next session.
pub(super) type Held = BTreeMap<TopicPartition, DeliveryId>;

/// The session epoch of the fetch that opens a share session.
pub const OPEN_SESSION_EPOCH: i32 = 0;

/// The session epoch of the request that closes a share session.
pub const CLOSE_SESSION_EPOCH: i32 = -1;

/// The share sessions of a node, and the offsets that it has counted since its start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ShareCounts {
    /// Open sessions.
    pub sessions: u64,
    /// Deliveries to members.
    pub acquired: u64,
    /// Accepted by members.
    pub accepted: u64,
    /// Released by members, or at the end of their sessions.
    pub released: u64,
    /// Rejected by members.
    pub rejected: u64,
    /// Locks that were renewed.
    pub renewed: u64,
    /// Locks that expired.
    pub expired: u64,
    /// Offsets that reached the delivery limit.
    pub exhausted: u64,
    /// Failed attempts to store dead letters.
    pub dead_letter_failures: u64,
}

/// The sessions and the counters of a node.
#[derive(Default)]
pub(crate) struct Sessions(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    sessions: BTreeMap<SessionKey, Session>,
    partition_count: usize,
    /// The last id of a session or a connection.
    last_id: u64,
    counts: ShareCounts,
}

struct Session {
    id: u64,
    connection: u64,
    next_epoch: i32,
    fetch_count: usize,
    partitions: BTreeSet<SharePartition>,
    held: Held,
}

/// A request's reference to its session, which may end before the request does.
pub(super) struct SessionRef {
    pub(super) key: SessionKey,
    id: u64,
}

impl Inner {
    fn remove(&mut self, key: &SessionKey) -> Held {
        let Some(session) = self.sessions.remove(key) else { return Held::new() };
        self.partition_count -= session.partitions.len();
        session.held
    }

    fn find(&mut self, session: &SessionRef) -> Option<&mut Session> {
        self.sessions.get_mut(&session.key).filter(|found| found.id == session.id)
    }

    /// As in Kafka, a member that replaces its session keeps its records.
    fn open(&mut self, key: &SessionKey, connection: u64, request: &ShareRequest) -> Result<(), ShareError> {
        if request.fetch.is_none() {
            return Err(ShareError::InvalidSessionEpoch);
        }
        if request.partitions.iter().any(|(_, acknowledgements)| !acknowledgements.is_empty()) {
            return Err(invalid("the fetch that opens a share session cannot acknowledge records"));
        }
        let held = self.remove(key);
        if self.sessions.len() >= SESSIONS_MAX {
            return Err(ShareError::SessionLimitReached);
        }
        self.last_id += 1;
        let id = self.last_id;
        let partitions = BTreeSet::new();
        let session = Session { id, connection, next_epoch: OPEN_SESSION_EPOCH, fetch_count: 0, partitions, held };
        self.sessions.insert(key.clone(), session);
        Ok(())
    }
}

impl Sessions {
    pub(super) fn new_connection(&self) -> u64 {
        let mut inner = self.0.lock();
        inner.last_id += 1;
        inner.last_id
    }

    /// Checks the epoch of a request, and updates its session. Also returns the partitions to fetch. Each is first in its turn.
    pub(super) fn enter(
        &self,
        connection: u64,
        request: &ShareRequest,
    ) -> Result<(SessionRef, Vec<SharePartition>), ShareError> {
        let key = (request.group.clone(), request.member.clone());
        let inner = &mut *self.0.lock();
        if request.session_epoch == OPEN_SESSION_EPOCH {
            inner.open(&key, connection, request)?;
        }
        let session = inner.sessions.get_mut(&key).ok_or(ShareError::SessionNotFound)?;
        let found = SessionRef { key, id: session.id };
        if request.session_epoch == CLOSE_SESSION_EPOCH {
            return Ok((found, Vec::new()));
        }
        if request.session_epoch != session.next_epoch {
            return Err(ShareError::InvalidSessionEpoch);
        }
        session.next_epoch = session.next_epoch.checked_add(1).unwrap_or(1);
        let Some(fetch) = &request.fetch else { return Ok((found, Vec::new())) };
        let named = request.partitions.iter().map(|(partition, _)| *partition);
        if inner.partition_count + named.clone().filter(|named| !session.partitions.contains(named)).count()
            > PARTITIONS_MAX
        {
            return Err(ShareError::SessionLimitReached);
        }
        inner.partition_count -= session.partitions.len();
        session.partitions.extend(named);
        for partition in &fetch.forgotten {
            session.partitions.remove(partition);
        }
        inner.partition_count += session.partitions.len();
        if request.is_renewal || fetch.records_max == 0 {
            return Ok((found, Vec::new()));
        }
        let mut partitions = Vec::from_iter(session.partitions.iter().copied());
        partitions.rotate_left(session.fetch_count % session.partitions.len().max(1));
        session.fetch_count += 1;
        Ok((found, partitions))
    }

    pub(super) fn is_open(&self, session: &SessionRef) -> bool {
        self.0.lock().find(session).is_some()
    }

    /// Records that a session may hold deliveries up to `last_inclusive`. Returns `false` if the session has ended.
    pub(super) fn hold(&self, session: &SessionRef, partition: TopicPartition, last_inclusive: DeliveryId) -> bool {
        self.0.lock().find(session).map(|session| session.held.insert(partition, last_inclusive)).is_some()
    }

    pub(super) fn close(&self, session: &SessionRef) -> Held {
        let mut inner = self.0.lock();
        if inner.find(session).is_some() { inner.remove(&session.key) } else { Held::new() }
    }

    /// Closes the sessions that were opened on a connection.
    pub(super) fn close_connection(&self, connection: u64) -> Vec<(Held, SessionKey)> {
        let mut inner = self.0.lock();
        let own = inner.sessions.iter().filter(|(_, session)| session.connection == connection);
        let keys: Vec<_> = own.map(|(key, _)| key.clone()).collect();
        keys.into_iter().map(|key| (inner.remove(&key), key)).collect()
    }

    pub(super) fn count(&self, outcomes: Outcomes) {
        let counts = &mut self.0.lock().counts;
        counts.acquired += outcomes.acquired;
        counts.accepted += outcomes.accepted;
        counts.released += outcomes.released;
        counts.rejected += outcomes.rejected;
        counts.renewed += outcomes.renewed;
        counts.expired += outcomes.expired;
        counts.exhausted += outcomes.exhausted;
    }

    pub(super) fn count_dead_letter_failure(&self) {
        self.0.lock().counts.dead_letter_failures += 1;
    }

    pub(super) fn counts(&self) -> ShareCounts {
        let inner = self.0.lock();
        ShareCounts { sessions: inner.sessions.len() as u64, ..inner.counts }
    }
}
