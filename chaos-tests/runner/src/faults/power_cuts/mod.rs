//! Power cuts: the virtual machine of one node, or those of all nodes, lose power during an activity.
//!
//! ```text
//!  all replicas are unguarded ─▶ all topics acknowledge ─▶ provoke the activity ─▶ it begins ─▶ cut ─▶ boot
//! ```
//!
//! A cut hits an activity if a node's log has its start and lacks its end. Each activity must be hit by both kinds of cut.

mod activity;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::Result;
use clap::ValueEnum;
use duolog_checker::history::{Event, Fault, Sync};
use rand::RngExt;

use super::context::{CALM_MS, DOWN_MS};
use super::{FaultContext, draw, scale};
use crate::cluster::{MACHINE_POLL_INTERVAL, Machines};
use activity::ActivityLog;

/// Emulated machines boot and recover slowly.
const RECOVERY_LIMIT: Duration = Duration::from_secs(300);
const ACTIVITY_LIMIT: Duration = Duration::from_secs(90);
/// A node opens its other replicas within this time of the first.
const LAST_RECOVERY_LIMIT: Duration = Duration::from_secs(3);
/// Linux writes a dirty page back within 35 s.
const WRITEBACK_TIME: Duration = Duration::from_secs(45);
const LOG_POLL_INTERVAL: Duration = Duration::from_millis(1);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The attempts to hit one activity with one kind of cut.
const ATTEMPTS_MAX: u32 = 4;
/// The longest delay of a cut, until the duration of its activity is known.
const FIRST_DELAY: Duration = Duration::from_millis(20);

/// What a cut interrupts. A snapshot comes after packing, because a new replica needs none while the log is complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Activity {
    /// The moment after an acknowledgement.
    Load,
    /// A pass over the compacted topic.
    Compaction,
    /// A follower writes a large batch without the page cache. It needs --mode sync-sync.
    DirectWrite,
    /// A node opens its replicas after the previous cut.
    Recovery,
    /// The cleaner copies batches into a pack, and replaces their files.
    Packing,
    /// A node with an empty disk receives and installs it.
    Snapshot,
    /// A replica forks.
    Split,
}

impl Activity {
    /// The name in the nodes' logs.
    fn name(self) -> &'static str {
        match self {
            Self::Load => "the load",
            Self::DirectWrite => "a direct write",
            Self::Packing => "packing",
            Self::Compaction => "compaction",
            Self::Snapshot => "a snapshot",
            Self::Split => "a split",
            Self::Recovery => "recovery",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    One,
    All,
}

struct PowerCuts<'a, 'b> {
    context: &'a mut FaultContext<'b>,
    logs: Vec<ActivityLog>,
    /// The cuts so far, by what they have hit.
    counts: BTreeMap<(Activity, Scope), u32>,
    /// Whether all machines have lost power while one had an empty disk. The guards of the others then wait for an operator.
    needs_operator: bool,
}

/// A run whose nodes are in virtual machines, and whose faults are power cuts.
pub struct Settings {
    pub machines: Machines,
    /// Empty for all that the topics allow.
    pub activities: Vec<Activity>,
    /// The run goes on until it has this many cuts.
    pub count_min: u32,
}

pub fn run(context: &mut FaultContext, settings: &Settings) -> Result<()> {
    let logs = context.cluster.nodes().iter().map(|node| ActivityLog::open(&node.local.log()));
    let mut cuts =
        PowerCuts { logs: logs.collect::<Result<_>>()?, context, counts: BTreeMap::new(), needs_operator: false };
    let mut targets = cuts.targets(settings);
    if settings.machines.omits_flush {
        // Otherwise the replicas also lose their memberships, and no final read shows which records are left.
        sleep(WRITEBACK_TIME);
    }
    let mut is_alive = true;
    for target in &targets {
        is_alive = is_alive && cuts.hit(*target)?;
    }
    // Groups never merge, and each one costs CPU.
    for (activity, _) in targets.iter_mut().filter(|(activity, _)| *activity == Activity::Split) {
        *activity = Activity::Load;
    }
    let mut deck = Vec::new();
    while is_alive && cuts.counts.values().sum::<u32>() < settings.count_min {
        let target = draw(&mut deck, targets.iter().copied(), &mut cuts.context.random);
        is_alive = cuts.round(target)?;
    }
    if is_alive {
        cuts.wait_recovered()?;
    }
    for ((activity, scope), count) in &cuts.counts {
        let machines = if *scope == Scope::One { "one machine" } else { "all machines" };
        cuts.context.note(&format!("cuts of {machines} during {}: {count}", activity.name()));
    }
    Ok(())
}

impl PowerCuts<'_, '_> {
    fn targets(&self, settings: &Settings) -> Vec<(Activity, Scope)> {
        // Asynchronous entries keep a follower's writes in the page cache.
        let mut topics = self.context.shared.topics.iter();
        let has_direct_writes = topics.all(|topic| (topic.replication, topic.flush) == (Sync::Sync, Sync::Sync));
        let mut activities = settings.activities.clone();
        if activities.is_empty() {
            activities.extend(Activity::value_variants());
            activities.retain(|activity| has_direct_writes || *activity != Activity::DirectWrite);
        }
        // While a quorum runs, its page caches hide an omitted flush.
        let scopes: &[Scope] = if settings.machines.omits_flush { &[Scope::All] } else { &[Scope::One, Scope::All] };
        activities.into_iter().flat_map(|activity| scopes.iter().map(move |scope| (activity, *scope))).collect()
    }

    /// Runs rounds until a cut has hit the target. Returns whether the cluster has recovered before each.
    fn hit(&mut self, target: (Activity, Scope)) -> Result<bool> {
        for _ in 0..ATTEMPTS_MAX {
            if !self.round(target)? {
                return Ok(false);
            }
            if self.counts.contains_key(&target) {
                return Ok(true);
            }
        }
        let reason = format!("{ATTEMPTS_MAX} attempts to cut the power during {} have missed it", target.0.name());
        self.context.shared.recorder.record(Event::Inconclusive { reason });
        Ok(true)
    }

    /// Returns false if the cluster has not recovered from the previous round.
    fn round(&mut self, (activity, scope): (Activity, Scope)) -> Result<bool> {
        // The large records take all CPU that the guests have left, and slow nodes reject a split.
        self.context.shared.is_compacted_paused.store(activity == Activity::Split, Ordering::Relaxed);
        if !self.wait_recovered()? {
            return Ok(false);
        }
        if !self.wait_for_acks() {
            return Ok(false);
        }
        sleep(self.context.millis(CALM_MS));
        let all = Vec::from_iter(self.context.nodes());
        let victim = self.context.victim();
        match activity {
            Activity::Recovery => {
                self.cut(Activity::Load, if scope == Scope::One { vec![victim] } else { all.clone() }, None)?
            }
            Activity::Snapshot => self.cut(Activity::Load, vec![victim], Some(victim))?,
            Activity::Split => {
                let group_count = self.context.cluster.data_placements().map_or(1, |groups| groups.len() as u32);
                if !scale::request_split(self.context, group_count)? {
                    return Ok(false);
                }
            }
            Activity::Load | Activity::DirectWrite | Activity::Packing | Activity::Compaction => {}
        }
        self.needs_operator = (activity, scope) == (Activity::Snapshot, Scope::All);
        let busy = match activity {
            Activity::Load => self.wait_for_next_ack().then_some(victim),
            _ => self.wait_for(activity)?,
        };
        match busy {
            Some(node) => self.cut(activity, if scope == Scope::One { vec![node] } else { all }, None)?,
            None => self.context.note(&format!("no node was seen during {}", activity.name())),
        }
        Ok(true)
    }

    /// Waits until no replica is guarded, so that the next cut is the only one in effect. Records a failure.
    fn wait_recovered(&mut self) -> Result<bool> {
        let end = Instant::now() + RECOVERY_LIMIT;
        loop {
            let sick = self.context.wait_healthy_within(Duration::ZERO, end)?;
            if sick.is_none() && self.context.cluster.is_fully_replicated() {
                return Ok(true);
            }
            for node in self.context.nodes().filter(|_| self.needs_operator) {
                // It fails while the node is down, and does nothing to one that is not guarded.
                self.context.cluster.release_guard(node)?;
            }
            if Instant::now() >= end {
                self.context.shared.recorder.record(match sick {
                    Some(node) => Event::NodeNotReady { node, waited_ms: RECOVERY_LIMIT.as_millis() as u64 },
                    None => Event::Inconclusive { reason: "a broker group has not regained all its replicas".into() },
                });
                let logs = self.context.cluster.change_logs();
                self.context.note(&format!("the cluster has not recovered:\n{logs}"));
                return Ok(false);
            }
            sleep(MACHINE_POLL_INTERVAL);
        }
    }

    /// Waits until every partition has acknowledged a new record, so that a cut has something to lose. Records a failure.
    fn wait_for_acks(&self) -> bool {
        let shared = self.context.shared;
        let end = Instant::now() + RECOVERY_LIMIT;
        let first = shared.recorder.with_events(0, <[Event]>::len);
        let mut silent = BTreeSet::from_iter(shared.partition_keys());
        while !silent.is_empty() && Instant::now() < end {
            sleep(POLL_INTERVAL);
            shared.recorder.with_events(first, |events| {
                for event in events {
                    if let Event::Acked { partition_key, .. } = event {
                        silent.remove(partition_key);
                    }
                }
            });
        }
        if let Some(key) = silent.first() {
            let (topic, limit) = (shared.name(key.topic), RECOVERY_LIMIT.as_secs());
            let reason = format!("partition {} of {topic} has acknowledged no record for {limit} s", key.partition);
            shared.recorder.record(Event::Inconclusive { reason });
        }
        silent.is_empty()
    }

    /// Returns just after an acknowledgement, or false if there is none. Producers send in bursts, between which all is flushed.
    fn wait_for_next_ack(&self) -> bool {
        let recorder = &self.context.shared.recorder;
        let (first, end) = (recorder.with_events(0, <[Event]>::len), Instant::now() + ACTIVITY_LIMIT);
        let has_ack = |events: &[Event]| events.iter().any(|event| matches!(event, Event::Acked { .. }));
        while !recorder.with_events(first, has_ack) && Instant::now() < end {
            sleep(LOG_POLL_INTERVAL);
        }
        recorder.with_events(first, has_ack)
    }

    /// Returns a node at a random point of the activity. Each miss halves the delay.
    fn wait_for(&mut self, activity: Activity) -> Result<Option<u32>> {
        let name = activity.name();
        let mut end = Instant::now() + ACTIVITY_LIMIT;
        let mut misses = 0;
        while Instant::now() < end {
            if activity == Activity::Recovery && self.logs.iter().all(|log| log.has_ended(name)) {
                end = end.min(Instant::now() + LAST_RECOVERY_LIMIT);
            }
            for (node, log) in (0..).zip(&mut self.logs) {
                if log.is_running(name)? {
                    let delay_max = log.last_duration(name).unwrap_or(FIRST_DELAY);
                    sleep(delay_max.mul_f64(self.context.random.random::<f64>() * 0.5_f64.powi(misses)));
                    if log.is_running(name)? {
                        return Ok(Some(node));
                    }
                    misses += 1;
                }
            }
            sleep(LOG_POLL_INTERVAL);
        }
        Ok(None)
    }

    /// Cuts the power of `victims` at once, and boots them again. `replaced` gets an empty disk in between.
    fn cut(&mut self, activity: Activity, victims: Vec<u32>, replaced: Option<u32>) -> Result<()> {
        let context = &mut *self.context;
        let recorder = &context.shared.recorder;
        context.next_round();
        for node in &victims {
            context.begin(*node, Fault::PowerLoss, &format!("during {}", activity.name()));
        }
        // A kill waits for the exit, while the other machines would go on.
        victims.iter().for_each(|node| context.cluster.node(*node).local.pause());
        let mut has_hit = false;
        for &node in &victims {
            context.cluster.node(node).local.kill();
            recorder.record(Event::FaultObserved { time_ms: recorder.now_ms(), node });
            has_hit |= self.logs[node as usize].is_running(activity.name())?;
            self.logs[node as usize].reset()?;
        }
        let scope = if victims.len() == 1 { Scope::One } else { Scope::All };
        *self.counts.entry((if has_hit { activity } else { Activity::Load }, scope)).or_default() += 1;
        if let Some(node) = replaced {
            context.cluster.replace_disk(node)?;
            recorder.record(Event::DiskReplaced { time_ms: recorder.now_ms(), node });
        }
        sleep(context.millis(DOWN_MS));
        for node in victims {
            context.cluster.restart(node)?;
            context.end(node);
        }
        Ok(())
    }
}
