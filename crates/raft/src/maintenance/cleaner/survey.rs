//! The live size of each log file.
//!
//! New entries are measured once: by apply's list of recent batches, or else by their rows. The result is stored as the file's
//! [`Summary`], and only its total stays in memory. The summary is read again after a restart, and after apply has released
//! some of the file's entries. Rows are then read only for the partitions that may have lost a part of their batches there.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::ops::{ControlFlow, Range, RangeInclusive};

use duolog_commit_log::{PackSize, SegmentInfo, SegmentRole};
use duolog_scheduler::Work;
use duolog_state::reader::{self, Deletions, LiveBatch};
use duolog_types::{LogIndex, TimestampMs, TopicId, TopicPartition};

use super::plan::MeasuredFile;
use super::summary::{Change, Summary};
use crate::group::RaftGroup;
use crate::storage::copy::LiveBatches;

/// A periodic survey reads about this many rows and parts at most, so that cleaning starts before a large log is measured.
const COST_MAX: u64 = 1 << 19;

#[derive(Default)]
pub(super) struct Survey {
    /// The applied files, by first and end index.
    known: Vec<KnownFile>,
    /// The applied entries of the active segment. Their summary is stored when it is sealed.
    active: Option<Prefix>,
    runs: u64,
}

/// The measured part of a growing segment.
struct Prefix {
    range: Range<LogIndex>,
    summary: Summary,
    /// Whether a batch may have died since.
    is_released: bool,
}

struct KnownFile {
    info: SegmentInfo,
    measurement: Option<Measurement>,
    /// Whether it is new, or a batch may have died. Such files go before those that were not measured since the start.
    is_changed: bool,
}

#[derive(Clone, Copy)]
struct Measurement {
    live: PackSize,
    written_at: TimestampMs,
    run: u64,
}

/// The result of a survey.
pub(super) struct Surveyed {
    /// The measured files, by first index. Only the active segment may be partly applied.
    pub(super) files: Vec<MeasuredFile>,
    /// Whether another survey should follow at once.
    pub(super) is_partial: bool,
    /// Whether each applied file is listed.
    pub(super) has_all_files: bool,
}

/// The reads of one survey.
struct Reader<'a> {
    group: &'a RaftGroup,
    live: LiveBatches,
    deletions: BTreeMap<TopicPartition, Option<Deletions>>,
    cost: u64,
}

impl Survey {
    pub(super) async fn run(&mut self, group: &RaftGroup, work: Work, is_complete: bool) -> io::Result<Surveyed> {
        // This order misses no death, and takes no file for dead because its rows do not exist yet.
        self.list(group);
        self.invalidate(group.cell.take_released());
        let mut reader =
            Reader { group, live: group.maintenance.live_batches(work), deletions: BTreeMap::new(), cost: 0 };
        self.runs += 1;
        let mut due: Vec<_> =
            self.known.iter_mut().filter(|file| file.is_changed || file.measurement.is_none()).collect();
        // The oldest measurements go first, so that no file starves.
        due.sort_by_key(|file| (!file.is_changed, file.measurement.map(|known| known.run)));
        let mut is_partial = false;
        for file in due {
            is_partial = !is_complete && reader.cost >= COST_MAX;
            if is_partial {
                break;
            }
            let summary = reader.summarize(&file.info, &mut self.active).await?;
            file.measurement =
                Some(Measurement { live: summary.size(), written_at: summary.written_at, run: self.runs });
            file.is_changed = false;
            if file.info.role == SegmentRole::Active {
                self.active = Some(Prefix { range: file.info.range.clone(), summary, is_released: false });
            }
        }
        let files = self.measured(group);
        Ok(Surveyed { has_all_files: files.len() == self.known.len(), files, is_partial })
    }

    /// Replaces the known files by the log's present ones.
    fn list(&mut self, group: &RaftGroup) {
        let applied_next = group.applied_next();
        let mut files = group.log().segments();
        for active in files.iter_mut().filter(|file| file.role == SegmentRole::Active) {
            active.range.end = active.range.end.min(applied_next);
        }
        files.retain(|file| !file.range.is_empty() && file.range.end <= applied_next);
        files.sort_by_key(|file| key(&file.range));
        let mut before = std::mem::take(&mut self.known).into_iter().peekable();
        self.known.reserve_exact(files.len());
        for info in files {
            while before.next_if(|known| key(&known.info.range) < key(&info.range)).is_some() {}
            let known = before.peek().filter(|known| known.info.range == info.range);
            let was_sealed =
                |known: &KnownFile| known.info.role == SegmentRole::Active && info.role != SegmentRole::Active;
            let is_changed = known.map_or(self.runs > 0, |known| known.is_changed || was_sealed(known));
            self.known.push(KnownFile { measurement: known.and_then(|known| known.measurement), is_changed, info });
        }
    }

    fn invalidate(&mut self, mut released: Vec<RangeInclusive<LogIndex>>) {
        if self.runs == 0 {
            return;
        }
        if let Some(active) = &mut self.active {
            active.is_released |= released.iter().any(|range| *range.end() >= active.range.start);
        }
        released.sort_unstable_by_key(|range| *range.start());
        let mut released = released.iter().peekable();
        for file in &mut self.known {
            while released.next_if(|range| *range.end() < file.info.range.start).is_some() {}
            file.is_changed |= released.peek().is_some_and(|range| *range.start() < file.info.range.end);
        }
    }

    fn measured(&self, group: &RaftGroup) -> Vec<MeasuredFile> {
        let due_until =
            TimestampMs(group.clock.now().0.saturating_sub_unsigned(group.maintenance.cleaner.options.pack_after_ms));
        let mut files = Vec::with_capacity(self.known.len());
        let mut follows_gap = false;
        for KnownFile { info, measurement, .. } in &self.known {
            if let Some(Measurement { live, written_at, .. }) = *measurement {
                files.push(MeasuredFile {
                    info: info.clone(),
                    live,
                    is_due: written_at <= due_until,
                    follows_gap,
                    predates_split: false,
                });
            }
            follows_gap = measurement.is_none();
        }
        files
    }

    /// Makes the next survey measure the files within `range` again.
    pub(super) fn forget(&mut self, range: &Range<LogIndex>) {
        let first = self.known.partition_point(|file| file.info.range.start < range.start);
        for file in self.known[first..].iter_mut().take_while(|file| file.info.range.start < range.end) {
            (file.measurement, file.is_changed) = (None, true);
        }
    }

    /// The bytes of a measured file in topics that may delete them within `log.pack_after_ms`.
    pub(super) async fn short_lived_bytes(&self, group: &RaftGroup, range: Range<LogIndex>) -> io::Result<u64> {
        let active = self.active.as_ref().filter(|active| active.range == range).map(|active| active.summary.clone());
        let lifetime_ms = group.maintenance.cleaner.options.pack_after_ms;
        let add_up = move |live: &LiveBatches| {
            let mut topics: BTreeMap<TopicId, u64> = BTreeMap::new();
            for (partition, part) in active.or_else(|| load(live, &range)).into_iter().flat_map(|summary| summary.parts)
            {
                *topics.entry(partition.topic).or_default() += part.size.batch_bytes;
            }
            let is_short_lived = |topic| reader::is_short_lived(live.state.tables(), topic, lifetime_ms);
            topics.into_iter().map(|(topic, bytes)| Ok(if is_short_lived(topic)? { bytes } else { 0 })).sum()
        };
        group.maintenance.live_batches(Work::Cleaning).step(add_up).await
    }
}

impl Reader<'_> {
    /// The current summary of a file. It continues `active` if that is a prefix of the file.
    async fn summarize(
        &mut self,
        SegmentInfo { range, role, .. }: &SegmentInfo,
        active: &mut Option<Prefix>,
    ) -> io::Result<Summary> {
        let prefix = active.take_if(|known| known.range.start == range.start && known.range.end <= range.end);
        let mut is_stored = prefix.is_none();
        let mut end = prefix.as_ref().map_or(range.end, |known| known.range.end);
        let own_range = range.clone();
        let mut deletions = std::mem::take(&mut self.deletions);
        let compare = move |live: &LiveBatches| {
            let is_released = prefix.as_ref().is_none_or(|known| known.is_released);
            let summary = prefix.map(|known| known.summary).or_else(|| load(live, &own_range));
            let mut changes = Vec::new();
            for (partition, part) in summary.iter().filter(|_| is_released).flat_map(|summary| &summary.parts) {
                let change = part.change(match deletions.entry(*partition) {
                    Entry::Occupied(known) => *known.get(),
                    Entry::Vacant(unknown) => *unknown.insert(live.state.deletions(*partition)?),
                });
                changes.extend((change != Change::None).then_some((*partition, change)));
            }
            Ok((summary, changes, deletions))
        };
        let (summary, changes, deletions) = self.live.step(compare).await?;
        self.deletions = deletions;
        let mut summary = summary.unwrap_or_else(|| {
            (is_stored, end) = (false, range.start);
            Summary::new(self.group.clock.now())
        });
        self.cost += summary.parts.len() as u64;
        for (partition, change) in changes {
            summary.parts.remove(&partition);
            if let Change::Unknown(version) = change {
                self.add_rows(&mut summary, range.start..end, Some(partition)).await?;
                summary.parts.entry(partition).and_modify(|part| part.version = Some(version));
                is_stored = false;
            }
        }
        if end < range.end {
            summary = self.add_entries(summary, end..range.end).await?;
        }
        if !is_stored && *role != SegmentRole::Active {
            self.store(range.clone(), &summary).await?;
        }
        Ok(summary)
    }

    async fn add_entries(&mut self, mut summary: Summary, range: Range<LogIndex>) -> io::Result<Summary> {
        summary.written_at = self.group.clock.now();
        let Some(recent) = self.group.cell.take_recent_batches(range.clone()) else {
            return self.add_rows(&mut summary, range, None).await.map(|()| summary);
        };
        let add = move |_: &LiveBatches| {
            recent.iter().for_each(|(location, offset)| summary.add(location, *offset));
            Ok(summary)
        };
        self.live.step(add).await
    }

    async fn add_rows(
        &mut self,
        summary: &mut Summary,
        range: Range<LogIndex>,
        partition: Option<TopicPartition>,
    ) -> io::Result<()> {
        let add = |rows: &[LiveBatch]| {
            self.cost += rows.len() as u64;
            rows.iter().for_each(|row| summary.add(&row.stored.location, row.offset));
            ControlFlow::Continue(())
        };
        self.live.list(range, partition, add).await
    }

    /// A full disk must not stop the cleaner, so a failure only costs another measurement.
    async fn store(&self, range: Range<LogIndex>, summary: &Summary) -> io::Result<()> {
        let bytes = summary.encode(&range);
        if let Err(error) = self.live.step(move |live| Ok(live.sources.log.write_summary(&range, &bytes))).await? {
            tracing::debug!(broker_group = %self.group.id(), %error, "failed to store the summary of a log file");
        }
        Ok(())
    }
}

/// Blocks.
fn load(live: &LiveBatches, range: &Range<LogIndex>) -> Option<Summary> {
    Summary::decode(&live.sources.log.read_summary(range)?, range)
}

fn key(range: &Range<LogIndex>) -> (LogIndex, LogIndex) {
    (range.start, range.end)
}
