//! Faults of what surrounds the nodes: DNS, the reader of their output, and SIGHUP. None of them may stop a node.

use std::ops::Range;

use anyhow::Result;
use duolog_checker::history::Fault;

use super::FaultContext;
use crate::preload::{Control, Dns};

/// Long enough for the nodes' periodic lookups to meet the outage.
const BEFORE_KILL_MS: Range<u64> = 5_000..7_000;
const RELOAD_MS: Range<u64> = 300..800;

/// Lookups fail on all nodes. One node then dies, as if its machine had also run the name server.
pub fn dns(context: &mut FaultContext) -> Result<()> {
    let state = if context.chance(1, 2) { Dns::Fails } else { Dns::TimesOut };
    for node in context.nodes() {
        context.begin(node, Fault::Dns, if state == Dns::Fails { "lookups fail" } else { "lookups time out" });
        context.cluster.control(node).set_dns(state)?;
    }
    context.wait_random(BEFORE_KILL_MS)?;
    kill_one_then(context, |control| control.set_dns(Dns::Works))
}

/// The output of all nodes blocks, as when a log collector is down. One node dies, so the others have something to log.
pub fn stalled_log(context: &mut FaultContext) -> Result<()> {
    for node in context.nodes() {
        context.begin(node, Fault::StalledLog, "nothing reads its output");
        context.cluster.control(node).set_output_stalls(true)?;
    }
    kill_one_then(context, |control| control.set_output_stalls(false))
}

/// Kills a node. Once the others serve its clients, applies `undo` to all nodes and restarts it.
fn kill_one_then(context: &mut FaultContext, undo: fn(&Control) -> Result<()>) -> Result<()> {
    let victim = context.victim();
    context.begin(victim, Fault::Kill, "during that outage");
    context.cluster.node(victim).local.kill();
    context.wait_until_served()?;
    context.nodes().try_for_each(|node| undo(context.cluster.control(node)))?;
    context.cluster.restart(victim)?;
    context.nodes().for_each(|node| context.end(node));
    Ok(())
}

pub fn sighup(context: &mut FaultContext) -> Result<()> {
    let node = context.victim();
    context.begin(node, Fault::Sighup, "");
    context.cluster.node(node).send_sighup();
    context.wait_random(RELOAD_MS)?;
    context.end(node);
    Ok(())
}
