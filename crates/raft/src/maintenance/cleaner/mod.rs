//! The log cleaner (ADR 0033). It frees the disk by replacing files with packs of their live batches.
//!
//! ```text
//!  survey ─▶ plan ─▶ per step: purge and archive ─▶ copy the live batches ─▶ flush the state ─▶ add the packs, delete the files
//! ```
//!
//! Each replica cleans by itself, and never changes the state. Retention, topic deletion and compaction only delete rows.
//! A crash at any point leaves the old files, the new ones, or both.

mod early;
mod plan;
mod survey;

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use duolog_commit_log::{SegmentRole, WrittenPack};
use duolog_types::LogIndex;
use tokio::time::{Instant, sleep, timeout};

use self::early::EarlyPacking;
use self::plan::{Effort, MeasuredFile, Step};
use self::survey::Survey;
use crate::group::RaftGroup;
use crate::storage::cleaning::{Cleaner, CleanerStatus};
use crate::storage::copy::{LiveBatches, finish_pack, page_bytes, write_page};
use crate::util::blocking::blocking;

/// A failed step is retried after this many intervals, because each attempt copies up to a segment.
const RETRY_INTERVALS: u32 = 8;
/// Longest wait until the entries of a sealed segment are applied.
const APPLY_LIMIT: Duration = Duration::from_secs(5);
/// Longest wait until the other replicas have them.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(1);

/// The kind of the errors that are no failure: the cleaner waits for a leader, another replica or the state.
const POSTPONED: io::ErrorKind = io::ErrorKind::WouldBlock;

fn effort(cleaner: &Cleaner) -> Effort {
    let usage = cleaner.disk_monitor.space().usage;
    if cleaner.is_read_only() || usage.free_bytes < usage.total_bytes / 5 { Effort::High } else { Effort::Normal }
}

/// Cleans a replica's log for as long as the node runs.
pub(crate) async fn run(group: Arc<RaftGroup>) {
    let cleaner = &group.cleaner;
    let interval = Duration::from_millis(cleaner.options.interval_ms);
    let mut task =
        Task { group: &group, survey: Survey::default(), early: EarlyPacking::default(), failed: BTreeMap::new() };
    // The sizes are known from the start. The first pass reports a failure.
    let _ = task.measure(Effort::Normal).await;
    loop {
        tokio::select! {
            biased;
            () = cleaner.request.notified() => {}
            () = sleep(interval), if !interval.is_zero() => {}
        }
        let CleanerStatus { requested, completed, problem: known, .. } = cleaner.status.borrow().clone();
        let effort = if requested > completed { Effort::Full } else { effort(cleaner) };
        let error = task.pass(effort).await.unwrap_or_else(Some);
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

struct Task<'a> {
    group: &'a RaftGroup,
    survey: Survey,
    early: EarlyPacking,
    /// The failed steps by first index, with the time of the next attempt and the cause.
    failed: BTreeMap<LogIndex, (Instant, String)>,
}

impl Task<'_> {
    /// Replaces the files that are worth the effort. Returns the first reason for which it left one.
    async fn pass(&mut self, effort: Effort) -> io::Result<Option<io::Error>> {
        let (group, segment_size_bytes) = (self.group, self.group.log().segment_size_bytes());
        self.failed.retain(|_, (retry_at, _)| effort != Effort::Full && *retry_at > Instant::now());
        self.early.observe(group);
        let mut survey = self.measure(effort).await?;
        self.mark_early(&mut survey.0, effort).await?;
        let is_active = |file: &MeasuredFile| file.info.role == SegmentRole::Active;
        let mut unapplied = None;
        // A sealed segment cannot be cleaned while a lagging replica needs it, so sealing would only add small files.
        if let Some(active) = survey.0.iter().find(|file| is_active(file))
            && active.is_worth_sealing(effort, segment_size_bytes)
            && (effort == Effort::Full || purge_limit(group).await.is_ok_and(|limit| limit > active.info.range.start))
        {
            if !seal(group).await? {
                unapplied = Some(io::Error::new(POSTPONED, "the entries of the newest segment are not applied yet"));
            }
            survey = self.measure(effort).await?;
            self.mark_early(&mut survey.0, effort).await?;
        }
        loop {
            let (mut files, has_unmeasured) = survey;
            files.retain(|file| !is_active(file));
            let steps = plan::plan(&files, effort, segment_size_bytes);
            if steps.is_empty() && !has_unmeasured {
                return Ok(unapplied);
            }
            let problem = self.execute(steps).await;
            survey = self.measure(effort).await?;
            if !has_unmeasured {
                return Ok(problem.or(unapplied));
            }
        }
    }

    async fn measure(&mut self, effort: Effort) -> io::Result<(Vec<MeasuredFile>, bool)> {
        let (files, has_unmeasured) = self.survey.run(self.group, effort == Effort::Full).await?;
        let file_bytes = self.group.log().segments().iter().map(|file| file.size_bytes).sum();
        self.group.cleaner.status.send_modify(|status| {
            status.is_measured = true;
            status.file_bytes = file_bytes;
            status.live_bytes = files.iter().map(|file| file.live.batch_bytes).sum();
            status.reclaimable_bytes = files.iter().map(MeasuredFile::reclaimable_bytes).sum();
        });
        Ok((files, has_unmeasured))
    }

    /// Marks the files to pack early. That is optional, so a nearly full disk or a lagging replica postpones it without a report.
    async fn mark_early(&mut self, files: &mut [MeasuredFile], effort: Effort) -> io::Result<()> {
        if effort == Effort::Full || self.group.cleaner.is_read_only() {
            return Ok(());
        }
        let room_bytes = self.group.cleaner.disk_monitor.room_bytes();
        let selected = self.early.select(self.group, files).await?;
        if !selected.is_empty()
            && let Ok(limit) = purge_limit(self.group).await
        {
            for file in selected {
                file.is_due = file.info.range.end <= limit && file.live.file_bytes() <= room_bytes / 2;
            }
        }
        Ok(())
    }

    async fn execute(&mut self, steps: Vec<Step>) -> Option<io::Error> {
        let (group, cleaner) = (self.group, &self.group.cleaner);
        cleaner.status.send_modify(|status| status.pending_bytes = steps.iter().map(|step| step.file_bytes).sum());
        let mut problem = None;
        if let Some(end) = steps.iter().filter(|step| step.has_segment).map(|step| step.range.end).max() {
            problem = archive_below(group, end).await.err();
        }
        for step in steps {
            let first = step.range.start;
            if !self.failed.contains_key(&first)
                && let Err(error) = clean(group, &step).await
            {
                let backoff = Duration::from_millis(cleaner.options.interval_ms).saturating_mul(RETRY_INTERVALS);
                self.failed.insert(first, (Instant::now() + backoff, error.to_string()));
            }
            problem = problem.or_else(|| self.failed.get(&first).map(|(_, cause)| io::Error::other(cause.clone())));
            cleaner.status.send_modify(|status| status.pending_bytes -= step.file_bytes);
        }
        problem
    }
}

/// Performs a step, unless one of its segments is still in the chain.
async fn clean(group: &RaftGroup, step: &Step) -> io::Result<()> {
    let Range { start, end } = step.range;
    let mut sealed = group.log().segments().into_iter().filter(|file| file.role == SegmentRole::Sealed);
    if step.has_segment && sealed.any(|file| file.range.start < end && start < file.range.end) {
        return Ok(());
    }
    let cleaner = &group.cleaner;
    let _files = cleaner.files.lock().await;
    let _turn = cleaner.turn.lock().await;
    let copied = rewrite(group, step.range.clone()).await?;
    let freed = step.file_bytes.saturating_sub(copied);
    tracing::info!(broker_group = %group.id(), first = %start, %end, copied, freed, "cleaned log files");
    cleaner.status.send_modify(|status| {
        status.freed_bytes += freed;
        let was_half_dead = 2 * step.copy_bytes <= step.file_bytes;
        *(if was_half_dead { &mut status.copied_bytes } else { &mut status.repacked_bytes }) += copied;
    });
    Ok(())
}

/// Replaces the cold files within `range`, which is applied, by packs. Returns their size. The caller holds [`Cleaner::files`].
async fn rewrite(group: &RaftGroup, range: Range<LogIndex>) -> io::Result<u64> {
    let mut live = group.live_batches();
    live.sources.scrub = None;
    let (mut packs, mut next) = (Vec::new(), range.start);
    while let Some((part, needed)) = live.next_pack(next..range.end).await? {
        // The pack must leave space for the log and the state.
        if needed > group.cleaner.disk_monitor.free_bytes_now()? / 2 {
            return Err(no_room(needed));
        }
        next = part.end;
        packs.extend(write_pack(group, &live, part).await?);
    }
    let copied_bytes = packs.iter().map(WrittenPack::size_bytes).sum();
    let (cell, log) = (group.cell.clone(), group.log().clone());
    let replace = move || {
        // The state has no write-ahead log. A crash must not bring back a row whose batch is deleted.
        cell.make_durable()?;
        log.replace_cold(&range, &packs).map_err(io::Error::other)
    };
    blocking(replace).await?;
    Ok(copied_bytes)
}

async fn write_pack(group: &RaftGroup, live: &LiveBatches, range: Range<LogIndex>) -> io::Result<Option<WrittenPack>> {
    let cleaner = &group.cleaner;
    let (mut reader, mut writer) = (live.read(range.clone()), group.log().pack_writer(range));
    while let Some(mut page) = reader.next().await? {
        if group.injected_bugs().deferred_batches() {
            // Only the batch of a half or delayed message has a negative base offset.
            page.retain(|(_, batch)| batch.first() != Some(&u8::MAX));
        }
        let bytes = page_bytes(&page);
        writer = write_page(writer, page).await?;
        cleaner.pace(bytes).await;
    }
    finish_pack(writer).await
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
        _ if group.cleaner.is_read_only() => Ok(LogIndex(u64::MAX)),
        _ if leadership.is_self => Ok(group.purge_limit()),
        Some(leader) => group.peers.purge_limit(leader).await.map_err(|reason| io::Error::new(POSTPONED, reason)),
        None => Err(io::Error::new(POSTPONED, "the broker group has no leader")),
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
    let _files = group.cleaner.files.lock().await;
    blocking(move || log.archive_below(end).map_err(io::Error::other)).await?;
    if is_purged() {
        return Ok(());
    }
    Err(io::Error::new(
        POSTPONED,
        "a lagging replica still needs the segment; it is kept until the replica is an hour or 16 GiB behind, or this node is read-only",
    ))
}

/// Replaces the files that hold the entry at `index`, or the hole around it, with packs. Corrupt and missing batches come from the
/// other replicas.
///
/// # Errors
/// The entry is not applied or still needed by Raft, no replica provides a live batch, or the disk fails.
pub(crate) async fn repair(group: &RaftGroup, index: LogIndex) -> io::Result<()> {
    let holders = || group.log().segments().into_iter().filter(|file| file.range.contains(&index));
    if holders().any(|file| file.role == SegmentRole::Active) {
        seal(group).await?;
    }
    if let Some(segment) = holders().find(|file| !file.is_cold()) {
        archive_below(group, segment.range.end).await?;
    }
    let _files = group.cleaner.files.lock().await;
    let range = holders().map(|file| file.range).reduce(|a, b| a.start.min(b.start)..a.end.max(b.end));
    let (log, applied_next) = (group.log().clone(), group.applied_next());
    let holes = blocking(move || log.holes().map_err(io::Error::other)).await?;
    let hole = holes.into_iter().map(|hole| hole.range).find(|hole| hole.contains(&index));
    match (range, hole) {
        (Some(range), _) if range.end <= applied_next => rewrite(group, range).await.map(drop),
        (None, Some(hole)) if hole.end <= applied_next => {
            // A hole may be large, so each pack is kept as soon as it is written.
            let mut next = hole.start;
            while let Some((part, needed)) = group.live_batches().next_pack(next..hole.end).await? {
                next = part.end;
                // Unlike other packs, this one replaces no file.
                let monitor = &group.cleaner.disk_monitor;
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
