//! The restore of backups at the end of a run. [`duolog_checker::check::restored`] has the checks.

use std::ops::Range;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use anyhow::{Context, Result, ensure};
use duolog_checker::history::messages::MessagePosition;
use duolog_checker::history::{Event, Restored};
use duolog_checker::recorder::Recorder;

use crate::cluster::{Backup, Cluster, RestoredNode};
use crate::load::Load;
use crate::workload::{Shared, Threads, final_read, group, messages};

/// The final read of a workload with topics of its own.
pub type ReadBack = fn(&Shared) -> Result<()>;

/// Restores the newest backups from the time of the load, or else the next ones, and records their contents.
pub fn run(
    shared: &Shared,
    cluster: &Cluster,
    backups: Vec<Backup>,
    load_ms: Range<u64>,
    reads: &[ReadBack],
) -> Result<()> {
    let origin_ms = UNIX_EPOCH.elapsed()?.as_millis() as u64 - shared.recorder.now_ms();
    let mut backups = Vec::from_iter(backups.into_iter().map(|of| (of.taken_at_ms.saturating_sub(origin_ms), of.id)));
    // An earlier one may lack topics.
    backups.retain(|(taken_ms, _)| *taken_ms > load_ms.start);
    ensure!(!backups.is_empty(), "no complete backup is retained");
    backups.sort_by_key(|(taken_ms, _)| (!load_ms.contains(taken_ms), taken_ms.abs_diff(load_ms.end)));
    backups.truncate(if shared.load == Load::Full { 3 } else { 1 });
    for (taken_ms, backup) in backups {
        let node = cluster.restore(&backup).with_context(|| format!("cannot restore backup {backup}"))?;
        let mut pop_offsets = Vec::new();
        for (topic, of) in (0..).zip(&shared.message_topics) {
            let offsets = node.offsets(&of.group, &of.name)?.into_iter();
            pop_offsets.extend(offsets.map(|(partition, offset)| MessagePosition { topic, partition, offset }));
        }
        let events = read(shared, &node, reads).with_context(|| format!("cannot read the restored backup {backup}"))?;
        shared.recorder.record(Event::Restored(Box::new(Restored { backup, taken_ms, events, pop_offsets })));
    }
    Ok(())
}

/// Repeats the final read on the restored node, with a recorder of its own.
fn read(source: &Shared, node: &RestoredNode, reads: &[ReadBack]) -> Result<Vec<Event>> {
    let (topics, message_topics) = (source.topics.clone(), source.message_topics.clone());
    let shared = Arc::new(Shared {
        bootstrap: node.bootstrap().into(),
        prefix: source.prefix.clone(),
        topics,
        message_topics,
        is_compacted_paused: false.into(),
        recorder: Arc::new(Recorder::start()),
        ..*source
    });
    let mut threads = Threads::default();
    for &read in reads.iter().chain(&[read_modes as ReadBack, messages::read_back]) {
        let shared = Arc::clone(&shared);
        threads.spawn("final reader".into(), move |_| read(&shared));
    }
    threads.join()?;
    Ok(shared.recorder.take())
}

fn read_modes(shared: &Shared) -> Result<()> {
    (0..shared.topics.len() as u16).try_for_each(|topic| {
        final_read::run(shared, topic)?;
        group::query_once(shared, topic)
    })
}
