//! SIGSTOP and SIGCONT. A leader that resumes after a new election must not act as leader.

use std::ops::Range;

use anyhow::Result;
use duolog_checker::history::Fault;

use super::FaultContext;

/// Longer than `lost::LATE_REPORT_MS`. The range spans the election timeout.
const PAUSE_MS: Range<u64> = 500..2_500;

pub fn pause(context: &mut FaultContext) -> Result<()> {
    let node = context.victim();
    context.begin(node, Fault::Pause, "");
    context.cluster.node(node).local.pause();
    context.wait_random(PAUSE_MS)?;
    context.cluster.node(node).local.resume();
    context.end(node);
    Ok(())
}
