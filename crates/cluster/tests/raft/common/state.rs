//! A replicated state that only records the applied entries, in memory and on request in a file. The body of each
//! entry counts as one batch.

use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use duolog_raft::storage::apply_pacer::ApplyUrgency;
use duolog_raft::storage::log_store::AppendListener;
use duolog_raft::storage::state_dir::{ReplicatedState, StateFactory, StateFiles};
use duolog_raft::types::type_config::CommandResponse;
use duolog_raft::types::watermarks::Mark;
use duolog_simulator::DiskOperation;
use duolog_state::command::CatalogCommand;
use duolog_state::reader::{Cursors, Deletions, LiveBatch, LiveQuery, StoredBatch};
use duolog_state::{AppliedEntry, Command, EntryKind, MemoryTables, Response, TableReader};
use duolog_types::topology::Topology;
use duolog_types::{BatchLocation, BrokerGroupId, LogIndex, Offset, Term, TopicId, TopicPartition, fnv1a};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::gate::Gate;

/// An applied entry: its position and the start of its body.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seen {
    pub term: u64,
    pub index: u64,
    pub text: String,
    size_bytes: u32,
    hash: u64,
}

impl Seen {
    pub fn location(&self) -> BatchLocation {
        let partition = TopicPartition { topic: TopicId([1; 16]), partition: (self.index % 2) as u32 };
        BatchLocation { partition, index: LogIndex(self.index), start: 0, size_bytes: self.size_bytes }
    }

    pub fn is_body(&self, bytes: &[u8]) -> bool {
        fnv1a(bytes) == self.hash
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct File {
    seen: Vec<Seen>,
    membership: Option<(u64, u64, Vec<u8>)>,
    topology: Topology,
}

impl File {
    fn applied(&self) -> Option<Mark> {
        self.seen.last().map(|seen| Mark { term: seen.term, index: seen.index })
    }
}

/// Records what each state of a node applied and was opened with. Flushes and checkpoints pass a gate. The last field
/// lists the text prefixes of the entries whose batch is dead.
#[derive(Clone, Default)]
pub struct Recorder(Arc<Mutex<BTreeMap<BrokerGroupId, Recorded>>>, Gate, Arc<Mutex<Vec<&'static str>>>);

#[derive(Default)]
struct Recorded {
    file: File,
    /// How many entries the state held when it was opened last.
    opened_with: usize,
    durable_entries: usize,
    /// Where it is flushed to; `None` after [`Recorder::undo_flushes`].
    path: Option<PathBuf>,
    /// Number of checkpoints since then.
    checkpoints: u64,
    listed_batches: u64,
}

/// Number of body bytes recorded.
const TEXT_BYTES_MAX: usize = 24;

/// The text at the beginning of a body.
pub fn text_of(body: &[u8]) -> String {
    let end = body.iter().take(TEXT_BYTES_MAX).position(|byte| *byte == 0).unwrap_or(body.len().min(TEXT_BYTES_MAX));
    String::from_utf8_lossy(&body[..end]).into_owned()
}

impl Recorder {
    /// The number of rows that searches for live batches have returned.
    pub fn listed_batches(&self, group: BrokerGroupId) -> u64 {
        self.0.lock()[&group].listed_batches
    }

    /// From now on, the batches of the entries whose text has this prefix are dead.
    pub fn release(&self, prefix: &'static str) {
        self.2.lock().push(prefix);
    }

    /// The applied entries with a live batch.
    pub fn live(&self, group: BrokerGroupId) -> Vec<Seen> {
        let (mut live, dead) = (self.seen(group), self.2.lock());
        live.retain(|seen| seen.size_bytes > 0 && !dead.iter().any(|prefix| seen.text.starts_with(prefix)));
        live
    }

    /// Blocks the states' flushes at [`DiskOperation::Flush`], and their checkpoints at [`DiskOperation::Write`].
    pub fn gate(&self) -> &Gate {
        &self.1
    }

    /// Empties the state of a killed node, as if the kill had come before its first flush.
    pub fn undo_flushes(&self, group: BrokerGroupId) {
        let path = self.0.lock().get_mut(&group).expect("inserted by open").path.take();
        // The file is absent if there was no flush.
        let _ = std::fs::remove_file(path.expect("undone once"));
    }

    /// The number of entries in the last flush of the state.
    pub fn durable_entries(&self, group: BrokerGroupId) -> usize {
        self.0.lock()[&group].durable_entries
    }

    /// Everything that was applied, in order.
    pub fn seen(&self, group: BrokerGroupId) -> Vec<Seen> {
        self.0.lock().get(&group).map(|recorded| recorded.file.seen.clone()).unwrap_or_default()
    }

    /// The texts of the applied commands, in order.
    pub fn texts(&self, group: BrokerGroupId) -> Vec<String> {
        self.seen(group).into_iter().map(|seen| seen.text).filter(|text| !text.is_empty()).collect()
    }

    pub fn opened_with(&self, group: BrokerGroupId) -> usize {
        self.0.lock()[&group].opened_with
    }

    /// Number of checkpoints since the state was opened: one per attempt to send it.
    pub fn checkpoints(&self, group: BrokerGroupId) -> u64 {
        self.0.lock()[&group].checkpoints
    }
}

impl StateFactory for Recorder {
    fn open(&self, group: BrokerGroupId, dir: &Path) -> io::Result<Box<dyn ReplicatedState>> {
        std::fs::create_dir_all(dir)?;
        let path = dir.join("state.json");
        let file: File = duolog_node::files::read_json(&path)?.unwrap_or_default();
        let opened_with = file.seen.len();
        self.0.lock().insert(
            group,
            Recorded {
                file,
                opened_with,
                durable_entries: opened_with,
                path: Some(path),
                checkpoints: 0,
                listed_batches: 0,
            },
        );
        Ok(Box::new(State { group, recorder: self.clone(), tables: MemoryTables::new() }))
    }

    /// Use a separate recorder, because the cluster's keeps recording.
    fn open_copy(&self, group: BrokerGroupId, dir: &Path) -> io::Result<Box<dyn ReplicatedState>> {
        Self(Arc::default(), Gate::default(), self.2.clone()).open(group, dir)
    }
}

#[derive(Clone)]
struct State {
    group: BrokerGroupId,
    recorder: Recorder,
    /// Stays empty.
    tables: MemoryTables,
}

impl State {
    fn with<T>(&self, inspect: impl FnOnce(&mut File) -> T) -> T {
        let mut all = self.recorder.0.lock();
        inspect(&mut all.get_mut(&self.group).expect("inserted by open").file)
    }
}

impl ReplicatedState for State {
    fn applied(&self) -> Option<Mark> {
        self.with(|file| file.applied())
    }

    fn membership(&self) -> Option<(Mark, Vec<u8>)> {
        self.with(|file| file.membership.clone().map(|(term, index, json)| (Mark { term, index }, json)))
    }

    fn topology(&self) -> Arc<Topology> {
        self.with(|file| Arc::new(file.topology.clone()))
    }

    fn apply(&mut self, run: &[AppliedEntry]) -> io::Result<Vec<CommandResponse>> {
        let mut responses = Vec::new();
        self.with(|file| {
            for entry in run {
                let next = file.seen.last().map_or(0, |seen| seen.index + 1);
                assert_eq!(entry.index.0, next, "entries are applied one after the other");
                assert!(text_of(&entry.body) != PANIC_APPLIED, "as the test wants it");
                let mut response = Response::Ok;
                let text = if entry.kind == EntryKind::Membership {
                    file.membership = Some((entry.term.0, entry.index.0, entry.body.to_vec()));
                    String::new()
                } else if let Ok(Command::Catalog(CatalogCommand::PutTopology(topology))) = Command::decode(&entry.body)
                {
                    let (found, expected) = (file.topology.version, topology.version - 1);
                    if found == expected {
                        file.topology = *topology;
                    } else {
                        response = Response::VersionConflict { found, expected };
                    }
                    String::new()
                } else {
                    text_of(&entry.body)
                };
                responses.push(CommandResponse(response));
                let (size_bytes, hash) = (entry.body.len() as u32, fnv1a(&entry.body));
                file.seen.push(Seen { term: entry.term.0, index: entry.index.0, text, size_bytes, hash });
            }
        });
        Ok(responses)
    }

    fn take_released(&mut self) -> Vec<RangeInclusive<LogIndex>> {
        vec![LogIndex(0)..=LogIndex(u64::MAX)]
    }

    fn files(&self) -> Arc<dyn StateFiles> {
        Arc::new(self.clone())
    }
}

impl StateFiles for State {
    fn make_durable(&self) -> io::Result<Option<Mark>> {
        self.recorder.1.pass(DiskOperation::Flush);
        let mut all = self.recorder.0.lock();
        let recorded = all.get_mut(&self.group).expect("inserted by open");
        let path = recorded.path.as_ref().ok_or_else(|| io::Error::other("the node was killed"))?;
        duolog_node::files::write_json(path, &recorded.file)?;
        recorded.durable_entries = recorded.file.seen.len();
        Ok(recorded.file.applied())
    }

    fn checkpoint(&self, dir: &Path) -> io::Result<Option<Mark>> {
        self.recorder.1.pass(DiskOperation::Write);
        std::fs::create_dir(dir)?;
        self.recorder.0.lock().get_mut(&self.group).expect("inserted by open").checkpoints += 1;
        let file = self.with(|file| file.clone());
        duolog_node::files::write_json(&dir.join("state.json"), &file)?;
        Ok(file.applied())
    }

    fn tables(&self) -> &dyn TableReader {
        &self.tables
    }

    /// These batches have no offsets, so the cleaner lists them again after each release.
    fn deletions(&self, _: TopicPartition) -> io::Result<Option<Deletions>> {
        Ok(Some(Deletions::default()))
    }

    fn live_batches(&self, query: &LiveQuery, _: &mut Cursors) -> io::Result<Vec<LiveBatch>> {
        let LiveQuery { ref range, partition, after, limit } = *query;
        let mut live: Vec<_> = self.recorder.live(self.group).iter().map(Seen::location).collect();
        live.retain(|location| range.contains(&location.index) && Some(*location) > after);
        live.retain(|location| partition.is_none_or(|only| only == location.partition));
        live.sort();
        self.recorder.0.lock().entry(self.group).or_default().listed_batches += live.len().min(limit) as u64;
        let stored = |location| StoredBatch { location, base_offset: Offset(0), leader_epoch: None };
        Ok(live.into_iter().take(limit).map(|location| LiveBatch { stored: stored(location), offset: None }).collect())
    }

    fn verify(&self, batch: &StoredBatch, bytes: &Bytes) -> io::Result<()> {
        let is_intact = self.with(|file| file.seen[batch.location.index.0 as usize].is_body(bytes));
        if is_intact { Ok(()) } else { Err(io::Error::other("the hash differs")) }
    }
}

/// Applying an entry with this prefix panics.
pub const PANIC_APPLIED: &str = "panic when applied";
/// Appending an entry with this prefix panics.
pub const PANIC: &str = "panic";

/// An entry with this prefix is acknowledged only when it is committed. Others may be acknowledged earlier.
pub const ACKED_WHEN_COMMITTED: &str = "acked when committed";

/// Checks only for [`PANIC`] and [`ACKED_WHEN_COMMITTED`].
pub struct NoopListener;

impl AppendListener for NoopListener {
    fn entry_appended(&self, _: Term, _: LogIndex, _: EntryKind, body: &Bytes) -> ApplyUrgency {
        assert!(text_of(body) != PANIC, "as the test wants it");
        ApplyUrgency::Prompt
    }
    fn truncated_after(&self, _: Option<LogIndex>) {}
    fn is_acked_unflushed(&self, _: EntryKind, body: &Bytes) -> bool {
        text_of(body) != ACKED_WHEN_COMMITTED
    }
}
