//! Rolling restarts and upgrades with SIGTERM. No mode may lose data.

use std::time::{Duration, Instant};

use anyhow::Result;

use super::FaultContext;
use crate::history::Fault;

/// The time for leadership transfer, flush and exit on a busy machine. A slower node is killed.
const STOP_LIMIT: Duration = Duration::from_secs(20);
/// The longest wait for a node to become ready before the next is stopped.
const READY_LIMIT: Duration = Duration::from_secs(20);

pub fn rolling(scene: &mut FaultContext) -> Result<()> {
    for node in scene.shuffled() {
        one(scene, node)?;
        scene.wait_healthy_within(READY_LIMIT, Instant::now() + READY_LIMIT)?;
    }
    Ok(())
}

/// Stops one node cleanly and restarts it.
pub fn one(scene: &mut FaultContext, node: u32) -> Result<()> {
    stop(scene, node, "SIGTERM")?;
    scene.cluster.restart(node)?;
    scene.end(node);
    Ok(())
}

/// Upgrades one of the nodes that still run the older binary.
pub fn upgrade_one(scene: &mut FaultContext) -> Result<()> {
    let Some(node) = scene.shuffled().into_iter().find(|node| scene.cluster.runs_older(*node)) else { return Ok(()) };
    stop(scene, node, "SIGTERM, for an upgrade")?;
    scene.cluster.upgrade(node)?;
    scene.end(node);
    Ok(())
}

fn stop(scene: &mut FaultContext, node: u32, detail: &str) -> Result<()> {
    scene.begin(node, Fault::Stop, detail);
    if !scene.cluster.stop_one(node, STOP_LIMIT, &scene.shared.recorder)? {
        scene.begin(node, Fault::Kill, "did not exit after SIGTERM");
        scene.cluster.kill(node)?;
    }
    Ok(())
}
