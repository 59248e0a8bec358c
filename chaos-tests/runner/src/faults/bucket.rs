//! An outage of the bucket. It delays uploads, backups and reads of tiered records. No mode may lose data.

use std::ops::Range;

use anyhow::Result;
use duolog_checker::history::Fault;

use super::FaultContext;

/// At least the local retention, so that records become due.
const OUTAGE_MS: Range<u64> = 2_000..6_000;

pub fn outage(context: &mut FaultContext) -> Result<()> {
    // A new node checks the bucket at its first start, and exits if that fails.
    if context.cluster.guest().is_some_and(|guest| !guest.has_started()) {
        return Ok(());
    }
    context.nodes().for_each(|node| context.begin(node, Fault::Bucket, "every request to the bucket fails"));
    context.cluster.set_bucket_reachable(false)?;
    context.wait_random(OUTAGE_MS)?;
    context.cluster.set_bucket_reachable(true)?;
    context.nodes().for_each(|node| context.end(node));
    Ok(())
}
