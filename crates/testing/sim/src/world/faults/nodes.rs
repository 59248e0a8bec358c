//! Node faults: crashes, pauses, shutdowns and leadership transfers.

use std::sync::Arc;
use std::time::Duration;

use duolog_checker::history::{Event, Fault};
use duolog_types::{BrokerGroupId, NodeId};

use super::{Ending, World};
use crate::node::{Crash, FENCED, MembershipStatus, REMOVED, SimNode};
use crate::theme::Theme;

const DOWN_MS: std::ops::Range<u64> = 20..3_000;
const PAUSED_MS: std::ops::Range<u64> = 50..4_000;
/// Power losses closer than the longest flush delay and duration count as simultaneous.
const POWER_LOSSES_APART: Duration = Duration::from_millis(1_000);

impl World {
    pub(super) fn node(&self, node: u32) -> &Arc<SimNode> {
        &self.clients.cluster.nodes[node as usize]
    }

    pub(super) fn kill(&mut self, node: u32) {
        if self.reach.is_up(node) {
            self.crash(node, Crash::Kill);
        }
    }

    pub(super) fn lose_power(&mut self, node: u32) {
        if self.may_lose_power() && self.reach.is_up(node) {
            self.crash(node, Crash::PowerLoss);
        }
    }

    /// Whether a node may lose power. With asynchronous flush, no other node may be down, because losing two machines
    /// may lose data. No voter may have lost its disk, because recovery would need an operator's decision.
    pub(super) fn may_lose_power(&self) -> bool {
        self.theme == Theme::Power && !self.is_voter_lost() || self.is_nobody_missing()
    }

    /// Whether all nodes are up and none lost power recently.
    pub(super) fn is_nobody_missing(&self) -> bool {
        let all_up = !self.is_voter_lost() && self.present().into_iter().all(|node| self.reach.is_up(node));
        all_up && self.power_lost_at.is_none_or(|at| at + POWER_LOSSES_APART <= self.sim.elapsed())
    }

    pub(super) fn crash(&mut self, node: u32, how: Crash) {
        let time = self.random.ms(DOWN_MS);
        self.crash_for(node, how, time);
    }

    pub(super) fn crash_for(&mut self, node: u32, how: Crash, time: Duration) {
        self.log_fault(&format!("{how:?} of node {node}"));
        self.record_begin(node, Fault::Kill);
        self.count(if how == Crash::Kill { "fault: kill" } else { "fault: power loss" });
        if how == Crash::PowerLoss || self.node(node).is_disk_failing() {
            self.record_disk_fault(node);
        }
        if how == Crash::PowerLoss {
            self.power_lost_at = Some(self.sim.elapsed());
            self.links.power_off(node);
        }
        self.take_down(node, how);
        self.end_after(time, Ending::Start(node));
    }

    /// Corrupts a broker group's state on a node, which finds it at restart. If a disk was lost or corrupted, this
    /// requires a log that can rebuild the state: the purged data may have been on these two disks only.
    pub(super) fn corrupt_state(&mut self, node: u32) {
        let group = self.some_broker_group();
        let may_be_cut = self.node(node).replica(group).is_none_or(|replica| replica.log().purged().is_some());
        let is_last = may_be_cut && (self.is_voter_lost() || self.is_other_corrupt(node));
        if self.reach.is_up(node) && !is_last {
            self.log_fault(&format!("the state of broker group {group} of node {node} is corrupt"));
            self.count("fault: corrupt state");
            self.crash(node, Crash::Kill);
            self.node(node).corrupt_state(group);
        }
    }

    fn some_broker_group(&mut self) -> BrokerGroupId {
        BrokerGroupId(self.random.below(u64::from(self.group_count())) as u32)
    }

    pub(super) fn take_down(&mut self, node: u32, how: Crash) {
        self.node(node).crash(how);
        drop(self.processes.remove(&node));
        self.observer.end_process(node);
        self.reach.set_up(node, false);
    }

    /// Restarts a node unless it is permanently gone.
    pub(super) fn start(&mut self, node: u32) {
        self.links.power_on(node);
        if !self.node(node).is_present() {
            return;
        }
        self.start_process(node);
        self.reach.set_up(node, true);
        self.record_end(node);
    }

    pub fn start_process(&mut self, node: u32) {
        self.run_node(self.node(node).clone());
    }

    pub fn run_node(&mut self, node: Arc<SimNode>) {
        let process = self.sim.process(node.id);
        process.spawn_local(node.clone().run());
        self.processes.insert(node.id, process);
    }

    /// Pauses the process (SIGSTOP) for a while. Its machine keeps running.
    pub(super) fn pause(&mut self, node: u32) {
        if !self.reach.is_up(node) {
            return;
        }
        let time = self.random.ms(PAUSED_MS);
        self.log_fault(&format!("node {node} is paused for {time:?}"));
        self.count("fault: paused process");
        self.record_begin(node, Fault::Pause);
        if let Some(process) = self.processes.get(&node) {
            process.pause();
        }
        self.reach.set_up(node, false);
        self.end_after(time, Ending::Resume(node));
    }

    pub(super) fn resume(&mut self, node: u32) {
        if let Some(process) = self.processes.get(&node).filter(|process| process.is_paused()) {
            process.resume();
            self.reach.set_up(node, true);
            self.record_end(node);
        }
    }

    /// A clean shutdown and restart. No acknowledged record may be lost.
    pub(super) fn stop(&mut self, node: u32) {
        if self.reach.is_up(node) && self.node(node).stop() {
            self.log_fault(&format!("node {node} stops"));
            self.count("fault: planned stop");
        }
    }

    /// Transfers a broker group's leadership to node `to`.
    pub(super) fn transfer(&mut self, to: u32) {
        let group = self.some_broker_group();
        self.log_fault(&format!("transferring the leadership of broker group {group} to node {to}"));
        let nodes = self.clients.cluster.nodes.iter();
        if nodes.filter(|node| node.transfer(group, NodeId(u64::from(to)))).count() > 0 {
            self.count("fault: leadership transfer");
        }
    }

    /// Whether a node was removed or is being removed.
    fn is_leaving(&self, node: u32) -> bool {
        self.node(node).membership() == MembershipStatus::Leaving
    }

    /// Handles nodes that have exited on their own.
    pub fn handle_exits(&mut self) {
        let departure = if self.theme == Theme::LostQuorum { FENCED } else { REMOVED };
        for node in 0..self.node_count() {
            let Some(end) = self.node(node).take_end() else { continue };
            self.log_fault(&format!("node {node} exited: {end:?}"));
            match end {
                crate::node::End::Stopped => {
                    self.take_down(node, Crash::Kill);
                    let time = self.random.ms(DOWN_MS);
                    self.end_after(time, Ending::Start(node));
                }
                crate::node::End::Failed { reason, .. } if self.is_leaving(node) && reason.contains(departure) => {
                    self.take_down(node, Crash::Kill);
                    self.node(node).set_membership(MembershipStatus::Gone);
                }
                crate::node::End::Failed { reason, is_expected } => {
                    self.count("node exits");
                    if !is_expected {
                        let time_ms = self.now_ms();
                        self.clients.recorder.record(Event::NodeExited { time_ms, node, status: reason });
                    }
                    let power = self.may_lose_power() && self.random.one_in(3);
                    self.crash(node, if power { Crash::PowerLoss } else { Crash::Kill });
                }
            }
        }
    }
}
