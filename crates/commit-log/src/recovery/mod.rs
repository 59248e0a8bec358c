//! Crash recovery, which runs whenever a log is opened.
//!
//! ```text
//!   segment 5 (sealed, sidecar)   segment 6                        segment 7
//!   |=========================|   |==========F=========E--garbage  |--------   (superseded)
//!                                            └── tail ─┘
//!                 segment 8 (fresh): header: "I follow segment 6 at F" | tail, rewritten
//! ```
//!
//! F is the highest flushed position that any record reports, and E is the end of the valid prefix. E < F is
//! corruption, and nothing is changed. Otherwise the log continues in a fresh segment that starts with the records in
//! [F, E). They are rewritten because a crashed process's page cache may never reach the disk, even if a later fsync of
//! those pages succeeds.
//!
//! Each step leaves a valid state. The fresh segment is written under a temporary name, synced and renamed, then the
//! directory is synced. The rename is the commit point. Before it, the old tail is part of the log. After it, the fresh
//! segment's header defines the end of the old log, and data beyond that end is never read again. Leftovers are removed
//! only once the rename is durable. The fresh segment records its own flushed position as the end of the tail.
//!
//! For missing files see `recovery/missing.rs`.

pub(crate) mod chain;
pub(crate) mod inspect;
pub(crate) mod missing;
pub(crate) mod salvage;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use duolog_types::{LogIndex, Term};

use crate::cold::ColdFiles;
use crate::disk::{Disk, DiskFile};
use crate::entry::LogId;
use crate::error::LogError;
use crate::files::atomic_file::{TEMPORARY_SUFFIX, remove_if_exists, write_atomically};
use crate::files::format::{
    Extent, Invalid, Position, RECORD_HEADER_BYTES, RecordHeader, RecordKind, SegmentHeader, record_bytes,
};
use crate::files::index_file::{self, SegmentSummary};
use crate::files::scan::ScannedRecord;
use crate::files::segment::{Rows, Segment, corrupt, segment_path};
use crate::recovery::chain::{
    Content, Prefix, SegmentFile, after_last_gap, find_segments, had_successor, read_prefix, split_superseded,
    torn_tail,
};
use crate::recovery::missing::{DETACHED_SUFFIX, Resume};
use crate::report::{ChainGap, Recovered, TornTail};
use crate::table::SegmentTable;
use crate::write::staged::{RecordChain, slices};
use crate::write::writer::ActiveSegment;

/// An opened, fully flushed log.
pub(crate) struct Opened {
    pub(crate) recovered: Recovered,
    pub(crate) table: SegmentTable,
    pub(crate) cold: ColdFiles,
    pub(crate) active: ActiveSegment,
    /// As recorded in the fresh segment's header.
    pub(crate) flushed: Extent,
}

/// State of the log at a point of the replay.
#[derive(Default)]
struct Replay {
    table: SegmentTable,
    vote: Option<Bytes>,
    purged: Option<LogId>,
}

/// The result of the read-only phase of recovery.
struct RecoveryScan {
    /// The state at F.
    replay: Replay,
    /// The records in [F, E).
    tail: Vec<TailRecord>,
    /// Where the log before the fresh segment ends, and the CRC of its last record.
    kept: Option<(Position, u32)>,
    /// The log index in the header of the first segment that is not kept.
    base: Option<LogIndex>,
    /// Segments that were scanned: path, file, end in bytes, and the contents of the sidecar.
    sealed: Vec<Sealed>,
    superseded: Vec<SegmentFile>,
    /// The segments before a chain gap.
    detached: Vec<SegmentFile>,
    /// Sequence number of the segment that the oldest remaining one follows.
    predecessor: Option<u64>,
    next_sequence: u64,
    torn: Option<TornTail>,
}

type Sealed = (PathBuf, Arc<dyn DiskFile>, u64, Option<(SegmentSummary, Rows)>);

pub(crate) fn open(disk: &Arc<dyn Disk>, dir: &Path, resume: Option<Resume>) -> Result<Opened, LogError> {
    let io = |action| move |error| LogError::io(action, dir, error);
    disk.create_dir_all(dir).map_err(io("create"))?;
    let names = disk.list(dir).map_err(io("list"))?;
    let cold = ColdFiles::open(&**disk, dir, &names)?;
    let mut survey = survey(&**disk, dir, &names)?;
    if let Some(resume) = resume {
        survey.resume(resume);
    }
    if survey.lacks_unpurged_entries() || resume.is_none() && !survey.detached.is_empty() {
        return Err(survey.into_gap(&**disk, dir, &names)?);
    }
    let opened = rewrite(disk, dir, survey, cold)?;
    // All checks have passed by now. A failed check must leave the files unchanged.
    for name in names.iter().filter(|name| name.ends_with(TEMPORARY_SUFFIX)) {
        remove_if_exists(&**disk, &dir.join(name))?;
    }
    Ok(opened)
}

/// Returns the segment table that [`open`] would build, or its error. Read-only.
pub(crate) fn read_table(disk: &dyn Disk, dir: &Path, names: &[String]) -> Result<SegmentTable, LogError> {
    let mut survey = survey(disk, dir, names)?;
    if survey.lacks_unpurged_entries() || !survey.detached.is_empty() {
        return Err(survey.into_gap(disk, dir, names)?);
    }
    survey.replay_tail(dir);
    Ok(survey.replay.table)
}

fn survey(disk: &dyn Disk, dir: &Path, names: &[String]) -> Result<RecoveryScan, LogError> {
    let found = find_segments(disk, dir, names)?;
    if found.last().is_some_and(|newest| had_successor(disk, newest)) {
        return Err(LogError::NewestSegmentMissing { dir: dir.to_owned() });
    }
    let next_sequence = found.last().map_or(0, |last| last.sequence + 1);
    let (mut live, superseded) = split_superseded(found);
    if live.iter().all(|segment| segment.header.is_none())
        && let Some(segment) = live.first()
    {
        return Err(corrupt(&segment.path, 0, Invalid::MissingSegment));
    }
    let mut prefix = read_prefix(disk, &mut live)?;
    let mut detached = Vec::new();
    if prefix.end < prefix.flushed
        && let Some(after_gap) = after_last_gap(&live, prefix.flushed)
    {
        detached.extend(live.drain(..after_gap));
        prefix = read_prefix(disk, &mut live)?;
    }
    if prefix.end < prefix.flushed {
        let at = live.iter().find(|segment| segment.sequence == prefix.end.sequence);
        let path = at.map_or_else(|| dir.to_owned(), |segment| segment.path.clone());
        return Err(corrupt(&path, prefix.end.bytes, prefix.invalid.unwrap_or(Invalid::EndOfFile)));
    }
    let mut survey = RecoveryScan {
        replay: Replay::default(),
        tail: Vec::new(),
        kept: None,
        base: None,
        sealed: Vec::new(),
        superseded,
        detached,
        predecessor: live.first().and_then(SegmentFile::predecessor),
        next_sequence,
        torn: torn_tail(&live, &prefix)?,
    };
    survey.replay_flushed(live, &prefix)?;
    Ok(survey)
}

impl Replay {
    fn begin(&mut self, segment: &SegmentFile, header: &SegmentHeader, record: &RecordHeader) -> Arc<Segment> {
        self.vote.clone_from(&header.vote);
        self.purged = header.purged;
        let segment =
            Arc::new(Segment::new(segment.path.clone(), segment.sequence, header.salt, Some(segment.file.clone())));
        self.table.begin(segment.clone(), record.index);
        segment
    }

    fn last(&self, disk: &dyn Disk) -> Result<Option<LogId>, LogError> {
        let end = self.table.end().filter(|end| self.purged.is_none_or(|(_, purged)| end.0 > purged.0 + 1));
        let Some(end) = end else { return Ok(self.purged) };
        let index = LogIndex(end.0 - 1);
        Ok(self.table.term_of(disk, index)?.map(|term| (term, index)))
    }

    fn apply(&mut self, scanned: &ScannedRecord, position_bytes: u64) {
        match scanned.header.kind {
            RecordKind::Entry => {
                self.table
                    .push(scanned.header.index, crate::files::index_file::Row { position_bytes, ..scanned.row() });
            }
            RecordKind::Vote => self.vote = Some(scanned.vote.clone()),
            RecordKind::Purge => self.purged = Some(scanned.log_id()),
            RecordKind::TruncateAfter | RecordKind::TruncateAll => {
                self.table.cut(scanned.cut_from().expect("it is a truncation"));
            }
            RecordKind::SegmentHeader | RecordKind::Mark => {}
        }
    }
}

/// A record of the tail, with its body.
struct TailRecord {
    scanned: ScannedRecord,
    body: Bytes,
}

impl RecoveryScan {
    /// Replays the valid prefix up to F, and reads the tail.
    fn replay_flushed(&mut self, mut live: Vec<SegmentFile>, prefix: &Prefix) -> Result<(), LogError> {
        let Self { replay, tail, kept, base, sealed, superseded, .. } = self;
        superseded.extend(live.split_off(prefix.count));
        let last = live.last().map(|segment| segment.sequence);
        for segment in live {
            let (header, record) = segment.header.as_ref().expect("the prefix holds only segments with a header");
            let start = Position { sequence: segment.sequence, bytes: record_bytes(record.body_bytes as usize) };
            // Drop a segment that stayed empty since the last start, so that repeated restarts do not accumulate
            // segments.
            let is_kept = prefix.flushed >= start && !(Some(segment.sequence) == last && segment.content.is_empty());
            if !is_kept && tail.is_empty() {
                // Everything before this segment is flushed, so its header has the state at that point, even if earlier
                // segments were not read or are deleted.
                (replay.vote, replay.purged) = (header.vote.clone(), header.purged);
                *base = base.or(Some(record.index));
            }
            match &segment.content {
                Content::Indexed(summary) => {
                    (replay.vote, replay.purged) = (header.vote.clone(), header.purged);
                    let file = Arc::new(Segment::new(segment.path.clone(), segment.sequence, header.salt, None));
                    replay.table.add_indexed(file, summary);
                    *kept = Some((Position { sequence: segment.sequence, bytes: summary.end_bytes }, summary.last_crc));
                }
                Content::Scanned(scan) => {
                    if is_kept {
                        replay.begin(&segment, header, record);
                        *kept = Some((start, record.crc));
                    }
                    let (before, after): (Vec<_>, Vec<_>) = scan.records.iter().partition(|record| {
                        Position { sequence: segment.sequence, bytes: record.position_bytes } < prefix.flushed
                    });
                    // A dropped segment may hold flushed marks. The fresh segment must not continue from them.
                    for scanned in before.into_iter().filter(|_| is_kept) {
                        replay.apply(scanned, scanned.position_bytes);
                        let end_bytes = scanned.position_bytes + record_bytes(scanned.header.body_bytes as usize);
                        *kept = Some((Position { sequence: segment.sequence, bytes: end_bytes }, scanned.header.crc));
                    }
                    for scanned in after.into_iter().filter(|scanned| scanned.header.kind != RecordKind::Mark) {
                        tail.push(read_tail_record(&segment, scanned)?);
                    }
                    if is_kept {
                        let (end, crc) = kept.expect("set above");
                        let index = replay.table.seal(end.bytes, crc);
                        sealed.push((segment.path.clone(), segment.file.clone(), end.bytes, index));
                    }
                }
                Content::Unread => unreachable!("the prefix was read"),
            }
            if !is_kept {
                superseded.push(segment);
            }
        }
        Ok(())
    }

    /// Adds the records that resume the log to the tail, so that they become durable together with the fresh segment.
    fn resume(&mut self, resume: Resume) {
        let purged_next = self.purged_next();
        let mut push = |kind, (term, index): LogId| {
            // The fresh segment stamps its own flushed position.
            let flushed = Extent { position: Position { sequence: 0, bytes: 0 }, index: None };
            let header = RecordHeader { index, term, ..RecordHeader::plain(kind, flushed) };
            let scanned = ScannedRecord { position_bytes: 0, header, vote: Bytes::new() };
            self.tail.push(TailRecord { scanned, body: Bytes::new() });
        };
        let (Resume::Keep(mark) | Resume::Discard(mark)) = resume;
        if resume == Resume::Discard(mark) {
            push(RecordKind::TruncateAll, (Term(0), LogIndex(0)));
        }
        if purged_next <= mark.1 {
            push(RecordKind::Purge, mark);
        }
    }

    /// The log index after the purge mark.
    fn purged_next(&self) -> LogIndex {
        let headers = self.tail.iter().map(|record| &record.scanned.header);
        let marks = headers.filter(|header| header.kind == RecordKind::Purge).map(|header| header.index);
        LogIndex(marks.chain(self.replay.purged.map(|(_, index)| index)).max().map_or(0, |index| index.0 + 1))
    }

    /// The log index at which the remaining segments begin, whether or not they hold entries.
    fn first_index(&self) -> LogIndex {
        let first = self.replay.table.spans().first().map(|span| span.first).or(self.base).unwrap_or_default();
        self.tail.iter().filter_map(|record| record.scanned.cut_from()).fold(first, LogIndex::min)
    }

    /// Only purged entries leave the chain.
    fn lacks_unpurged_entries(&self) -> bool {
        self.first_index() > self.purged_next()
    }

    /// Replays the tail in memory only: the table then has its ranges and terms, and cannot read it.
    fn replay_tail(&mut self, dir: &Path) {
        let next = self.replay.table.end().unwrap_or_else(|| self.first_index());
        self.replay.table.begin(Arc::new(Segment::new(dir.to_owned(), self.next_sequence, 0, None)), next);
        for record in &self.tail {
            self.replay.apply(&record.scanned, 0);
        }
    }

    /// The error that describes the chain gap.
    fn into_gap(mut self, disk: &dyn Disk, dir: &Path, names: &[String]) -> Result<LogError, LogError> {
        let first_index = self.first_index();
        self.replay_tail(dir);
        let Replay { table, vote, purged } = self.replay;
        let log_id = |index: Option<LogIndex>| match index {
            Some(index) => Ok::<_, LogError>(table.term_of(disk, index)?.map(|term| (term, index))),
            None => Ok(None),
        };
        let entries = log_id(table.first())?.zip(log_id(table.end().map(|end| LogIndex(end.0 - 1)))?);
        let file = missing::segment_file(dir, names, self.predecessor.unwrap_or(0));
        Ok(LogError::SegmentMissing(Arc::new(ChainGap { file, first_index, entries, purged, vote })))
    }
}

/// Writes the fresh segment, and removes what it supersedes.
fn rewrite(disk: &Arc<dyn Disk>, dir: &Path, survey: RecoveryScan, cold: ColdFiles) -> Result<Opened, LogError> {
    let RecoveryScan { mut replay, tail, kept, base, sealed, superseded, detached, next_sequence, torn, .. } = survey;
    let first = match replay.last(&**disk)? {
        Some((_, last)) => LogIndex(last.0 + 1),
        None => base.unwrap_or_default(),
    };
    let (active, flushed) = write_fresh(disk, dir, &mut replay, &tail, kept, first, next_sequence)?;
    for (path, file, end_bytes, index) in sealed {
        file.set_len(end_bytes).map_err(|e| LogError::io("truncate", &path, e))?;
        let Some((summary, rows)) = index else { continue };
        match index_file::write(&**disk, &path, &summary, &rows) {
            Ok(()) => replay.table.indexed(summary.sequence),
            Err(error) => tracing::warn!(%error, "failed to write the segment index; the next start scans the segment"),
        }
    }
    for segment in superseded {
        remove_if_exists(&**disk, &index_file::path_of(&segment.path))?;
        remove_if_exists(&**disk, &segment.path)?;
    }
    // After a crash in this loop the next start finds the gap again, now below the purge mark.
    for segment in detached {
        let path = &segment.path;
        remove_if_exists(&**disk, &index_file::path_of(path))?;
        let aside = PathBuf::from(format!("{}{DETACHED_SUFFIX}", path.display()));
        disk.rename(path, &aside).map_err(|e| LogError::io("rename", path, e))?;
        disk.sync_dir(dir).map_err(|e| LogError::io("flush", dir, e))?;
    }
    let rewritten_bytes = tail.iter().map(|record| record_bytes(record.body.len())).sum();
    let last = replay.last(&**disk)?;
    let recovered = Recovered { torn, vote: replay.vote, purged: replay.purged, last, rewritten_bytes };
    Ok(Opened { recovered, table: replay.table, cold, active, flushed })
}

fn read_tail_record(segment: &SegmentFile, scanned: &ScannedRecord) -> Result<TailRecord, LogError> {
    let at = scanned.position_bytes;
    let mut bytes = vec![0; RECORD_HEADER_BYTES + scanned.header.body_bytes as usize];
    segment.file.read_exact_at(&mut bytes, at).map_err(|e| LogError::io("read", &segment.path, e))?;
    let bytes = Bytes::from(bytes);
    let header: &[u8; RECORD_HEADER_BYTES] = bytes[..RECORD_HEADER_BYTES].try_into().expect("the header's length");
    let body = bytes.slice(RECORD_HEADER_BYTES..);
    // Verify again: the record gets a new checksum, and the scan may have read cached data that never reached the disk.
    let salt = segment.header.as_ref().map_or(0, |(header, _)| header.salt);
    scanned.header.verify(header, &body, salt).map_err(|invalid| corrupt(&segment.path, at, invalid))?;
    let scanned = ScannedRecord { vote: scanned.vote.clone(), ..*scanned };
    Ok(TailRecord { scanned, body })
}

/// Writes the fresh segment with the tail in it, and makes it part of the log.
fn write_fresh(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    replay: &mut Replay,
    tail: &[TailRecord],
    kept: Option<(Position, u32)>,
    first: LogIndex,
    sequence: u64,
) -> Result<(ActiveSegment, Extent), LogError> {
    let path = segment_path(dir, first, sequence);
    let salt = disk.random_salt();
    let header = SegmentHeader {
        salt,
        sequence,
        previous_end: kept.map(|(end, _)| end),
        purged: replay.purged,
        vote: replay.vote.clone(),
    };
    let body = Bytes::from(header.encode_body());
    let header_bytes = record_bytes(body.len());
    let segment = Arc::new(Segment::new(path.clone(), sequence, salt, None));
    replay.table.begin(segment.clone(), first);
    let mut end_bytes = header_bytes;
    for record in tail {
        replay.apply(&record.scanned, end_bytes);
        end_bytes += record_bytes(record.body.len());
    }
    // This may detect corruption in an older segment, so it must precede the first file change.
    let index = replay.last(&**disk)?.map(|(_, index)| index);
    let flushed = Extent { position: Position { sequence, bytes: end_bytes }, index };

    let mut chain = RecordChain { salt: 0, last_crc: kept.map_or(0, |(_, crc)| crc) };
    let record = RecordHeader { index: first, ..RecordHeader::plain(RecordKind::SegmentHeader, flushed) };
    let mut records = vec![chain.encode(record, body)];
    chain.salt = salt;
    records.extend(
        tail.iter().map(|record| chain.encode(RecordHeader { flushed, ..record.scanned.header }, record.body.clone())),
    );
    let file = write_atomically(&**disk, &path, &slices(&records))?;
    segment.remember_file(file.clone());
    disk.sync_dir(dir).map_err(|e| LogError::io("flush", dir, e))?;
    Ok((ActiveSegment::new(file, segment, header_bytes, end_bytes, chain.last_crc), flushed))
}
