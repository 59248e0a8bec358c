//! Network faults between nodes. Clients can always reach every node, so an isolated node must not serve them as if it
//! had a quorum.

use std::ops::Range;
use std::time::Duration;

use anyhow::Result;
use duolog_checker::history::Fault;

use super::FaultContext;
use crate::net::Link;

/// From less than an election timeout to more than the timeout of an unresponsive connection.
const CUT_MS: Range<u64> = 300..7_500;
const SLOW_MS: Range<u64> = 1_500..5_000;
/// Added in each direction. Election timeouts start at 250 ms.
const DELAY_MS: Range<u64> = 10..250;
const RESETS: Range<u64> = 3..15;
const BETWEEN_RESETS_MS: Range<u64> = 30..400;
/// The range spans the time that a node takes to notice the loss of its quorum.
const LONG_CUT_MIN_MS: Range<u64> = 2_000..5_000;

/// How long a cut lasts.
#[derive(Clone, Copy)]
pub enum Length {
    Random,
    /// The end of the cut must not be what rescues the clients with default settings.
    UntilServed,
}

pub fn partition(context: &mut FaultContext) -> Result<()> {
    if context.chance(1, 5) {
        let (all, links) = (context.slots(), ordered_pairs(context));
        return cut(context, &all, &links, Length::Random, "all nodes isolated");
    }
    isolate(context, Length::Random)
}

pub fn isolate(context: &mut FaultContext, length: Length) -> Result<()> {
    let node = context.victim();
    let links =
        ordered_pairs(context).into_iter().filter(|(from, to)| *from == node || *to == node).collect::<Vec<_>>();
    cut(context, &[node], &links, length, "alone")
}

pub fn one_way(context: &mut FaultContext, length: Length) -> Result<()> {
    let node = context.victim();
    let is_deaf = context.chance(1, 2);
    let is_cut = |(from, to): &(u32, u32)| if is_deaf { *to == node } else { *from == node };
    let links = ordered_pairs(context).into_iter().filter(is_cut).collect::<Vec<_>>();
    cut(context, &[node], &links, length, if is_deaf { "cannot receive" } else { "cannot send" })
}

pub fn ring(context: &mut FaultContext) -> Result<()> {
    let nodes = context.shuffled_slots();
    let next = |node: u32| {
        let index = nodes.iter().position(|other| *other == node).expect("one of the nodes");
        nodes[(index + 1) % nodes.len()]
    };
    let links = ordered_pairs(context).into_iter().filter(|(from, to)| next(*from) != *to).collect::<Vec<_>>();
    cut(
        context,
        &nodes,
        &links,
        Length::Random,
        &format!(
            "each receives only from its predecessor in the ring of nodes {}",
            duolog_checker::text::list(&nodes, "")
        ),
    )
}

/// Cuts the link between two nodes. Both reach the third, so leadership may change at any moment.
pub fn pair(context: &mut FaultContext, length: Length) -> Result<()> {
    let slots = context.shuffled_slots();
    let (one, other) = (slots[0], slots[1]);
    let nodes = [context.node_at(one), context.node_at(other)];
    for (node, peer) in [(nodes[0], nodes[1]), (nodes[1], nodes[0])] {
        context.begin(node, Fault::Links, &format!("cannot reach node {peer}"));
    }
    hold(context, &[(one, other), (other, one)], length)?;
    nodes.iter().for_each(|node| context.end(*node));
    Ok(())
}

pub fn delay(context: &mut FaultContext) -> Result<()> {
    let delay = context.millis(DELAY_MS);
    let slots = if context.chance(1, 3) { context.slots() } else { vec![context.victim()] };
    let nodes: Vec<u32> = slots.iter().map(|slot| context.node_at(*slot)).collect();
    for node in &nodes {
        context.begin(*node, Fault::Links, &format!("{} ms more in each direction", delay.as_millis()));
    }
    for (from, to) in ordered_pairs(context) {
        if slots.contains(&from) || slots.contains(&to) {
            context.cluster.network().set(from, to, Link::Slow(delay));
        }
    }
    context.wait_random(SLOW_MS)?;
    context.cluster.network().heal();
    nodes.iter().for_each(|node| context.end(*node));
    Ok(())
}

pub fn reset(context: &mut FaultContext) -> Result<()> {
    let node = context.victim();
    let count = context.millis(RESETS).as_millis();
    context.begin(node, Fault::Links, &format!("{count} resets of all connections with its peers"));
    for _ in 0..count {
        for peer in context.slots().into_iter().filter(|peer| *peer != node) {
            context.cluster.network().reset(node, peer);
        }
        context.wait_random(BETWEEN_RESETS_MS)?;
    }
    context.end(node);
    Ok(())
}

/// Cuts `links`, which leaves the nodes in `slots` without a quorum.
fn cut(context: &mut FaultContext, slots: &[u32], links: &[(u32, u32)], length: Length, detail: &str) -> Result<()> {
    let nodes: Vec<u32> = slots.iter().map(|slot| context.node_at(*slot)).collect();
    for node in &nodes {
        context.begin(*node, Fault::CutOff, detail);
    }
    hold(context, links, length)?;
    nodes.iter().for_each(|node| context.end(*node));
    Ok(())
}

/// Blocks `links` for a while. Half of the time the connections are also reset, which drops their buffered data.
fn hold(context: &mut FaultContext, links: &[(u32, u32)], length: Length) -> Result<()> {
    let is_reset = context.chance(1, 2);
    for (from, to) in links {
        context.cluster.network().set(*from, *to, Link::Held);
    }
    match length {
        Length::Random => context.wait_random(CUT_MS)?,
        Length::UntilServed => {
            context.wait_random(LONG_CUT_MIN_MS)?;
            context.wait_until_served()?;
        }
    }
    if is_reset {
        links.iter().for_each(|(from, to)| context.cluster.network().reset(*from, *to));
        context.wait(Duration::from_millis(20))?;
    }
    context.cluster.network().heal();
    Ok(())
}

fn ordered_pairs(context: &FaultContext) -> Vec<(u32, u32)> {
    let slots = context.slots();
    let pairs = slots.iter().flat_map(|from| slots.iter().map(|to| (*from, *to)));
    pairs.filter(|(from, to)| from != to).collect()
}
