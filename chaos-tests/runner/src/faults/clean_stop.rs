//! Rolling restarts with SIGTERM. No mode may lose data.

use std::time::{Duration, Instant};

use anyhow::Result;
use duolog_checker::history::Fault;

use super::FaultContext;

/// The time for leadership transfer, flush and exit on a busy machine. A slower node is killed.
const STOP_LIMIT: Duration = Duration::from_secs(20);
/// The longest wait for a node to become ready before the next is stopped.
const READY_LIMIT: Duration = Duration::from_secs(20);

pub fn rolling(context: &mut FaultContext) -> Result<()> {
    for node in context.shuffled() {
        one(context, node)?;
        context.wait_healthy_within(READY_LIMIT, Instant::now() + READY_LIMIT)?;
    }
    Ok(())
}

/// Stops one node cleanly and restarts it.
pub fn one(context: &mut FaultContext, node: u32) -> Result<()> {
    stop(context, node, "SIGTERM")?;
    context.cluster.restart(node)?;
    context.end(node);
    Ok(())
}

pub fn stop(context: &mut FaultContext, node: u32, detail: &str) -> Result<()> {
    context.begin(node, Fault::Stop, detail);
    if !context.cluster.stop_one(node, STOP_LIMIT, &context.shared.recorder) {
        context.begin(node, Fault::Kill, "did not exit after SIGTERM");
        context.cluster.node(node).local.kill();
    }
    Ok(())
}
