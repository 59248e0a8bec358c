//! Incremental fetch sessions (KIP-227): requests and responses carry only the partitions that changed.
//!
//! ```text
//! client                                      server
//! id 0, epoch 0, all partitions      ─▶       caches them;      all partitions ◀─ id n   (0: cache full, no session)
//! id n, epoch 1, changed, forgotten  ─▶       updates them;     changed partitions ◀─ id n
//! id n, epoch 2, …                   ─▶       …                 after i32::MAX comes 1
//! id n, epoch −1 or 0                ─▶       deletes n; then as a full request, −1 without a new session
//! ```
//!
//! A partition has changed if it has records, an error, a diverging epoch, a preferred replica, or a new high watermark, last
//! stable offset or log start offset. A partition that returned records moves to the end of the fill order, so none starves.
//!
//! A session lends its [`FetchSet`] to each fetch, which then skips the idle partitions. A cancelled, throttled or overtaken
//! fetch does not return the set, so the next one reads all partitions.
//!
//! A session belongs to the principal that opened it. For any other principal it does not exist.
//!
//! The cache limits both sessions and total partitions. When it is full, the least recently used session is evicted if
//! it has been idle for [`EVICT_AFTER`]. Otherwise the new client gets no session. Kafka also lets larger sessions and
//! follower sessions evict others; Duolog's followers do not fetch.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use duolog_broker::api::{FetchPartition, FetchResults, FetchSet, Fetched, ItemResult, TopicRef};
use duolog_types::{Offset, Principal};
use kafka_protocol::ResponseError;
use parking_lot::Mutex;

use crate::metrics::KafkaMetrics;

/// Minimum idle time before a session can be evicted.
const EVICT_AFTER: Duration = Duration::from_secs(120);
/// Limit on partitions across all sessions; each takes less than 1 KiB beside its topic name.
const PARTITIONS_MAX: usize = 1 << 18;

/// No session.
pub(crate) const NO_SESSION: i32 = 0;
/// Epoch of a full request that opens a session.
const EPOCH_FIRST: i32 = 0;
/// Epoch of a full request without a session.
const EPOCH_NONE: i32 = -1;

/// Session fields of a Fetch request.
#[derive(Debug, Clone)]
pub(crate) struct SessionRequest {
    pub(crate) principal: Principal,
    pub(crate) id: i32,
    pub(crate) epoch: i32,
    /// Whether the version identifies topics by id. This must not change within a session.
    pub(crate) uses_topic_ids: bool,
    /// All partitions, or those that are new or changed.
    pub(crate) partitions: Vec<FetchPartition>,
    /// Partitions to remove from the session.
    pub(crate) forgotten: Vec<(TopicRef, i32)>,
}

/// A validated fetch. Both fields are passed back to `end` with the results.
pub(crate) struct SessionFetch {
    pub(crate) partitions: FetchSet,
    pub(crate) kind: Kind,
}

/// How a request uses sessions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Kind {
    Sessionless,
    Opening { owner: Principal, uses_topic_ids: bool },
    Incremental { id: i32, epoch: i32 },
}

/// The sessions of all connections.
pub(crate) struct FetchSessions {
    sessions_max: usize,
    partitions_max: usize,
    metrics: Arc<KafkaMetrics>,
    registry: Mutex<Registry>,
}

#[derive(Default)]
struct Registry {
    sessions: HashMap<i32, Session>,
    /// Total partitions of all sessions.
    partitions: usize,
}

struct Session {
    owner: Principal,
    uses_topic_ids: bool,
    /// The epoch that the next request must have.
    epoch: i32,
    used: Instant,
    next_position: u64,
    /// By position in the fill order.
    partitions: BTreeMap<u64, Cached>,
    /// Only partitions that change are looked up here.
    positions: HashMap<Key, u64>,
    /// The same partitions at the same positions, if the last fetch has returned them.
    set: Option<FetchSet>,
}

type Key = (TopicRef, i32);

struct Cached {
    fetch: FetchPartition,
    reported: Option<Offsets>,
}

/// Offsets last sent for a partition. They are cleared after an error, so that the next result is always sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Offsets {
    high_watermark: Offset,
    last_stable: Offset,
    log_start: Offset,
}

impl FetchSessions {
    pub(crate) fn new(sessions_max: usize, metrics: Arc<KafkaMetrics>) -> Self {
        Self { sessions_max, partitions_max: PARTITIONS_MAX, metrics, registry: Mutex::default() }
    }

    /// Validates a request and applies it to its session.
    ///
    /// # Errors
    /// `FetchSessionIdNotFound`, `InvalidFetchSessionEpoch` or `FetchSessionTopicIdError`. The client then sends a full
    /// request.
    pub(crate) fn begin(&self, request: SessionRequest, now: Instant) -> Result<SessionFetch, ResponseError> {
        let mut registry = self.registry.lock();
        let turn = match request.epoch {
            EPOCH_FIRST | EPOCH_NONE => {
                if registry.sessions.get(&request.id).is_some_and(|session| session.owner == request.principal) {
                    registry.remove(request.id);
                }
                let kind = match request.epoch {
                    EPOCH_FIRST => Kind::Opening { owner: request.principal, uses_topic_ids: request.uses_topic_ids },
                    _ => Kind::Sessionless,
                };
                Ok(SessionFetch { partitions: FetchSet::of_request(request.partitions), kind })
            }
            _ => registry.advance(request, now, self.partitions_max),
        };
        self.update_metrics(&registry);
        turn
    }

    /// Removes the results that the response omits, and returns its session id.
    ///
    /// # Errors
    /// As [`FetchSessions::begin`], when the session was evicted or used by another request meanwhile.
    pub(crate) fn end(
        &self,
        kind: Kind,
        partitions: FetchSet,
        results: &mut FetchResults,
        now: Instant,
    ) -> Result<i32, ResponseError> {
        let (id, epoch) = match kind {
            Kind::Sessionless => return Ok(NO_SESSION),
            Kind::Opening { owner, uses_topic_ids } => {
                return Ok(self.insert(Session::open(owner, uses_topic_ids, results, now), now));
            }
            Kind::Incremental { id, epoch } => (id, epoch),
        };
        let mut registry = self.registry.lock();
        let session = registry.sessions.get_mut(&id).ok_or(ResponseError::FetchSessionIdNotFound)?;
        if session.epoch != epoch {
            return Err(ResponseError::InvalidFetchSessionEpoch);
        }
        session.used = now;
        session.set = Some(partitions);
        results.retain(|position, (_, result)| session.record_sent(*position, result));
        Ok(id)
    }

    /// Returns the new session's id, or [`NO_SESSION`] if the cache is full.
    fn insert(&self, session: Session, now: Instant) -> i32 {
        let mut registry = self.registry.lock();
        let size = session.partitions.len();
        let has_capacity = |registry: &Registry| {
            registry.sessions.len() < self.sessions_max && registry.partitions + size <= self.partitions_max
        };
        while !has_capacity(&registry) {
            if !registry.evict(now) {
                return NO_SESSION;
            }
            self.metrics.fetch_sessions_evicted.inc();
        }
        let id = registry.free_id();
        registry.partitions += size;
        registry.sessions.insert(id, session);
        self.update_metrics(&registry);
        id
    }

    fn update_metrics(&self, registry: &Registry) {
        self.metrics.fetch_sessions.set(registry.sessions.len() as u64);
        self.metrics.fetch_session_partitions.set(registry.partitions as u64);
    }
}

impl Registry {
    fn remove(&mut self, id: i32) {
        if let Some(session) = self.sessions.remove(&id) {
            self.partitions -= session.partitions.len();
        }
    }

    fn advance(
        &mut self,
        request: SessionRequest,
        now: Instant,
        partitions_max: usize,
    ) -> Result<SessionFetch, ResponseError> {
        let session = self.sessions.get_mut(&request.id).filter(|session| session.owner == request.principal);
        let session = session.ok_or(ResponseError::FetchSessionIdNotFound)?;
        if session.epoch != request.epoch {
            return Err(ResponseError::InvalidFetchSessionEpoch);
        }
        if session.uses_topic_ids != request.uses_topic_ids {
            return Err(ResponseError::FetchSessionTopicIdError);
        }
        let before = session.partitions.len();
        session.update(request.partitions, &request.forgotten);
        session.epoch = next_epoch(session.epoch);
        session.used = now;
        let epoch = session.epoch;
        let size = session.partitions.len();
        let partitions = session.take_set();
        self.partitions = self.partitions - before + size;
        if size == 0 {
            self.remove(request.id);
            return Ok(SessionFetch { partitions, kind: Kind::Sessionless });
        }
        if self.partitions > partitions_max {
            self.remove(request.id);
            return Err(ResponseError::FetchSessionIdNotFound);
        }
        Ok(SessionFetch { partitions, kind: Kind::Incremental { id: request.id, epoch } })
    }

    /// Evicts the least recently used session if it has been idle long enough.
    fn evict(&mut self, now: Instant) -> bool {
        let oldest = self.sessions.iter().min_by_key(|(_, session)| session.used);
        let oldest = oldest.filter(|(_, session)| now.duration_since(session.used) >= EVICT_AFTER).map(|(id, _)| *id);
        if let Some(id) = oldest {
            self.remove(id);
        }
        oldest.is_some()
    }

    /// Ids are random, so that a client from before a restart does not hit another client's session.
    fn free_id(&self) -> i32 {
        loop {
            let [a, b, c, d, ..] = *uuid::Uuid::new_v4().as_bytes();
            let id = i32::from_be_bytes([a & 0x7f, b, c, d]);
            if id != NO_SESSION && !self.sessions.contains_key(&id) {
                return id;
            }
        }
    }
}

impl Session {
    fn open(owner: Principal, uses_topic_ids: bool, results: &FetchResults, now: Instant) -> Self {
        let mut session = Self {
            owner,
            uses_topic_ids,
            epoch: next_epoch(EPOCH_FIRST),
            used: now,
            next_position: 0,
            partitions: BTreeMap::new(),
            positions: HashMap::new(),
            set: None,
        };
        session.update(results.values().map(|(fetch, _)| fetch.clone()).collect(), &[]);
        for (fetch, result) in results.values() {
            let position = session.positions[&(fetch.topic.clone(), fetch.partition)];
            session.record_sent(position, result);
        }
        session
    }

    fn update(&mut self, changed: Vec<FetchPartition>, forgotten: &[Key]) {
        for fetch in changed {
            match self.positions.get(&(fetch.topic.clone(), fetch.partition)).copied() {
                Some(position) => {
                    let reported = self.partitions[&position].reported;
                    self.insert(position, Cached { fetch, reported });
                }
                None => self.push_back(Cached { fetch, reported: None }),
            }
        }
        for key in forgotten {
            if let Some(position) = self.positions.remove(key) {
                self.remove(position);
            }
        }
    }

    /// Appends a partition to the fill order.
    fn push_back(&mut self, cached: Cached) {
        self.positions.insert((cached.fetch.topic.clone(), cached.fetch.partition), self.next_position);
        self.insert(self.next_position, cached);
        self.next_position += 1;
    }

    fn insert(&mut self, position: u64, cached: Cached) {
        if let Some(set) = &mut self.set {
            set.insert(position, cached.fetch.clone());
        }
        self.partitions.insert(position, cached);
    }

    fn remove(&mut self, position: u64) -> Option<Cached> {
        if let Some(set) = &mut self.set {
            set.remove(position);
        }
        self.partitions.remove(&position)
    }

    fn take_set(&mut self) -> FetchSet {
        self.set.take().unwrap_or_else(|| {
            FetchSet::of_session(self.partitions.iter().map(|(at, cached)| (*at, cached.fetch.clone())).collect())
        })
    }

    /// Returns whether a result must be sent, and records it as sent. A partition that has left the set returns to it.
    fn record_sent(&mut self, position: u64, result: &ItemResult<Fetched>) -> bool {
        let Some(cached) = self.partitions.get_mut(&position) else { return true };
        let reported = Offsets::of(result);
        let has_records = result
            .as_ref()
            .is_ok_and(|fetched| !fetched.unread.is_empty() || fetched.records.iter().any(|piece| !piece.is_empty()));
        let must_send = has_records || reported.is_none() || cached.reported != reported;
        cached.reported = reported;
        if has_records {
            let cached = self.remove(position).expect("it was found above");
            self.push_back(cached);
        } else if let Some(set) = &mut self.set
            && !set.is_idle(position)
        {
            set.insert(position, cached.fetch.clone());
        }
        must_send
    }
}

impl Offsets {
    fn of(result: &ItemResult<Fetched>) -> Option<Self> {
        match result {
            Ok(fetched) if fetched.diverging.is_none() && fetched.preferred_replica.is_none() => Some(Self {
                high_watermark: fetched.high_watermark,
                last_stable: fetched.last_stable_offset,
                log_start: fetched.log_start_offset,
            }),
            Ok(_) | Err(_) => None,
        }
    }
}

fn next_epoch(epoch: i32) -> i32 {
    epoch.checked_add(1).unwrap_or(1)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use duolog_broker::BrokerError;
    use duolog_broker::api::{EpochCheck, EpochEnd};
    use duolog_types::LeaderEpoch;

    use super::*;

    fn partition(number: i32, offset: i64) -> FetchPartition {
        FetchPartition {
            topic: TopicRef::Name("t".to_owned()),
            partition: number,
            fetch_offset: Offset(offset),
            bytes_max: 1,
            epoch: EpochCheck::default(),
            last_fetched_epoch: None,
        }
    }

    fn request(id: i32, epoch: i32, partitions: &[(i32, i64)]) -> SessionRequest {
        let partitions = partitions.iter().map(|(number, offset)| partition(*number, *offset)).collect();
        SessionRequest {
            principal: Principal::Anonymous,
            id,
            epoch,
            uses_topic_ids: false,
            partitions,
            forgotten: Vec::new(),
        }
    }

    /// A high watermark, and whether there are records.
    fn fetched(high_watermark: i64, has_records: bool) -> ItemResult<Fetched> {
        Ok(Fetched {
            high_watermark: Offset(high_watermark),
            records: if has_records { vec![Bytes::from_static(b"r")] } else { Vec::new() },
            ..Fetched::default()
        })
    }

    /// A fetch that finds no partition idle.
    fn read(partitions: &mut FetchSet, result: impl Fn(i32) -> ItemResult<Fetched>) -> FetchResults {
        let all = partitions.remove_topics(|_| true);
        all.into_iter().map(|(position, fetch)| (position, (fetch.clone(), result(fetch.partition)))).collect()
    }

    fn numbers(results: &FetchResults) -> Vec<i32> {
        results.values().map(|(fetch, _)| fetch.partition).collect()
    }

    struct World {
        sessions: FetchSessions,
        now: Instant,
    }

    impl World {
        fn new(sessions_max: usize) -> Self {
            Self { sessions: FetchSessions::new(sessions_max, Arc::default()), now: Instant::now() }
        }

        fn turn(
            &self,
            request: SessionRequest,
            result: impl Fn(i32) -> ItemResult<Fetched>,
        ) -> Result<(i32, Vec<(i32, bool)>), ResponseError> {
            let mut turn = self.sessions.begin(request, self.now)?;
            let mut results = read(&mut turn.partitions, result);
            let all = numbers(&results);
            let id = self.sessions.end(turn.kind, turn.partitions, &mut results, self.now)?;
            Ok((id, all.into_iter().map(|number| (number, numbers(&results).contains(&number))).collect()))
        }

        fn open(&self, partitions: &[(i32, i64)]) -> i32 {
            self.turn(request(0, 0, partitions), |_| fetched(5, false)).unwrap().0
        }
    }

    #[test]
    fn incremental_response_has_only_changes() {
        let w = World::new(10);
        let (id, reported) = w.turn(request(0, 0, &[(0, 1), (1, 1), (2, 1)]), |_| fetched(5, false)).unwrap();
        assert!(id > 0);
        assert_eq!(reported, [(0, true), (1, true), (2, true)], "a full response has every partition");
        let quiet = w.turn(request(id, 1, &[]), |_| fetched(5, false)).unwrap();
        assert_eq!(quiet, (id, vec![(0, false), (1, false), (2, false)]));
        let moved = w.turn(request(id, 2, &[]), |number| fetched(5 + i64::from(number == 1), false)).unwrap();
        assert_eq!(moved.1, [(0, false), (1, true), (2, false)]);
        let records = w.turn(request(id, 3, &[]), |number| fetched(5 + i64::from(number == 1), number == 0)).unwrap();
        assert_eq!(records.1, [(0, true), (1, false), (2, false)]);
        let after = w.turn(request(id, 4, &[(0, 2)]), |number| fetched(5 + i64::from(number == 1), false)).unwrap();
        assert_eq!(after.1, [(1, false), (2, false), (0, false)], "a partition with records moves to the end");
    }

    #[test]
    fn new_last_stable_offset_is_sent() {
        let w = World::new(10);
        let id = w.open(&[(0, 1)]);
        let stable = |_| Ok(Fetched { high_watermark: Offset(5), last_stable_offset: Offset(1), ..Fetched::default() });
        assert_eq!(w.turn(request(id, 1, &[]), stable).unwrap().1, [(0, true)]);
        assert_eq!(w.turn(request(id, 2, &[]), stable).unwrap().1, [(0, false)]);
    }

    #[test]
    fn errors_divergence_and_next_response_are_always_sent() {
        let w = World::new(10);
        let id = w.open(&[(0, 1)]);
        let failed = |_| Err(BrokerError::LeaderNotAvailable);
        let diverging = |_| {
            let end = EpochEnd { epoch: LeaderEpoch(1), end_offset: Offset(1) };
            Ok(Fetched { high_watermark: Offset(5), diverging: Some(end), ..Fetched::default() })
        };
        for epoch in [1, 2] {
            assert_eq!(w.turn(request(id, epoch, &[]), failed).unwrap().1, [(0, true)]);
        }
        assert_eq!(w.turn(request(id, 3, &[]), diverging).unwrap().1, [(0, true)]);
        assert_eq!(w.turn(request(id, 4, &[]), |_| fetched(5, false)).unwrap().1, [(0, true)]);
        assert_eq!(w.turn(request(id, 5, &[]), |_| fetched(5, false)).unwrap().1, [(0, false)]);
    }

    #[test]
    fn partitions_are_added_updated_and_removed() {
        let w = World::new(10);
        let id = w.open(&[(0, 1), (1, 1)]);
        w.turn(request(id, 1, &[]), |_| fetched(5, false)).unwrap();
        let mut changes = request(id, 2, &[(1, 7), (2, 9)]);
        changes.forgotten = vec![(TopicRef::Name("t".to_owned()), 0), (TopicRef::Name("other".to_owned()), 0)];
        let mut turn = w.sessions.begin(changes, w.now).unwrap();
        let mut results = read(&mut turn.partitions, |_| fetched(5, false));
        let fetch_order: Vec<_> = results.values().map(|(p, _)| (p.partition, p.fetch_offset.0)).collect();
        assert_eq!(fetch_order, [(1, 7), (2, 9)]);
        w.sessions.end(turn.kind, turn.partitions, &mut results, w.now).unwrap();
        assert_eq!(numbers(&results), [2], "a new partition is sent");
        let mut last = request(id, 3, &[]);
        last.forgotten = vec![(TopicRef::Name("t".to_owned()), 1), (TopicRef::Name("t".to_owned()), 2)];
        assert_eq!(w.turn(last, |_| fetched(5, false)), Ok((NO_SESSION, Vec::new())), "an empty session ends");
        assert_eq!(w.turn(request(id, 4, &[]), |_| fetched(5, false)), Err(ResponseError::FetchSessionIdNotFound));
    }

    #[test]
    fn request_mismatching_session_is_rejected() {
        let w = World::new(10);
        let id = w.open(&[(0, 1)]);
        let error_of = |request| w.turn(request, |_| fetched(5, false)).unwrap_err();
        assert_eq!(error_of(request(id ^ 1, 1, &[])), ResponseError::FetchSessionIdNotFound);
        for epoch in [2, -2, i32::MAX] {
            assert_eq!(error_of(request(id, epoch, &[])), ResponseError::InvalidFetchSessionEpoch, "{epoch}");
        }
        let by_id = SessionRequest { uses_topic_ids: true, ..request(id, 1, &[]) };
        assert_eq!(error_of(by_id), ResponseError::FetchSessionTopicIdError);
        w.turn(request(id, 1, &[]), |_| fetched(5, false)).unwrap();
        let late = w.sessions.begin(request(id, 2, &[]), w.now).unwrap();
        assert_eq!(w.turn(request(id, 3, &[]), |_| fetched(6, false)), Ok((id, vec![(0, true)])));
        let result = w.sessions.end(late.kind, late.partitions, &mut FetchResults::new(), w.now);
        assert_eq!(result, Err(ResponseError::InvalidFetchSessionEpoch), "another request has overtaken it");
    }

    #[test]
    fn other_principal_can_neither_use_nor_close_a_session() {
        let w = World::new(10);
        let id = w.open(&[(0, 1)]);
        let of_other = |epoch| SessionRequest { principal: Principal::User("eve".into()), ..request(id, epoch, &[]) };
        for epoch in [1, 2] {
            assert_eq!(w.turn(of_other(epoch), |_| fetched(5, false)), Err(ResponseError::FetchSessionIdNotFound));
        }
        for epoch in [EPOCH_NONE, EPOCH_FIRST] {
            w.turn(of_other(epoch), |_| fetched(5, false)).unwrap();
        }
        assert_eq!(w.turn(request(id, 1, &[]), |_| fetched(5, false)), Ok((id, vec![(0, false)])));
    }

    #[test]
    fn full_request_closes_its_session() {
        let w = World::new(10);
        for (epoch, gets_one) in [(-1, false), (0, true)] {
            let id = w.open(&[(0, 1)]);
            let (next, reported) = w.turn(request(id, epoch, &[(0, 1)]), |_| fetched(5, false)).unwrap();
            assert_eq!((next != NO_SESSION, reported), (gets_one, vec![(0, true)]));
            assert_eq!(w.turn(request(id, 1, &[]), |_| fetched(5, false)), Err(ResponseError::FetchSessionIdNotFound));
        }
        assert_eq!(w.sessions.registry.lock().partitions, 1, "only the session of the second round is left");
    }

    #[test]
    fn cache_is_bounded_and_evicts_only_idle_sessions() {
        let mut w = World::new(2);
        w.sessions.partitions_max = 3;
        let first = w.open(&[(0, 1)]);
        w.now += Duration::from_secs(1);
        let second = w.open(&[(0, 1)]);
        assert_eq!(w.open(&[(0, 1)]), NO_SESSION, "both are in use");
        w.now += EVICT_AFTER - Duration::from_secs(1);
        let third = w.open(&[(0, 1), (1, 1)]);
        assert_ne!(third, NO_SESSION);
        assert_eq!(w.turn(request(first, 1, &[]), |_| fetched(5, false)), Err(ResponseError::FetchSessionIdNotFound));
        let grown = request(second, 1, &[(1, 1)]);
        assert_eq!(
            w.turn(grown, |_| fetched(5, false)),
            Err(ResponseError::FetchSessionIdNotFound),
            "no capacity to grow"
        );
        assert_eq!(w.turn(request(third, 1, &[]), |_| fetched(5, false)).map(|(id, _)| id), Ok(third));
        assert_eq!(w.sessions.registry.lock().partitions, 2);
    }

    #[test]
    fn epochs_wrap_around() {
        assert_eq!((next_epoch(0), next_epoch(i32::MAX)), (1, 1));
    }
}
