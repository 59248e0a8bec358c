//! Drains a node, as before maintenance, and then lets it lead again. No mode may lose data.

use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use duolog_checker::history::Fault;

use super::FaultContext;

const DRAINED_MS: Range<u64> = 500..4_000;
/// The node may have just become healthy.
const LIMIT: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(200);

pub fn drain(context: &mut FaultContext) -> Result<()> {
    let node = context.victim();
    context.begin(node, Fault::Transfer, "drained");
    send_request(context, node, &["--no-wait"])?;
    context.wait_random(DRAINED_MS)?;
    send_request(context, node, &["--undo"])?;
    context.end(node);
    Ok(())
}

fn send_request(context: &mut FaultContext, node: u32, options: &[&str]) -> Result<()> {
    let end = Instant::now() + LIMIT;
    while !context.cluster.drain(node, options)? {
        ensure!(
            Instant::now() < end,
            "duolog cluster drain --id {node} {} kept failing for {} s",
            options.join(" "),
            LIMIT.as_secs()
        );
        context.wait(PAUSE)?;
    }
    Ok(())
}
