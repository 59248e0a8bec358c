//! Wall clock jumps. Timeouts that matter for correctness must not depend on the wall clock.

use std::ops::Range;

use anyhow::Result;
use duolog_checker::history::Fault;
use rand::RngExt;

use super::FaultContext;

/// Shorter than the final drain wait, because a jump can extend a message's invisible time by this much.
const JUMP_MS: Range<i64> = 100..20_000;
const LENGTH_MS: Range<u64> = 1_000..5_000;

pub fn jump(context: &mut FaultContext) -> Result<()> {
    let node = context.victim();
    let jump_ms = context.random.random_range(JUMP_MS);
    let offset_ms = if context.chance(1, 2) { jump_ms } else { -jump_ms };
    context.begin(node, Fault::Clock, &format!("the wall clock jumps by {offset_ms} ms, and back"));
    context.cluster.control(node).set_clock_offset_ms(offset_ms)?;
    context.wait_random(LENGTH_MS)?;
    context.cluster.control(node).set_clock_offset_ms(0)?;
    context.end(node);
    Ok(())
}
