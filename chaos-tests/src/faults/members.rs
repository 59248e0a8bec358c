//! Membership changes that overlap other faults. An operator command runs in the background and is polled between
//! faults. No mode may lose data.

use std::time::{Duration, Instant};

use anyhow::Result;

use super::FaultContext;
use crate::cluster::Step;
use crate::history::{Event, Fault};

/// The time limit for a change after the faults have ended.
const LIMIT: Duration = Duration::from_secs(60);
/// The time limit for a removed node to exit.
const END_LIMIT: Duration = Duration::from_secs(30);

/// Starts a change unless one is in progress.
pub fn change(scene: &mut FaultContext) -> Result<()> {
    match scene.cluster.guest().map(|guest| (guest.id(), guest.is_member())) {
        None => {
            let node = scene.cluster.invite()?;
            scene.begin(node, Fault::Members, "joins");
        }
        Some((node, true)) => {
            scene.begin(node, Fault::Members, "leaves");
            scene.cluster.guest_mut().expect("it is a member").ask_to_leave();
        }
        Some((_, false)) => {}
    }
    tend(scene).map(|_| ())
}

/// Polls the change in progress, if any. Returns whether it has completed.
pub fn tend(scene: &mut FaultContext) -> Result<bool> {
    if scene.cluster.guest().is_some_and(|guest| !guest.is_member()) { poll(scene) } else { Ok(false) }
}

/// Waits after the faults for the change in progress to complete.
pub fn finish(scene: &mut FaultContext) -> Result<()> {
    let end = Instant::now() + LIMIT;
    while let Some(node) = scene.cluster.guest().filter(|guest| !guest.is_member()).map(|guest| guest.id()) {
        if tend(scene)? {
            continue;
        }
        if Instant::now() >= end {
            let waited_ms = LIMIT.as_millis() as u64;
            scene.shared.recorder.record(Event::NodeNotReady { node, waited_ms });
            break;
        }
        scene.wait(Duration::from_millis(100))?;
    }
    Ok(())
}

fn poll(scene: &mut FaultContext) -> Result<bool> {
    let Some((node, step)) = scene.cluster.guest_step()? else { return Ok(false) };
    match step {
        Step::Waits => return Ok(false),
        Step::Again => {
            scene.note(&format!("the membership change of node {node} failed; retrying"));
            return Ok(false);
        }
        Step::Joined => {}
        Step::Left => {
            if !scene.cluster.wait_guest_exit(END_LIMIT)? {
                scene.not_ended(node, "it was removed from the cluster but is still running");
            }
        }
    }
    scene.end(node);
    Ok(true)
}
