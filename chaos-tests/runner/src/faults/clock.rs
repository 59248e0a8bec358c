//! Wall clock jumps of days. Nothing may expire or become due because of them.

use std::ops::Range;

use anyhow::Result;
use duolog_checker::history::Fault;
use rand::RngExt;

use super::FaultContext;

const DAY_MS: i64 = 86_400_000;
/// Longer than records and committed offsets are kept.
const JUMP_DAYS: Range<i64> = 8..40;
/// Far shorter than the time after which the cluster follows a jump of all clocks.
const LENGTH_MS: Range<u64> = 2_000..6_000;

pub fn jump(context: &mut FaultContext) -> Result<()> {
    let nodes = if context.chance(1, 4) { context.shuffled() } else { vec![context.victim()] };
    let days = context.random.random_range(JUMP_DAYS);
    let days = if context.chance(1, 2) { days } else { -days };
    for node in nodes.iter().copied() {
        context.begin(node, Fault::Clock, &format!("the wall clock jumps by {days} days, and back"));
        context.cluster.control(node).set_clock_offset_ms(days * DAY_MS)?;
    }
    context.wait_random(LENGTH_MS)?;
    for node in nodes {
        context.cluster.control(node).set_clock_offset_ms(0)?;
        context.end(node);
    }
    Ok(())
}
