//! The context of a fault: the nodes, the random generator, the recorder, and waits that monitor the processes.

use std::ops::Range;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::Result;
use duolog_checker::check::availability::Waits;
use duolog_checker::history::{DefaultClient, Event, Fault};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::Kind;
use crate::cluster::Cluster;
use crate::observe::{self, Leaders};
use crate::workload::Shared;
use crate::workload::defaults::{VERDICT_TIME, WaitWatch};

pub const CALM_MS: Range<u64> = 200..1_000;
/// The time from a process's exit to its restart.
pub const DOWN_MS: Range<u64> = 0..1_500;

/// A node that is not healthy after this time is killed again during recovery.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(3);
/// After this many consecutive kills, the node is given time to recover.
const AGAIN_MAX: u32 = 2;
const LONG_HEALTH_TIMEOUT: Duration = Duration::from_secs(30);

/// A client with default settings that has waited this long delays the next fault.
const LATE_CLIENT_MS: u64 = 3_000;

const METRICS_EVERY: Duration = Duration::from_secs(1);

pub struct FaultContext<'a> {
    pub shared: &'a Shared,
    pub cluster: &'a mut Cluster,
    pub random: StdRng,
    /// The faults that remain before the next shuffle.
    pub deck: Vec<Kind>,
    leaders: &'a Leaders,
    round: u32,
    /// The number of undetected bit flips; `None` once a flip was detected.
    pub unseen_flips: Option<u32>,
    /// Consecutive rounds that hit a recovering node.
    again: u32,
    watch: WaitWatch,
    progress: &'a dyn Fn(&str),
    on_fault: &'a mut dyn FnMut(&Event),
}

impl<'a> FaultContext<'a> {
    pub fn new(
        shared: &'a Shared,
        leaders: &'a Leaders,
        cluster: &'a mut Cluster,
        seed: u64,
        progress: &'a dyn Fn(&str),
        on_fault: &'a mut dyn FnMut(&Event),
    ) -> FaultContext<'a> {
        let random = StdRng::seed_from_u64(seed);
        FaultContext {
            shared,
            cluster,
            random,
            deck: Vec::new(),
            leaders,
            round: 0,
            unseen_flips: Some(0),
            again: 0,
            watch: WaitWatch::default(),
            progress,
            on_fault,
        }
    }

    pub fn node_count(&self) -> u32 {
        self.cluster.nodes().len() as u32
    }

    pub fn nodes(&self) -> Range<u32> {
        0..self.node_count()
    }

    /// The network slots of the nodes and the guest.
    pub fn slots(&self) -> Vec<u32> {
        let guest = self.cluster.guest().map(|_| self.cluster.guest_slot());
        self.nodes().chain(guest).collect()
    }

    /// The id of the node in `slot`.
    pub fn node_at(&self, slot: u32) -> u32 {
        self.cluster.guest().filter(|_| slot == self.cluster.guest_slot()).map_or(slot, |guest| guest.id())
    }

    pub fn shuffled_slots(&mut self) -> Vec<u32> {
        let slots = self.slots();
        slots.sample(&mut self.random, slots.len()).copied().collect()
    }

    /// All nodes in random order.
    pub fn shuffled(&mut self) -> Vec<u32> {
        let nodes: Vec<u32> = self.nodes().collect();
        nodes.sample(&mut self.random, nodes.len()).copied().collect()
    }

    pub fn victim(&mut self) -> u32 {
        let nodes = Vec::from_iter(self.nodes());
        super::victim(self.shared, self.leaders, &nodes, &mut self.random)
    }

    pub fn chance(&mut self, of: u32, among: u32) -> bool {
        self.random.random_ratio(of, among)
    }

    pub fn millis(&mut self, range: Range<u64>) -> Duration {
        Duration::from_millis(self.random.random_range(range))
    }

    pub fn next_round(&mut self) {
        self.round += 1;
    }

    /// Records the start of a fault, just before it is injected. `detail` is for readers of the history.
    pub fn begin(&mut self, node: u32, fault: Fault, detail: &str) {
        let (time_ms, round, leads) = (self.shared.recorder.now_ms(), self.round, self.leaders.led_by(node));
        let event = Event::FaultBegan { time_ms, round, node, fault, leads, detail: detail.to_string() };
        (self.on_fault)(&event);
        self.shared.recorder.record(event);
    }

    /// Records the end of all faults of the node.
    pub fn end(&mut self, node: u32) {
        let event = Event::FaultEnded { time_ms: self.shared.recorder.now_ms(), node };
        (self.on_fault)(&event);
        self.shared.recorder.record(event);
    }

    pub fn calm(&mut self) -> Result<()> {
        self.wait_random(CALM_MS)
    }

    /// Waits for every node to become healthy. On timeout, returns a node that is not.
    pub fn wait_healthy(&mut self, end: Instant) -> Result<Option<u32>> {
        let timeout = if self.again < AGAIN_MAX { HEALTH_TIMEOUT } else { LONG_HEALTH_TIMEOUT };
        let sick = self.wait_healthy_within(timeout, end)?;
        self.again = if sick.is_some() { self.again + 1 } else { 0 };
        Ok(sick)
    }

    /// Waits until no node is held by the power-loss guard, so that the next power loss is the only one in effect.
    /// Returns false on timeout.
    pub fn wait_until_loaded(&mut self) -> Result<bool> {
        let end = Instant::now() + LONG_HEALTH_TIMEOUT;
        while !self.cluster.is_fully_replicated() {
            if Instant::now() >= end {
                return Ok(false);
            }
            self.wait(Duration::from_millis(200))?;
        }
        Ok(true)
    }

    /// Waits until every client with default settings has been served again, or has exceeded the checker's limit.
    pub fn wait_until_served(&mut self) -> Result<()> {
        let begin_ms = self.shared.recorder.now_ms();
        self.wait_for_clients(|waits| {
            DefaultClient::ALL.iter().all(|client| waits.is_served_since(*client, begin_ms))
        })?;
        // A consumer's wait proves little until the producers have been served. The next one has new records to receive.
        let produced_ms = self.shared.recorder.now_ms();
        self.wait_for_clients(|waits| waits.is_served_since(DefaultClient::Consumer, produced_ms))
    }

    pub fn has_late_client(&mut self) -> bool {
        let late_ms = self.shared.recorder.now_ms().saturating_sub(LATE_CLIENT_MS);
        self.watch.update(&self.shared.recorder).has_older_than(late_ms)
    }

    /// Waits for the clients that an earlier fault still delays. The next fault could rescue them, or excuse their wait.
    pub fn wait_for_late_clients(&mut self) -> Result<()> {
        let late_ms = self.shared.recorder.now_ms().saturating_sub(LATE_CLIENT_MS);
        self.wait_for_clients(|waits| !waits.has_older_than(late_ms))
    }

    fn wait_for_clients(&mut self, is_done: impl Fn(&Waits) -> bool) -> Result<()> {
        let end = Instant::now() + VERDICT_TIME;
        while !is_done(self.watch.update(&self.shared.recorder)) && Instant::now() < end {
            self.cluster.notice_exits(&self.shared.recorder)?;
            sleep(Duration::from_millis(50));
        }
        Ok(())
    }

    /// Discards part of a stopped node's unflushed data and restarts it later. `is_new_boot` also changes the boot id.
    pub fn lose_unflushed(&mut self, node: u32, is_new_boot: bool) -> Result<()> {
        let seed = self.random.random();
        let lost = self.cluster.node(node).cut_power(seed, is_new_boot)?;
        self.note(&format!("node {node} lost {} pages and {} directory entries", lost.pages, lost.names));
        self.wait_random(DOWN_MS)?;
        self.cluster.restart(node)?;
        self.end(node);
        Ok(())
    }

    /// Records that the node failed to exit.
    pub fn not_ended(&mut self, node: u32, why: &str) {
        let time_ms = self.shared.recorder.now_ms();
        self.shared.recorder.record(Event::NodeNotEnded { time_ms, node, why: why.to_string() });
    }

    /// Prints a progress message.
    pub fn note(&self, text: &str) {
        (self.progress)(text);
    }

    pub fn wait_healthy_within(&mut self, timeout: Duration, end: Instant) -> Result<Option<u32>> {
        let limit = (Instant::now() + timeout).min(end);
        loop {
            self.cluster.notice_exits(&self.shared.recorder)?;
            let sick = self.cluster.unhealthy().first().copied();
            if sick.is_none() {
                self.shared.recorder.record(Event::Healthy { time_ms: self.shared.recorder.now_ms() });
            }
            if sick.is_none() || Instant::now() >= limit {
                return Ok(sick);
            }
            sleep(Duration::from_millis(50));
        }
    }

    /// Waits for a random number of milliseconds in the range.
    pub fn wait_random(&mut self, range: Range<u64>) -> Result<()> {
        let length = self.millis(range);
        self.wait(length)
    }

    /// Sleeps while monitoring the processes and their metrics.
    pub fn wait(&mut self, length: Duration) -> Result<()> {
        let end = Instant::now() + length;
        let mut metrics_at = Instant::now();
        loop {
            self.cluster.notice_exits(&self.shared.recorder)?;
            if Instant::now() >= metrics_at {
                for node in self.cluster.nodes().iter().filter(|node| node.is_running()) {
                    observe::read_metrics(self.shared, node);
                }
                metrics_at += self.shared.load.interval(METRICS_EVERY);
            }
            let left = end.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Ok(());
            }
            sleep(left.min(Duration::from_millis(20)));
        }
    }
}
