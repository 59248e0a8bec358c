//! The faults that are injected under load, in an order determined by a seed.
//!
//! ```text
//!   healthy ── calm ──▶ fault begins ──▶ fault ends ── healthy again ─ …
//! ```
//!
//! The next fault starts only when every node is healthy, so the loss that each fault allows is known. The seed
//! determines the faults, and the cluster's speed their timing. Faults are drawn from a shuffled, weighted deck, so
//! every kind occurs.

mod bucket;
mod clean_stop;
mod clock;
mod context;
mod disk;
mod drain;
mod flip;
mod kill;
pub mod members;
pub mod neighbours;
mod network;
mod overload;
mod pause;
pub mod power_cuts;
pub mod scale;
mod surroundings;
mod transfer;
mod upgrade;

use std::time::{Duration, Instant};

use anyhow::Result;
use clap::ValueEnum;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

use crate::observe::Leaders;
use crate::workload::Shared;
pub use context::FaultContext;
use network::Length;
use upgrade::Upgrade;

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Kind {
    /// SIGKILL of a node, usually a leader, and a restart.
    Kill,
    /// SIGKILL of all nodes at once.
    KillAll,
    /// Repeated SIGKILL of a node during its recovery.
    Storm,
    /// SIGSTOP of a node, and SIGCONT later.
    Pause,
    /// A rolling restart with SIGTERM.
    Restart,
    /// A node transfers all leadership away, and ElectLeaders moves it back.
    Transfer,
    /// A node is drained of all leadership for a while, and then leads again.
    Drain,
    /// A node joins or leaves the cluster during other faults.
    Members,
    /// One node is isolated, or all nodes are isolated from each other.
    Partition,
    /// A node can only send or only receive.
    OneWay,
    /// Two nodes cannot reach each other; both reach the third.
    Pair,
    /// Each node receives only from its predecessor in a ring.
    Ring,
    /// Added latency on the links of one node or of all nodes.
    Delay,
    /// Connections between nodes are reset repeatedly.
    Reset,
    /// A node's disk is reported as full.
    FullDisk,
    /// Every flush of a node takes longer.
    SlowDisk,
    /// A node's flushes fail, or its writes fail with ENOSPC. It must exit, and loses unflushed data.
    FailingDisk,
    /// A node loses power. Each unflushed page and directory entry is kept or lost independently.
    Power,
    /// A bit flips in a sealed segment, an archive or a pack of a running node.
    FlippedBit,
    /// The wall clock of one node or of all jumps by days, and jumps back.
    Clock,
    /// Every request to the bucket fails.
    Bucket,
    /// Slow uplinks, readers that stop, greedy fetches and HTTP tails use one node.
    Neighbours,
    /// Producers flood a topic with small batches that it decompresses. None may be rejected, lost or reordered.
    Overload,
    /// One node is isolated until the clients with default settings are served.
    LongPartition,
    /// Like one-way, until those clients are served.
    LongOneWay,
    /// Like pair, until those clients are served.
    LongPair,
    /// No flush of a node completes.
    HungDisk,
    /// Name lookups fail on all nodes, and one node is killed meanwhile.
    Dns,
    /// Nothing reads the output of the nodes, and one node is killed meanwhile.
    StalledLog,
    /// SIGHUP to a node, which must keep running.
    Sighup,
}

impl Kind {
    pub fn all() -> impl Iterator<Item = Kind> {
        Kind::value_variants().iter().copied()
    }

    /// The name on the command line.
    pub fn name(self) -> String {
        self.to_possible_value().expect("no name is hidden").get_name().to_string()
    }

    /// The number of copies in the deck.
    fn weight(self) -> usize {
        match self {
            Kind::Kill => 4,
            Kind::Pause | Kind::Partition | Kind::Power | Kind::Members | Kind::Bucket => 2,
            _ => 1,
        }
    }

    /// Whether the fault needs more than one node.
    pub fn needs_peers(self) -> bool {
        // A single node guarantees nothing beyond its own disk.
        self.needs_network()
            || matches!(
                self,
                Kind::Transfer
                    | Kind::Drain
                    | Kind::Members
                    | Kind::FailingDisk
                    | Kind::FlippedBit
                    | Kind::Power
                    | Kind::HungDisk
                    | Kind::Dns
                    | Kind::StalledLog
            )
    }

    pub fn needs_network(self) -> bool {
        matches!(
            self,
            Kind::Partition
                | Kind::OneWay
                | Kind::Pair
                | Kind::Ring
                | Kind::Delay
                | Kind::Reset
                | Kind::LongPartition
                | Kind::LongOneWay
                | Kind::LongPair
        )
    }

    /// Whether the fault needs the preloaded library.
    pub fn needs_preload(self) -> bool {
        matches!(
            self,
            Kind::SlowDisk
                | Kind::FailingDisk
                | Kind::Power
                | Kind::Clock
                | Kind::HungDisk
                | Kind::Dns
                | Kind::StalledLog
        )
    }

    /// Whether the fault lasts until the other nodes have taken over. A guarded replica could prevent that.
    fn needs_all_replicas(self) -> bool {
        matches!(
            self,
            Kind::LongPartition | Kind::LongOneWay | Kind::LongPair | Kind::HungDisk | Kind::Dns | Kind::StalledLog
        )
    }

    fn inject(self, context: &mut FaultContext) -> Result<()> {
        context.wait_for_late_clients()?;
        if self.needs_all_replicas() && !context.wait_until_loaded()? {
            return Ok(());
        }
        match self {
            Kind::Kill => kill::one(context),
            Kind::KillAll => kill::all(context),
            Kind::Storm => kill::storm(context),
            Kind::Pause => pause::pause(context),
            Kind::Restart => clean_stop::rolling(context),
            Kind::Transfer => transfer::transfer(context),
            Kind::Drain => drain::drain(context),
            Kind::Members => members::change(context),
            Kind::Partition => network::partition(context),
            Kind::OneWay => network::one_way(context, Length::Random),
            Kind::Pair => network::pair(context, Length::Random),
            Kind::Ring => network::ring(context),
            Kind::Delay => network::delay(context),
            Kind::Reset => network::reset(context),
            Kind::FullDisk => disk::full(context),
            Kind::SlowDisk => disk::slow(context),
            Kind::FailingDisk => disk::failing(context),
            Kind::FlippedBit => flip::flip(context),
            Kind::Power => kill::power(context),
            Kind::Clock => clock::jump(context),
            Kind::Bucket => bucket::outage(context),
            Kind::Neighbours => neighbours::crowd(context),
            Kind::Overload => overload::flood(context),
            Kind::LongPartition => network::isolate(context, Length::UntilServed),
            Kind::LongOneWay => network::one_way(context, Length::UntilServed),
            Kind::LongPair => network::pair(context, Length::UntilServed),
            Kind::HungDisk => disk::hung(context),
            Kind::Dns => surroundings::dns(context),
            Kind::StalledLog => surroundings::stalled_log(context),
            Kind::Sighup => surroundings::sighup(context),
        }
    }
}

/// Like [`run`], with the steps of an upgrade in between, so that faults hit every mix of binaries. The steps add to
/// `duration`, of which a quarter follows the last. A full stop follows a quarter of load alone, and all faults follow it.
pub fn run_with_upgrade(context: &mut FaultContext, kinds: &[Kind], duration: Duration) -> Result<()> {
    let mut next = Upgrade::begin(context)?;
    if next.as_ref().is_some_and(Upgrade::needs_full_stop) {
        context.wait(duration / 4)?;
        upgrade::full_stop(context)?;
        return run(context, kinds, duration);
    }
    let between = duration * 3 / 4 / next.as_ref().map_or(1, Upgrade::remaining_steps);
    while let Some(upgrade) = next {
        run(context, kinds, between)?;
        next = upgrade.step(context)?;
    }
    run(context, kinds, duration / 4)
}

/// Injects faults for `duration`. On return, the nodes are running, but may not be healthy.
/// All faults have ended, except a membership change: see [`members::finish`].
pub fn run(context: &mut FaultContext, kinds: &[Kind], duration: Duration) -> Result<()> {
    let end = Instant::now() + duration;
    while Instant::now() < end {
        context.calm()?;
        members::tend(context)?;
        let sick = context.wait_healthy(end)?;
        if Instant::now() >= end {
            break;
        }
        match sick {
            None => {
                let cards = kinds.iter().flat_map(|kind| std::iter::repeat_n(*kind, kind.weight()));
                let kind = draw(&mut context.deck, cards, &mut context.random);
                context.next_round();
                kind.inject(context)?;
            }
            Some(_) if context.has_late_client() => context.wait_for_late_clients()?,
            // A node that recovers slowly is killed during recovery.
            Some(node) if kinds.contains(&Kind::Storm) || kinds.contains(&Kind::Kill) => {
                context.next_round();
                kill::again(context, node)?;
            }
            Some(_) => {}
        }
    }
    Ok(())
}

/// Takes the next fault. An empty deck is first refilled with `cards` in random order.
pub(crate) fn draw<T>(deck: &mut Vec<T>, cards: impl Iterator<Item = T>, random: &mut StdRng) -> T {
    if deck.is_empty() {
        deck.extend(cards);
        deck.shuffle(random);
    }
    deck.pop().expect("a run has at least one kind of fault")
}

/// Two in three times the leader of a random partition, else any of `nodes`.
pub(crate) fn victim(shared: &Shared, leaders: &Leaders, nodes: &[u32], random: &mut StdRng) -> u32 {
    let partition_keys: Vec<_> = shared.partition_keys().collect();
    let partition = partition_keys[random.random_range(0..partition_keys.len())];
    let any = nodes[random.random_range(0..nodes.len())];
    leaders.of(partition).filter(|leader| nodes.contains(leader) && random.random_ratio(2, 3)).unwrap_or(any)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checker_knows_the_short_faults_by_name() {
        assert_eq!(
            [Kind::Kill, Kind::KillAll, Kind::Pause].map(Kind::name),
            duolog_checker::check::enough::SHORT_FAULTS
        );
    }

    #[test]
    fn names_match_command_line() {
        assert_eq!(Kind::KillAll.name(), "kill-all");
        assert_eq!(Kind::all().count(), Kind::value_variants().len());
    }
}
