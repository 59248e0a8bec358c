//! SIGSTOP and SIGCONT. A leader that resumes after a new election must not act as leader.

use std::ops::Range;

use anyhow::Result;

use super::FaultContext;
use crate::history::Fault;

/// Longer than `lost::LATE_REPORT_MS`. The range spans the election timeout.
const PAUSE_MS: Range<u64> = 500..2_500;

pub fn pause(scene: &mut FaultContext) -> Result<()> {
    let node = scene.victim();
    scene.begin(node, Fault::Pause, "");
    scene.cluster.pause(node)?;
    let pause = scene.millis(PAUSE_MS);
    scene.wait(pause)?;
    scene.cluster.resume(node)?;
    scene.end(node);
    Ok(())
}
