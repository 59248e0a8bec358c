//! Disk faults: I/O errors, full and slow disks, and bit flips.

use std::path::{Path, PathBuf};
use std::time::Duration;

use duolog_checker::check::nodes::full_disk;
use duolog_checker::history::Fault;
use duolog_types::BrokerGroupId;

use super::{Ending, World};
use crate::cold_files::Trap;
use crate::node::DISK_FREE_BYTES_MIN;

/// The latency that a slow disk adds to each flush.
const SLOW_MS: std::ops::Range<u64> = 50..300;
/// The same for a hung disk.
const HUNG_MS: std::ops::Range<u64> = 1_500..4_000;

impl World {
    /// Fails a flush or a write, or stops the machine during one. The node must exit and never claim data that it
    /// lacks.
    pub(super) fn fail_disk(&mut self, node: u32) {
        // A node whose disk has failed does not vote until it has heard from every voter.
        if !self.reach.is_up(node) || self.is_voter_lost() {
            return;
        }
        let disk = self.node_disk(node);
        let number = self.random.below(40);
        match self.random.below(3) {
            0 => disk.fail_sync(number),
            1 => disk.fail_write(number),
            _ => disk.crash_at_operation(number),
        }
        self.count("fault: failing disk");
        self.log_fault(&format!("the disk of node {node} is about to fail"));
        self.clients.cluster.nodes[node as usize].expect_end();
    }

    /// Fills the disk for a while. The node transfers its leaderships, or else rejects new records.
    pub(super) fn fill_disk(&mut self, node: u32) {
        if !self.reach.is_up(node) || self.is_active(|ending| matches!(ending, Ending::Full(_))) {
            return;
        }
        let free_bytes = self.leave_little_space(node);
        self.reach.set_full((free_bytes < DISK_FREE_BYTES_MIN / 2).then_some(node));
        let time = self.random.ms(500..4_000);
        self.count("fault: full disk");
        self.record_disk_fault(node);
        self.log_fault(&format!("the disk of node {node} has {free_bytes} bytes free for {time:?}"));
        self.end_after(time, Ending::Full(node));
    }

    /// In every second run, fills a leader's disk in the healed cluster until every partition has accepted a record.
    pub fn fill_one_disk(&mut self) -> duolog_simulator::Result {
        let leads_data = |node: &u32| (1..self.group_count()).any(|group| self.node(*node).leads(BrokerGroupId(group)));
        let leaders: Vec<u32> = self.staying().into_iter().filter(leads_data).collect();
        if leaders.is_empty() || self.random.one_in(2) {
            return Ok(());
        }
        let node = self.some_of(&leaders);
        self.round += 1;
        self.count("fault: full disk without other faults");
        self.record_begin(node, Fault::FullDisk);
        self.leave_little_space(node);
        let (recorder, begin_ms) = (self.clients.recorder.clone(), self.now_ms());
        while self.now_ms() < begin_ms + full_disk::LIMIT_MS
            && !recorder.with_events(0, |events| full_disk::stalled(events, begin_ms).is_empty())
        {
            self.for_time(Duration::from_millis(500))?;
        }
        self.record_end(node);
        self.empty_disk(node);
        Ok(())
    }

    /// Returns the free bytes.
    fn leave_little_space(&mut self, node: u32) -> u64 {
        let free_bytes = self.random.within(DISK_FREE_BYTES_MIN / 4..DISK_FREE_BYTES_MIN);
        let disk = self.node_disk(node);
        disk.set_space_bytes_max(Some(disk.used_bytes() + free_bytes));
        free_bytes
    }

    pub(super) fn empty_disk(&mut self, node: u32) {
        self.node_disk(node).set_space_bytes_max(None);
        self.reach.set_full(None);
    }

    /// Slows down each flush for a while. Half of these disks hang, which makes their node unfit.
    pub(super) fn slow_disk(&mut self, node: u32) {
        let range = if self.random.one_in(2) { HUNG_MS } else { SLOW_MS };
        let added = self.random.ms(range);
        let time = self.random.ms(500..4_000);
        self.slow_for(node, added, time);
    }

    pub(super) fn slow_for(&mut self, node: u32, added: Duration, time: Duration) {
        if self.is_active(|ending| matches!(ending, Ending::Slow(_))) {
            return;
        }
        self.count("fault: slow disk");
        self.log_fault(&format!("each flush of node {node} takes {added:?} longer, for {time:?}"));
        self.clients.cluster.nodes[node as usize].slow_down(added);
        self.end_after(time, Ending::Slow(node));
    }

    pub(super) fn hasten(&mut self, node: u32) {
        self.clients.cluster.nodes[node as usize].slow_down(Duration::ZERO);
    }

    /// Flips a bit in a sealed segment and restores it later. The corrupt record must not be served, and the node may
    /// exit.
    pub(super) fn flip_bit(&mut self, node: u32) {
        if self.is_active(|ending| matches!(ending, Ending::Flipped { .. })) || self.is_voter_lost() {
            return;
        }
        let disk = self.node_disk(node);
        let segments: Vec<_> =
            disk.paths().into_iter().filter(|path| path.extension().is_some_and(|name| name == "segment")).collect();
        let is_sealed = |path: &&PathBuf| segments.iter().any(|other| other > *path && other.parent() == path.parent());
        let sealed: Vec<_> = segments.iter().filter(is_sealed).collect();
        if sealed.is_empty() {
            return;
        }
        let path = sealed[self.random.below(sealed.len() as u64) as usize].clone();
        let length_bytes = disk.file(&path).len() as u64;
        let (position_bytes, bit) = (self.random.below(length_bytes), self.random.below(8) as u8);
        let time = self.random.ms(500..5_000);
        self.log_fault(&format!("bit {bit} of byte {position_bytes} of {} flips for {time:?}", path.display()));
        self.count("fault: flipped bit");
        self.record_disk_fault(node);
        disk.flip_bit(&path, position_bytes, bit);
        let flipped = disk.file(&path)[position_bytes as usize];
        self.clients.cluster.nodes[node as usize].expect_corruption();
        self.end_after(time, Ending::Flipped { node, path, position_bytes, bit, flipped });
        // Sealed segments are mostly read during startup.
        if self.random.one_in(2) {
            self.kill(node);
        }
    }

    /// Restores the bit, unless the segment was repaired or has left the chain in the meantime.
    pub(super) fn unflip(&mut self, node: u32, path: &Path, position_bytes: u64, bit: u8, flipped: u8) {
        let disk = self.node_disk(node);
        let is_there = disk.paths().iter().any(|other| other == path);
        if is_there && disk.file(path).get(position_bytes as usize) == Some(&flipped) {
            disk.flip_bit(path, position_bytes, bit);
        }
        self.clients.cluster.nodes[node as usize].expect_no_corruption();
    }

    /// Cancels all pending disk faults.
    pub(super) fn calm_disks(&mut self) {
        for node in 0..self.node_count() {
            self.node_disk(node).end_faults();
            self.node(node).cold_files.lock().trap.take_if(|trap| *trap != Trap::Sprung);
            self.clients.cluster.nodes[node as usize].spoil();
        }
    }

    /// Whether a disk is about to fail or is corrupt.
    pub(super) fn is_disk_failing(&self) -> bool {
        let nodes = &self.clients.cluster.nodes;
        nodes.iter().any(|node| node.is_disk_failing())
            || self.is_active(|ending| matches!(ending, Ending::Flipped { .. }))
    }

    fn node_disk(&self, node: u32) -> duolog_commit_log::SimDisk {
        self.clients.cluster.nodes[node as usize].own_disk()
    }
}
