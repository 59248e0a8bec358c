//! The script's split, and splits of the script's earlier states.

use std::collections::BTreeSet;
use std::slice;

use duolog_state::command::{CatalogCommand, PartitionCommand, SplitCommand};
use duolog_state::tables::Row;
use duolog_state::{
    AppliedEntry, Command, EntryKind, Machine, MemoryTables, Response, TableId, TableReader, TableWriter, WriteSet,
    keys, reader,
};
use duolog_types::split::{SplitIntent, SplitReason};
use duolog_types::topology::{Member, MoveReason, Placement, ReplicaId, Topology};
use duolog_types::{BrokerGroupId, FeatureLevel, LogIndex, NodeId, Offset, TopicConfig, TopicId, TopicPartition};

use super::script::{COMPACTED, PLAIN, Script, TERM, TIERED};

const PARENT: BrokerGroupId = BrokerGroupId(1);
const CHILD: BrokerGroupId = BrokerGroupId(8);
const MIRROR: TopicPartition = TopicPartition { topic: TopicId([0xb1; 16]), partition: 0 };

type State = Machine<MemoryTables>;

pub fn split(script: &mut Script) {
    let topology = change_topology(script.tables(), |topology| topology.groups.get_mut(&PARENT).unwrap().complete());
    script.all(|command| command, [topology, catalog(SplitCommand::SetManual(true))]);
    let expected_version = reader::topology(script.tables()).unwrap().version;
    script.command(catalog(SplitCommand::Begin { intent: intent(&[MIRROR]), expected_version }));
    script.command(Command::Split(intent(&[MIRROR])));
    script.command(catalog(SplitCommand::Switch { child: CHILD, index: script.last_index() }));
    script.command(Command::BecomeChild(intent(&[TIERED])));
    let intent = Box::new(SplitIntent { child: BrokerGroupId(CHILD.0 + 2), ..*intent(&[PLAIN]) });
    script.command(catalog(SplitCommand::Restore { intent, index: script.last_index() }));
}

fn catalog(command: SplitCommand) -> Command {
    Command::Catalog(CatalogCommand::Split(command))
}

fn change_topology(tables: &MemoryTables, change: fn(&mut Topology)) -> Command {
    let mut topology = reader::topology(tables).unwrap();
    topology.version += 1;
    change(&mut topology);
    Command::Catalog(CatalogCommand::PutTopology(Box::new(topology)))
}

fn intent(partitions: &[TopicPartition]) -> Box<SplitIntent> {
    let replica = ReplicaId::new(NodeId(3), 20);
    let placement =
        Placement { epoch: 0, replicas: vec![replica], moving: None, founders: [(replica, Member::default())].into() };
    Box::new(SplitIntent {
        parent: PARENT,
        child: CHILD,
        placement,
        partitions: partitions.to_vec(),
        reason: SplitReason::Size,
    })
}

fn next_entry(state: &State, command: &Command) -> AppliedEntry {
    let index = LogIndex(state.applied().unwrap().index.0 + 1);
    AppliedEntry { index, term: TERM, kind: EntryKind::Command, body: command.encode(FeatureLevel::LATEST) }
}

fn apply(state: &mut State, command: &Command) -> Response {
    let entry = next_entry(state, command);
    state.apply(&[entry]).unwrap().responses.remove(0)
}

fn rows(state: &State) -> BTreeSet<(TableId, Row)> {
    let of_table =
        |table| state.tables().scan(table, b"", None, 1_000).unwrap().into_iter().map(move |row| (table, row));
    TableId::ALL.into_iter().flat_map(of_table).collect()
}

fn copy(state: &State) -> State {
    let (mut tables, mut changes) = (MemoryTables::new(), WriteSet::default());
    for (table, (key, value)) in rows(state) {
        changes.put(table, key, value);
    }
    tables.write(&changes).unwrap();
    Machine::open(tables).unwrap()
}

/// The rows that must be on exactly one side.
fn divided_rows(state: &State) -> BTreeSet<(TableId, Row)> {
    let mut rows = rows(state);
    rows.retain(|(table, (key, _))| match table {
        TableId::Meta | TableId::Catalog => false,
        TableId::Topics => matches!(key[0], b'p' | b'm'),
        TableId::PreparedIds => key[0] == b'i',
        _ => true,
    });
    rows
}

fn entries_before_split() -> impl Iterator<Item = AppliedEntry> {
    let entries = super::script(FeatureLevel::LATEST).into_iter();
    entries.take_while(|entry| entry.kind != EntryKind::Command || !Command::is_split(&entry.body))
}

fn state_before_split() -> State {
    let mut state = Machine::open(MemoryTables::new()).unwrap();
    state.apply(&Vec::from_iter(entries_before_split())).unwrap();
    state
}

#[test]
fn split_after_any_entry_leaves_each_row_on_one_side() {
    let mut state = Machine::open(MemoryTables::new()).unwrap();
    for entry in entries_before_split() {
        let previous = copy(&state);
        state.apply(slice::from_ref(&entry)).unwrap();
        for moved in [[PLAIN, MIRROR], [COMPACTED, TIERED]] {
            // The last entry shares the chunk, so its producers are only in the cache.
            let [parent, child] =
                [Command::Split(intent(&moved)), Command::BecomeChild(intent(&moved))].map(|command| {
                    let mut side = copy(&previous);
                    side.apply(&[entry.clone(), next_entry(&state, &command)]).unwrap();
                    side
                });
            let (kept, taken) = (divided_rows(&parent), divided_rows(&child));
            assert_eq!(&kept & &taken, BTreeSet::new(), "entry {}", entry.index);
            assert_eq!(&kept | &taken, divided_rows(&state), "entry {}", entry.index);
            for (table, (key, _)) in taken.iter().filter(|(table, _)| *table != TableId::Timers) {
                let mut named = key.windows(keys::PARTITION_BYTES).filter_map(keys::parse_partition);
                assert!(named.any(|tp| moved.contains(&tp)), "{table:?} {key:?}");
            }
            let counts = |state: &State| reader::check_back_counts(state.tables()).unwrap();
            let (owner, other) = if moved.contains(&PLAIN) { (&child, &parent) } else { (&parent, &child) };
            assert_eq!(
                (counts(owner).in_doubt, counts(owner).parked),
                (counts(&state).in_doubt, counts(&state).parked)
            );
            assert_eq!((counts(other).in_doubt, counts(other).parked, counts(&child).committed), (0, 0, 0));
            assert!(other.tables().scan(TableId::Timers, b"", None, 1).unwrap().is_empty());
        }
    }
}

#[test]
fn parent_splits_once_and_never_changes_a_moved_partition() {
    let (mut state, split) = (state_before_split(), Command::Split(intent(&[MIRROR])));
    let index = next_entry(&state, &split).index;
    for is_pending in [true, false] {
        assert_eq!(state.pending_split(&next_entry(&state, &split)).unwrap().is_some(), is_pending);
        assert_eq!(apply(&mut state, &split), Response::Split { index });
    }
    let before = divided_rows(&state);
    let advance = |partition| PartitionCommand::AdvanceLogStart { partition, offset: Offset(4) };
    assert_eq!(apply(&mut state, &Command::PartitionsBatch(vec![advance(TIERED), advance(MIRROR)])), Response::Moved);
    let (topic_id, config) = (MIRROR.topic, TopicConfig::default());
    let upsert = PartitionCommand::UpsertTopic { topic_id, catalog_version: 9, partitions: vec![0], config };
    assert_eq!(apply(&mut state, &Command::Partitions(upsert)), Response::Unchanged);
    assert_eq!(divided_rows(&state), before);
    assert_eq!(reader::moved_to(state.tables(), MIRROR).unwrap(), Some(CHILD));
}

#[test]
fn catalog_switches_once_and_rejects_moves_until_the_child_is_founded() {
    let mut state = state_before_split();
    let change = |state: &mut State, change: fn(&mut Topology)| {
        let command = change_topology(state.tables(), change);
        apply(state, &command)
    };
    let start_move: fn(&mut Topology) = |topology| topology.set_target(PARENT, &[NodeId(9)], MoveReason::Balance);
    for index in [5, 6].map(LogIndex) {
        assert!(matches!(change(&mut state, start_move), Response::Invalid(_)));
        assert!(matches!(change(&mut state, |topology| topology.add_group(&[NodeId(3)])), Response::Invalid(_)));
        assert_eq!(apply(&mut state, &catalog(SplitCommand::Switch { child: CHILD, index })), Response::Ok);
    }
    let topology = reader::topology(state.tables()).unwrap();
    assert_eq!((topology.splits.children[&CHILD].index, topology.next_replica_number), (LogIndex(5), 21));
    assert_eq!(reader::topic_by_id(state.tables(), MIRROR.topic).unwrap().unwrap().partitions, [CHILD]);
    assert_eq!(change(&mut state, |topology| topology.groups.get_mut(&CHILD).unwrap().complete()), Response::Ok);
    assert_eq!(change(&mut state, start_move), Response::Ok);
}
