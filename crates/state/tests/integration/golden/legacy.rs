//! The states of levels 1 and 2 continue at level 6.

use std::fs;

use bytes::Bytes;
use duolog_state::command::CatalogCommand;
use duolog_state::run::RunBarrier;
use duolog_state::{AppliedEntry, Command, EntryKind, Machine, MemoryTables, Response, reader, state_hash};
use duolog_types::{
    Acl, AclOperation, AclPermission, AclResourceType, FeatureLevel, GroupHash, LogIndex, PatternType, Term,
    TopicConfig,
};

use super::decode;
use super::script::config;

type Entry = (EntryKind, Bytes);

struct Replica(Machine<MemoryTables>);

impl Replica {
    fn new() -> Self {
        Self(Machine::open(MemoryTables::new()).unwrap())
    }

    /// Opens the tables again first, as a restart does.
    fn apply(&mut self, entries: &[Entry]) -> Vec<Response> {
        self.0 = Machine::open(self.0.tables().clone()).unwrap();
        let first = self.0.applied().map_or(0, |applied| applied.index.0 + 1);
        let term = self.0.applied().map_or(Term(1), |applied| applied.term);
        let entry = |((kind, body), index): (Entry, u64)| AppliedEntry { index: LogIndex(index), term, kind, body };
        self.0.apply(&Vec::from_iter(entries.iter().cloned().zip(first..).map(entry))).unwrap().responses
    }

    fn hash(&self) -> u64 {
        state_hash(self.0.tables()).unwrap()
    }
}

fn stored(level: FeatureLevel, name: &str) -> Vec<(AppliedEntry, u64)> {
    decode(&fs::read(format!("tests/golden/level-{level}-{name}.gz")).unwrap())
}

/// A command whose encoding is the same at all levels.
fn command(command: Command, level: FeatureLevel) -> Entry {
    (EntryKind::Command, [&[level.0], &command.encode(FeatureLevel::SIX)[1..]].concat().into())
}

fn catalog(catalog: CatalogCommand, level: FeatureLevel) -> Entry {
    command(Command::Catalog(catalog), level)
}

#[test]
fn replica_that_restarts_after_each_entry_has_the_stored_states() {
    for level in [FeatureLevel::ONE, FeatureLevel::TWO] {
        let mut tables = MemoryTables::new();
        for (entry, hash) in stored(level, "script") {
            let mut machine = Machine::open(tables).unwrap();
            machine.apply(std::slice::from_ref(&entry)).unwrap();
            tables = machine.tables().clone();
            assert_eq!(state_hash(&tables).unwrap(), hash, "level {level}, entry {}", entry.index);
        }
    }
}

/// A real log starts with a membership, which has no level.
#[test]
fn replica_that_replays_from_the_start_has_the_rows_of_the_earlier_build() {
    let membership = (EntryKind::Membership, Bytes::from("voters"));
    let blank = (EntryKind::Blank, Bytes::new());
    for level in [FeatureLevel::ONE, FeatureLevel::TWO] {
        let raise = |level| command(Command::RaiseLevel(level), level);
        // The first entry makes this one write its membership as the earlier build did.
        let mut earlier = Replica::new();
        earlier.apply(&[raise(FeatureLevel::ONE), membership.clone(), raise(level)]);
        let mut replaying = Replica::new();
        replaying.apply(&[blank.clone(), membership.clone()]);
        replaying.apply(&[raise(level)]);
        assert_eq!((replaying.0.feature_level(), replaying.hash()), (level, earlier.hash()));
    }

    // The earlier build has applied no command and no barrier.
    let barrier = (EntryKind::RunBarrier, RunBarrier { term: Term(1), run: 0 }.encode(FeatureLevel::SIX));
    let mut earlier = Replica::new();
    earlier.apply(&[command(Command::RaiseLevel(FeatureLevel::ONE), FeatureLevel::ONE), membership.clone()]);
    earlier.apply(std::slice::from_ref(&barrier));
    let mut replaying = Replica::new();
    replaying.apply(&[blank, membership, barrier]);
    assert_eq!((replaying.0.feature_level(), replaying.hash()), (FeatureLevel::SIX, earlier.hash()));
}

#[test]
fn topic_keeps_the_hash_of_the_level_of_its_creation() {
    for (level, expected) in [(FeatureLevel::ONE, GroupHash::SipHash), (FeatureLevel::TWO, GroupHash::Murmur2)] {
        let mut replica = Replica::new();
        for (entry, _) in stored(level, "script") {
            replica.0.apply(&[entry]).unwrap();
            if !reader::topics(replica.0.tables()).unwrap().is_empty() {
                break;
            }
        }
        let mut alter = |config: TopicConfig, level| {
            let (id, topic) = reader::topics(replica.0.tables()).unwrap().remove(0);
            let change = CatalogCommand::AlterTopicConfig { id, config, expected_version: topic.version };
            assert!(matches!(replica.apply(&[catalog(change, level)])[..], [Response::TopicChanged { .. }]));
            reader::topic_by_id(replica.0.tables(), id).unwrap().unwrap().config.group_hash()
        };
        assert_eq!(alter(config("retention.ms", "7"), FeatureLevel::TWO), expected);
        assert_eq!(alter(config("retention.ms", "8"), FeatureLevel::SIX), expected);
        assert_eq!(alter(config(GroupHash::CONFIG, "murmur2"), FeatureLevel::SIX), GroupHash::Murmur2);
        assert_eq!(alter(TopicConfig::default(), FeatureLevel::SIX), expected);

        let expected_version = reader::topic_defaults(replica.0.tables()).unwrap().version;
        let change = CatalogCommand::PutTopicDefaults { defaults: config("retention.ms", "9"), expected_version };
        replica.apply(&[catalog(change, FeatureLevel::SIX)]);
        let config = reader::topics(replica.0.tables()).unwrap().remove(0).1.config;
        assert_eq!((config.retention_ms(), config.group_hash()), (Some(9), expected));
    }
}

#[test]
fn acl_that_matches_nothing_is_replayed_and_can_be_deleted_but_not_added_again() {
    let acl = Acl {
        resource_type: AclResourceType::Topic,
        pattern: PatternType::Literal,
        name: "orders".to_owned(),
        principal: "User:shop".to_owned(),
        host: "client.example".to_owned(),
        operation: AclOperation::Read,
        permission: AclPermission::Allow,
    };
    let mut replica = Replica::new();
    let mut count_after = |change: fn(Vec<Acl>) -> CatalogCommand, level| {
        replica.apply(&[catalog(change(vec![acl.clone()]), level)]);
        reader::acls(replica.0.tables()).unwrap().len()
    };
    assert_eq!(count_after(CatalogCommand::AddAcls, FeatureLevel::TWO), 1);
    assert_eq!(count_after(CatalogCommand::DeleteAcls, FeatureLevel::SIX), 0);
    assert_eq!(count_after(CatalogCommand::AddAcls, FeatureLevel::SIX), 0);
}

#[test]
fn truncated_and_extended_commands_are_rejected() {
    let entries = [FeatureLevel::ONE, FeatureLevel::TWO].into_iter().flat_map(|level| stored(level, "script"));
    for (AppliedEntry { body, .. }, _) in entries.filter(|(entry, _)| entry.kind == EntryKind::Command) {
        for length in (0..body.len()).step_by(body.len() / 100 + 1) {
            Command::decode(&body[..length]).unwrap_err();
        }
        Command::decode(&[&body[..], &[0]].concat()).unwrap_err();
    }
}
