//! The logs of every feature level give the same states in this build (`docs/reference/compatibility.md`).
//!
//! `tests/golden` has two logs per level: the [`script`], and a [`SampleLog`] with stale and rejected entries.
//! With `WRITE_GOLDEN` set, missing logs of the highest level are written. A file is a gzip stream of entries, in big endian:
//!
//! ```text
//! term u64 | kind u8 | length u32 | body | the state hash after the entry u64
//! ```

mod catalog;
mod groups;
mod legacy;
mod links;
mod loss;
mod records;
mod script;
mod split;

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::{fs, slice};

use bytes::{Buf, BufMut, Bytes};
use duolog_state::command::{
    CatalogCommand, DeferredCommand, GroupCommand, LightAction, LinkCommand, LossCommand, PartitionCommand,
    SplitCommand, TierCommand, TransactionAction, TransactionCommand,
};
use duolog_state::conformance::SampleLog;
use duolog_state::{AppliedEntry, Command, EntryKind, Machine, MemoryTables, TableId, TableReader, keys, state_hash};
use duolog_types::{FeatureLevel, LogIndex, Term};
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use serde::de::{DeserializeOwned, value};

use script::Script;

const REMEDY: &str = "a released level must not change: make the change depend on a new feature level";

/// Equal bytes also mean that an earlier build can read what this build proposes.
#[test]
fn script_keeps_its_bytes_and_its_state_hashes() {
    for level in FeatureLevel::all() {
        let stored = replay("script", level, || script(level));
        // This build proposes nothing at such a level.
        if level.is_legacy() {
            continue;
        }
        let entries = script(level);
        for (entry, stored) in entries.iter().zip(&stored) {
            assert_eq!(entry, stored, "level {level}: the encoding of {} has changed; {REMEDY}", describe(entry));
        }
        assert_eq!(entries.len(), stored.len(), "level {level}: the number of entries has changed; {REMEDY}");
    }
}

#[test]
fn sample_log_keeps_its_state_hashes() {
    for level in FeatureLevel::all() {
        replay("sample", level, || {
            let mut entries: Vec<_> = SampleLog::new(1).take(500).collect();
            (entries[0].kind, entries[0].body) = (EntryKind::Command, script::raise(level));
            entries
        });
    }
}

#[test]
fn script_has_every_command() {
    let text = script(FeatureLevel::LATEST).iter().map(describe).collect::<Vec<_>>().concat();
    let enums = [
        ("command ", variants::<Command>()),
        ("Catalog(", variants::<CatalogCommand>()),
        ("Partitions(", variants::<PartitionCommand>()),
        ("Groups(", variants::<GroupCommand>()),
        ("Deferred(", variants::<DeferredCommand>()),
        ("Transactions(", variants::<TransactionCommand>()),
        ("Link(", variants::<LinkCommand>()),
        ("Split(", variants::<SplitCommand>()),
        ("Loss(", variants::<LossCommand>()),
        ("Tier(", variants::<TierCommand>()),
        ("), action: ", variants::<TransactionAction>()),
        ("}, action: ", variants::<LightAction>()),
    ];
    for (before, names) in enums {
        let used: Vec<_> = text.split(before).filter_map(|rest| rest.split(['(', ')', ' ']).next()).collect();
        let missing: Vec<_> = names.iter().filter(|name| !used.contains(&name.as_str())).collect();
        assert!(missing.is_empty(), "add {missing:?} to the script, at a new feature level");
    }
}

/// The hash after a rejected entry would say nothing about the rows of its command.
#[test]
fn script_takes_effect_and_fills_every_table() {
    let mut machine = Machine::open(MemoryTables::new()).unwrap();
    let rows = |tables: &MemoryTables| {
        let of_table = |table| tables.scan(table, b"", None, 1_000).unwrap().into_iter().map(move |row| (table, row));
        let is_position = |key: &[u8]| key == keys::APPLIED || key == keys::RUN;
        Vec::from_iter(
            TableId::ALL
                .into_iter()
                .flat_map(of_table)
                .filter(|(table, (key, _))| *table != TableId::Meta || !is_position(key)),
        )
    };
    let (mut filled, mut without_effect) = (BTreeSet::new(), Vec::new());
    for entry in script(FeatureLevel::LATEST) {
        let before = rows(machine.tables());
        let responses = machine.apply(slice::from_ref(&entry)).unwrap().responses;
        let after = rows(machine.tables());
        if after == before && entry.index.0 > 0 && matches!(entry.kind, EntryKind::Command | EntryKind::Batches) {
            without_effect.push((describe(&entry), responses));
        }
        filled.extend(after.into_iter().map(|(table, _)| table));
    }
    assert!(without_effect.is_empty(), "{without_effect:?}");
    assert_eq!(filled, BTreeSet::from(TableId::ALL));
}

fn script(level: FeatureLevel) -> Vec<AppliedEntry> {
    let mut script = Script::new(level);
    for part in [
        catalog::topics,
        catalog::access,
        catalog::topology,
        catalog::bucket,
        catalog::rebuild,
        records::append,
        records::filters,
        records::producers,
        records::half_and_delayed,
        records::check_back,
        groups::classic,
        groups::consumer_protocol,
        groups::deliveries,
        groups::transactions,
        records::light_queues,
        records::compaction,
        records::tiering,
        records::deletions,
        catalog::configs,
        links::mirror,
        split::split,
        loss::gap,
    ] {
        part(&mut script);
    }
    script.entries
}

/// The names of an enum's variants, which serde lists when it rejects another name.
fn variants<T: DeserializeOwned>() -> Vec<String> {
    let error = T::deserialize(value::StrDeserializer::<value::Error>::new("?")).err().unwrap().to_string();
    let names: Vec<_> = error.split('`').skip(3).step_by(2).map(str::to_owned).collect();
    assert!(names.len() > 1, "{error}");
    names
}

fn describe(entry: &AppliedEntry) -> String {
    match entry.kind {
        EntryKind::Command => format!("entry {} (command {:?})", entry.index, Command::decode(&entry.body).unwrap()),
        kind => format!("entry {} ({kind:?})", entry.index),
    }
}

/// Applies a stored log entry by entry and in one run, checks the hashes, and returns the entries.
fn replay(name: &str, level: FeatureLevel, generate: impl FnOnce() -> Vec<AppliedEntry>) -> Vec<AppliedEntry> {
    let path = format!("tests/golden/level-{level}-{name}.gz");
    if level == FeatureLevel::LATEST && std::env::var_os("WRITE_GOLDEN").is_some() && !fs::exists(&path).unwrap() {
        fs::create_dir_all("tests/golden").unwrap();
        fs::write(&path, encode(&generate())).unwrap();
    }
    let file = fs::read(&path).expect("every level has its logs: write those of a new level with WRITE_GOLDEN=1");
    let (entries, stored): (Vec<_>, Vec<_>) = decode(&file).into_iter().unzip();
    for ((entry, hash), stored) in entries.iter().zip(hashes(&entries, 1)).zip(&stored) {
        assert_eq!(hash, *stored, "{path}: {} gives another state; {REMEDY}", describe(entry));
    }
    assert_eq!(hashes(&entries, entries.len()).next().as_ref(), stored.last(), "{path} in one run");
    entries
}

/// The state hash after each run of `run_length` entries.
fn hashes(entries: &[AppliedEntry], run_length: usize) -> impl Iterator<Item = u64> {
    let mut machine = Machine::open(MemoryTables::new()).unwrap();
    entries.chunks(run_length).map(move |run| {
        machine.apply(run).unwrap();
        state_hash(machine.tables()).unwrap()
    })
}

fn encode(entries: &[AppliedEntry]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (entry, hash) in entries.iter().zip(hashes(entries, 1)) {
        bytes.put_u64(entry.term.0);
        bytes.put_u8(entry.kind.to_byte());
        bytes.put_u32(entry.body.len() as u32);
        bytes.put_slice(&entry.body);
        bytes.put_u64(hash);
    }
    let mut file = GzEncoder::new(Vec::new(), Compression::best());
    file.write_all(&bytes).unwrap();
    file.finish().unwrap()
}

fn decode(file: &[u8]) -> Vec<(AppliedEntry, u64)> {
    let mut bytes = Vec::new();
    GzDecoder::new(file).read_to_end(&mut bytes).unwrap();
    let (mut bytes, mut entries) = (Bytes::from(bytes), Vec::new());
    while bytes.has_remaining() {
        let (term, kind, length) =
            (Term(bytes.get_u64()), EntryKind::from_byte(bytes.get_u8()).unwrap(), bytes.get_u32());
        let entry =
            AppliedEntry { index: LogIndex(entries.len() as u64), term, kind, body: bytes.split_to(length as usize) };
        entries.push((entry, bytes.get_u64()));
    }
    entries
}
