//! The history of one node.
//!
//! Invariants:
//! - Recording does no I/O, and never waits for any.
//! - A record stays in the queue until it is durable, so a node with a full disk still shows it.
//! - `run.json` is written after the records that it covers.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use duolog_types::events::{AppliedEvent, Category, Event, EventId, EventRecord, PreviousRun};
use duolog_types::{BrokerGroupId, LogIndex, NodeId, TimestampMs};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::files::{self, Exit, RunFile};
use crate::selection::{Selection, Timeline};

/// A queue with this many records accepts no more. It holds the creation of 10,000 topics.
pub(crate) const QUEUE_RECORDS_MAX: usize = 16_384;

/// Records and reads the events of a node. Its owner calls [`Self::flush`] after [`Self::changed`], and every few seconds.
pub struct EventHistory {
    dir: PathBuf,
    /// The last flush of the previous process.
    last_seen: Option<TimestampMs>,
    queue: Mutex<Queue>,
    /// The contents of `run.json`. A flush holds this lock.
    stored: Mutex<RunFile>,
    changed: Notify,
}

struct Queue {
    node: NodeId,
    records: Vec<Arc<EventRecord>>,
    /// What `run.json` may say once the records are durable.
    run: RunFile,
    next_sequence: u64,
    is_overflowing: bool,
}

impl EventHistory {
    /// Continues the history in a data directory. It writes nothing, so the directory need not be locked yet.
    #[must_use]
    pub fn open(data_dir: &Path, node: NodeId, now: TimestampMs) -> Self {
        let dir = data_dir.join(files::DIR);
        let stored = RunFile::read(&dir);
        let run = RunFile { run: now.0.max(stored.run.saturating_add(1)), ..stored.clone() };
        let queue = Queue { node, records: Vec::new(), run, next_sequence: 0, is_overflowing: false };
        let last_seen = files::read_last_seen(&dir);
        Self { dir, last_seen, queue: Mutex::new(queue), stored: Mutex::new(stored), changed: Notify::new() }
    }

    /// Records the start of the node, and how and when its previous process ended. `boot` is the machine's boot id.
    pub fn record_start(&self, now: TimestampMs, boot: &str) {
        let mut queue = self.queue.lock();
        let exit = queue.run.exit.take();
        let previous = match (exit, queue.run.boot.replace(boot.to_owned())) {
            (_, None) => PreviousRun::Unknown,
            (Some(Exit::Stopped), _) => PreviousRun::Stopped,
            (Some(Exit::Failed), _) => PreviousRun::Failed,
            (None, Some(previous)) if previous == boot => PreviousRun::Crashed,
            (None, Some(_)) => PreviousRun::Rebooted,
        };
        if let (PreviousRun::Crashed | PreviousRun::Rebooted, Some(last_seen)) = (previous, self.last_seen) {
            queue.push_local(last_seen.min(now), &Event::Crashed { has_rebooted: previous == PreviousRun::Rebooted });
        }
        queue.push_local(now, &Event::Started(previous));
    }

    /// Records a shutdown, or the fatal error that ends the node. Only the first call has an effect.
    pub fn record_exit(&self, now: TimestampMs, failure: Option<String>) {
        let mut queue = self.queue.lock();
        if queue.run.exit.is_none() {
            queue.run.exit = Some(if failure.is_some() { Exit::Failed } else { Exit::Stopped });
            queue.push_local(now, &failure.map_or(Event::Stopped, |reason| Event::Failed { reason }));
        }
    }

    /// Records what this node has observed.
    pub fn record(&self, now: TimestampMs, event: &Event) {
        let mut queue = self.queue.lock();
        if queue.admit(now) {
            queue.push_local(now, event);
        }
        self.changed.notify_one();
    }

    /// Records the events of applied entries.
    ///
    /// The system group MUST report all entries, and an empty range at its next index when its state is opened. Entries that
    /// it has skipped become a hole.
    pub fn record_applied(
        &self,
        now: TimestampMs,
        group: BrokerGroupId,
        entries: Range<LogIndex>,
        events: &[AppliedEvent],
    ) {
        let mut queue = self.queue.lock();
        if !queue.admit(now) {
            return;
        }
        if group.is_system() {
            let start = queue.run.catalog_next;
            if start < entries.start {
                queue.push_local(now, &Event::CatalogHole { start, end: entries.start });
            }
            queue.run.catalog_next = start.max(entries.end);
        }
        for applied in events {
            let id = EventId::Applied { group, term: applied.term, index: applied.index, position: applied.position };
            queue.push(id, now, &applied.event);
        }
        self.changed.notify_one();
    }

    /// Waits until there may be something to flush. A start and an exit do not count: their caller flushes at once.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Makes the recorded events durable, and notes that the node still runs at `now`. Blocks.
    ///
    /// # Errors
    /// A file cannot be written. The next flush repeats what has failed.
    pub fn flush(&self, now: TimestampMs) -> io::Result<()> {
        let mut stored = self.stored.lock();
        let written = self.write_queue(&mut stored);
        // This needs no free space, so a full disk does not make a later crash look older.
        let noted = files::write_last_seen(&self.dir, now);
        written.and(noted)
    }

    fn write_queue(&self, stored: &mut RunFile) -> io::Result<()> {
        let queue = self.queue.lock();
        let queued = queue.records.clone();
        let run = queue.run.clone();
        drop(queue);
        files::create_dir(&self.dir)?;
        for category in Category::ALL {
            let records: Vec<&EventRecord> = queued
                .iter()
                .map(|record| &**record)
                .filter(|record| record.description.category == category)
                .collect();
            if !records.is_empty() {
                files::append(&self.dir, category, &records)?;
                self.queue.lock().remove_oldest(category, records.len());
            }
        }
        if *stored != run {
            run.write(&self.dir)?;
            *stored = run;
        }
        Ok(())
    }

    /// This node's input for [`Selection::merge`], including what is not durable yet. Blocks.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn read(&self, selection: &Selection) -> io::Result<Vec<EventRecord>> {
        // A record that leaves the queue after this is in the files.
        let queued = self.queue.lock().records.clone();
        let mut records = read_files(&self.dir, selection)?;
        records.extend(queued.into_iter().map(Arc::unwrap_or_clone));
        Ok(selection.candidates(records))
    }
}

impl Queue {
    /// Whether there is room. The first rejection after an admission is recorded.
    fn admit(&mut self, now: TimestampMs) -> bool {
        let is_full = self.records.len() >= QUEUE_RECORDS_MAX;
        if is_full && !self.is_overflowing {
            self.push_local(now, &Event::Overflow);
        }
        self.is_overflowing = is_full;
        !is_full
    }

    fn push_local(&mut self, time: TimestampMs, event: &Event) {
        let id = EventId::Local { node: self.node, run: self.run.run, sequence: self.next_sequence };
        self.next_sequence += 1;
        self.push(id, time, event);
    }

    fn push(&mut self, id: EventId, time: TimestampMs, event: &Event) {
        self.records.push(Arc::new(EventRecord { id, time, description: event.describe(id) }));
    }

    fn remove_oldest(&mut self, category: Category, mut count: usize) {
        self.records.retain(|record| {
            let is_removed = count > 0 && record.description.category == category;
            count -= usize::from(is_removed);
            !is_removed
        });
    }
}

/// The history in a data directory, whether or not its node runs.
///
/// # Errors
/// The directory has no history, or a file cannot be read.
pub fn read_directory(data_dir: &Path, selection: &Selection) -> io::Result<Timeline> {
    let dir = data_dir.join(files::DIR);
    dir.metadata()?;
    Ok(selection.merge(read_files(&dir, selection)?))
}

fn read_files(dir: &Path, selection: &Selection) -> io::Result<Vec<EventRecord>> {
    let mut records = Vec::new();
    for category in Category::ALL.into_iter().filter(|category| selection.includes(*category)) {
        records.extend(files::read(dir, category)?);
    }
    Ok(records)
}
