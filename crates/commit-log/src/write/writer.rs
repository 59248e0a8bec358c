//! The writer: takes commands in order, and writes many with one pwritev.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use duolog_types::LogIndex;

use crate::disk::DiskFile;
use crate::disk::direct::DirectWriter;
use crate::entry::{Caching, LogEntry, LogId};
use crate::error::LogError;
use crate::files::format::{Extent, Position, RecordHeader, RecordKind, SegmentHeader, record_bytes};
use crate::files::index_file::Row;
use crate::files::segment::{Segment, segment_path};
use crate::write::shared::{
    Command, FlushCallback, FlushDeadline, Front, InFlight, Phase, Queued, SealedSegment, Shared, Space, complete,
    lesser,
};
use crate::write::staged::{RecordChain, TableChange, slices};
use crate::write::steps::Step;
use crate::write::zeros::Zeros;

/// The size limit of one write, unless it is a single command.
const WRITE_BYTES_MAX: u64 = 8 << 20;
/// A smaller direct write saves too little to wait for the disk.
const DIRECT_BYTES_MIN: u64 = 256 << 10;
/// Space reserved for votes, marks and similar records while entries are rejected.
const SPACE_RESERVE_BYTES: u64 = 64 << 10;

/// The least preallocation. It grows with the bytes written, so that a quiet log takes little space.
const ALLOCATION_BYTES_MIN: u64 = 1 << 20;

/// The end of the active segment.
pub(crate) struct ActiveSegment {
    pub(crate) file: Arc<dyn DiskFile>,
    pub(crate) segment: Arc<Segment>,
    pub(crate) end_bytes: u64,
    pub(crate) allocated_bytes: u64,
    /// The size of its header. A segment with only a header is never sealed.
    pub(crate) header_bytes: u64,
    pub(crate) last_crc: u32,
    /// The records written since the log was opened.
    records: u64,
    direct: DirectWriter,
    zeros: Zeros,
}

impl ActiveSegment {
    /// A segment whose file ends with its last record.
    pub(crate) fn new(
        file: Arc<dyn DiskFile>,
        segment: Arc<Segment>,
        header_bytes: u64,
        end_bytes: u64,
        last_crc: u32,
    ) -> Self {
        Self {
            file,
            segment,
            end_bytes,
            allocated_bytes: end_bytes,
            header_bytes,
            last_crc,
            records: 0,
            direct: DirectWriter::Unopened,
            zeros: Zeros::default(),
        }
    }
}

pub(crate) struct Writer {
    shared: Arc<Shared>,
    active: ActiveSegment,
    /// The state as of the last written record, for the next segment's header.
    vote: Option<Bytes>,
    purged: Option<LogId>,
    last: Option<LogId>,
    /// The index after the active segment's last entry, if it has one. An index gap starts a new segment.
    run_end: Option<LogIndex>,
    /// The highest flushed position stored in a written record.
    recorded_flushed: Position,
    /// The bytes written since the log was opened or sealed on request.
    recent_bytes: u64,
    busy_at: Instant,
    staged: Staged,
}

/// The records of the next pwritev, and their effects.
#[derive(Default)]
struct Staged {
    records: Vec<crate::write::staged::EncodedRecord>,
    bytes: u64,
    /// The bytes that need a flush, which excludes marks.
    flush_bytes: u64,
    /// The bytes of the bodies with [`Caching::Bypass`].
    bypass_bytes: u64,
    changes: Vec<TableChange>,
    callbacks: Vec<FlushCallback>,
    urgency: Option<FlushDeadline>,
    ticket: u64,
    /// Last entry of this write that no later command of it removes.
    last_entry: Option<LogId>,
    cut: Option<Option<LogId>>,
}

enum Next {
    Write(Vec<Queued>),
    Mark,
    Allocate,
    Stop,
}

enum Then {
    Continue,
    Stop,
}

impl Writer {
    pub(crate) fn new(
        shared: Arc<Shared>,
        active: ActiveSegment,
        vote: Option<Bytes>,
        purged: Option<LogId>,
        last: Option<LogId>,
        recorded_flushed: Position,
    ) -> Self {
        let run_end = shared.table.read().spans().last().and_then(|span| span.last()).map(|last| LogIndex(last.0 + 1));
        let staged = Staged::default();
        Self {
            shared,
            active,
            vote,
            purged,
            last,
            run_end,
            recorded_flushed,
            recent_bytes: 0,
            busy_at: Instant::now(),
            staged,
        }
    }

    /// Performs one pending action, if any, without waiting.
    pub(crate) fn step(&mut self) -> Step {
        if self.is_throttled() {
            return Step::Wait(None);
        }
        let next = self.poll(&mut self.shared.front.lock());
        match next.map(|next| self.execute(next)) {
            Ok(Then::Continue) => Step::Done,
            Ok(Then::Stop) => Step::Ended,
            Err(due) => Step::Wait(due),
        }
    }

    fn execute(&mut self, next: Next) -> Then {
        let outcome = match next {
            Next::Write(commands) => self.write(commands),
            Next::Mark => self.mark().map(|()| Then::Continue),
            Next::Allocate => self.allocate_ahead(0).map(|()| Then::Continue),
            Next::Stop => Ok(Then::Stop),
        };
        outcome.unwrap_or_else(|error| {
            self.shared.fail(&error);
            complete(std::mem::take(&mut self.staged.callbacks), &Err(self.shared.failure()));
            Then::Stop
        })
    }

    /// Returns the next action, or else when to poll again (`None`: only after a change).
    fn poll(&self, front: &mut Front) -> Result<Next, Option<Instant>> {
        if matches!(front.phase, Phase::Stopped(_)) {
            return Ok(Next::Stop);
        }
        if !front.queue.is_empty() {
            let mut commands = Vec::new();
            let mut bytes = 0;
            while let Some(queued) = front.queue.front() {
                if !commands.is_empty() && bytes + queued.bytes > WRITE_BYTES_MAX {
                    break;
                }
                bytes += queued.bytes;
                commands.extend(front.queue.pop_front());
            }
            front.queue_bytes -= bytes;
            self.shared.room.notify_all();
            return Ok(Next::Write(commands));
        }
        if front.space == Space::Requested {
            front.space = Space::Full;
            return Ok(Next::Allocate);
        }
        let idle = Duration::from_millis(self.shared.options.idle_mark_after_ms);
        let (is_clean, flushed) = {
            let flush = self.shared.flush.lock();
            (flush.is_clean(), flush.flushed.position)
        };
        let due = self.busy_at + idle;
        if !is_clean || flushed <= self.recorded_flushed {
            Err(None)
        } else if due <= Instant::now() {
            Ok(Next::Mark)
        } else {
            Err(Some(due))
        }
    }

    fn mark(&mut self) -> Result<(), LogError> {
        let flushed = self.flushed();
        self.stage(RecordHeader::plain(RecordKind::Mark, flushed), Bytes::new());
        self.write_staged()
    }

    fn flushed(&self) -> Extent {
        self.shared.flush.lock().flushed
    }

    fn write(&mut self, commands: Vec<Queued>) -> Result<Then, LogError> {
        self.busy_at = Instant::now();
        let flushed = self.flushed();
        let mut commands = commands.into_iter();
        while let Some(queued) = commands.next() {
            if matches!(queued.command, Command::Close) {
                let closed = self.write_staged().and_then(|()| self.close());
                complete(queued.on_flushed, &closed);
                return closed.map(|()| Then::Stop);
            }
            let staged = self.stage_command(queued.command, flushed);
            // Add the callback only now: a roll in the middle of the command writes, and that write may be flushed and
            // acknowledged.
            self.staged.callbacks.extend(queued.on_flushed);
            self.staged.urgency = Some(queued.urgency.earliest(self.staged.urgency));
            if let Err(error) = staged {
                self.staged.callbacks.extend(commands.filter_map(|queued| queued.on_flushed));
                return Err(error);
            }
        }
        self.write_staged()?;
        Ok(Then::Continue)
    }

    /// Whether too much is written and not flushed.
    fn is_throttled(&self) -> bool {
        let flush = self.shared.flush.lock();
        let in_flight = match flush.in_flight {
            InFlight::Flushing { bytes, .. } => bytes,
            InFlight::Idle => 0,
        };
        !flush.stopped && flush.unflushed_bytes + in_flight > self.shared.options.unflushed_bytes_max
    }

    fn stage_command(&mut self, command: Command, flushed: Extent) -> Result<(), LogError> {
        let plain = |kind| RecordHeader::plain(kind, flushed);
        match command {
            Command::Append { entries, ticket, caching } => {
                for entry in entries {
                    self.stage_entry(entry, caching, flushed)?;
                }
                self.staged.ticket = ticket;
            }
            Command::Vote(vote) => {
                self.roll_if_full(vote.len())?;
                self.vote = Some(vote.clone());
                self.stage(plain(RecordKind::Vote), vote);
            }
            Command::Truncate { from, kept } => {
                self.roll_if_full(0)?;
                let header = match kept {
                    Some((term, index)) if index.0 + 1 == from.0 => {
                        RecordHeader { index, term, ..plain(RecordKind::TruncateAfter) }
                    }
                    _ => RecordHeader { index: from, ..plain(RecordKind::TruncateAll) },
                };
                self.stage(header, Bytes::new());
                self.staged.changes.push(TableChange::Cut(from));
                self.staged.last_entry = self.staged.last_entry.filter(|(_, index)| *index < from);
                self.staged.cut = Some(self.staged.cut.map_or(kept, |cut| lesser(cut, kept)));
                self.last = kept;
                // An emptied span may restart at any index.
                self.run_end = self.run_end.map(|end| end.min(from));
            }
            Command::Purge((term, index)) => {
                self.roll_if_full(0)?;
                self.purged = Some((term, index));
                if self.last.is_none_or(|(_, last)| last < index) {
                    self.last = self.purged;
                    self.staged.last_entry = None;
                }
                self.stage(RecordHeader { index, term, ..plain(RecordKind::Purge) }, Bytes::new());
            }
            Command::Seal if self.run_end.is_some() => {
                self.write_staged()?;
                self.recent_bytes = 0;
                self.roll().or_else(|error| if error.is_no_space() { Ok(()) } else { Err(error) })?;
            }
            Command::Mark => {
                self.stage(plain(RecordKind::Mark), Bytes::new());
            }
            Command::Seal | Command::Barrier | Command::Close => {}
        }
        Ok(())
    }

    fn stage_entry(&mut self, entry: LogEntry, caching: Caching, flushed: Extent) -> Result<(), LogError> {
        if self.run_end.is_some_and(|end| end != entry.index) {
            self.roll()?;
        }
        self.roll_if_full(entry.body.len())?;
        let log_id = (entry.term, entry.index);
        let header = RecordHeader {
            entry_kind: entry.kind,
            flush: entry.flush,
            index: entry.index,
            term: entry.term,
            ..RecordHeader::plain(RecordKind::Entry, flushed)
        };
        let body_bytes = u32::try_from(entry.body.len()).expect("checked against BODY_BYTES_MAX");
        let position_bytes = self.stage(header, entry.body);
        self.staged.changes.push(TableChange::Push(entry.index, Row { position_bytes, term: entry.term, body_bytes }));
        if caching == Caching::Bypass {
            self.staged.bypass_bytes += u64::from(body_bytes);
        }
        self.staged.last_entry = Some(log_id);
        self.last = Some(log_id);
        self.run_end = Some(LogIndex(entry.index.0 + 1));
        Ok(())
    }

    /// Rolls to a new segment if this record does not fit into the active one. On a full disk it does not roll: the
    /// active segment's preallocated space holds the queued commands.
    fn roll_if_full(&mut self, body_bytes: usize) -> Result<(), LogError> {
        let end = self.active.end_bytes + self.staged.bytes + record_bytes(body_bytes);
        let holds_records = self.active.end_bytes + self.staged.bytes > self.active.header_bytes;
        let options = &self.shared.options;
        let is_full = end > options.segment_size_bytes || self.active.records >= options.segment_records_max;
        if !is_full || !holds_records {
            return Ok(());
        }
        match self.roll() {
            Err(error) if error.is_no_space() => {
                self.shared.front.lock().space = Space::Full;
                Ok(())
            }
            other => other,
        }
    }

    /// Adds a record to the next write; returns its position.
    fn stage(&mut self, header: RecordHeader, body: Bytes) -> u64 {
        let position = self.active.end_bytes + self.staged.bytes;
        let mut chain = RecordChain { salt: self.active.segment.salt, last_crc: self.active.last_crc };
        let bytes = record_bytes(body.len());
        self.recorded_flushed = self.recorded_flushed.max(header.flushed.position);
        self.staged.flush_bytes += if header.kind == RecordKind::Mark { 0 } else { bytes };
        self.staged.records.push(chain.encode(header, body));
        self.staged.bytes += bytes;
        self.active.records += 1;
        self.active.last_crc = chain.last_crc;
        position
    }

    fn write_staged(&mut self) -> Result<(), LogError> {
        if !self.staged.records.is_empty() {
            self.allocate_ahead(self.staged.bytes)?;
            let file = &*self.active.file;
            let slices = slices(&self.staged.records);
            let written = if self.is_direct() {
                self.active.direct.write(file, &slices, self.active.end_bytes)
            } else {
                file.write_all_at(&slices, self.active.end_bytes)
            };
            let written = written.and_then(|()| self.write_zeros());
            written.map_err(|e| LogError::io("write", &self.active.segment.path, e))?;
        }
        self.publish();
        Ok(())
    }

    /// Prepares the space after the staged records, if somebody waits for their flush.
    fn write_zeros(&mut self) -> io::Result<()> {
        if self.staged.urgency != Some(FlushDeadline::Now) || self.staged.last_entry.is_none() {
            return Ok(());
        }
        let end_bytes = self.active.allocated_bytes.min(self.shared.options.segment_size_bytes);
        let mut flush_size = self.shared.flush.lock().flush_size;
        flush_size.add(self.staged.bytes);
        self.active.zeros.extend(&*self.active.file, self.active.end_bytes + self.staged.bytes..end_bytes, flush_size)
    }

    /// Whether the staged records bypass the page cache. A few other records among them do not prevent it. A backlog
    /// does, because its entries leave the tail cache before they are applied. So do zeros, because no page is written both ways.
    fn is_direct(&self) -> bool {
        if self.staged.bypass_bytes < DIRECT_BYTES_MIN.max(self.staged.bytes / 8 * 7)
            || self.active.zeros.reach(self.active.end_bytes)
        {
            return false;
        }
        let front = self.shared.front.lock();
        self.staged.bytes + front.queue_bytes <= front.tail.bytes_max() as u64 / 2
    }

    /// Publishes a write: its entries become readable from the file and evictable, and wait for the flusher.
    fn publish(&mut self) {
        let staged = std::mem::take(&mut self.staged);
        self.active.end_bytes += staged.bytes;
        self.recent_bytes += staged.bytes;
        {
            let mut table = self.shared.table.write();
            for change in &staged.changes {
                change.apply(&mut table);
            }
        }
        let cuts = staged.changes.iter().filter(|change| matches!(change, TableChange::Cut(_))).count();
        let rejected = {
            // Hold both locks. Otherwise a truncation could leave the queue while its removed entries still count as
            // flushed. Or entries flushed after it could still count as truncated, and a waiter that was already
            // notified would not be notified again.
            let mut front = (staged.ticket > 0 || cuts > 0).then(|| self.shared.front.lock());
            let mut flush = self.shared.flush.lock();
            if let Some(front) = &mut front {
                front.truncations.drain(..cuts);
                if staged.ticket > 0 {
                    front.tail.written(staged.ticket);
                }
            }
            flush.written = self.written();
            flush.written_last = self.last;
            flush.unflushed_bytes += staged.flush_bytes;
            if let Some(kept) = staged.cut {
                flush.flushed_last = lesser(flush.flushed_last, kept);
                if let InFlight::Flushing { cut, .. } = &mut flush.in_flight {
                    *cut = Some(cut.map_or(kept, |cut| lesser(cut, kept)));
                }
            }
            let rejected = if flush.stopped {
                staged.callbacks
            } else {
                flush.waiting.extend(staged.callbacks);
                Vec::new()
            };
            if let Some(urgency) = staged.urgency {
                flush.urgency = Some(urgency.earliest(flush.urgency));
            }
            rejected
        };
        if !rejected.is_empty() {
            complete(rejected, &Err(self.shared.failure()));
        }
        if let Some((term, index)) = staged.last_entry {
            self.shared.observer.written(term, index);
        }
    }

    fn written(&self) -> Extent {
        let position = Position { sequence: self.active.segment.sequence, bytes: self.active.end_bytes };
        Extent { position, index: self.last.map(|(_, index)| index) }
    }

    /// The space to keep allocated ahead, and the step in which it is allocated. Under load it holds a full queue.
    fn allocation(&self) -> (u64, u64) {
        let options = &self.shared.options;
        let limit = self.recent_bytes.max(ALLOCATION_BYTES_MIN);
        (options.queue_bytes_max.min(limit) + SPACE_RESERVE_BYTES, options.allocation_step_bytes.clamp(1, limit))
    }

    /// Goes back to the least preallocation if the next one would take over a quarter of the free space. The other logs and
    /// the state need that space too.
    fn limit_allocation(&mut self) {
        let (ahead_bytes, step) = self.allocation();
        if self.shared.disk.usage(&self.shared.dir).is_ok_and(|usage| usage.free_bytes / 4 < ahead_bytes + step) {
            self.recent_bytes = 0;
        }
    }

    /// Preallocates space, so that accepted commands can be written. On a full disk, new entries are rejected from now on.
    /// Fails only if `bytes` themselves do not fit.
    fn allocate_ahead(&mut self, bytes: u64) -> Result<(), LogError> {
        let needed = self.active.end_bytes + bytes;
        if self.active.allocated_bytes < needed + self.allocation().0 {
            self.limit_allocation();
        }
        let (ahead_bytes, step) = self.allocation();
        let target_bytes = needed + ahead_bytes;
        let mut space = None;
        while self.active.allocated_bytes < target_bytes {
            match self.active.file.allocate(self.active.allocated_bytes, step) {
                Ok(()) => self.active.allocated_bytes += step,
                Err(error) => {
                    let error = LogError::io("allocate", &self.active.segment.path, error);
                    if !error.is_no_space() || self.active.allocated_bytes < needed && !self.allocate_exactly(needed) {
                        return Err(error);
                    }
                    space = Some(Space::Full);
                    break;
                }
            }
        }
        let mut front = self.shared.front.lock();
        match space {
            Some(full) => front.space = full,
            None if front.space != Space::Enough => front.space = Space::Enough,
            None => {}
        }
        Ok(())
    }

    fn allocate_exactly(&mut self, end_bytes: u64) -> bool {
        let from = self.active.allocated_bytes;
        let done = self.active.file.allocate(from, end_bytes - from).is_ok();
        if done {
            self.active.allocated_bytes = end_bytes;
        }
        done
    }

    /// Seals the active segment and starts the next one. The flusher syncs both files and the directory later. Without
    /// space for the next segment, nothing changes.
    fn roll(&mut self) -> Result<(), LogError> {
        self.write_staged()?;
        let shared = self.shared.clone();
        let flushed = self.flushed();
        let sequence = self.active.segment.sequence + 1;
        let first = LogIndex(self.last.map_or(0, |(_, index)| index.0 + 1));
        let path = segment_path(&shared.dir, first, sequence);
        let salt = shared.disk.random_salt();
        let header = SegmentHeader {
            salt,
            sequence,
            previous_end: Some(self.written().position),
            purged: self.purged,
            vote: self.vote.clone(),
        };
        let mut chain = RecordChain { salt: 0, last_crc: self.active.last_crc };
        let record = RecordHeader { index: first, ..RecordHeader::plain(RecordKind::SegmentHeader, flushed) };
        let encoded = [chain.encode(record, header.encode_body().into())];
        let header_bytes = encoded[0].bytes();

        let file = shared.disk.create(&path).map_err(|e| LogError::io("create", &path, e))?;
        self.limit_allocation();
        let (ahead_bytes, step) = self.allocation();
        let allocated_bytes = (header_bytes + ahead_bytes).next_multiple_of(step);
        let init_result = file
            .allocate(0, allocated_bytes)
            .and_then(|()| file.write_all_at(&slices(&encoded), 0))
            .map_err(|e| LogError::io("allocate", &path, e));
        if let Err(error) = init_result {
            if error.is_no_space() {
                shared.disk.remove(&path).map_err(|e| LogError::io("remove", &path, e))?;
            }
            return Err(error);
        }
        let segment = Arc::new(Segment::new(path.clone(), sequence, salt, Some(file.clone())));
        self.recorded_flushed = self.recorded_flushed.max(flushed.position);
        let next = ActiveSegment::new(file.clone(), segment.clone(), header_bytes, header_bytes, chain.last_crc);
        let old = std::mem::replace(&mut self.active, ActiveSegment { allocated_bytes, ..next });
        self.run_end = None;
        old.file.set_len(old.end_bytes).map_err(|e| LogError::io("truncate", &old.segment.path, e))?;
        let index = {
            let mut table = shared.table.write();
            let sealed = table.seal(old.end_bytes, old.last_crc);
            table.begin(segment, first);
            sealed
        };
        let mut flush = shared.flush.lock();
        flush.sealed.push(SealedSegment { segment: old.segment, file: old.file, index });
        flush.active = file;
        flush.active_path = path;
        flush.dir_changed = true;
        flush.written = self.written();
        flush.unflushed_bytes += header_bytes;
        Ok(())
    }

    /// Records that everything is flushed, and releases the preallocated space.
    fn close(&mut self) -> Result<(), LogError> {
        self.mark()?;
        let file = &self.active.file;
        let path = &self.active.segment.path;
        file.set_len(self.active.end_bytes).map_err(|e| LogError::io("truncate", path, e))?;
        file.sync_data().map_err(|e| LogError::io("flush", path, e))
    }
}
