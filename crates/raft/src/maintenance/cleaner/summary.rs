//! The summary of a log file: the size and the offsets of each partition's live batches in it.
//!
//! Comparing it with the log starts gives the file's live size without its rows. It only selects the files to clean.
//!
//! ```text
//!  stored   CRC-32 of the file's range and of the rest 4 (little endian), version 1, bincode of `StoredSummary`
//! ```
//!
//! So it needs no flush, replication or feature level. One file with the totals of all would be quicker to read, but
//! RocksDB can flush a deletion that it has not seen. A file without a summary has each of its rows read once.

use std::collections::BTreeMap;
use std::ops::Range;

use duolog_commit_log::PackSize;
use duolog_state::reader::{DeletionVersion, Deletions};
use duolog_types::{BatchLocation, LogIndex, Offset, TimestampMs, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

const VERSION: u8 = 1;
const DECODED_BYTES_MAX: usize = 64 << 20;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Summary {
    /// When the file was first measured with its present end, by the cluster clock.
    pub(super) written_at: TimestampMs,
    pub(super) parts: BTreeMap<TopicPartition, Part>,
}

/// The live batches of one partition in a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Part {
    pub(super) size: PackSize,
    /// The least and the greatest base offset; `None` if a batch is a deferred message that was not visible.
    offsets: Option<(Offset, Offset)>,
    /// The partition's version before its rows were read, if known.
    pub(super) version: Option<DeletionVersion>,
}

/// What has happened to the batches of a [`Part`] since it was measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    None,
    AllDead,
    /// Only the rows tell. They are at least at this version.
    Unknown(DeletionVersion),
}

type StoredSummary = (TimestampMs, Vec<(TopicId, Vec<StoredPart>)>);

#[derive(Serialize, Deserialize)]
struct StoredPart {
    partition: u32,
    batches: u64,
    batch_bytes: u64,
    blocks: u64,
    offsets: Option<(Offset, Offset)>,
    version: Option<DeletionVersion>,
}

impl Summary {
    pub(super) fn new(written_at: TimestampMs) -> Self {
        Self { written_at, parts: BTreeMap::new() }
    }

    /// Adds the next batch of its partition.
    pub(super) fn add(&mut self, location: &BatchLocation, offset: Option<Offset>) {
        let first = Part { size: PackSize::default(), offsets: offset.zip(offset), version: None };
        let part = self.parts.entry(location.partition).or_insert(first);
        part.size.add(location);
        part.offsets = part.offsets.zip(offset).map(|((least, greatest), new)| (least.min(new), greatest.max(new)));
    }

    /// The size of a pack of the batches.
    pub(super) fn size(&self) -> PackSize {
        let mut size = PackSize::default();
        self.parts.values().for_each(|part| size.extend(&part.size));
        size
    }

    pub(super) fn encode(&self, range: &Range<LogIndex>) -> Vec<u8> {
        let mut topics: BTreeMap<TopicId, Vec<StoredPart>> = BTreeMap::new();
        for (&TopicPartition { topic, partition }, &Part { size, offsets, version }) in &self.parts {
            let PackSize { batches, batch_bytes, blocks, .. } = size;
            topics.entry(topic).or_default().push(StoredPart {
                partition,
                batches,
                batch_bytes,
                blocks,
                offsets,
                version,
            });
        }
        let stored: StoredSummary = (self.written_at, topics.into_iter().collect());
        let body = bincode::serde::encode_to_vec((VERSION, stored), bincode::config::standard());
        let body = body.expect("a summary is plain data");
        [&checksum(range, &body)[..], &body].concat()
    }

    /// `None` if the bytes are torn, corrupt, of another file or of another version.
    pub(super) fn decode(bytes: &[u8], range: &Range<LogIndex>) -> Option<Self> {
        let (_, body) = bytes.split_first_chunk().filter(|(crc, body)| **crc == checksum(range, body))?;
        let config = bincode::config::standard().with_limit::<DECODED_BYTES_MAX>();
        let ((written_at, topics), _): (StoredSummary, _) =
            bincode::serde::decode_from_slice(body.strip_prefix(&[VERSION])?, config).ok()?;
        let parts = topics.into_iter().flat_map(|(topic, parts)| {
            parts.into_iter().map(move |StoredPart { partition, batches, batch_bytes, blocks, offsets, version }| {
                let size = PackSize::of_partition(batches, batch_bytes, blocks);
                (TopicPartition { topic, partition }, Part { size, offsets, version })
            })
        });
        Some(Self { written_at, parts: parts.collect() })
    }
}

impl Part {
    /// `deletions` is `None` for a deleted partition.
    pub(super) fn change(&self, deletions: Option<Deletions>) -> Change {
        let Some(Deletions { dead_end, intact_start, version }) = deletions else { return Change::AllDead };
        match self.offsets {
            Some((_, greatest)) if greatest < dead_end => Change::AllDead,
            Some((least, _)) if least >= intact_start || self.version == Some(version) => Change::None,
            Some(_) | None => Change::Unknown(version),
        }
    }
}

fn checksum(range: &Range<LogIndex>, body: &[u8]) -> [u8; 4] {
    let mut hasher = crc32fast::Hasher::new();
    [&range.start.0.to_le_bytes()[..], &range.end.0.to_le_bytes(), body]
        .into_iter()
        .for_each(|part| hasher.update(part));
    hasher.finalize().to_le_bytes()
}

/// An intact summary which says that its file has no live batch. Tests store it for files that have some.
#[must_use]
pub fn empty_summary(range: &Range<LogIndex>) -> Vec<u8> {
    Summary::new(TimestampMs(0)).encode(range)
}

#[cfg(test)]
mod tests {
    use duolog_state::conformance::SampleLog;
    use duolog_state::reader::{self, Cursors, LiveQuery};
    use duolog_state::{Machine, MemoryTables};

    use super::*;

    const FILE_ENTRIES: u64 = 30;

    fn measure(tables: &MemoryTables, file: u64) -> Summary {
        let range = LogIndex(file * FILE_ENTRIES)..LogIndex((file + 1) * FILE_ENTRIES);
        let query = LiveQuery { range, partition: None, after: None, limit: usize::MAX };
        let mut summary = Summary::new(TimestampMs(7));
        for batch in reader::search_live(tables, &query, &mut Cursors::default()).unwrap() {
            summary.add(&batch.stored.location, batch.offset);
        }
        for (partition, part) in &mut summary.parts {
            part.version = reader::deletions(tables, *partition).unwrap().map(|deletions| deletions.version);
        }
        Summary::decode(&summary.encode(&query.range), &query.range).unwrap()
    }

    /// The logs have retention, deleted topics, compaction, tiering and deferred messages.
    #[test]
    fn each_verdict_without_rows_agrees_with_the_rows() {
        let mut unchanged = 0;
        let mut dead = 0;
        for seed in 0..20 {
            let mut sample = SampleLog::new(seed);
            let mut machine = Machine::open(MemoryTables::new()).unwrap();
            let mut summaries: Vec<Summary> = Vec::new();
            for count in 1..12 {
                machine.apply(&sample.by_ref().take(FILE_ENTRIES as usize).collect::<Vec<_>>()).unwrap();
                let current: Vec<_> = (0..count).map(|file| measure(machine.tables(), file)).collect();
                for (old, new) in summaries.iter().zip(&current) {
                    for (partition, part) in &old.parts {
                        let (expected, counter) =
                            match part.change(reader::deletions(machine.tables(), *partition).unwrap()) {
                                Change::None => (Some(part.size), &mut unchanged),
                                Change::AllDead => (None, &mut dead),
                                Change::Unknown(_) => continue,
                            };
                        assert_eq!(new.parts.get(partition).map(|part| part.size), expected, "seed {seed}");
                        *counter += 1;
                    }
                }
                summaries = current;
            }
        }
        assert!(unchanged > 20 && dead > 20, "{unchanged} unchanged, {dead} dead");
    }

    #[test]
    fn a_torn_corrupt_or_foreign_summary_is_rejected() {
        let mut summary = Summary::new(TimestampMs(7));
        let partition = TopicPartition { topic: TopicId([1; 16]), partition: 3 };
        summary.add(&BatchLocation { partition, index: LogIndex(1), start: 0, size_bytes: 90 }, Some(Offset(5)));
        let range = LogIndex(1)..LogIndex(2);
        let (bytes, decode) = (summary.encode(&range), |bytes: &[u8]| Summary::decode(bytes, &range));
        assert_eq!(Summary::decode(&bytes, &(LogIndex(2)..LogIndex(3))), None);
        assert_eq!(decode(&bytes).map(|decoded| decoded.size()), Some(summary.size()));
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1;
            assert_eq!([&bytes[..at], &flipped, &vec![0; at]].map(decode), [None, None, None], "byte {at}");
        }
    }
}
