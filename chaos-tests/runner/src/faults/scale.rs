//! The scenario `scale`: the cluster grows from three nodes to six, splits its broker groups, loses a node for good, and shrinks to three.
//!
//! Two of the three first nodes go, so the clients must learn of the others.

use std::time::{Duration, Instant};

use anyhow::Result;
use duolog_checker::history::{Event, Fault};
use rand::RngExt;
use rand::seq::SliceRandom;

use super::{FaultContext, Kind};
use crate::cluster::SCALED_NODES;

/// The time limit for the moves of one step.
const STEP_LIMIT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Longer than a busy machine keeps a running node silent.
const REPLACE_AFTER: &str = "10s";
/// Groups never merge, and each one costs CPU.
const FAULTS_PER_SPLIT: usize = 4;

/// Runs the four steps. `duration` is divided among the pauses around them. A step that does not end is recorded as a violation.
pub fn run(context: &mut FaultContext, kinds: &[Kind], duration: Duration) -> Result<()> {
    let founders = context.shuffled();
    let (lost, new) = (founders[0], context.random.random_range(context.node_count()..SCALED_NODES));
    let pause = duration / 4;
    context.wait(pause)?;
    if !grow(context)? {
        return Ok(());
    }
    context.wait(pause)?;
    if !split(context, kinds)? || !lose(context, lost)? {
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

/// The new nodes can lead only if the default groups split.
fn grow(context: &mut FaultContext) -> Result<bool> {
    context.next_round();
    let new = context.node_count()..SCALED_NODES;
    for node in new.clone() {
        context.begin(node, Fault::Members, "joins");
        context.cluster.join()?;
    }
    for node in new {
        let leads = |groups: &[Vec<u64>]| groups.iter().any(|nodes| nodes[0] == u64::from(node));
        if !wait_for_rest(context, node, "get a data group to lead", leads)? {
            return Ok(false);
        }
        context.end(node);
    }
    Ok(true)
}

/// Injects each kind of fault once. Some of them directly follow the request for a split.
fn split(context: &mut FaultContext, kinds: &[Kind]) -> Result<bool> {
    let mut kinds = kinds.to_vec();
    kinds.shuffle(&mut context.random);
    for (count, round) in (SCALED_NODES..).zip(kinds.chunks(FAULTS_PER_SPLIT)) {
        for (position, kind) in round.iter().enumerate() {
            context.calm()?;
            if !wait_healthy(context)? || position == 0 && !request_split(context, count)? {
                return Ok(false);
            }
            context.next_round();
            kind.inject(context)?;
        }
        if !wait_for_rest(context, 0, "report the end of the split", |groups| groups.len() > count as usize)? {
            return Ok(false);
        }
    }
    wait_healthy(context)
}

/// Starts the split of one of the first `count` data groups. A group that moves or has a single partition rejects it.
pub(super) fn request_split(context: &mut FaultContext, count: u32) -> Result<bool> {
    wait_for(context, 0, "accept a split", |context| {
        let group = context.random.random_range(1..=count).to_string();
        let has_begun = context.cluster.operate(&["split", "--broker-group", &group, "--no-wait", "--yes"])?;
        if has_begun {
            context.note(&format!("broker group {group} splits"));
        }
        Ok(has_begun)
    })
}

fn wait_healthy(context: &mut FaultContext) -> Result<bool> {
    let Some(node) = context.wait_healthy_within(STEP_LIMIT, Instant::now() + STEP_LIMIT)? else { return Ok(true) };
    context.shared.recorder.record(Event::NodeNotReady { node, waited_ms: STEP_LIMIT.as_millis() as u64 });
    Ok(false)
}

fn lose(context: &mut FaultContext, node: u32) -> Result<bool> {
    // The last fault may have left a replica under the power-loss guard. Its group could then need the lost node.
    if !run_command(context, node, &["health"])?
        || !run_command(context, node, &["balancer", "set", "--replace-after", REPLACE_AFTER])?
    {
        return Ok(false);
    }
    context.next_round();
    context.begin(node, Fault::Kill, "is lost for good");
    context.cluster.node(node).is_gone = true;
    context.cluster.node(node).local.kill();
    let is_replaced =
        wait_for_rest(context, node, "get replaced", |groups| !groups.concat().contains(&u64::from(node)));
    context.end(node);
    is_replaced
}

fn remove(context: &mut FaultContext, node: u32) -> Result<bool> {
    context.next_round();
    context.begin(node, Fault::Members, "leaves");
    context.cluster.node(node).is_gone = true;
    // The removal continues after a command has timed out, and the next command then finds no such member.
    let is_removed = |context: &mut FaultContext| -> Result<bool> {
        Ok(context.cluster.operate(&["remove-node", "--id", &node.to_string(), "--yes"])?
            || context.cluster.balance().is_some_and(|balance| balance.node(node.into()).is_none()))
    };
    let has_left = wait_for(context, node, "leave", is_removed)?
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

/// Waits until the balancer is at rest, and the nodes of the data groups meet the condition.
fn wait_for_rest(
    context: &mut FaultContext,
    node: u32,
    what: &str,
    condition: impl Fn(&[Vec<u64>]) -> bool,
) -> Result<bool> {
    wait_for(context, node, what, |context| {
        Ok(context.cluster.data_placements().is_some_and(|groups| condition(&groups)))
    })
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
