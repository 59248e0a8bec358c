//! The flusher. It schedules flushes and makes all written data durable with one fdatasync.

use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use crate::disk::DiskFile;
use crate::entry::LogId;
use crate::error::LogError;
use crate::files::format::Extent;
use crate::files::index_file;
use crate::write::shared::{
    FlushCallback, FlushDeadline, FlushState, InFlight, SealedSegment, Shared, complete, lesser,
};
use crate::write::steps::Step;

/// One flush: the data written before it started, and its waiters.
struct Flush {
    sealed: Vec<SealedSegment>,
    active: Arc<dyn DiskFile>,
    active_path: std::path::PathBuf,
    dir_changed: bool,
    target: Extent,
    target_last: Option<LogId>,
    callbacks: Vec<FlushCallback>,
}

/// A flush in flight.
pub(crate) struct StartedFlush(Flush);

/// Starts a flush if one is due. Otherwise returns when to poll again.
pub(crate) fn step(shared: &Shared) -> Result<StartedFlush, Step> {
    let mut state = shared.flush.lock();
    match due(shared, &state) {
        _ if state.stopped => Err(Step::Ended),
        Some(FlushDeadline::Now) if state.in_flight == InFlight::Idle && !state.is_reporting => {
            Ok(StartedFlush(begin(&mut state)))
        }
        Some(FlushDeadline::Until(deadline)) => Err(Step::Wait(Some(deadline))),
        Some(FlushDeadline::Now) | None => Err(Step::Wait(None)),
    }
}

/// Syncs the files and notifies the waiters.
pub(crate) fn finish_step(shared: &Shared, StartedFlush(flush): StartedFlush) {
    let began = Instant::now();
    match sync(shared, &flush) {
        Ok(()) => {
            if !shared.options.driver.is_stepped() {
                shared.flush_latency.observe(began.elapsed());
            }
            finish(shared, flush);
        }
        Err(error) => fail(shared, flush, error),
    }
}

/// Marks the log as failed before it notifies the waiters, which may query the failure.
fn fail(shared: &Shared, flush: Flush, error: LogError) {
    shared.fail(&error);
    complete(flush.callbacks, &Err(error));
}

/// The flush rule: flush now if a limit is reached or a deadline has passed.
fn due(shared: &Shared, state: &FlushState) -> Option<FlushDeadline> {
    if is_full(shared, state) {
        return Some(FlushDeadline::Now);
    }
    match state.urgency {
        Some(FlushDeadline::Until(deadline)) if deadline <= Instant::now() => Some(FlushDeadline::Now),
        urgency => urgency,
    }
}

/// Whether the unflushed bytes or the waiting appends have reached their limit.
fn is_full(shared: &Shared, state: &FlushState) -> bool {
    let options = &shared.options;
    state.unflushed_bytes >= options.flush_bytes || state.waiting.len() >= options.pending_appends_max
}

fn begin(state: &mut FlushState) -> Flush {
    state.urgency = None;
    state.flush_size.add(state.unflushed_bytes);
    state.in_flight = InFlight::Flushing { cut: None, bytes: std::mem::take(&mut state.unflushed_bytes) };
    Flush {
        sealed: std::mem::take(&mut state.sealed),
        active: state.active.clone(),
        active_path: state.active_path.clone(),
        dir_changed: std::mem::take(&mut state.dir_changed),
        target: state.written,
        target_last: state.written_last,
        callbacks: std::mem::take(&mut state.waiting),
    }
}

/// Syncs all files concurrently, because a slow disk takes as long for one flush as for several. No data counts as
/// flushed until all files and the directory are synced.
fn sync(shared: &Shared, flush: &Flush) -> Result<(), LogError> {
    let sync_file = |file: &dyn DiskFile, path: &Path| file.sync_data().map_err(|e| LogError::io("flush", path, e));
    if flush.sealed.is_empty() && !flush.dir_changed {
        return sync_file(&*flush.active, &flush.active_path);
    }
    if shared.options.driver.is_stepped() {
        for sealed in &flush.sealed {
            sync_file(&*sealed.file, &sealed.segment.path)?;
        }
        sync_file(&*flush.active, &flush.active_path)?;
        return shared.disk.sync_dir(&shared.dir).map_err(|e| LogError::io("flush", &shared.dir, e));
    }
    std::thread::scope(|scope| {
        let mut others: Vec<_> = flush
            .sealed
            .iter()
            .map(|sealed| scope.spawn(move || sync_file(&*sealed.file, &sealed.segment.path)))
            .collect();
        if flush.dir_changed {
            others.push(
                scope.spawn(|| shared.disk.sync_dir(&shared.dir).map_err(|e| LogError::io("flush", &shared.dir, e))),
            );
        }
        let active = sync_file(&*flush.active, &flush.active_path);
        let others: Vec<_> = others.into_iter().map(|thread| thread.join().expect("a flush does not panic")).collect();
        others.into_iter().collect::<Result<(), LogError>>().and(active)
    })
}

fn finish(shared: &Shared, flush: Flush) {
    let published = {
        let mut state = shared.flush.lock();
        let before = state.flushed_last;
        let cut = match std::mem::replace(&mut state.in_flight, InFlight::Idle) {
            InFlight::Flushing { cut, .. } => cut,
            InFlight::Idle => None,
        };
        state.is_reporting = true;
        let positions = [state.flushed.position, flush.target.position, state.written.position];
        assert!(positions.is_sorted(), "expected flushed <= the end of this flush <= written, found {positions:?}");
        state.flushed = flush.target;
        state.flushed_last = cut.map_or(flush.target_last, |kept| lesser(kept, flush.target_last));
        state.flushed_last.filter(|_| cut.is_none() && state.flushed_last != before)
    };
    if let Some((term, index)) = published {
        shared.observer.flushed(term, index);
    }
    complete(flush.callbacks, &Ok(()));
    shared.flush.lock().is_reporting = false;
    if !flush.sealed.is_empty() {
        // The next flush must not wait for the sidecars.
        shared.wake();
        write_sidecars(shared, &flush.sealed);
    }
}

/// A sidecar only speeds up the next start. Without it the segment is scanned.
fn write_sidecars(shared: &Shared, sealed: &[SealedSegment]) {
    for sealed in sealed {
        let Some((summary, rows)) = &sealed.index else { continue };
        match index_file::write(&*shared.disk, &sealed.segment.path, summary, rows) {
            Ok(()) => shared.table.write().indexed(sealed.segment.sequence),
            Err(error) => tracing::warn!(%error, "failed to write the segment index; the next start scans the segment"),
        }
    }
}
