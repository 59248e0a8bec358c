//! The log cleaner. It frees the disk by replacing files with packs of their live batches.
//!
//! ```text
//!  survey ─▶ plan ─▶ purge and archive ─▶ copy the live batches ─▶ flush the state ─▶ add the packs, delete the files
//! ```
//!
//! Each replica cleans by itself, and never changes the state. Retention, topic deletion and compaction only delete rows.
//! Sizes only select the files. The rows alone decide which batches are kept.
//! A crash at any point leaves the old files, the new ones, or both.
//!
//! See "Cleaning, retention and compaction" in `docs/design/storage.md`.

mod early;
mod plan;
mod summary;
mod survey;

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use duolog_commit_log::{Activity, Caching, SegmentRole, WrittenPack};
use duolog_node::blocking;
use duolog_scheduler::Work;
use duolog_state::reader::Cursors;
use duolog_types::topology::Topology;
use duolog_types::{BrokerGroupId, LogIndex};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use self::early::EarlyPacking;
use self::plan::{Effort, MeasuredFile, Step};
use self::survey::{Survey, Surveyed};
use crate::group::RaftGroup;
use crate::storage::cleaning::{Cleaner, CleanerStatus};
use crate::storage::copy::{LiveBatches, finish_pack, page_bytes, write_page};

pub use self::summary::empty_summary;

/// A failed step is retried after this many intervals, because each attempt copies up to a segment.
const RETRY_INTERVALS: u32 = 8;
/// Longest wait until the entries of a sealed segment are applied.
const APPLY_LIMIT: Duration = Duration::from_secs(5);
/// Longest wait until the other replicas have them.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(1);

/// The chain keeps this many sealed segments, because a start reads them all. Older ones are archived.
const CHAIN_SEGMENTS_MAX: usize = 64;
/// A round ends after this many steps or copied bytes. Its steps share one flush of the state. Each round has a new plan, so
/// that a backlog of copies does not delay the files that expire meanwhile.
const ROUND_STEPS_MAX: usize = 256;
const ROUND_BYTES_MAX: u64 = 32 << 20;
/// With a larger backlog of files to replace, the cleaner no longer yields to clients.
const BACKLOG_BYTES_MAX: u64 = 8 << 30;

/// The kind of the errors that are no failure: the cleaner waits for a leader, another replica or the state.
const POSTPONED: io::ErrorKind = io::ErrorKind::WouldBlock;

fn effort(cleaner: &Cleaner) -> Effort {
    let usage = cleaner.disk_monitor.space().usage;
    if cleaner.is_read_only() || usage.free_bytes < usage.total_bytes / 5 { Effort::High } else { Effort::Normal }
}

/// The cleaner yields to clients, unless an operator waits, the disk is nearly full or the writes outrun it.
fn work(cleaner: &Cleaner, effort: Effort) -> Work {
    let usage = cleaner.disk_monitor.space().usage;
    let is_full = cleaner.is_read_only() || usage.free_bytes < usage.total_bytes / 20;
    let is_behind = cleaner.status.borrow().pending_bytes > BACKLOG_BYTES_MAX;
    if effort == Effort::Full || is_full || is_behind { Work::UrgentCleaning } else { Work::Cleaning }
}

/// Cleans a replica's log for as long as the node runs.
pub(crate) async fn run(group: Arc<RaftGroup>) {
    let cleaner = &group.maintenance.cleaner;
    let interval = Duration::from_millis(cleaner.options.interval_ms);
    let mut task = Task {
        group: &group,
        survey: Survey::default(),
        early: EarlyPacking::default(),
        failed: BTreeMap::new(),
        has_backlog: false,
        cursors: Arc::default(),
        measured_split: None,
        freed_split: None,
    };
    // The sizes are known from the start. The first pass reports a failure.
    let _ = task.measure(Effort::Normal).await;
    loop {
        let pause = if task.has_backlog { Duration::ZERO } else { interval };
        tokio::select! {
            biased;
            () = cleaner.request.notified() => {}
            () = sleep(pause), if !interval.is_zero() => {}
            () = next_split(&group, task.measured_split), if !interval.is_zero() => {}
        }
        let CleanerStatus { requested, completed, problem: known, .. } = cleaner.status.borrow().clone();
        let effort = if requested > completed { Effort::Full } else { effort(cleaner) };
        let result = task.pass(effort).await;
        task.has_backlog &= result.is_ok();
        let error = result.unwrap_or_else(Some);
        // The log recovery reports a missing file.
        let missing = cleaner.missing.lock().clone();
        match error.as_ref().filter(|error| missing.is_none() && known != Some(error.to_string())) {
            Some(reason) if reason.kind() == POSTPONED => {
                tracing::info!(broker_group = %group.id(), %reason, "postponed cleaning a log file");
            }
            Some(error) => tracing::warn!(broker_group = %group.id(), %error, "failed to clean a log file"),
            None => {}
        }
        let problem = missing.or(error.map(|error| error.to_string()));
        cleaner
            .status
            .send_modify(|status| (status.completed, status.pending_bytes, status.problem) = (requested, 0, problem));
    }
}

/// The log index of the last split of which a group is the parent or the child.
fn last_split(topology: &Topology, id: BrokerGroupId) -> Option<LogIndex> {
    let mut splits = topology.splits.children.iter();
    splits.rfind(|(child, point)| **child == id || point.parent == id).map(|(_, point)| point.index)
}

/// Waits until another split of the group than `known` has ended.
async fn next_split(group: &RaftGroup, known: Option<LogIndex>) {
    let mut topology = group.topology.get().expect("the Raft core runs").clone();
    let has_ended = |now: &Arc<Topology>| last_split(now, group.id()) != known && !is_splitting(now, group.id());
    let is_closed = topology.wait_for(has_ended).await.is_err();
    if is_closed {
        std::future::pending::<()>().await;
    }
}

fn is_splitting(topology: &Topology, id: BrokerGroupId) -> bool {
    topology.running_split().is_some_and(|(parent, _)| parent == id)
}

struct Task<'a> {
    group: &'a RaftGroup,
    survey: Survey,
    early: EarlyPacking,
    /// The failed steps by first index, with the time of the next attempt and the cause.
    failed: BTreeMap<LogIndex, (Instant, String)>,
    /// Whether the last pass has left work that it could have done.
    has_backlog: bool,
    /// Where the last round of that backlog ended.
    cursors: Arc<Mutex<Cursors>>,
    /// The [`last_split`] at the last survey.
    measured_split: Option<LogIndex>,
    /// The last split whose other half is freed. Its files are cleaned like all others again.
    freed_split: Option<LogIndex>,
}

impl Task<'_> {
    /// Replaces the files that are worth the effort. Returns the first reason for which it left one.
    async fn pass(&mut self, effort: Effort) -> io::Result<Option<io::Error>> {
        let group = self.group;
        let segment_size_bytes = self.group.log().segment_size_bytes();
        self.failed.retain(|_, (retry_at, _)| effort != Effort::Full && *retry_at > Instant::now());
        self.early.observe(group);
        let mut files = self.measure(effort).await?;
        let is_active = |file: &MeasuredFile| file.info.role == SegmentRole::Active;
        let mut obstacle = None;
        // A sealed segment cannot be cleaned while a lagging replica needs it, so sealing would only add small files.
        if let Some(active) = files.iter().find(|file| is_active(file))
            && active.is_worth_sealing(effort, segment_size_bytes)
            && (effort == Effort::Full || purge_limit(group).await.is_ok_and(|limit| limit > active.info.range.start))
        {
            if !seal(group).await? {
                obstacle = Some(io::Error::new(POSTPONED, "the entries of the newest segment are not applied yet"));
            }
            files = self.measure(effort).await?;
        }
        files.retain(|file| !is_active(file));
        let steps = plan::plan(&files, effort, segment_size_bytes);
        let obstacle = shorten_chain(group).await.err().or(obstacle);
        if steps.is_empty() {
            return Ok(obstacle);
        }
        let (problem, is_complete) = self.execute(steps, effort).await;
        if is_complete {
            self.cursors = Arc::default();
            self.measure(effort).await?;
        } else {
            self.has_backlog = true;
        }
        Ok(problem.or(obstacle))
    }

    /// Surveys the files, and publishes their sizes.
    async fn measure(&mut self, effort: Effort) -> io::Result<Vec<MeasuredFile>> {
        let group = self.group;
        let cleaner = &self.group.maintenance.cleaner;
        self.measured_split = last_split(&group.topology(), group.id());
        let split =
            self.measured_split.filter(|index| Some(*index) != self.freed_split && *index < group.applied_next());
        let Surveyed { mut files, is_partial, has_all_files } =
            self.survey.run(group, work(cleaner, effort), effort == Effort::Full).await?;
        self.has_backlog = is_partial;
        if let Some(index) = split {
            files.iter_mut().for_each(|file| file.predates_split = file.info.range.start < index);
            let due = files.iter().filter(|file| file.predates_split && file.is_worth_cleaning(Effort::Normal));
            let bytes: u64 = due.map(MeasuredFile::reclaimable_bytes).sum();
            cleaner.other_half_bytes.store(bytes, Ordering::Relaxed);
            if bytes == 0 && has_all_files && !is_partial {
                self.freed_split = split;
            }
        }
        *cleaner.live_sizes.lock() =
            files.iter().map(|file| (file.info.range.clone(), file.live.file_bytes())).collect();
        self.mark_early(&mut files, effort).await?;
        let is_unpacked =
            |file: &&MeasuredFile| file.is_due && file.is_scattered() && file.info.role != SegmentRole::Active;
        cleaner.status.send_modify(|status| {
            status.is_measured |= has_all_files;
            status.file_bytes = group.log().file_bytes();
            status.live_bytes = files.iter().map(|file| file.live.batch_bytes).sum();
            status.reclaimable_bytes = files.iter().map(MeasuredFile::reclaimable_bytes).sum();
            status.unpacked_bytes = files.iter().filter(is_unpacked).map(|file| file.info.size_bytes).sum();
        });
        Ok(files)
    }

    /// Marks the files to pack early. That is optional, so a nearly full disk or a lagging replica postpones it without a report.
    async fn mark_early(&mut self, files: &mut [MeasuredFile], effort: Effort) -> io::Result<()> {
        if effort == Effort::Full || self.group.maintenance.cleaner.is_read_only() {
            return Ok(());
        }
        let room_bytes = self.group.maintenance.cleaner.disk_monitor.room_bytes();
        let selected = self.early.select(self.group, &self.survey, files).await?;
        if !selected.is_empty()
            && let Ok(limit) = purge_limit(self.group).await
        {
            for file in selected {
                file.is_due = file.info.range.end <= limit && file.live.file_bytes() <= room_bytes / 2;
            }
        }
        Ok(())
    }

    /// Performs one round, or all steps on request. Returns the first reason for which it left a file, and whether it tried all.
    async fn execute(&mut self, mut steps: Vec<Step>, effort: Effort) -> (Option<io::Error>, bool) {
        let group = self.group;
        let cleaner = &self.group.maintenance.cleaner;
        let mut problem = None;
        if let Some(end) = steps.iter().filter(|step| step.has_segment).map(|step| step.range.end).max() {
            problem = archive_below(group, end).await.err();
        }
        let sealed =
            group.log().chain().into_iter().find(|file| file.role == SegmentRole::Sealed && !file.range.is_empty());
        steps.retain(|step| {
            !step.has_segment || sealed.as_ref().is_none_or(|first| step.range.end <= first.range.start)
        });
        let mut rest: Vec<_> = steps.iter().filter(|step| !self.failed.contains_key(&step.range.start)).collect();
        while !rest.is_empty() {
            cleaner.status.send_modify(|status| status.pending_bytes = rest.iter().map(|step| step.file_bytes).sum());
            let count = round_length(&rest, cleaner.disk_monitor.room_bytes());
            let copies = rest[0].copy_bytes > 0;
            // Files may expire while other broker groups copy, so the wait ends when the next pass is due.
            let wait_ms = if effort == Effort::Full { u64::MAX } else { cleaner.options.interval_ms };
            let turn = timeout(Duration::from_millis(wait_ms), cleaner.turns.acquire());
            let turn = if copies { Some(turn.await) } else { None };
            if matches!(turn, Some(Err(_))) {
                break;
            }
            self.round(&rest[..count], if copies { work(cleaner, effort) } else { Work::UrgentCleaning }).await;
            rest.drain(..count);
            if effort != Effort::Full {
                break;
            }
        }
        let failure = steps.iter().find_map(|step| self.failed.get(&step.range.start));
        (problem.or(failure.map(|(_, cause)| io::Error::other(cause.clone()))), rest.is_empty())
    }

    /// Replaces the files of these steps, and records the steps that fail.
    async fn round(&mut self, steps: &[&Step], work: Work) {
        let group = self.group;
        let cleaner = &self.group.maintenance.cleaner;
        let _files = cleaner.files.lock().await;
        let _activity = steps.iter().any(|step| step.copy_bytes > 0).then(|| Activity::begin("packing"));
        let live = LiveBatches {
            cursors: self.cursors.clone(),
            waiters: cleaner.waiters.clone(),
            ..live_batches(group, work)
        };
        let mut copied = Vec::new();
        for step in steps {
            match copy_step(group, &live, step, self.early.caching()).await {
                Ok(packs) => copied.push((step, packs)),
                Err(error) => self.fail(step, &error),
            }
        }
        if let Err(error) = flush_state(group).await {
            return copied.iter().for_each(|(step, _)| self.fail(step, &error));
        }
        for (step, packs) in copied {
            if let Err(error) = self.replace(&live, step, packs).await {
                self.fail(step, &error);
            }
        }
    }

    async fn replace(&mut self, live: &LiveBatches, step: &Step, packs: Vec<WrittenPack>) -> io::Result<()> {
        let range = step.range.clone();
        let copied = packs.iter().map(WrittenPack::size_bytes).sum::<u64>();
        // A summary that stayed wrong would select the new pack again and again.
        let is_summary_wrong = copied != step.copy_bytes;
        if is_summary_wrong {
            self.survey.forget(&range);
        }
        let replace = move |live: &LiveBatches| {
            let log = &live.sources.log;
            for pack in packs.iter().filter(|_| is_summary_wrong) {
                log.remove_summary(pack.range()).map_err(io::Error::other)?;
            }
            log.replace_cold(&range, &packs).map_err(io::Error::other)
        };
        live.step(replace).await?;
        let freed = step.file_bytes.saturating_sub(copied);
        let Range { start, end } = step.range.clone();
        tracing::info!(broker_group = %self.group.id(), first = %start, %end, copied, freed, "cleaned log files");
        self.group.maintenance.cleaner.status.send_modify(|status| {
            status.freed_bytes += freed;
            *(if copied <= freed { &mut status.copied_bytes } else { &mut status.repacked_bytes }) += copied;
        });
        Ok(())
    }

    fn fail(&mut self, step: &Step, error: &io::Error) {
        let backoff =
            Duration::from_millis(self.group.maintenance.cleaner.options.interval_ms).saturating_mul(RETRY_INTERVALS);
        self.failed.insert(step.range.start, (Instant::now() + backoff, error.to_string()));
    }
}

/// How many of the first steps form a round; at least one. Deletions wait for no copy, and the packs of a round need room together.
fn round_length(steps: &[&Step], room_bytes: u64) -> usize {
    let bytes_max = if steps[0].copy_bytes == 0 { 0 } else { ROUND_BYTES_MAX.min(room_bytes / 4) };
    let mut bytes = 0;
    let fits = |step: &&&Step| {
        bytes += step.copy_bytes;
        bytes <= bytes_max
    };
    steps.iter().take(ROUND_STEPS_MAX).take_while(fits).count().max(1)
}

/// Take it after the range to copy was seen to be applied.
fn live_batches(group: &RaftGroup, work: Work) -> LiveBatches {
    let mut live = group.maintenance.live_batches(work);
    live.sources.scrub = None;
    live
}

/// The state has no write-ahead log. A crash must not bring back a row whose batch is deleted, so this comes between the copy and
/// the deletion of the files.
async fn flush_state(group: &RaftGroup) -> io::Result<()> {
    let cell = group.cell.clone();
    blocking(move || cell.make_durable().map(drop)).await
}

/// Writes the packs of a step.
async fn copy_step(
    group: &RaftGroup,
    live: &LiveBatches,
    step: &Step,
    caching: Caching,
) -> io::Result<Vec<WrittenPack>> {
    if step.copy_bytes == 0 && group.injected_bugs().trusted_summaries() {
        return Ok(Vec::new());
    }
    for file in group.log().files_in(step.range.clone()).into_iter().filter(|_| step.reads_whole_files) {
        let mut rest = Some(group.log().load_pages(file));
        while let Some(mut pages) = rest {
            rest = live.step(move |_| Ok(pages.next().map(|()| pages))).await?;
        }
    }
    if (1..=group.log().segment_size_bytes()).contains(&step.copy_bytes) {
        return Ok(Vec::from_iter(write_pack(group, live, step.range.clone(), step.copy_bytes, caching).await?));
    }
    write_packs(group, live, step.range.clone(), caching).await
}

/// Replaces the cold files within `range`, which is applied, by packs. The caller holds [`Cleaner::files`].
async fn rewrite(group: &RaftGroup, range: Range<LogIndex>) -> io::Result<()> {
    let packs = write_packs(group, &live_batches(group, Work::UrgentCleaning), range.clone(), Caching::Keep).await?;
    flush_state(group).await?;
    let log = group.log().clone();
    blocking(move || log.replace_cold(&range, &packs).map_err(io::Error::other)).await
}

/// Writes the live batches of `range` into packs of at most a segment's size.
async fn write_packs(
    group: &RaftGroup,
    live: &LiveBatches,
    range: Range<LogIndex>,
    caching: Caching,
) -> io::Result<Vec<WrittenPack>> {
    let mut packs = Vec::new();
    let mut next = range.start;
    while let Some((part, needed_bytes)) = live.next_pack(next..range.end).await? {
        next = part.end;
        packs.extend(write_pack(group, live, part, needed_bytes, caching).await?);
    }
    Ok(packs)
}

async fn write_pack(
    group: &RaftGroup,
    live: &LiveBatches,
    range: Range<LogIndex>,
    needed_bytes: u64,
    caching: Caching,
) -> io::Result<Option<WrittenPack>> {
    let cleaner = &group.maintenance.cleaner;
    let scheduler = group.scheduler();
    // The pack must leave space for the log and the state.
    if needed_bytes > cleaner.disk_monitor.free_bytes_now()? / 2 {
        return Err(no_room(needed_bytes));
    }
    let mut reader = live.read_for_pack(range.clone());
    let mut writer = group.log().pack_writer(range).with_caching(caching);
    while let Some(mut page) = reader.next().await? {
        if group.injected_bugs().deferred_batches() {
            // Only the batch of a half or delayed message has a negative base offset.
            page.retain(|(_, batch)| batch.first() != Some(&u8::MAX));
        }
        let bytes = page_bytes(&page);
        writer = scheduler.step(live.work(), write_page(writer, page)).await?;
        scheduler.pace(live.work(), bytes, || cleaner.options.bytes_per_second).await;
    }
    scheduler.step(live.work(), finish_pack(writer)).await
}

fn no_room(needed_bytes: u64) -> io::Error {
    io::Error::other(format!("the disk has too little free space for a pack of {needed_bytes} bytes"))
}

/// Seals the active segment, and waits briefly until its entries are applied. Returns whether they are.
async fn seal(group: &RaftGroup) -> io::Result<bool> {
    let log = group.log().clone();
    let last = blocking(move || log.seal().map(|()| log.last()).map_err(io::Error::other)).await?;
    let is_applied = |applied: u64| last.is_none_or(|(_, last)| applied >= last.0);
    let mut applied = group.applied();
    let waited = timeout(APPLY_LIMIT, applied.wait_for(|mark| mark.is_some_and(|mark| is_applied(mark.index)))).await;
    Ok(matches!(waited, Ok(Ok(_))))
}

/// The index below which entries may be purged. A replica that lacks a purged entry needs a snapshot, so the leader waits for the
/// slowest one. Followers obey the leader, because one of them may lead next. A read-only node waits for nobody.
async fn purge_limit(group: &RaftGroup) -> io::Result<LogIndex> {
    let leadership = *group.leadership().borrow();
    match leadership.leader {
        _ if group.maintenance.cleaner.is_read_only() => Ok(LogIndex(u64::MAX)),
        // A replica that passes a split by a snapshot has no fork.
        _ if is_splitting(&group.topology(), group.id()) => {
            Err(io::Error::new(POSTPONED, "the broker group is splitting"))
        }
        _ if leadership.is_self => Ok(group.purge_limit()),
        Some(leader) => group.peers.purge_limit(leader).await.map_err(|reason| io::Error::new(POSTPONED, reason)),
        None => Err(io::Error::new(POSTPONED, "the broker group has no leader")),
    }
}

/// Archives the oldest segments of a long chain, as far as the other replicas allow.
async fn shorten_chain(group: &RaftGroup) -> io::Result<()> {
    // Such a node waits for no replica, and archiving frees nothing.
    if group.maintenance.cleaner.is_read_only() {
        return Ok(());
    }
    let chain = group.log().chain();
    let Some(old) = chain.len().checked_sub(CHAIN_SEGMENTS_MAX + 1).map(|count| &chain[..count]) else { return Ok(()) };
    let limit = purge_limit(group).await.unwrap_or_default().min(group.applied_next());
    let Some(end) = old.iter().map(|file| file.range.end).rfind(|end| *end <= limit) else { return Ok(()) };
    match archive_below(group, end).await {
        Err(error) if error.kind() != POSTPONED => Err(error),
        _ => Ok(()),
    }
}

/// Purges the applied entries below `end` and turns their segments into archives, as far as the other replicas allow.
async fn archive_below(group: &RaftGroup, end: LogIndex) -> io::Result<()> {
    let is_purged = || group.log().purged().is_some_and(|(_, purged)| purged.0 + 1 >= end.0);
    if !is_purged() {
        let deadline = Instant::now() + CATCH_UP_LIMIT;
        let mut limit = purge_limit(group).await?;
        while limit < end && Instant::now() < deadline {
            sleep(CATCH_UP_LIMIT / 5).await;
            limit = purge_limit(group).await?;
        }
        group.purge_below(end.min(limit)).await?;
    }
    let log = group.log().clone();
    let _files = group.maintenance.cleaner.pause().await;
    blocking(move || log.archive_below(end).map_err(io::Error::other)).await?;
    if is_purged() {
        return Ok(());
    }
    Err(io::Error::new(
        POSTPONED,
        "a lagging replica still needs the segment; it is kept while the replica catches up, and otherwise until it is an hour or 16 GiB behind, or this disk is nearly full",
    ))
}

/// Replaces the files that hold the entry at `index`, or the hole around it, with packs. Corrupt and missing batches come from the
/// other replicas.
///
/// # Errors
/// The entry is not applied or still needed by Raft, no replica provides a live batch, or the disk fails.
pub(crate) async fn repair(group: &RaftGroup, index: LogIndex) -> io::Result<()> {
    let holders = || group.log().files_in(index..LogIndex(index.0 + 1)).into_iter();
    if holders().any(|file| file.role == SegmentRole::Active) {
        seal(group).await?;
    }
    if let Some(segment) = holders().find(|file| !file.is_cold()) {
        archive_below(group, segment.range.end).await?;
    }
    let _files = group.maintenance.cleaner.pause().await;
    let range = holders().map(|file| file.range).reduce(|a, b| a.start.min(b.start)..a.end.max(b.end));
    let log = group.log().clone();
    let applied_next = group.applied_next();
    let holes = blocking(move || log.holes().map_err(io::Error::other)).await?;
    let hole = holes.into_iter().map(|hole| hole.range).find(|hole| hole.contains(&index));
    match (range, hole) {
        (Some(range), _) if range.end <= applied_next => rewrite(group, range).await,
        (None, Some(hole)) if hole.end <= applied_next => {
            // A hole may be large, so each pack is kept as soon as it is written.
            let mut next = hole.start;
            while let Some((part, needed)) =
                group.maintenance.live_batches(Work::UrgentCleaning).next_pack(next..hole.end).await?
            {
                next = part.end;
                // Unlike other packs, this one replaces no file.
                let monitor = &group.maintenance.cleaner.disk_monitor;
                if monitor.is_full() || needed > monitor.room_bytes() {
                    return Err(no_room(needed));
                }
                rewrite(group, part).await?;
            }
            Ok(())
        }
        _ => Err(io::Error::other(format!("the entries around log index {index} are not applied yet"))),
    }
}
