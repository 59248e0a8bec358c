//! Goal: the queue of a share group behaves like one state per offset, and its updates replicate it.
//! Method: random steps against such a model over the real state machine, and sequences that were observed on Kafka 4.4.

use std::ops::Range;

use duolog_leader::pop::AcknowledgeType::{Accept, Gap, Reject, Release, Renew};
use duolog_leader::pop::AcquireMode::{BatchOptimized, RecordLimit};
use duolog_leader::pop::{AcknowledgeError, AcknowledgeType, AcquireMode, PopQueue, PopUpdate};
use duolog_record::group::GroupId;
use duolog_state::command::{Command, PartitionCommand};
use duolog_state::{AppliedEntry, EntryKind, Machine, MemoryTables, reader};
use duolog_types::{
    FeatureLevel, LogIndex, Offset, RetryPolicy, ShareConfig, Term, TimestampMs, TopicConfig, TopicId, TopicPartition,
};
use proptest::prelude::*;

const TP: TopicPartition = TopicPartition { topic: TopicId([7; 16]), partition: 3 };

fn group() -> GroupId {
    GroupId("g".to_owned())
}

struct World {
    machine: Machine<MemoryTables>,
    index: u64,
    term: Term,
    queue: PopQueue,
    config: ShareConfig,
    batches: Vec<Range<i64>>,
    now: TimestampMs,
}

impl World {
    fn new(config: ShareConfig, batches: Vec<Range<i64>>) -> Self {
        let machine = Machine::open(MemoryTables::default()).unwrap();
        let queue = PopQueue::load_share(group(), TP, Default::default(), Term(1));
        let mut world = Self { machine, index: 0, term: Term(1), queue, config, batches, now: TimestampMs(1_000) };
        world.apply(&Command::Partitions(PartitionCommand::UpsertTopic {
            topic_id: TP.topic,
            catalog_version: 1,
            partitions: vec![TP.partition],
            config: TopicConfig::default(),
        }));
        world.queue.start_at(Offset(0));
        world.commit();
        world
    }

    fn apply(&mut self, command: &Command) {
        let entry = AppliedEntry {
            index: LogIndex(self.index),
            term: Term(1),
            kind: EntryKind::Command,
            body: command.encode(FeatureLevel::LATEST),
        };
        self.index += 1;
        self.machine.apply(&[entry]).unwrap();
    }

    fn load(&self) -> PopQueue {
        PopQueue::load_share(group(), TP, reader::share_state(self.machine.tables(), TP, &group()).unwrap(), self.term)
    }

    fn propose(&mut self, update: PopUpdate) {
        self.apply(&Command::Pop(vec![update]));
        let state = |queue: &PopQueue| {
            (queue.deliveries().clone(), queue.cursor(), queue.progress(), queue.has_start(), queue.state_epoch())
        };
        assert_eq!(state(&self.load()), state(&self.queue));
    }

    fn commit(&mut self) {
        let update = self.queue.share_update(self.now);
        self.propose(update);
    }

    fn fetch(&mut self, member: &str, records_max: usize, mode: AcquireMode) -> Vec<(Range<i64>, u32)> {
        let end = Offset(self.batches.last().unwrap().end);
        let mut acquisition = self.queue.plan_acquisition(end, (records_max, mode), &self.config, self.now);
        assert_eq!(
            acquisition.wanted().map(|wanted| wanted.start),
            self.queue.first_available(end, &self.config, self.now)
        );
        while let Some(wanted) = acquisition.wanted() {
            // A read may return more than is wanted.
            for batch in self.batches.iter().filter(|batch| batch.end > wanted.start.0).take(2) {
                acquisition.offer(Offset(batch.start)..Offset(batch.end));
            }
        }
        let acquired = self.queue.acquire(acquisition, member, &self.config, self.now);
        acquired.into_iter().map(|range| (range.offsets.start.0..range.offsets.end.0, range.delivery_count)).collect()
    }

    fn acknowledge(&mut self, member: &str, ranges: &[(Range<i64>, AcknowledgeType)]) -> Result<(), AcknowledgeError> {
        let ranges: Vec<_> =
            ranges.iter().map(|(range, kind)| (Offset(range.start)..Offset(range.end), *kind)).collect();
        self.queue.acknowledge_ranges(member, &ranges, &self.config, self.now)
    }
}

#[test]
fn redeliveries_shrink_as_in_kafka() {
    let cases: [&[i64]; 4] =
        [&[100, 100], &[100, 100, 1], &[100, 100, 100, 50, 1], &[100, 100, 100, 100, 100, 50, 25, 12, 6, 1]];
    for sizes in cases {
        let config = ShareConfig { deliveries_max: sizes.len() as u32, ..ShareConfig::default() };
        let mut world = World::new(config, vec![0..100, 100..200]);
        for (count, size) in (1..).zip(sizes) {
            assert_eq!(world.fetch("a", 100, BatchOptimized), [(0..*size, count)], "{sizes:?}");
            world.acknowledge("a", &[(0..*size, Release)]).unwrap();
        }
        assert_eq!(world.queue.progress().0, *sizes.last().unwrap());
    }
}

#[test]
fn one_record_closes_the_window_unless_the_group_backs_off() {
    for (backoff, next) in [(None, vec![]), (Some(RetryPolicy::Customized(vec![9])), vec![(120..180, 1)])] {
        let config = ShareConfig { record_locks_max: 100, backoff, ..ShareConfig::default() };
        let mut world = World::new(config, vec![0..60, 60..120, 120..180]);
        assert_eq!(world.fetch("a", 500, BatchOptimized), [(0..120, 1)]);
        assert_eq!(world.fetch("b", 500, BatchOptimized), []);
        assert_eq!(world.acknowledge("a", &[(1..121, Accept)]), Err(AcknowledgeError::NeverAcquired));
        world.acknowledge("a", &[(1..120, Accept)]).unwrap();
        assert_eq!(world.fetch("b", 500, BatchOptimized), next);
    }
}

#[test]
fn compacted_offsets_are_settled() {
    let mut world = World::new(ShareConfig::default(), vec![0..2, 4..6, 9..10]);
    assert_eq!(world.fetch("a", 3, RecordLimit), [(0..2, 1), (4..5, 1)]);
    world.acknowledge("a", &[(0..2, Release), (4..5, Release)]).unwrap();
    world.batches.remove(0);
    assert_eq!(world.fetch("a", 9, RecordLimit), [(4..5, 2), (5..6, 1), (9..10, 1)]);
    assert_eq!(world.queue.progress(), Offset(4));
}

#[test]
fn late_reset_is_ignored_also_after_a_deletion() {
    let mut world = World::new(ShareConfig::default(), vec![0..5, 5..10]);
    let pop = PopQueue::load(group(), TP, Offset(1), Default::default()).touch(world.now);
    world.propose(pop);
    for (epoch, start, next) in
        [(2, Some(7), Some(7)), (2, Some(7), Some(8)), (4, None, None), (3, Some(0), None), (5, Some(0), Some(0))]
    {
        let update = world.queue.reset_share(epoch, start.map(Offset), world.now);
        world.propose(update);
        assert_eq!(world.fetch("a", 1, RecordLimit).pop(), next.map(|next| (next..next + 1, 1)));
        assert_eq!(reader::share_queues(world.machine.tables()).unwrap().pop(), next.map(|_| (group(), TP)));
        assert_eq!(reader::pop_groups(world.machine.tables(), TP).unwrap(), [group()]);
    }
}

#[derive(Debug, Clone)]
enum Step {
    Fetch(usize, AcquireMode),
    /// Consecutive ranges by their lengths, from this far above the member's first offset.
    Acknowledge(i64, Vec<(i64, AcknowledgeType)>),
    Wait(i64),
    Close,
    Failover,
    StoreLetters,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum State {
    AvailableAt(i64),
    HeldUntil(&'static str, i64),
    Archiving,
    Settled,
}

/// The state and the delivery count of each offset.
type Model = [(State, u32); 24];

const LOCK_MS: i64 = 10;
const DELIVERIES_MAX: u32 = 4;

fn failed(world: &World, count: u32) -> State {
    let delay_ms = world.config.backoff.as_ref().map_or(0, |_| i64::from(count));
    if count == DELIVERIES_MAX { State::Archiving } else { State::AvailableAt(world.now.0 + delay_ms) }
}

fn offsets(model: &Model, matches: impl Fn(State) -> bool) -> Vec<i64> {
    (0..).zip(model).filter(|(_, (state, _))| matches(*state)).map(|(offset, _)| offset).collect()
}

fn run(world: &mut World, model: &mut Model, member: &'static str, step: &Step) {
    let now = world.now.0;
    match step {
        Step::Fetch(records_max, mode) => {
            let available = offsets(model, |state| matches!(state, State::AvailableAt(at) if at <= now));
            let mut taken = Vec::new();
            for (range, count) in world.fetch(member, *records_max, *mode) {
                for offset in range {
                    assert_eq!(count, model[offset as usize].1 + 1);
                    model[offset as usize] = (State::HeldUntil(member, now + LOCK_MS), count);
                    taken.push(offset);
                }
            }
            assert!(
                available.starts_with(&taken) && taken.is_empty() == available.is_empty(),
                "{taken:?} of {available:?}"
            );
            assert!(*mode == BatchOptimized || taken.len() <= *records_max);
        }
        Step::Acknowledge(skipped, runs) => {
            let held = offsets(model, |state| matches!(state, State::HeldUntil(holder, _) if holder == member));
            let (start, mut next, mut ranges) =
                (world.queue.progress().0, held.first().unwrap_or(&0) + skipped, Vec::new());
            for (length, kind) in runs {
                ranges.push((next..next + length, *kind));
                next += length;
            }
            let each = ranges.iter().flat_map(|(range, kind)| range.clone().map(|offset| (offset, *kind)));
            let each: Vec<_> = each.filter(|(offset, _)| *offset >= start).collect();
            let is_valid = each.iter().all(|(offset, _)| held.contains(offset));
            assert_eq!(world.acknowledge(member, &ranges).is_ok(), is_valid);
            for (offset, kind) in each.into_iter().filter(|_| is_valid) {
                let (state, count) = &mut model[offset as usize];
                *state = match kind {
                    Gap | Accept => State::Settled,
                    Release => failed(world, *count),
                    Reject => State::Archiving,
                    Renew => State::HeldUntil(member, now + LOCK_MS),
                };
            }
        }
        Step::Wait(ms) => {
            world.now.0 += ms;
            world.queue.expire_locks(&world.config, world.now);
        }
        Step::Close => world.queue.release_member(member, world.queue.last_delivery(), &world.config, world.now),
        Step::Failover => {
            world.term.0 += 1;
            world.queue = world.load();
        }
        Step::StoreLetters => {
            for (id, _) in Vec::from_iter(world.queue.dead_letters()) {
                world.queue.end_delivery(id);
            }
        }
    }
    for (state, count) in model {
        match (step, *state) {
            (Step::Wait(_), State::HeldUntil(_, due)) if due <= world.now.0 => *state = failed(world, *count),
            (Step::Close, State::HeldUntil(holder, _)) if holder == member => *state = failed(world, *count),
            (Step::Failover, State::HeldUntil(..)) => (*state, *count) = (State::AvailableAt(0), *count - 1),
            (Step::StoreLetters, State::Archiving) => *state = State::Settled,
            _ => {}
        }
    }
}

fn step() -> impl Strategy<Value = Step> {
    let runs = prop::collection::vec((1..3_i64, prop::sample::select(AcknowledgeType::ALL.to_vec())), 1..4);
    prop_oneof![
        6 => (1..9_usize, prop::sample::select(vec![BatchOptimized, RecordLimit])).prop_map(|(max, mode)| Step::Fetch(max, mode)),
        6 => (0..3_i64, runs).prop_map(|(skipped, runs)| Step::Acknowledge(skipped, runs)),
        3 => (1..8_i64).prop_map(Step::Wait),
        3 => prop::sample::select(vec![Step::Close, Step::Failover, Step::StoreLetters]),
    ]
}

proptest! {
    #[test]
    fn ranges_match_one_state_per_offset(
        backs_off in any::<bool>(),
        steps in prop::collection::vec((prop::sample::select(vec!["a", "b"]), step()), 0..80),
    ) {
        let config = ShareConfig {
            lock_ms: LOCK_MS as u32,
            deliveries_max: DELIVERIES_MAX,
            backoff: backs_off.then(|| RetryPolicy::Customized(vec![1, 2, 3])),
            dead_letter_topic: Some("letters".to_owned()),
            ..ShareConfig::default()
        };
        let mut world = World::new(config, vec![0..5, 5..6, 6..7, 7..16, 16..19, 19..24]);
        let mut model: Model = [(State::AvailableAt(0), 0); 24];
        for (member, step) in steps {
            run(&mut world, &mut model, member, &step);
            world.commit();
            let unsettled = offsets(&model, |state| state != State::Settled);
            assert_eq!(world.queue.progress().0, *unsettled.first().unwrap_or(&24));
            assert_eq!(world.queue.unsettled(Offset(0)..Offset(24)), unsettled.len() as u64);
            assert_eq!(world.queue.in_flight(), offsets(&model, |state| matches!(state, State::HeldUntil(..))).len() as u64);
        }
    }
}
