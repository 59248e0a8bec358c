//! Which runs are loaded and evicted. This module does no I/O.
//!
//! ```text
//! Queued ──▶ Loading ──▶ Loaded, needed ◀──▶ Loaded, not needed
//!    ▲          ▼
//!    └─────── Failed
//! ```
//!
//! A load reserves its memory before it starts, so `used_bytes <= capacity_bytes`. Only a run that is alone may exceed that.
//! A run is *needed* until a consumer has read it to its end. Loads wait for the hold of such a run, so that more consumers than
//! the cache has room for take turns. With plain LRU they would evict each other's runs unread.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use duolog_state::rows::TieredRunRow;
use duolog_state::tiered_run::TieredBatch;
use duolog_types::TopicPartition;
use duolog_types::bucket::ObjectId;
use tokio::time::Instant;

use super::CacheStats;
use super::attempt::{Access, Attempt, CachedRun, Part, ReadError, ReadResult, Wanted};
use crate::error::ItemResult;

/// How long a needed run is kept after its load or its last read, and how long an abandoned load stays queued.
const HOLD: Duration = Duration::from_secs(2);
/// The limit of a hold, from the first read on. A slow consumer must not keep the others waiting.
const HOLD_MAX: Duration = Duration::from_secs(4);
/// An unused run is dropped after this time.
const IDLE_MAX: Duration = Duration::from_secs(20);
/// The pause between two attempts to load a run.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const REQUESTS_MAX: usize = 32;
/// The read-ahead of a consumer starts small, and grows with each run that it reaches.
const AHEAD_RUNS_MIN: usize = 2;
const AHEAD_RUNS_MAX: usize = 32;
/// At 30 ms per request, this allows about 1 GiB/s.
const AHEAD_BYTES_MAX: u64 = 32 << 20;
/// No read-ahead joins a longer queue.
const QUEUED_MAX: usize = 8_192;
/// Runs of one object share a request up to this size, if the gaps between them are small.
const SHARED_BYTES_MAX: u64 = 4 << 20;
const GAP_BYTES_MAX: u64 = 128 << 10;
/// The estimated memory of an entry without its batches.
const ENTRY_BYTES: u64 = 1 << 10;

/// With the first byte of the run, so neighbours in an object are neighbours in a map.
type Key = (ObjectId, Part, u64);

fn key_of(wanted: &Wanted) -> Key {
    (wanted.run.object.id, wanted.part, wanted.run.start)
}

fn cost_bytes(wanted: &Wanted) -> u64 {
    let Range { start, end } = wanted.byte_range();
    ENTRY_BYTES + (end - start) + u64::from(wanted.run.batch_count) * size_of::<TieredBatch>() as u64
}

/// The lowest is loaded first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Priority {
    Lookup,
    Consumer,
    /// With the number of runs that its consumer reads before it. Every consumer gets its next run before one gets more.
    Ahead(usize),
}

#[derive(Clone, Copy)]
enum Phase {
    /// With the time at which it got this priority.
    Queued(Priority, Instant),
    Loading,
    Loaded {
        is_needed: bool,
        held_until: Instant,
    },
    Failed(Instant),
}

struct Entry {
    attempt: Arc<Attempt>,
    phase: Phase,
    used_at: Instant,
    /// When a consumer began to read it; `None` again once it is read to its end.
    entered_at: Option<Instant>,
    /// The runs to read ahead of this one; 0 if only lookups have asked for it.
    ahead_count: usize,
    was_missed: bool,
}

impl Entry {
    fn has_handle(&self) -> bool {
        Arc::strong_count(&self.attempt) > 1
    }
}

/// A range read of one object. It must end with [`Policy::complete`].
pub(super) struct Request {
    pub(super) range: Range<u64>,
    pub(super) attempts: Vec<Arc<Attempt>>,
    /// Reserved for the buffer from which several runs are copied.
    shared_bytes: u64,
}

pub(super) struct Policy {
    /// Without the responses.
    pub(super) stats: CacheStats,
    entries: BTreeMap<Key, Entry>,
    queue: BTreeSet<(Priority, Instant, Key)>,
    /// The loaded runs in the order of eviction.
    loaded: BTreeSet<(bool, Instant, Key)>,
    /// The part of the used bytes that no consumer needs.
    spare_bytes: u64,
    requests: usize,
}

impl Policy {
    pub(super) fn new(capacity_bytes: u64) -> Self {
        let stats = CacheStats { capacity_bytes, ..CacheStats::default() };
        let queue = BTreeSet::new();
        let loaded = BTreeSet::new();
        Self { stats, entries: BTreeMap::new(), queue, loaded, spare_bytes: 0, requests: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn has_queued(&self) -> bool {
        !self.queue.is_empty()
    }

    pub(super) fn get(&mut self, wanted: &Wanted, access: Access, now: Instant) -> ReadResult<CachedRun> {
        let entry = match access {
            Access::Lookup => self.want(wanted, Priority::Lookup, 0, now),
            Access::Sequential => self.want(wanted, Priority::Consumer, AHEAD_RUNS_MIN, now),
        };
        let (found, has_consumer) = (entry.attempt.read(), entry.ahead_count > 0);
        if matches!(found, Err(ReadError::Miss(_))) && !std::mem::replace(&mut entry.was_missed, true) {
            self.stats.misses += 1;
        }
        self.stats.hits += u64::from(found.is_ok());
        if found.is_ok() && !has_consumer {
            self.set(key_of(wanted), Phase::Loaded { is_needed: false, held_until: now });
        }
        found
    }

    pub(super) fn advance(&mut self, run: CachedRun, has_first: bool, has_last: bool, now: Instant) -> usize {
        let key = key_of(&run.0.wanted);
        let entry = self.entry(key);
        let ahead_count = if has_first || entry.entered_at.is_none() { entry.ahead_count } else { 0 };
        entry.entered_at = (!has_last).then_some(entry.entered_at.unwrap_or(now));
        let held_until = entry.entered_at.map_or(now, |entered_at| (entered_at + HOLD_MAX).clamp(now, now + HOLD));
        self.set(key, Phase::Loaded { is_needed: !has_last, held_until });
        ahead_count
    }

    pub(super) fn read_ahead(&mut self, partition: TopicPartition, runs: &[TieredRunRow], now: Instant) {
        let ahead_count = (4 * runs.len()).min(AHEAD_RUNS_MAX);
        let mut total_bytes = 0;
        for (distance, &run) in runs.iter().enumerate() {
            if total_bytes >= AHEAD_BYTES_MAX || (distance > 0 && self.queue.len() >= QUEUED_MAX) {
                break;
            }
            total_bytes += run.batch_bytes;
            self.want(&Wanted { partition, run, part: Part::Whole }, Priority::Ahead(distance), ahead_count, now);
        }
    }

    /// Starts the next load, if there is room for it. The queue keeps its order, so that a large run does not starve.
    pub(super) fn next_request(&mut self, now: Instant) -> Option<Request> {
        let &(priority, _, key) = self.queue.first().filter(|_| self.requests < REQUESTS_MAX)?;
        let attempt = self.entry(key).attempt.clone();
        let bytes = cost_bytes(&attempt.wanted);
        let has_room = match priority {
            Priority::Lookup | Priority::Consumer => self.make_room(bytes, Some(now)) || self.stats.used_bytes == 0,
            // A quarter stays available for the loads that a reader waits for.
            Priority::Ahead(_) => {
                self.stats.used_bytes - self.spare_bytes + bytes <= self.stats.capacity_bytes / 4 * 3
                    && self.make_room(bytes, None)
            }
        };
        if !has_room {
            return None;
        }
        self.set(key, Phase::Loading);
        self.requests += 1;
        let mut request = Request { range: attempt.wanted.byte_range(), attempts: vec![attempt], shared_bytes: 0 };
        self.add_neighbours(key, &mut request);
        Some(request)
    }

    /// Takes the result of each attempt of the request.
    pub(super) fn complete(&mut self, request: Request, results: Vec<ItemResult<Vec<TieredBatch>>>, now: Instant) {
        self.requests -= 1;
        self.stats.used_bytes -= request.shared_bytes;
        if results.iter().any(Result::is_ok) {
            self.stats.loaded_bytes += request.range.end - request.range.start;
        }
        for (attempt, result) in request.attempts.into_iter().zip(results) {
            let key = key_of(&attempt.wanted);
            let loaded = Phase::Loaded { is_needed: true, held_until: now + HOLD };
            self.stats.failures += u64::from(result.is_err());
            self.set(key, if result.is_ok() { loaded } else { Phase::Failed(now) });
            self.entry(key).used_at = now;
            attempt.complete(result);
        }
    }

    /// Drops the entries that no reader has asked for lately.
    pub(super) fn expire(&mut self, now: Instant) {
        let is_idle = |entry: &Entry| {
            let idle_max = if matches!(entry.phase, Phase::Queued(..)) { HOLD } else { IDLE_MAX };
            !entry.has_handle() && now > entry.used_at + idle_max
        };
        let idle: Vec<Key> = self.entries.iter().filter(|(_, entry)| is_idle(entry)).map(|(key, _)| *key).collect();
        idle.into_iter().for_each(|key| self.remove(key));
    }

    /// The entry of a run. Its load is queued with at least this priority, unless it has begun or just failed.
    fn want(&mut self, wanted: &Wanted, priority: Priority, ahead_count: usize, now: Instant) -> &mut Entry {
        let key = key_of(wanted);
        let queued = Phase::Queued(priority, now);
        let entry = self.entries.entry(key).or_insert_with(|| {
            self.queue.insert((priority, now, key));
            let attempt = Attempt::new(*wanted, None);
            Entry { attempt, phase: queued, used_at: now, entered_at: None, ahead_count, was_missed: false }
        });
        (entry.used_at, entry.ahead_count) = (now, entry.ahead_count.max(ahead_count));
        match entry.phase {
            Phase::Queued(before, _) if priority < before => self.set(key, queued),
            Phase::Failed(at) if now >= at + RETRY_PAUSE => {
                let Err(ReadError::Failed(error)) = entry.attempt.read() else { unreachable!("the load has failed") };
                entry.attempt = Attempt::new(*wanted, Some(error));
                self.set(key, queued);
            }
            Phase::Queued(..) | Phase::Loading | Phase::Loaded { .. } | Phase::Failed(_) => {}
        }
        self.entry(key)
    }

    /// Adds the queued runs next to the first one. Slow partitions have small runs, and a request for each would limit the rate.
    fn add_neighbours(&mut self, key: Key, request: &mut Request) {
        let (object, part, start) = key;
        let queued = |(_, entry): (&Key, &Entry)| {
            // A run that has failed must not take others with it.
            (matches!(entry.phase, Phase::Queued(..)) && !entry.attempt.is_retry()).then(|| entry.attempt.clone())
        };
        let after = self.entries.range(key..(object, part, start + SHARED_BYTES_MAX));
        let before = self.entries.range((object, part, start.saturating_sub(SHARED_BYTES_MAX))..key).rev();
        let neighbours: Vec<Arc<Attempt>> = after.chain(before).filter_map(queued).collect();
        for attempt in neighbours {
            let own = attempt.wanted.byte_range();
            let range = &request.range;
            let joined = own.start.min(range.start)..own.end.max(range.end);
            let is_near = own.start <= range.end + GAP_BYTES_MAX && range.start <= own.end + GAP_BYTES_MAX;
            let shared_bytes = joined.end - joined.start;
            let added_bytes = shared_bytes - request.shared_bytes;
            if is_near
                && shared_bytes <= SHARED_BYTES_MAX
                && self.make_room(cost_bytes(&attempt.wanted) + added_bytes, None)
            {
                self.stats.used_bytes += added_bytes;
                self.set(key_of(&attempt.wanted), Phase::Loading);
                (request.range, request.shared_bytes) = (joined, shared_bytes);
                request.attempts.push(attempt);
            }
        }
    }

    /// Evicts runs until `bytes` are free. It evicts a needed run only if its hold has ended by `now`.
    fn make_room(&mut self, bytes: u64, now: Option<Instant>) -> bool {
        while self.stats.used_bytes + bytes > self.stats.capacity_bytes {
            let mut evictable =
                self.loaded.iter().take_while(|(is_needed, until, _)| !is_needed || Some(*until) <= now);
            let Some(&(.., key)) = evictable.find(|(.., key)| !self.entries[key].has_handle()) else { return false };
            self.remove(key);
        }
        true
    }

    fn entry(&mut self, key: Key) -> &mut Entry {
        self.entries.get_mut(&key).expect("an entry stays while it is indexed or has a handle")
    }

    /// Changes a phase, with the indexes and the sums.
    fn set(&mut self, key: Key, phase: Phase) {
        let bytes = self.leave_phase(key);
        self.entry(key).phase = phase;
        match phase {
            Phase::Queued(priority, since) => drop(self.queue.insert((priority, since, key))),
            Phase::Loading => self.stats.used_bytes += bytes,
            Phase::Loaded { is_needed, held_until } => {
                self.loaded.insert((is_needed, held_until, key));
                self.stats.used_bytes += bytes;
                self.spare_bytes += if is_needed { 0 } else { bytes };
            }
            Phase::Failed(_) => {}
        }
    }

    fn remove(&mut self, key: Key) {
        self.leave_phase(key);
        self.entries.remove(&key);
    }

    /// Takes an entry out of the indexes and the sums. Returns its cost.
    fn leave_phase(&mut self, key: Key) -> u64 {
        let entry = &self.entries[&key];
        let bytes = cost_bytes(&entry.attempt.wanted);
        match entry.phase {
            Phase::Queued(priority, since) => drop(self.queue.remove(&(priority, since, key))),
            Phase::Loading => self.stats.used_bytes -= bytes,
            Phase::Loaded { is_needed, held_until } => {
                self.loaded.remove(&(is_needed, held_until, key));
                self.stats.used_bytes -= bytes;
                self.spare_bytes -= if is_needed { 0 } else { bytes };
            }
            Phase::Failed(_) => {}
        }
        bytes
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use duolog_record::TagFilter;
    use duolog_types::bucket::ObjectRef;
    use duolog_types::{Offset, TimestampMs, TopicId};

    use super::*;

    const MIB: u64 = 1 << 20;
    const LATENCY_MS: u64 = 30;

    /// A run of a partition. The runs with the same number share an object.
    fn wanted(partition: usize, number: u64, run_bytes: u64) -> Wanted {
        let time = TimestampMs(0);
        let run = TieredRunRow {
            base_offset: Offset(0),
            end_offset: Offset(1),
            object: ObjectRef { id: ObjectId { epoch: 1, random: number.into() }, size_bytes: 0, checksum: 0 },
            start: partition as u64 * run_bytes,
            index_bytes: 0,
            index_checksum: 0,
            batch_count: 1,
            batch_bytes: run_bytes,
            position_bytes: 0,
            max_timestamp: time,
            running_max_timestamp: time,
            first_arrival: time,
            last_arrival: time,
            last_time: time,
            tags: TagFilter::NONE,
        };
        let partition = TopicPartition { topic: TopicId([1; 16]), partition: partition as u32 };
        Wanted { partition, run, part: Part::Whole }
    }

    fn succeed(policy: &mut Policy, request: Request, now: Instant) {
        let results = request.attempts.iter().map(|_| Ok(Vec::new())).collect();
        policy.complete(request, results, now);
    }

    /// Lets consumers read `runs` runs each, in virtual time. Each reads up to 1 MiB per step. Checks that no run is loaded twice.
    /// Returns the rate in percent of that without misses, and the number of requests.
    fn read_backlog(consumers: usize, runs: u64, run_bytes: u64, step_ms: u64, capacity_bytes: u64) -> (u64, u64) {
        let mut policy = Policy::new(capacity_bytes);
        let start = Instant::now();
        let reads_per_run = run_bytes.div_ceil(MIB);
        let mut positions = vec![0; consumers];
        let mut in_flight = VecDeque::<(u64, Request)>::new();
        let mut loaded = BTreeSet::new();
        let mut elapsed_ms = 0;
        let mut requests = 0;
        while positions.iter().any(|position| *position < runs * reads_per_run) {
            let now = start + Duration::from_millis(elapsed_ms);
            while let Some((_, request)) = in_flight.pop_front_if(|(due_ms, _)| *due_ms <= elapsed_ms) {
                assert!(
                    request.attempts.iter().all(|attempt| loaded.insert(key_of(&attempt.wanted))),
                    "a run was loaded twice"
                );
                succeed(&mut policy, request, now);
            }
            for (consumer, position) in positions.iter_mut().enumerate() {
                let number = *position / reads_per_run;
                let read = *position % reads_per_run;
                let current = wanted(consumer, number, run_bytes);
                if number < runs
                    && let Ok(run) = policy.get(&current, Access::Sequential, now)
                {
                    let count = policy.advance(run, read == 0, read + 1 == reads_per_run, now);
                    let next = (number + 1..runs).take(count).map(|number| wanted(consumer, number, run_bytes).run);
                    policy.read_ahead(current.partition, &next.collect::<Vec<_>>(), now);
                    *position += 1;
                }
            }
            while let Some(request) = policy.next_request(now) {
                in_flight.push_back((elapsed_ms + LATENCY_MS, request));
                requests += 1;
            }
            assert!(policy.stats.used_bytes <= capacity_bytes.max(cost_bytes(&wanted(0, 0, run_bytes))));
            elapsed_ms += step_ms;
            assert!(elapsed_ms < 60_000, "no progress");
        }
        policy.expire(start + Duration::from_millis(elapsed_ms) + IDLE_MAX);
        assert_eq!((policy.is_empty(), policy.stats.used_bytes, policy.spare_bytes), (true, 0, 0));
        (100 * runs * reads_per_run * step_ms / elapsed_ms, requests)
    }

    #[test]
    fn read_ahead_hides_the_latency() {
        let (rate, _) = read_backlog(1, 256, 4 * MIB, 1, 192 * MIB);
        assert!(rate >= 90, "{rate} %");
    }

    #[test]
    fn small_runs_share_requests() {
        let (rate, requests) = read_backlog(500, 16, 32 << 10, 15, 192 * MIB);
        assert!(rate >= 75 && requests <= 100, "{rate} %, {requests} requests");
    }

    #[test]
    fn consumers_take_turns_in_a_small_cache() {
        for capacity_bytes in [MIB, 24 * MIB, 192 * MIB] {
            read_backlog(50, 8, 4 * MIB, 10, capacity_bytes);
        }
    }

    #[test]
    fn slow_consumer_loses_its_run_to_a_lookup_first() {
        let mut policy = Policy::new(MIB);
        let start = Instant::now();
        let [slow, other, lookup] = [0, 1, 2].map(|number| wanted(0, number, MIB));
        assert!(policy.get(&slow, Access::Sequential, start).is_err());
        let request = policy.next_request(start).unwrap();
        succeed(&mut policy, request, start);
        assert!(
            policy.get(&other, Access::Sequential, start).is_err()
                && policy.get(&lookup, Access::Lookup, start).is_err()
        );
        for elapsed in (0..=HOLD_MAX.as_secs()).map(Duration::from_secs) {
            let run = policy.get(&slow, Access::Sequential, start + elapsed).unwrap();
            policy.advance(run, false, false, start + elapsed);
            let next = policy.next_request(start + elapsed).map(|request| key_of(&request.attempts[0].wanted));
            assert_eq!(next, (elapsed == HOLD_MAX).then(|| key_of(&lookup)));
        }
    }
}
