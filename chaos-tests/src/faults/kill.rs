//! SIGKILL faults: one node, all nodes, repeated kills, and a kill with power loss.

use std::ops::Range;

use anyhow::Result;
use rand::RngExt;

use super::FaultContext;
use super::scene::DOWN_MS;
use crate::history::Fault;

/// The kills in a storm, and the uptime before each: from before the log is open to after the first election.
const STORM_KILLS: Range<u32> = 3..7;
const STORM_UP_MS: Range<u64> = 20..900;

pub fn one(scene: &mut FaultContext) -> Result<()> {
    let victim = scene.victim();
    kill(scene, &[victim], "")
}

pub fn all(scene: &mut FaultContext) -> Result<()> {
    let all: Vec<u32> = scene.nodes().collect();
    kill(scene, &all, "all at once")
}

/// Kills a node that is still recovering.
pub fn again(scene: &mut FaultContext, node: u32) -> Result<()> {
    kill(scene, &[node], "during recovery")
}

/// Kills a node and discards unflushed data.
pub fn power(scene: &mut FaultContext) -> Result<()> {
    if !scene.wait_until_loaded()? {
        return Ok(());
    }
    let node = scene.victim();
    scene.begin(node, Fault::PowerLoss, "");
    scene.cluster.kill(node)?;
    scene.lose_unflushed(node, true)
}

pub fn storm(scene: &mut FaultContext) -> Result<()> {
    let victim = scene.victim();
    for number in 1..=scene.random.random_range(STORM_KILLS) {
        kill(scene, &[victim], &format!("kill {number} of a storm"))?;
        let up = scene.millis(STORM_UP_MS);
        scene.wait(up)?;
    }
    Ok(())
}

fn kill(scene: &mut FaultContext, victims: &[u32], detail: &str) -> Result<()> {
    for node in victims {
        scene.begin(*node, Fault::Kill, detail);
        scene.cluster.kill(*node)?;
    }
    let down = scene.millis(DOWN_MS);
    scene.wait(down)?;
    for node in victims {
        scene.cluster.restart(*node)?;
        scene.end(*node);
    }
    Ok(())
}
