//! The scenario `scale`: the cluster grows from three nodes to six, loses one for good, and shrinks to three.
//!
//! Two of the three first nodes go, so the clients must learn of the others. Only the lost node may lose `async/*` records.

use std::time::{Duration, Instant};

use anyhow::Result;
use duolog_checker::history::{Event, Fault};
use rand::RngExt;

use super::FaultContext;
use crate::cluster::SCALED_NODES;

/// The time limit for the moves of one step.
const STEP_LIMIT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Longer than a busy machine keeps a running node silent.
const REPLACE_AFTER: &str = "10s";

/// Runs the three steps. `duration` is divided among the pauses around them. A step that does not end is recorded as a violation.
pub fn run(context: &mut FaultContext, duration: Duration) -> Result<()> {
    let founders = context.shuffled();
    let (lost, new) = (founders[0], context.random.random_range(context.node_count()..SCALED_NODES));
    let pause = duration / 4;
    context.wait(pause)?;
    if !grow(context)? {
        return Ok(());
    }
    context.wait(pause)?;
    if !lose(context, lost)? {
        return Ok(());
    }
    context.wait(pause)?;
    for node in [lost, founders[1], new] {
        if !remove(context, node)? {
            return Ok(());
        }
    }
    context.wait(pause)
}

fn grow(context: &mut FaultContext) -> Result<bool> {
    context.next_round();
    let new = context.node_count()..SCALED_NODES;
    for node in new.clone() {
        context.begin(node, Fault::Members, "joins");
        context.cluster.join()?;
    }
    for node in new {
        if !wait_for(context, node, "get replicas", |context| Ok(context.cluster.holds_data(node) == Some(true)))? {
            return Ok(false);
        }
        context.end(node);
    }
    Ok(true)
}

fn lose(context: &mut FaultContext, node: u32) -> Result<bool> {
    if !run_command(context, node, &["balancer", "set", "--replace-after", REPLACE_AFTER])? {
        return Ok(false);
    }
    context.next_round();
    context.begin(node, Fault::Kill, "is lost for good");
    context.cluster.node(node).is_gone = true;
    context.cluster.node(node).local.kill();
    let is_replaced =
        wait_for(context, node, "get replaced", |context| Ok(context.cluster.holds_data(node) == Some(false)));
    context.end(node);
    is_replaced
}

fn remove(context: &mut FaultContext, node: u32) -> Result<bool> {
    context.next_round();
    context.begin(node, Fault::Members, "leaves");
    context.cluster.node(node).is_gone = true;
    let has_left = run_command(context, node, &["remove-node", "--id", &node.to_string(), "--yes"])?
        && wait_for(context, node, "exit", |context| {
            let (process, recorder) = (&mut context.cluster.node(node).local, &context.shared.recorder);
            if let Some(status) = process.poll_exit().filter(|status| !status.success()) {
                recorder.record(Event::NodeExited { time_ms: recorder.now_ms(), node, status: status.to_string() });
            }
            Ok(process.pid().is_none())
        })?;
    context.end(node);
    Ok(has_left)
}

/// Repeats a `duolog cluster` command until it succeeds.
fn run_command(context: &mut FaultContext, node: u32, args: &[&str]) -> Result<bool> {
    wait_for(context, node, &format!("get past `{}`", args.join(" ")), |context| context.cluster.operate(args))
}

/// Returns whether the condition was met in time.
fn wait_for(
    context: &mut FaultContext,
    node: u32,
    what: &str,
    condition: impl Fn(&mut FaultContext) -> Result<bool>,
) -> Result<bool> {
    let end = Instant::now() + STEP_LIMIT;
    while !condition(context)? {
        if Instant::now() >= end {
            context.shared.recorder.record(Event::NodeNotReady { node, waited_ms: STEP_LIMIT.as_millis() as u64 });
            let logs = context.cluster.change_logs();
            context.note(&format!("node {node} did not {what} within {} s:\n{logs}", STEP_LIMIT.as_secs()));
            return Ok(false);
        }
        context.wait(POLL_INTERVAL)?;
    }
    Ok(true)
}
