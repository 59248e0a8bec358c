//! SIGKILL faults: one node, all nodes, repeated kills, and a kill with power loss.

use std::ops::Range;

use anyhow::Result;
use duolog_checker::history::Fault;
use rand::RngExt;

use super::FaultContext;
use super::context::DOWN_MS;

/// The kills in a storm, and the uptime before each: from before the log is open to after the first election.
const STORM_KILLS: Range<u32> = 3..7;
const STORM_UP_MS: Range<u64> = 20..900;

pub fn one(context: &mut FaultContext) -> Result<()> {
    let victim = context.victim();
    kill(context, &[victim], "")
}

pub fn all(context: &mut FaultContext) -> Result<()> {
    let all: Vec<u32> = context.nodes().collect();
    kill(context, &all, "all at once")
}

/// Kills a node that is still recovering.
pub fn again(context: &mut FaultContext, node: u32) -> Result<()> {
    kill(context, &[node], "during recovery")
}

/// Kills a node and discards unflushed data.
pub fn power(context: &mut FaultContext) -> Result<()> {
    if !context.wait_until_loaded()? {
        return Ok(());
    }
    let node = context.victim();
    context.begin(node, Fault::PowerLoss, "");
    context.cluster.node(node).local.kill();
    context.lose_unflushed(node, true)
}

pub fn storm(context: &mut FaultContext) -> Result<()> {
    let victim = context.victim();
    for number in 1..=context.random.random_range(STORM_KILLS) {
        kill(context, &[victim], &format!("kill {number} of a storm"))?;
        context.wait_random(STORM_UP_MS)?;
    }
    Ok(())
}

fn kill(context: &mut FaultContext, victims: &[u32], detail: &str) -> Result<()> {
    for node in victims {
        context.begin(*node, Fault::Kill, detail);
        context.cluster.node(*node).local.kill();
    }
    context.wait_random(DOWN_MS)?;
    for node in victims {
        context.cluster.restart(*node)?;
        context.end(*node);
    }
    Ok(())
}
