//! Fault injection: starts and ends faults.

mod bucket;
mod cleaner;
mod clock;
mod disk;
mod drain;
mod lost_disks;
mod lost_quorum;
mod members;
mod network;
mod nodes;
mod splits;
mod witness;

use std::path::PathBuf;
use std::time::Duration;

use duolog_checker::history::{Event, Fault};
use duolog_checker::reach::Change;

use crate::theme::Theme;
use crate::world::World;

pub use clock::Skew;
pub use lost_disks::LostDisk;
pub use members::Members;
pub use splits::Splits;

/// The minimum latency of a link.
pub const LATENCY_MIN: Duration = Duration::from_micros(200);

/// The action that ends a fault.
#[derive(Debug)]
pub enum Ending {
    /// Restarts a node.
    Start(u32),
    /// Resumes a paused process.
    Resume(u32),
    /// Replaces a node's empty disk with its original one.
    OwnDisk(u32),
    /// Delivers the held data.
    Held(Vec<(u32, u32)>),
    /// Cuts off a leader that has only been deaf so far.
    Deaf(u32),
    /// Accepts connections again.
    Refused(Vec<(u32, u32)>),
    /// Stops dropping data.
    Lossy(Vec<(u32, u32)>),
    /// Connections that lost data have timed out by now.
    Stale(Vec<(u32, u32)>),
    /// Restores a link's latency.
    Delayed(u32, u32),
    /// Restores a disk's free space.
    Full(u32),
    /// Restores a disk's speed.
    Slow(u32),
    /// Ends the outage of the bucket.
    Outage,
    /// Takes down a leader and its only follower.
    Pair { witness: u32, leader: u32 },
    /// Restores a flipped bit. `flipped` is the corrupt byte.
    Flipped { node: u32, path: PathBuf, position_bytes: u64, bit: u8, flipped: u8 },
}

impl World {
    /// Injects a fault into one node or all nodes.
    pub fn fault(&mut self) {
        if self.members.needs_calm() {
            return;
        }
        self.round += 1;
        let node = self.some_node();
        match self.random.below(152) {
            0..18 => self.kill(node),
            18..30 => self.lose_power(node),
            30..36 => self.lose_witness(),
            36..38 => self.slow_disk(node),
            38..44 => self.take_down_all(),
            44..62 => self.cut(),
            62..66 => self.reset(),
            66..70 => self.delay(),
            70..80 => self.fail_disk(node),
            80..84 => self.fill_disk(node),
            84..88 => self.flip_bit(node),
            88..92 => self.stop(node),
            92..97 => self.transfer(node),
            97..100 => self.swap_disk(node),
            100..110 => self.change_members(),
            110..118 => self.pause(node),
            118..122 => self.corrupt_state(node),
            122..136 => self.depose(),
            136..148 => self.refuse(),
            _ => self.drain(node),
        }
        self.disturb_cleaner();
        self.disturb_bucket();
        self.disturb_clients();
        self.move_clock();
    }

    /// Simulates a data centre power failure or an operator mistake.
    fn take_down_all(&mut self) {
        let is_power = self.theme == Theme::Power && self.random.one_in(2);
        for node in 0..self.node_count() {
            if is_power { self.lose_power(node) } else { self.kill(node) }
        }
    }

    /// Ends the faults that are due.
    pub fn end_faults(&mut self) {
        let now = self.sim.elapsed();
        let over: Vec<_> = self.endings.extract_if(.., |(until, _)| *until <= now).collect();
        for (_, ending) in over {
            match ending {
                Ending::Start(node) => self.start(node),
                Ending::Resume(node) => self.resume(node),
                Ending::OwnDisk(node) => self.own_disk(node),
                Ending::Held(directions) => self.release(&directions),
                Ending::Deaf(leader) => self.isolate(leader),
                Ending::Refused(directions) => self.accept(&directions),
                Ending::Lossy(directions) => self.repair(directions),
                Ending::Stale(directions) => self.trust(&directions),
                Ending::Delayed(a, b) => self.undelay(a, b),
                Ending::Full(node) => self.empty_disk(node),
                Ending::Outage => self.clients.cluster.bucket().outage = None,
                Ending::Slow(node) => self.hasten(node),
                Ending::Pair { witness, leader } => self.lose_pair(witness, leader),
                Ending::Flipped { node, path, position_bytes, bit, flipped } => {
                    self.unflip(node, &path, position_bytes, bit, flipped);
                }
            }
        }
        self.end_lost_disk();
        self.advance_changes();
        for change in self.reach.changes() {
            match change {
                Change::Lost(node) => self.record_begin(node, Fault::CutOff),
                Change::Regained(node) => self.record_end(node),
            }
        }
    }

    /// Ends all faults.
    pub fn heal(&mut self) {
        self.has_faults = false;
        let now = self.sim.elapsed();
        self.endings.retain(|(_, ending)| !matches!(ending, Ending::Pair { .. } | Ending::Deaf(_)));
        for (until, _) in &mut self.endings {
            *until = now;
        }
        self.clients.cluster.bucket().mishap_one_in = None;
        self.clients.cluster.links.state().fault_one_in = None;
        self.clients.is_healed.set(true);
        self.calm_disks();
        self.calm_clocks();
    }

    fn end_after(&mut self, time: Duration, ending: Ending) {
        self.endings.push((self.sim.elapsed() + time, ending));
    }

    fn is_active(&self, is_it: impl Fn(&Ending) -> bool) -> bool {
        self.endings.iter().any(|(_, ending)| is_it(ending))
    }

    fn some_node(&mut self) -> u32 {
        self.some_of(&self.present())
    }

    fn some_of(&mut self, nodes: &[u32]) -> u32 {
        nodes[self.random.below(nodes.len() as u64) as usize]
    }

    fn node_count(&self) -> u32 {
        self.clients.cluster.nodes.len() as u32
    }

    fn group_count(&self) -> u32 {
        self.observer.topology.groups.len() as u32
    }

    fn count(&mut self, what: &'static str) {
        *self.faults.entry(what).or_default() += 1;
    }

    /// Logs a fault event and keeps it for the failure report.
    pub(super) fn log_fault(&self, text: &str) {
        let at_ms = self.now_ms();
        tracing::info!(target: "faults", at_ms, round = self.round, "{text}");
        self.fault_log.borrow_mut().push(format!("{at_ms} ms: {text}"));
    }

    fn record_begin(&self, node: u32, fault: Fault) {
        self.log_fault(&format!("{fault:?} of node {node}"));
        let (time_ms, round) = (self.now_ms(), self.round);
        self.clients.recorder.record(Event::FaultBegan {
            time_ms,
            round,
            node,
            fault,
            leads: Vec::new(),
            detail: String::new(),
        });
    }

    fn record_disk_fault(&self, node: u32) {
        self.clients.recorder.record(Event::DiskFault { time_ms: self.now_ms(), node });
    }

    fn record_end(&self, node: u32) {
        self.log_fault(&format!("node {node} recovered"));
        self.clients.recorder.record(Event::FaultEnded { time_ms: self.now_ms(), node });
    }
}
