//! Pop tests over the real state machine: consumers of one group receive, acknowledge, reschedule and lose messages
//! across failovers.
//!
//! Checked after every step: the applied state matches the queue; a message is redelivered only after its timeout; a
//! message of a message group is delivered only after its predecessors are settled or directly after them. Checked at
//! the end: every matching message is settled.

use std::collections::{BTreeMap, BTreeSet};

use duolog_leader::pop::{Bounds, ConnectionId, NewDelivery, Offer, PopQueue, PopState, PopUpdate, Renewal};
use duolog_record::group::GroupId;
use duolog_state::command::{Command, PartitionCommand};
use duolog_state::reader;
use duolog_state::{AppliedEntry, EntryKind, Machine, MemoryTables};
use duolog_types::{
    DeliveryId, FeatureLevel, LogIndex, Offset, Term, TimestampMs, TopicConfig, TopicId, TopicPartition,
};
use proptest::prelude::*;

const TP: TopicPartition = TopicPartition { topic: TopicId([7; 16]), partition: 3 };
const ATTEMPTS_MAX: u32 = 4;
const DEAD_LETTER_MS: i64 = 50;
/// Small enough for a few messages to reach.
const NARROW: Bounds = Bounds { held_max: 3, ahead: 1 };

fn connection_of(renewer: u8) -> ConnectionId {
    ConnectionId(u64::from(renewer))
}

#[derive(Debug, Clone)]
enum Step {
    /// A record of this message group (0: none), and whether it matches the filter.
    Append(u64, bool),
    Receive {
        count: usize,
        invisible_ms: i64,
        renewer: Option<u8>,
        /// Only this many redeliveries can be read. The rest are released and no new message is acquired.
        readable: Option<usize>,
    },
    Acknowledge(usize),
    Move {
        receipt: usize,
        invisible_ms: i64,
    },
    Keep(u8),
    /// A consumer shuts down.
    Release(u8),
    /// A receipt handle's delivery is resent.
    Resend(usize),
    /// A receipt handle's message never reached its consumer.
    ReleaseMessage(usize),
    Pass(i64),
    Touch,
    /// Seeks by this many messages, in either direction.
    Seek(i64),
    Expire,
    FailOver,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => (0_u64..4, prop::bool::weighted(0.8)).prop_map(|(group, is_match)| Step::Append(group, is_match)),
        6 => (1_usize..6, 0_i64..200, prop::option::of(0_u8..2), prop::option::weighted(0.3, 0_usize..4))
            .prop_map(|(count, invisible_ms, renewer, readable)| Step::Receive { count, invisible_ms, renewer, readable }),
        6 => (0_usize..64).prop_map(Step::Acknowledge),
        2 => (0_usize..64, 0_i64..100).prop_map(|(receipt, invisible_ms)| Step::Move { receipt, invisible_ms }),
        1 => (0_u8..2).prop_map(Step::Keep),
        1 => (0_u8..2).prop_map(Step::Release),
        1 => (0_usize..64).prop_map(Step::Resend),
        1 => (0_usize..64).prop_map(Step::ReleaseMessage),
        3 => (1_i64..120).prop_map(Step::Pass),
        1 => Just(Step::Touch),
        1 => (-5_i64..3).prop_map(Step::Seek),
        1 => Just(Step::Expire),
        1 => Just(Step::FailOver),
    ]
}

struct World {
    machine: Machine<MemoryTables>,
    index: u64,
    queue: PopQueue,
    log: Vec<(Option<u64>, bool)>,
    now: i64,
    next_id: u128,
    readable: usize,
    /// Receipt handles that consumers hold, valid or not.
    receipts: Vec<(DeliveryId, Offset)>,
    /// The due time of each pending message.
    due: BTreeMap<Offset, i64>,
    acknowledged: BTreeSet<Offset>,
    /// Delivery count per message, excluding deliveries that never reached the consumer.
    attempts: BTreeMap<Offset, u32>,
    /// Messages that reached the maximum attempts, by their last delivery.
    exhausted: Vec<(DeliveryId, Offset)>,
}

fn group() -> GroupId {
    GroupId("g".to_owned())
}

impl World {
    fn new() -> Self {
        let mut world = Self {
            machine: Machine::open(MemoryTables::default()).unwrap(),
            index: 0,
            queue: PopQueue::load(group(), TP, Offset(0), Default::default()).with_bounds(NARROW),
            log: Vec::new(),
            now: 1_000,
            next_id: 1,
            readable: usize::MAX,
            receipts: Vec::new(),
            due: BTreeMap::new(),
            acknowledged: BTreeSet::new(),
            attempts: BTreeMap::new(),
            exhausted: Vec::new(),
        };
        world.apply(&Command::Partitions(PartitionCommand::UpsertTopic {
            topic_id: TP.topic,
            catalog_version: 1,
            partitions: vec![TP.partition],
            config: TopicConfig::default(),
        }));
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

    fn propose(&mut self, update: PopUpdate) {
        self.apply(&Command::Pop(vec![update]));
    }

    fn load(&self) -> PopQueue {
        let state = reader::pop_state(self.machine.tables(), TP, &group()).unwrap();
        PopQueue::load(group(), TP, Offset(0), state).with_bounds(NARROW)
    }

    fn id(&mut self) -> DeliveryId {
        self.next_id += 1;
        DeliveryId(self.next_id)
    }

    fn receive(&mut self, count: usize, invisible_ms: i64, renewer: Option<u8>) {
        let mut acquisition = self.queue.take(TimestampMs(self.now), count, ATTEMPTS_MAX);
        let due_again: Vec<Offset> =
            acquisition.exhausted().chain(acquisition.taken().map(|taken| taken.offset)).collect();
        let is_too_much = due_again.len() > self.readable;
        for offset in due_again.into_iter().skip(self.readable) {
            acquisition.release_message(offset);
            self.due.insert(offset, self.now);
        }
        while !is_too_much && acquisition.has_capacity() {
            let cursor = self.queue.cursor();
            let Some((order, is_match)) = self.log.get(cursor.0 as usize).copied() else { break };
            if self.queue.offer(&mut acquisition, cursor, order, is_match) == Offer::Full {
                break;
            }
        }
        let taken: Vec<_> = acquisition.taken().collect();
        let exhausted: Vec<_> = acquisition.exhausted().collect();
        assert!(taken.len() <= count);
        let mut before: Vec<Offset> = Vec::new();
        for message in &taken {
            let offset = message.offset;
            assert!(self.log[offset.0 as usize].1, "{offset} does not match the filter");
            assert!(!self.acknowledged.contains(&offset), "{offset} was settled");
            assert!(self.due.get(&offset).is_none_or(|due| *due <= self.now), "{offset} is still invisible");
            let attempts = self.attempts.entry(offset).or_default();
            *attempts += 1;
            assert_eq!(message.attempt, *attempts, "attempts of {offset}");
            assert!(*attempts <= ATTEMPTS_MAX);
            self.check_order(offset, &before);
            before.push(offset);
        }
        assert!(exhausted.iter().all(|offset| self.attempts[offset] == ATTEMPTS_MAX));
        let (delivery, dead_letter_id, released) = (self.id(), self.id(), self.id());
        let due = self.now + invisible_ms;
        let dead_lettered_at = self.now + DEAD_LETTER_MS;
        let kept_for = renewer.map(|renewer| renewer.to_string());
        let update = self.queue.deliver(
            acquisition,
            NewDelivery { id: delivery, due: TimestampMs(due), renewer: kept_for },
            dead_letter_id,
            TimestampMs(dead_lettered_at),
            released,
        );
        if let Some(renewer) = renewer {
            self.queue.delivered_over(delivery, connection_of(renewer));
        }
        if let Some(update) = update {
            self.propose(update);
        }
        for message in taken {
            self.receipts.push((delivery, message.offset));
            self.due.insert(message.offset, due);
        }
        for offset in exhausted {
            self.exhausted.push((dead_letter_id, offset));
            self.due.insert(offset, dead_lettered_at);
        }
    }

    /// Every earlier message of its group is settled, or delivered right before it.
    fn check_order(&self, offset: Offset, before: &[Offset]) {
        let Some(order) = self.log[offset.0 as usize].0 else { return };
        for (earlier, (other, is_match)) in (0..offset.0).map(Offset).zip(&self.log) {
            let is_done = self.acknowledged.contains(&earlier) || before.contains(&earlier);
            assert!(*other != Some(order) || !is_match || is_done, "{offset} was delivered before {earlier}");
        }
    }

    fn acknowledge(&mut self, receipt: (DeliveryId, Offset)) {
        let is_out = self.queue.is_out(receipt.0, receipt.1);
        let (good, update) = self.queue.acknowledge(&[receipt, (receipt.0, Offset(9_999))]);
        assert_eq!(good, [is_out, false]);
        if is_out {
            self.acknowledged.insert(receipt.1);
            self.due.remove(&receipt.1);
            self.propose(update);
        } else {
            assert!(update.is_empty());
        }
    }

    fn run(&mut self, step: Step) {
        match step {
            Step::Append(group, is_match) => self.log.push(((group > 0).then_some(group), is_match)),
            Step::Receive { count, invisible_ms, renewer, readable } => {
                self.readable = readable.unwrap_or(usize::MAX);
                self.receive(count, invisible_ms, renewer);
                self.readable = usize::MAX;
            }
            Step::Acknowledge(at) if !self.receipts.is_empty() => {
                self.acknowledge(self.receipts[at % self.receipts.len()]);
            }
            Step::Move { receipt, invisible_ms } if !self.receipts.is_empty() => {
                let receipt = self.receipts[receipt % self.receipts.len()];
                let (new, due) = (self.id(), self.now + invisible_ms);
                if let Some(update) = self.queue.move_message(receipt, new, TimestampMs(due)) {
                    self.propose(update);
                    self.receipts.push((new, receipt.1));
                    self.due.insert(receipt.1, due);
                    assert!(!self.queue.is_out(receipt.0, receipt.1), "the old receipt handle is invalid");
                }
            }
            Step::Resend(receipt) if !self.receipts.is_empty() => {
                let (old, _) = self.receipts[receipt % self.receipts.len()];
                if !self.queue.may_resend(old) {
                    return;
                }
                let new = self.id();
                let out: Vec<Offset> = self.queue.delivery(old).iter().map(|message| message.offset).collect();
                out.iter().enumerate().for_each(|(at, offset)| self.check_order(*offset, &out[..at]));
                let due = self.now + 70;
                let update = self.queue.resend(old, new, TimestampMs(due));
                assert!(!update.is_empty() && !out.is_empty());
                self.propose(update);
                for offset in out {
                    assert!(!self.queue.is_out(old, offset) && self.queue.is_out(new, offset));
                    self.receipts.push((new, offset));
                    self.due.insert(offset, due);
                    self.exhausted.iter_mut().filter(|at| **at == (old, offset)).for_each(|at| at.0 = new);
                }
            }
            Step::ReleaseMessage(receipt) if !self.receipts.is_empty() => {
                let (receipt, new) = (self.receipts[receipt % self.receipts.len()], self.id());
                if let Some(update) = self.queue.release_message(receipt, new, TimestampMs(self.now)) {
                    self.propose(update);
                    // No consumer has the new receipt handle.
                    self.due.insert(receipt.1, self.now);
                    *self.attempts.get_mut(&receipt.1).expect("it was delivered") -= 1;
                }
            }
            Step::Acknowledge(_) | Step::Move { .. } | Step::Resend(_) | Step::ReleaseMessage(_) => {}
            Step::Keep(renewer) => {
                let (before, due) = (TimestampMs(self.now + 50), TimestampMs(self.now + 300));
                let renewal = Renewal { now: TimestampMs(self.now), before, due, ms_max: i64::MAX };
                let update = self.queue.keep(&renewer.to_string(), connection_of(renewer), renewal);
                for (id, due) in &update.extended {
                    for message in self.queue.delivery(*id) {
                        self.due.insert(message.offset, due.0);
                    }
                }
                if !update.is_empty() {
                    self.propose(update);
                }
            }
            Step::Release(renewer) => {
                let update = self.queue.release(&renewer.to_string(), TimestampMs(self.now + 20));
                for (id, due) in &update.extended {
                    for message in self.queue.delivery(*id) {
                        assert!(self.due[&message.offset] > due.0, "no due time is extended");
                        self.due.insert(message.offset, due.0);
                    }
                }
                if !update.is_empty() {
                    self.propose(update);
                }
            }
            Step::Pass(ms) => self.now += ms,
            Step::Touch => {
                let update = self.queue.touch(TimestampMs(self.now));
                self.propose(update);
                let row = reader::pop_cursor(self.machine.tables(), TP, &group()).unwrap().unwrap();
                assert_eq!((row.offset, row.at), (self.queue.cursor(), TimestampMs(self.now)));
            }
            Step::Seek(by) => self.seek(by),
            Step::Expire => {
                let mut update = PopUpdate::new(group(), TP);
                update.delete = true;
                self.propose(update);
                self.queue = self.load();
                assert_eq!(self.queue.cursor(), Offset(0));
                self.begin_at(Offset(0));
            }
            Step::FailOver => self.queue = self.load(),
        }
    }

    fn seek(&mut self, by: i64) {
        let to = Offset((self.queue.cursor().0 + by).clamp(0, self.log.len() as i64));
        let update = self.queue.seek(to, TimestampMs(self.now));
        self.propose(update);
        assert_eq!((self.queue.pending(), self.queue.progress()), (0, to));
        self.begin_at(to);
    }

    /// Messages before the offset are settled; all others are delivered again.
    fn begin_at(&mut self, offset: Offset) {
        self.acknowledged = (0..offset.0).map(Offset).collect();
        self.due.clear();
        self.attempts.clear();
        self.exhausted.clear();
    }

    fn check(&self) {
        let out = self.queue.deliveries().values().flat_map(|row| &row.messages).map(|message| message.offset);
        assert_eq!(self.queue.progress(), out.min().unwrap_or(self.queue.cursor()));
        let applied = self.load();
        assert_eq!(applied.deliveries(), self.queue.deliveries());
        assert!(applied.cursor() <= self.queue.cursor());
    }

    /// Runs well-behaved consumers until the queue is drained.
    fn acknowledge_all(&mut self) {
        for _ in 0..10_000 {
            self.now += 1_000;
            let before = self.receipts.len();
            self.receive(5, 1, None);
            for at in before..self.receipts.len() {
                self.acknowledge(self.receipts[at]);
            }
            for dead_letter_id in std::mem::take(&mut self.exhausted) {
                self.acknowledge(dead_letter_id);
            }
            if self.queue.pending() == 0 && self.queue.cursor().0 as usize == self.log.len() {
                break;
            }
        }
        let matching = (0..).map(Offset).zip(&self.log).filter(|(_, (_, is_match))| *is_match);
        for (offset, _) in matching {
            assert!(self.acknowledged.contains(&offset), "{offset} was lost");
        }
        assert!(self.queue.deliveries().is_empty());
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, ..ProptestConfig::default() })]

    #[test]
    fn no_message_is_lost_or_delivered_out_of_order(steps in prop::collection::vec(step(), 1..160)) {
        let mut world = World::new();
        for step in steps {
            world.run(step);
            world.check();
        }
        world.acknowledge_all();
    }
}

#[test]
fn blocked_message_is_delivered_after_group_head_is_acked() {
    let mut world = World::new();
    for group in [1, 1, 2, 1] {
        world.run(Step::Append(group, true));
    }
    world.receive(1, 100, None);
    // The rest of group 1 is held and has no receipt handle; group 2 continues.
    world.receive(5, 100, None);
    assert_eq!(world.receipts.iter().map(|(_, offset)| offset.0).collect::<Vec<_>>(), [0, 2]);
    assert_eq!(world.queue.pending(), 4);
    let forged = (DeliveryId(0), Offset(1));
    assert_eq!(world.queue.acknowledge(&[forged]), (vec![false], PopUpdate::new(group(), TP)));
    assert_eq!(world.queue.move_message(forged, DeliveryId(99), TimestampMs(1)), None);
    world.acknowledge(world.receipts[0]);
    world.queue = world.load();
    world.receive(5, 100, None);
    assert_eq!(world.receipts.iter().map(|(_, offset)| offset.0).collect::<Vec<_>>(), [0, 2, 1, 3]);
}

/// The delivery timed out and another consumer now has its first messages.
#[test]
fn rest_of_lost_response_waits_for_other_consumers_messages() {
    let mut queue = PopQueue::load(group(), TP, Offset(0), PopState::default());
    let take = |queue: &mut PopQueue, id: u128, count: usize, now: i64| {
        let mut acquisition = queue.take(TimestampMs(now), count, 9);
        while acquisition.has_capacity() && queue.cursor() < Offset(4) {
            queue.offer(&mut acquisition, queue.cursor(), Some(1), true);
        }
        let due = TimestampMs(now + 10);
        queue
            .deliver(
                acquisition,
                NewDelivery { id: DeliveryId(id), due, renewer: None },
                DeliveryId(98),
                due,
                DeliveryId(99),
            )
            .unwrap();
    };
    take(&mut queue, 1, 4, 0);
    assert!(queue.may_resend(DeliveryId(1)));
    take(&mut queue, 2, 3, 10);
    assert!(queue.may_resend(DeliveryId(2)));
    assert!(!queue.may_resend(DeliveryId(1)), "the first three are in another delivery");
    queue.acknowledge(&[0, 1, 2].map(|offset| (DeliveryId(2), Offset(offset))));
    assert!(queue.may_resend(DeliveryId(1)) && !queue.may_resend(DeliveryId(2)));
}

/// The leader that acquired these messages may have crashed before it wrote the response.
#[test]
fn failover_renews_only_deliveries_known_to_be_received() {
    let mut world = World::new();
    for _ in 0..3 {
        world.run(Step::Append(0, true));
    }
    world.receive(2, 100, Some(1));
    world.run(Step::FailOver);
    world.run(Step::Keep(1));
    assert!(world.due.values().all(|due| *due == 1_100), "the response may be lost: {:?}", world.due);
    world.acknowledge(world.receipts[0]);
    world.run(Step::Keep(1));
    assert_eq!(world.due.get(&Offset(1)), Some(&1_100), "it is not due soon enough to be renewed");
    world.run(Step::Pass(60));
    world.run(Step::Keep(1));
    assert_eq!(world.due.get(&Offset(1)), Some(&1_360), "the consumer has settled its neighbour, so it has this one");
    world.check();
}

/// A lost response must not block its messages for as long as the consumer lives.
#[test]
fn heartbeat_renews_only_deliveries_of_its_connection() {
    let mut queue = PopQueue::load(group(), TP, Offset(0), PopState::default());
    for (id, over) in [(7, Some(1)), (8, Some(2)), (9, None)] {
        let mut acquisition = queue.take(TimestampMs(0), 2, 9);
        for _ in 0..2 {
            queue.offer(&mut acquisition, queue.cursor(), None, true);
        }
        let kept = NewDelivery { id: DeliveryId(id), due: TimestampMs(60), renewer: Some("c".to_owned()) };
        queue.deliver(acquisition, kept, DeliveryId(100), TimestampMs(60), DeliveryId(101)).unwrap();
        if let Some(over) = over {
            queue.delivered_over(DeliveryId(id), ConnectionId(over));
        }
    }
    let live = |queue: &mut PopQueue, connection: u64, now: i64| {
        let (before, due) = (TimestampMs(now + 40), TimestampMs(now + 60));
        let renewal = Renewal { now: TimestampMs(now), before, due, ms_max: i64::MAX };
        let update = queue.keep("c", ConnectionId(connection), renewal);
        update.extended.iter().map(|(id, _)| id.0).collect::<Vec<_>>()
    };
    assert_eq!(live(&mut queue, 1, 30), [7], "the others may be lost");
    // Once received, a delivery is renewed over any connection.
    assert_eq!(live(&mut queue, 3, 60), [7]);
    queue.acknowledge(&[(DeliveryId(9), Offset(4))]);
    assert_eq!(live(&mut queue, 3, 90), [7, 9], "a message of it is settled, so it was received");
}

/// The consumer may reconnect before the delivery is due. An immediate heartbeat may predate the response.
#[test]
fn response_counts_as_received_well_before_delivery_timeout() {
    for (first_sign, prolonged) in [(1_000, 0), (10_000, 1)] {
        let mut queue = PopQueue::load(group(), TP, Offset(0), PopState::default());
        let mut acquisition = queue.take(TimestampMs(0), 1, 9);
        queue.offer(&mut acquisition, Offset(0), None, true);
        let kept = NewDelivery { id: DeliveryId(7), due: TimestampMs(60_000), renewer: Some("c".to_owned()) };
        queue.deliver(acquisition, kept, DeliveryId(8), TimestampMs(60_000), DeliveryId(9)).unwrap();
        queue.delivered_over(DeliveryId(7), ConnectionId(1));
        let mut live = |connection: u64, now: i64| {
            let (before, due) = (TimestampMs(now + 40_000), TimestampMs(now + 60_000));
            let renewal = Renewal { now: TimestampMs(now), before, due, ms_max: i64::MAX };
            queue.keep("c", ConnectionId(connection), renewal).extended.len()
        };
        assert_eq!((live(1, first_sign), live(2, 30_000)), (0, prolonged));
    }
}

/// A delivery that a live consumer has lost track of is renewed only for a limited time.
#[test]
fn delivery_renewal_is_limited() {
    let mut queue = PopQueue::load(group(), TP, Offset(0), PopState::default());
    let mut acquisition = queue.take(TimestampMs(0), 1, 9);
    queue.offer(&mut acquisition, Offset(0), None, true);
    let kept = NewDelivery { id: DeliveryId(7), due: TimestampMs(60), renewer: Some("c".to_owned()) };
    queue.deliver(acquisition, kept, DeliveryId(8), TimestampMs(60), DeliveryId(9)).unwrap();
    queue.delivered_over(DeliveryId(7), ConnectionId(1));
    let mut live = |now: i64| {
        let (before, due) = (TimestampMs(now + 40), TimestampMs(now + 60));
        let update = queue.keep("c", ConnectionId(1), Renewal { now: TimestampMs(now), before, due, ms_max: 180 });
        update.extended.iter().map(|(_, due)| due.0).collect::<Vec<_>>()
    };
    assert_eq!((live(10), live(30), live(80)), (vec![], vec![90], vec![140]));
    assert_eq!((live(130), live(189)), (vec![190], vec![249]));
    assert_eq!((live(240), live(300)), (vec![], vec![]), "180 ms after the first heartbeat");
}

/// A message group at its held limit, where a later delivery times out before the one with the first message. The
/// blocked messages must not hide their predecessor.
#[test]
fn group_head_is_redelivered_at_held_limit() {
    let mut queue = PopQueue::load(group(), TP, Offset(0), PopState::default());
    let take = |queue: &mut PopQueue, count: usize, now: i64| {
        let mut acquisition = queue.take(TimestampMs(now), count, 9);
        while queue.offer(&mut acquisition, queue.cursor(), Some(1), true) == Offer::Done {}
        let taken: Vec<i64> = acquisition.taken().map(|taken| taken.offset.0).collect();
        let (id, due) = (DeliveryId(now as u128 + 10), TimestampMs(now + 100));
        queue.deliver(acquisition, NewDelivery { id, due, renewer: None }, DeliveryId(1), due, DeliveryId(2));
        taken
    };
    assert_eq!(take(&mut queue, 6, 0), [0, 1, 2, 3, 4, 5]);
    // The consumer postpones the first message past the others.
    queue.move_message((DeliveryId(10), Offset(0)), DeliveryId(2), TimestampMs(150)).unwrap();
    assert_eq!(take(&mut queue, 4, 149), [0_i64; 0], "all of them wait for the first one");
    assert_eq!(take(&mut queue, 4, 150), [0, 1, 2, 3]);
}

/// Otherwise it would be dead-lettered without ever being delivered.
#[test]
fn unreadable_message_consumes_no_attempt() {
    let mut queue = PopQueue::load(group(), TP, Offset(0), PopState::default());
    let mut attempts = |now: i64, is_readable: bool| {
        let mut acquisition = queue.take(TimestampMs(now), 1, 2);
        queue.offer(&mut acquisition, Offset(0), None, true);
        assert_eq!(acquisition.exhausted().count(), 0);
        let taken: Vec<u32> = acquisition.taken().map(|taken| taken.attempt).collect();
        if !is_readable {
            acquisition.miss(Offset(0));
        }
        let (id, due) = (DeliveryId(now as u128 + 10), TimestampMs(now + 1));
        queue.deliver(acquisition, NewDelivery { id, due, renewer: None }, DeliveryId(1), due, DeliveryId(2));
        taken
    };
    assert_eq!([attempts(0, true), attempts(1, false), attempts(2, false), attempts(3, true)], [[1], [2], [2], [2]]);
}

#[test]
fn unreadable_message_blocks_its_successors() {
    let mut queue = PopQueue::load(group(), TP, Offset(0), PopState::default());
    let mut take = |now: i64, unreadable: Option<Offset>| {
        let mut acquisition = queue.take(TimestampMs(now), 9, 9);
        while acquisition.has_capacity() && queue.cursor() < Offset(6) {
            queue.offer(&mut acquisition, queue.cursor(), Some(queue.cursor().0 as u64 % 2), true);
        }
        unreadable.into_iter().for_each(|offset| acquisition.miss(offset));
        let taken: Vec<i64> = acquisition.taken().map(|taken| taken.offset.0).collect();
        let ids = [0, 1, 2].map(|id| DeliveryId(now as u128 * 10 + id + 1));
        queue.deliver(
            acquisition,
            NewDelivery { id: ids[0], due: TimestampMs(now + 10), renewer: None },
            ids[1],
            TimestampMs(now + 50),
            ids[2],
        );
        taken
    };
    assert_eq!(take(0, None), [0, 1, 2, 3, 4, 5]);
    assert_eq!(take(10, Some(Offset(2))), [0, 1, 3, 5]);
    assert_eq!(take(20, None), [0, 1, 3, 5], "4 waits for 2");
    assert_eq!(take(60, None), [0, 1, 2, 3, 4, 5]);
}
