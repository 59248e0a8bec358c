//! Membership changes that overlap other faults. An operator command runs in the background and is polled between
//! faults. No mode may lose data.

use std::time::{Duration, Instant};

use anyhow::Result;
use duolog_checker::history::{Event, Fault};

use super::FaultContext;
use crate::cluster::Step;

/// The time limit for a change after the faults have ended.
const LIMIT: Duration = Duration::from_secs(60);
/// The time limit for a removed node to exit.
const END_LIMIT: Duration = Duration::from_secs(30);

/// Starts a change unless one is in progress.
pub fn change(context: &mut FaultContext) -> Result<()> {
    match context.cluster.guest().map(|guest| (guest.id(), guest.is_member())) {
        None => {
            let node = context.cluster.invite()?;
            context.begin(node, Fault::Members, "joins");
        }
        Some((node, true)) => {
            context.begin(node, Fault::Members, "leaves");
            context.cluster.guest_mut().expect("it is a member").request_exit();
        }
        Some((_, false)) => {}
    }
    tend(context).map(|_| ())
}

/// Polls the change in progress, if any. Returns whether it has completed.
pub fn tend(context: &mut FaultContext) -> Result<bool> {
    if context.cluster.guest().is_some_and(|guest| !guest.is_member()) { poll(context) } else { Ok(false) }
}

/// Waits after the faults for the change in progress to complete.
pub fn finish(context: &mut FaultContext) -> Result<()> {
    let end = Instant::now() + LIMIT;
    while let Some(node) = context.cluster.guest().filter(|guest| !guest.is_member()).map(|guest| guest.id()) {
        if tend(context)? {
            continue;
        }
        if Instant::now() >= end {
            let waited_ms = LIMIT.as_millis() as u64;
            context.shared.recorder.record(Event::NodeNotReady { node, waited_ms });
            let logs = context.cluster.change_logs();
            context.note(&format!("the membership change of node {node} did not end:\n{logs}"));
            break;
        }
        context.wait(Duration::from_millis(100))?;
    }
    Ok(())
}

fn poll(context: &mut FaultContext) -> Result<bool> {
    let Some((node, step)) = context.cluster.guest_step()? else { return Ok(false) };
    match step {
        Step::Pending => return Ok(false),
        Step::Retried => {
            context.note(&format!("the membership change of node {node} failed; retrying"));
            return Ok(false);
        }
        Step::Joined => {}
        Step::Left => {
            if !context.cluster.wait_guest_exit(END_LIMIT) {
                context.not_ended(node, "it was removed from the cluster but is still running");
            }
        }
    }
    context.end(node);
    Ok(true)
}
