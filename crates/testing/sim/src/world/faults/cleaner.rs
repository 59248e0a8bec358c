//! Faults around the log cleaner: requested cleanings, crashes within a step, and deleted or corrupt cold files.

use std::path::PathBuf;

use duolog_commit_log::Disk;

use super::World;
use crate::cold_files::{Trap, is_cold, is_pack};
use crate::node::Crash;

/// A trap lets fewer changes of cold files pass. Archiving a segment takes two, and a step about five.
const TRAP_CHANGES: u64 = 30;
/// Enough to reach the writes and syncs between two changes.
const TRAP_OPERATIONS: u64 = 5;

impl World {
    /// Accompanies some of the other faults.
    pub(super) fn disturb_cleaner(&mut self) {
        let node = self.some_node();
        if !self.reach.is_up(node) {
            return;
        }
        match self.random.below(10) {
            0 => self.request_cleaning(node),
            1..3 => self.set_trap(node),
            3 => self.corrupt_cold_file(node),
            _ => {}
        }
    }

    fn request_cleaning(&mut self, node: u32) {
        self.log_fault(&format!("node {node} is asked to clean its logs"));
        self.count("fault: requested cleaning");
        for replica in self.node(node).replicas() {
            replica.maintenance.request_cleaning();
        }
    }

    fn set_trap(&mut self, node: u32) {
        // A node whose disk has failed does not vote until it has heard from every voter.
        if self.is_voter_lost() {
            return;
        }
        let trap =
            Trap::Set { changes: self.random.below(TRAP_CHANGES), operations: self.random.below(TRAP_OPERATIONS) };
        self.log_fault(&format!("the disk of node {node} is about to stop while it cleans: {trap:?}"));
        self.node(node).cold_files.lock().trap = Some(trap);
        if self.random.one_in(2) {
            self.request_cleaning(node);
        }
    }

    /// Takes down the nodes whose trap has sprung.
    pub fn crash_trapped(&mut self) {
        for node in 0..self.node_count() {
            if self.node(node).cold_files.lock().trap == Some(Trap::Sprung) {
                self.count("fault: crash while cleaning");
                let is_power = self.may_lose_power() && !self.random.one_in(3);
                self.crash(node, if is_power { Crash::PowerLoss } else { Crash::Kill });
            }
        }
    }

    /// Deletes a cold file or flips one of its bits, for good. All other nodes must be intact, because they repair it.
    fn corrupt_cold_file(&mut self, node: u32) {
        let disk = self.node(node).own_disk();
        let mut paths = disk.paths();
        paths.retain(|path| is_cold(path));
        if paths.is_empty()
            || self.is_voter_lost()
            || self.members.will_lose_disk()
            || self.is_other_corrupt(node)
            || self.node(node).has_corrupt_state()
        {
            return;
        }
        let path = paths.swap_remove(self.random.below(paths.len() as u64) as usize);
        self.node(node).cold_files.lock().is_corrupt = true;
        self.record_disk_fault(node);
        // After a split, an archive may also be a segment of the parent. Only `flip_bit` corrupts segments.
        let is_same_segment = |other: &PathBuf| {
            other.extension().is_some_and(|name| name == "segment") && disk.file(other) == disk.file(&path)
        };
        let is_deleted = self.random.one_in(2) || disk.paths().iter().any(is_same_segment);
        // Only a start or a reader notices a missing archive.
        if is_deleted && !is_pack(&path) || self.random.one_in(2) {
            self.kill(node);
        }
        if !is_deleted {
            let (position_bytes, bit) = (self.random.below(disk.file(&path).len() as u64), self.random.below(8) as u8);
            self.log_fault(&format!("bit {bit} of byte {position_bytes} of {} flips", path.display()));
            self.count("fault: corrupt cold file");
            disk.flip_bit(&path, position_bytes, bit);
        } else if disk.remove(&path).is_ok() {
            self.log_fault(&format!("{} is deleted", path.display()));
            self.count("fault: deleted cold file");
        }
    }

    /// Whether a node other than this one may depend on a copy from its peers.
    pub(super) fn is_other_corrupt(&self, node: u32) -> bool {
        self.present().into_iter().any(|other| other != node && self.node(other).is_corrupt())
    }

    /// Counts the work of the cleaners.
    pub fn count_cleaning(&mut self) {
        for node in self.clients.cluster.nodes.iter() {
            let cold_files = node.cold_files.lock();
            *self.faults.entry("segments archived").or_default() += cold_files.archived;
            *self.faults.entry("packs written").or_default() += cold_files.packed;
            *self.faults.entry("cold files deleted by the cleaner").or_default() += cold_files.deleted;
        }
    }
}
