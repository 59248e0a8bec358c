//! Lost disks, one at a time: a node never returns, or it returns with an empty or an older disk and must refill it.

use std::time::Duration;

use duolog_checker::history::{Event, Fault};

use super::{Ending, World};
use crate::node::{Crash, MembershipStatus, NODES, node_id};

/// By this age of a copy, the peers remember a later generation of its data directory.
const COPY_AGE_MIN: Duration = Duration::from_secs(4);

/// A disk whose replicas have not all been replaced.
#[derive(Debug)]
pub struct LostDisk {
    pub node: u32,
    /// The incarnation of the older copy that the node has got.
    pub rolled_back: Option<String>,
}

impl World {
    /// Whether a voter may have lost its disk and has not been replaced.
    pub(super) fn is_voter_lost(&self) -> bool {
        self.lost_disk.is_some()
    }

    /// Whether a node may lose its disk permanently. All other nodes must have their acknowledged data. If one is held
    /// by the power-loss guard or may need a copy of its state or files, recovery needs an operator's decision.
    pub(super) fn may_lose_disk(&self) -> bool {
        let mut nodes = self.clients.cluster.nodes.iter().filter(|node| node.is_present());
        self.is_nobody_missing()
            && !self.is_disk_failing()
            && nodes.all(|node| node.is_ready() && !node.is_guarded() && !node.is_corrupt())
    }

    /// Ends pending disk faults by a restart. Returns whether all faults are over, and a node may lose its disk.
    pub(super) fn calm_down(&mut self) -> bool {
        for node in self.present() {
            if self.node(node).is_disk_failing() {
                self.kill(node);
            }
        }
        self.endings.is_empty()
            && self.disk_copy.as_ref().is_none_or(|(_, at, _)| *at + COPY_AGE_MIN <= self.sim.elapsed())
            && self.may_lose_disk()
    }

    pub(super) fn lose_node(&mut self, node: u32) {
        self.count("fault: node lost for good");
        self.log_fault(&format!("node {node} is lost for good"));
        self.lose_disk(LostDisk { node, rolled_back: None });
        self.node(node).set_membership(MembershipStatus::Gone);
    }

    /// Restarts a node with an empty disk. Sometimes the wrong one was mounted, and its own disk returns.
    pub(super) fn swap_disk(&mut self, node: u32) {
        if !self.may_lose_disk() || self.disk_copy.is_some() || !self.staying().contains(&node) {
            return;
        }
        self.count("fault: empty disk");
        self.log_fault(&format!("node {node} gets an empty disk"));
        self.lose_disk(LostDisk { node, rolled_back: None });
        self.node(node).use_empty_disk();
        self.start(node);
        if self.random.one_in(3) {
            let time = self.random.ms(20..4_000);
            self.end_after(time, Ending::OwnDisk(node));
        }
    }

    /// Restarts a node with the disk that it had before the empty one. The cluster may have superseded that disk.
    pub(super) fn own_disk(&mut self, node: u32) {
        if self.reach.is_up(node) {
            self.count("fault: former disk");
            self.log_fault(&format!("node {node} gets its former disk back"));
            self.kill(node);
            self.node(node).use_former_disk();
            self.clients.recorder.record(Event::DiskReplaced { time_ms: self.now_ms(), node });
        }
    }

    pub(super) fn copy_disk(&mut self, node: u32) {
        self.log_fault(&format!("the disk of node {node} is copied"));
        self.disk_copy = Some((node, self.sim.elapsed(), self.node(node).copy_disk()));
    }

    pub(super) fn roll_back_disk(&mut self) {
        let (node, _, copy) = self.disk_copy.take().expect("a disk was copied before");
        self.count("fault: older disk");
        self.log_fault(&format!("node {node} gets the older copy of its disk"));
        self.lose_disk(LostDisk { node, rolled_back: self.node(node).incarnation() });
        self.node(node).use_copy(copy);
        self.start(node);
    }

    fn lose_disk(&mut self, lost: LostDisk) {
        let node = lost.node;
        self.record_begin(node, Fault::Kill);
        self.clients.recorder.record(Event::DiskReplaced { time_ms: self.now_ms(), node });
        self.take_down(node, Crash::Kill);
        // Its config must name a member, because it has forgotten them.
        let staying = self.staying();
        if node >= NODES || (0..NODES).any(|founder| !staying.contains(&founder)) {
            self.node(node).join_through(staying.into_iter().filter(|other| *other != node).collect());
        }
        // It counts for the quorum of a group only once it votes there again.
        (0..self.node_count()).for_each(|other| self.reach.doubt(node, other));
        self.lost_disk = Some(lost);
    }

    /// Ends the loss when the node has been removed or refilled.
    pub(super) fn end_lost_disk(&mut self) {
        let Some(lost) = &self.lost_disk else { return };
        let (node, topology) = (lost.node, &self.observer.topology);
        let is_registered = match self.node(node).incarnation() {
            Some(own) => topology.is_member(node_id(node), &own) && Some(own) != lost.rolled_back,
            None => !topology.nodes.contains_key(&node_id(node)),
        };
        let mut groups = topology.groups.iter();
        if is_registered
            && groups.all(|(group, placement)| placement.all().all(|replica| !topology.is_lost(*group, replica)))
            && (self.node(node).is_ready() || !self.node(node).is_present())
            && !self.is_active(|ending| matches!(ending, Ending::OwnDisk(_)))
        {
            self.log_fault(&format!("the lost replicas of node {node} are replaced"));
            (0..self.node_count()).for_each(|other| self.reach.trust(node, other));
            self.lost_disk = None;
        }
    }
}
