//! A handwritten log with every command and slot kind. Neighbouring fields have distinct values, so that a swap changes the bytes.
//!
//! The entries of a released level never change. Add later ones under a condition on [`Script::level`].

use bytes::Bytes;
use duolog_record::entry::{EntryBuilder, EntryHeader};
use duolog_record::group::GroupId;
use duolog_state::run::RunBarrier;
use duolog_state::{AppliedEntry, Command, EntryKind, Machine, MemoryTables};
use duolog_types::bucket::{ObjectId, ObjectRef};
use duolog_types::{
    FeatureLevel, LogIndex, ProducerEpoch, ProducerId, ProducerIdentity, Term, TimestampMs, TopicConfig, TopicId,
    TopicPartition,
};

pub const TERM: Term = Term(3);
pub const PLAIN: TopicPartition = TopicPartition { topic: TopicId([0xa1; 16]), partition: 1 };
pub const COMPACTED: TopicPartition = TopicPartition { topic: TopicId([0xa2; 16]), partition: 2 };
pub const TIERED: TopicPartition = TopicPartition { topic: TopicId([0xa3; 16]), partition: 300 };
pub const PRODUCER: ProducerIdentity = ProducerIdentity { id: ProducerId(7_000), epoch: ProducerEpoch(2) };
pub const OBJECT: ObjectRef = ObjectRef { id: ObjectId { epoch: 2, random: 1 << 100 }, size_bytes: 500, checksum: 501 };

pub fn group() -> GroupId {
    GroupId("billing".into())
}

pub fn config(key: &str, value: &str) -> TopicConfig {
    TopicConfig::new([(key, value)]).unwrap()
}

/// The command with which each golden log begins.
pub fn raise(level: FeatureLevel) -> Bytes {
    Command::RaiseLevel(level).encode(FeatureLevel::FIRST)
}

pub struct Script {
    pub level: FeatureLevel,
    pub entries: Vec<AppliedEntry>,
    machine: Machine<MemoryTables>,
    header: EntryHeader,
}

impl Script {
    pub fn new(level: FeatureLevel) -> Self {
        let header = EntryHeader { run_term: TERM, run: 1, number: 0 };
        let mut script =
            Self { level, entries: Vec::new(), machine: Machine::open(MemoryTables::new()).unwrap(), header };
        script.push(EntryKind::Command, raise(level));
        script.push(EntryKind::Blank, Bytes::new());
        script.push(EntryKind::Membership, "voters".into());
        script.push(EntryKind::RunBarrier, RunBarrier { term: TERM, run: header.run }.encode(level));
        script
    }

    pub fn tables(&self) -> &MemoryTables {
        self.machine.tables()
    }

    pub fn last_index(&self) -> LogIndex {
        LogIndex(self.entries.len() as u64 - 1)
    }

    pub fn command(&mut self, command: Command) {
        self.push(EntryKind::Command, command.encode(self.level));
    }

    /// Adds one command per item.
    pub fn all<T>(&mut self, command: impl Fn(T) -> Command, items: impl IntoIterator<Item = T>) {
        items.into_iter().for_each(|item| self.command(command(item)));
    }

    pub fn batches(&mut self, fill: impl FnOnce(&mut EntryBuilder)) {
        let mut builder = EntryBuilder::new(self.header);
        builder.note_arrival(TimestampMs(60));
        fill(&mut builder);
        self.header.number += 1;
        self.push(EntryKind::Batches, builder.finish());
    }

    pub fn next_term(&mut self) {
        self.header.run_term.0 += 1;
        self.push(EntryKind::Blank, Bytes::new());
    }

    fn push(&mut self, kind: EntryKind, body: Bytes) {
        let entry = AppliedEntry { index: LogIndex(self.entries.len() as u64), term: self.header.run_term, kind, body };
        self.machine.apply(std::slice::from_ref(&entry)).unwrap();
        self.entries.push(entry);
    }
}
