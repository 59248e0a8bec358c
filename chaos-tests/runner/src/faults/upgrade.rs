//! The steps of an upgrade, which run between the faults. No mode may lose data.
//!
//! ```text
//!   upgrade each node ─▶ roll each back ─▶ upgrade each again ─▶ raise the feature level ─▶ the older binary refuses to start
//! ```
//!
//! Feature levels 1 and 2 have no rolling upgrade:
//!
//! ```text
//!   kill all nodes ─▶ start each with the newer binary ─▶ they raise the feature level ─▶ the older binary refuses to start
//! ```

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use duolog_checker::history::{Event, Fault};
use duolog_types::FeatureLevel;

use super::{FaultContext, clean_stop, members};
use crate::cluster::{Build, FeatureLevels};

/// A node may first have to recover from a fault, or to join.
const LIMIT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const REFUSAL_LIMIT: Duration = Duration::from_secs(30);
/// The exit code with which a service manager does not restart the node.
const REFUSAL_EXIT_CODE: i32 = 78;
const RAISE: [&str; 2] = ["upgrade", "--yes"];

/// An upgrade in progress.
pub struct Upgrade {
    /// The build to which each remaining restart switches one node. The raise follows them.
    switches: std::vec::IntoIter<Build>,
    /// The level at which the older binary has founded the cluster.
    first_level: u64,
}

impl Upgrade {
    /// Returns `None` if the nodes do not report their level, which is a violation.
    pub fn begin(context: &mut FaultContext) -> Result<Option<Upgrade>> {
        let passes = [Build::Newer, Build::Older, Build::Newer].map(|build| vec![build; context.nodes().len()]);
        let switches = passes.concat().into_iter();
        Ok(levels(context)?.map(|levels| Upgrade { switches, first_level: levels.current }))
    }

    /// Whether [`full_stop`] replaces the steps.
    pub fn needs_full_stop(&self) -> bool {
        u8::try_from(self.first_level).is_ok_and(|level| FeatureLevel(level).is_legacy())
    }

    pub fn remaining_steps(&self) -> u32 {
        self.switches.len() as u32 + 1
    }

    /// Runs the next step once all nodes are healthy. Returns `None` after the last step, or if they stay unhealthy.
    pub fn step(mut self, context: &mut FaultContext) -> Result<Option<Upgrade>> {
        if let Some(node) = context.wait_healthy_within(LIMIT, Instant::now() + LIMIT)? {
            fail(context, format!("the upgrade has stopped: node {node} was not healthy within {} s", LIMIT.as_secs()));
            return Ok(None);
        }
        context.next_round();
        let next = match self.switches.next() {
            Some(build) => switch(context, build).map(|()| Some(self))?,
            None => raise(context, self.first_level).map(|()| None)?,
        };
        // The restart must not use up the time of the next faults.
        context.wait_healthy_within(LIMIT, Instant::now() + LIMIT)?;
        Ok(next)
    }
}

/// Upgrades all nodes at once. They are killed, so the newer binary replays what the older one has left in the logs.
///
/// The older binary writes no loss reports. If the kill takes records of an asynchronous topic, the run ends with `loss_unreported`.
pub fn full_stop(context: &mut FaultContext) -> Result<()> {
    context.next_round();
    for node in context.nodes() {
        context.begin(node, Fault::Kill, "all at once, for an upgrade");
        context.cluster.node(node).local.kill();
    }
    for node in context.nodes() {
        context.cluster.restart_with(node, Build::Newer)?;
        context.end(node);
    }
    let is_raised = |levels: &FeatureLevels| levels.current >= FeatureLevel::SIX.0.into() && levels.is_complete;
    let raised = retry(context, "the nodes did not raise the feature level", |context| {
        Ok(context.cluster.feature_levels().filter(is_raised))
    })?;
    if let Some(FeatureLevels { current, .. }) = raised {
        context.note(&format!("the nodes have raised the feature level to {current}"));
        context.wait_healthy_within(LIMIT, Instant::now() + LIMIT)?;
        context.next_round();
        start_older(context)?;
    }
    Ok(())
}

fn switch(context: &mut FaultContext, build: Build) -> Result<()> {
    let node = context.shuffled().into_iter().find(|node| context.cluster.node(*node).build != build);
    let node = node.expect("a pass has one step per node");
    let is_first = context.cluster.nodes().iter().all(|node| node.build != build);
    clean_stop::stop(
        context,
        node,
        if build == Build::Newer { "SIGTERM, for an upgrade" } else { "SIGTERM, for a rollback" },
    )?;
    context.cluster.restart_with(node, build)?;
    context.end(node);
    if build == Build::Older && is_first {
        raise_too_early(context, node)?;
    }
    Ok(())
}

/// Every node has reported the higher level before. The remaining rollbacks show that the attempt has changed nothing.
fn raise_too_early(context: &mut FaultContext, node: u32) -> Result<()> {
    if levels(context)?.is_some_and(|levels| levels.highest > levels.current) {
        match context.cluster.operate(&RAISE)? {
            true => fail(context, format!("the feature level was raised while node {node} ran the older binary")),
            false => context.note(&format!("`cluster upgrade` was rejected while node {node} ran the older binary")),
        }
    }
    Ok(())
}

fn raise(context: &mut FaultContext, first_level: u64) -> Result<()> {
    let Some(FeatureLevels { current, highest, .. }) = levels(context)? else { return Ok(()) };
    if highest == first_level {
        context.note(&format!("both binaries have feature level {highest}: there is nothing to raise"));
        return Ok(());
    }
    if current != first_level {
        fail(context, format!("the feature level has become {current} without `cluster upgrade`"));
    }
    let raised = retry(context, "`cluster upgrade` did not succeed", |context| {
        Ok(context.cluster.operate(&RAISE)?.then_some(()))
    })?;
    let is_raised = |levels: &FeatureLevels| levels.current == highest && levels.is_complete;
    if raised.is_some()
        && retry(context, "the new level did not reach all broker groups", |context| {
            Ok(context.cluster.feature_levels().filter(is_raised))
        })?
        .is_some()
    {
        context.note(&format!("raised the feature level from {current} to {highest}"));
        start_older(context)?;
    }
    Ok(())
}

/// The older binary must exit with the reason, and leave the data directory as it is.
fn start_older(context: &mut FaultContext) -> Result<()> {
    let node = context.victim();
    clean_stop::stop(context, node, "SIGTERM, for a rollback that must be refused")?;
    let process = &context.cluster.node(node).local;
    let (data, log) = (process.data(), process.log());
    let (before, log_bytes) = (stamps(&data)?, fs::metadata(&log)?.len() as usize);
    context.cluster.restart_with(node, Build::Older)?;
    let process = &mut context.cluster.node(node).local;
    let code = process.wait_exit(REFUSAL_LIMIT).and_then(|status| status.code());
    process.kill();
    let output = String::from_utf8_lossy(&fs::read(&log)?[log_bytes..]).into_owned();
    let last_line = output.lines().next_back().unwrap_or_default();
    if code != Some(REFUSAL_EXIT_CODE) || !output.contains("needs feature level") {
        fail(context, format!("the older binary did not refuse to start on node {node}; its last line: {last_line}"));
    } else if let Some((path, _)) = stamps(&data)?.symmetric_difference(&before).last() {
        fail(context, format!("the older binary has changed {}", path.display()));
    } else {
        context.note(&format!(
            "the older binary refused to start, and changed none of {} files: {last_line}",
            before.len()
        ));
    }
    context.cluster.restart_with(node, Build::Newer)?;
    context.end(node);
    Ok(())
}

/// Each file and directory of a tree with its size and its change time, which every write and rename sets.
fn stamps(path: &Path) -> Result<BTreeSet<(PathBuf, [i64; 3])>> {
    let metadata = fs::metadata(path).with_context(|| format!("cannot read {}", path.display()))?;
    let mut all =
        BTreeSet::from([(path.to_owned(), [metadata.len().cast_signed(), metadata.ctime(), metadata.ctime_nsec()])]);
    if metadata.is_dir() {
        for child in fs::read_dir(path)? {
            all.append(&mut stamps(&child?.path())?);
        }
    }
    Ok(all)
}

/// Waits until every node reports its level.
fn levels(context: &mut FaultContext) -> Result<Option<FeatureLevels>> {
    retry(context, "the nodes did not report their feature levels", |context| Ok(context.cluster.feature_levels()))
}

/// Repeats an attempt until it has a result. Records a violation if it has none in time.
fn retry<T>(
    context: &mut FaultContext,
    failure: &str,
    attempt: impl Fn(&FaultContext) -> Result<Option<T>>,
) -> Result<Option<T>> {
    let end = Instant::now() + LIMIT;
    while Instant::now() < end {
        if let Some(result) = attempt(context)? {
            return Ok(Some(result));
        }
        members::tend(context)?;
        context.wait(POLL_INTERVAL)?;
    }
    fail(context, format!("{failure} within {} s; see operator.log", LIMIT.as_secs()));
    Ok(None)
}

fn fail(context: &FaultContext, error: String) {
    context.note(&error);
    context.shared.recorder.record(Event::UpgradeFailed { error });
}
