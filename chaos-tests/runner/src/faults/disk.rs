//! Disk faults: slow, hung, failing and full disks.

use std::ops::Range;
use std::time::Duration;

use anyhow::Result;
use duolog_checker::check::nodes::full_disk;
use duolog_checker::history::Fault;

use super::FaultContext;
use crate::cluster::DISK_FREE_BYTES_MIN;
use crate::preload::Control;

/// Longer than the node's disk space poll interval of 500 ms.
const FULL_MS: Range<u64> = 1_200..5_000;

/// From a busy disk to one that is about to fail.
const FLUSH_DELAY_MS: Range<u64> = 20..1_500;
const SLOW_MS: Range<u64> = 1_500..6_000;

/// A node under load flushes at least once per `flush.ms`. A stalling machine takes longer.
const FAILS_LIMIT: Duration = Duration::from_secs(30);

/// Slows down a node's flushes.
pub fn slow(context: &mut FaultContext) -> Result<()> {
    let node = context.victim();
    let delay = context.millis(FLUSH_DELAY_MS);
    context.begin(node, Fault::SlowDisk, &format!("every flush takes {} ms more", delay.as_millis()));
    context.cluster.control(node).set_flush_delay(delay)?;
    context.wait_random(SLOW_MS)?;
    context.cluster.control(node).set_flush_delay(Duration::ZERO)?;
    context.end(node);
    Ok(())
}

/// Holds a node's flushes until the other nodes serve its clients.
pub fn hung(context: &mut FaultContext) -> Result<()> {
    let node = context.victim();
    context.begin(node, Fault::HungDisk, "no flush completes");
    context.cluster.control(node).set_flush_hangs(true)?;
    context.wait_until_served()?;
    context.cluster.control(node).set_flush_hangs(false)?;
    context.end(node);
    Ok(())
}

/// Fails a node's flushes or writes. The process must exit at the first failure, and unflushed data may be lost.
pub fn failing(context: &mut FaultContext) -> Result<()> {
    if !context.wait_until_loaded()? {
        return Ok(());
    }
    let node = context.victim();
    let (detail, set): (_, fn(&Control, bool) -> Result<()>) = match context.chance(1, 2) {
        true => ("every flush fails", Control::set_flush_fails),
        false => ("every write fails with ENOSPC", Control::set_no_space),
    };
    context.begin(node, Fault::FailingDisk, detail);
    set(context.cluster.control(node), true)?;
    let has_exited = context.cluster.node(node).local.wait_exit(FAILS_LIMIT).is_some();
    set(context.cluster.control(node), false)?;
    if !has_exited {
        context.not_ended(node, &format!("{detail}, but it is still running"));
        context.cluster.node(node).local.kill();
    }
    context.lose_unflushed(node, false)
}

/// Simulates a full disk. Below the threshold, a node transfers its leaderships. Below half of it, the node also falls
/// behind as follower. If the other nodes are a quorum, the disk stays full until every partition has accepted a record.
pub fn full(context: &mut FaultContext) -> Result<()> {
    let node = context.victim();
    let free_bytes = if context.chance(1, 2) { DISK_FREE_BYTES_MIN * 3 / 4 } else { DISK_FREE_BYTES_MIN / 4 };
    let detail = format!("{free_bytes} bytes free, {DISK_FREE_BYTES_MIN} required");
    context.begin(node, Fault::FullDisk, &detail);
    context.cluster.node(node).set_free_bytes(Some(free_bytes))?;
    let shared = context.shared;
    let begin_ms = shared.recorder.now_ms();
    context.wait_random(FULL_MS)?;
    while context.node_count() >= 3
        && shared.recorder.now_ms() < begin_ms + full_disk::LIMIT_MS
        && !shared.recorder.with_events(0, |events| full_disk::stalled(events, begin_ms).is_empty())
    {
        context.wait(Duration::from_millis(500))?;
    }
    context.cluster.node(node).set_free_bytes(None)?;
    context.end(node);
    Ok(())
}
