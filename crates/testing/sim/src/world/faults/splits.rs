//! Requested splits, and a crash at one step of every split. Both have their own random numbers.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use duolog_simulator::Random;
use duolog_state::reader;
use duolog_state::rows::TopicRow;
use duolog_types::{BrokerGroupId, TopicPartition};

use super::World;
use crate::cold_files::Trap;
use crate::injected_bug::InjectedBug;
use crate::node::{Crash, SimNode};
use crate::operator::{self, Command, Status};
use crate::theme::Theme;

/// The time limit for the requested splits after the faults have ended.
const LIMIT: Duration = Duration::from_secs(90);
/// A delay reaches the states between two steps, such as a split that is appended and not committed.
const DELAY_MS: Range<u64> = 2..50;

/// How far a split has come on one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Intent,
    Links,
    Fork,
    Switch,
    Adoption,
    Election,
    End,
}

/// Each step with the name of its count.
const STEPS: [(Step, &str); 7] = [
    (Step::Intent, "fault: crash after the intent of a split"),
    (Step::Links, "fault: crash after the links of a split"),
    (Step::Fork, "fault: crash after the fork of a split"),
    (Step::Switch, "fault: crash after the switch of a split"),
    (Step::Adoption, "fault: crash after the adoption of a fork"),
    (Step::Election, "fault: crash after the election in a child"),
    (Step::End, "fault: crash after the end of a split"),
];

impl Step {
    fn is_reached(self, node: &SimNode, child: BrokerGroupId) -> bool {
        let Some(topology) = node.inspect(|broker| broker.replication().topology()) else { return false };
        match self {
            Self::Intent => topology.running_split().is_some_and(|(_, running)| running == child),
            Self::Links => node.group_dir(child).exists(),
            Self::Fork => node.group_dir(child).join("fork.json").exists(),
            Self::Switch => topology.groups.contains_key(&child),
            Self::Adoption => node.replica(child).is_some(),
            Self::Election => node.leads(child),
            Self::End => topology.groups.get(&child).is_some_and(|placement| placement.founders.is_empty()),
        }
    }
}

/// A crash that waits for a step.
struct PlannedCrash {
    child: BrokerGroupId,
    step: Step,
    name: &'static str,
    /// The first of these nodes that reaches the step crashes.
    nodes: Vec<u32>,
}

/// The splits of a run.
pub struct Splits {
    random: Random,
    /// The operator who requests them, in a seed that has one.
    operator: Option<Status>,
    last_child: BrokerGroupId,
    planned: Vec<PlannedCrash>,
    /// The time and the node of each crash whose step is reached.
    due: Vec<(Duration, u32)>,
}

impl Splits {
    pub fn new(seed: u64) -> Self {
        let random = Random::new(seed ^ u64::from_be_bytes(*b"splitter"));
        Self { random, operator: None, last_child: BrokerGroupId::SYSTEM, planned: Vec::new(), due: Vec::new() }
    }
}

impl World {
    /// Requests two or three splits in three of seven seeds.
    pub fn plan_splits(&mut self, seed: u64) {
        let is_chosen = matches!(seed % 7, 1 | 4 | 6) || self.node(0).setup.bug.is_some_and(InjectedBug::needs_split);
        if !is_chosen || self.theme == Theme::Large {
            return;
        }
        let (mut random, status) = (self.splits.random.fork(), Status::default());
        let counts = 1..=random.within(2..4) as usize;
        let commands = counts.flat_map(|count| [Command::Pause(random.ms(0..4_000)), Command::Split(count)]).collect();
        status.replace(Some("no response yet".to_owned()));
        self.sim.client(operator::run(self.clients.cluster.clone(), commands, random, status.clone()));
        self.splits.operator = Some(status);
    }

    /// Waits, without faults, for the requested splits and the moves that follow them.
    pub fn finish_splits(&mut self) -> duolog_simulator::Result {
        let Some(status) = self.splits.operator.take() else { return Ok(()) };
        let end = self.sim.elapsed() + LIMIT;
        self.steps(|world| status.borrow().is_some() && world.sim.elapsed() < end)?;
        match status.take() {
            Some(reason) => Err(format!("the splits did not end within {LIMIT:?} without faults: {reason}").into()),
            None => self.finish_changes(),
        }
    }

    /// Crashes the nodes that have reached the chosen step of a split.
    pub fn crash_in_splits(&mut self) {
        if !self.has_faults {
            return;
        }
        self.plan_crash();
        for crash in std::mem::take(&mut self.splits.planned) {
            let is_there = |node: &u32| self.reach.is_up(*node) && crash.step.is_reached(self.node(*node), crash.child);
            let found = crash.nodes.iter().copied().find(is_there);
            match found {
                Some(node) => self.begin_crash(&crash, node),
                None => self.splits.planned.push(crash),
            }
        }
        let now = self.sim.elapsed();
        let due: Vec<_> = self.splits.due.extract_if(.., |(at, _)| *at <= now).collect();
        for (_, node) in due {
            if self.reach.is_up(node) {
                self.crash(node, if self.may_lose_power() { Crash::PowerLoss } else { Crash::Kill });
            }
        }
    }

    fn plan_crash(&mut self) {
        let intent = self.observer.topology.splits.intent.as_ref();
        let Some(intent) = intent.filter(|intent| intent.child > self.splits.last_child) else { return };
        let (parent, child, random) = (intent.parent, intent.child, &mut self.splits.random);
        let (step, name) = STEPS[random.below(STEPS.len() as u64) as usize];
        let mut nodes: Vec<u32> = intent.placement.replicas.iter().map(|replica| replica.node().0 as u32).collect();
        if step != Step::Election && random.one_in(2) {
            nodes = vec![nodes[random.below(nodes.len() as u64) as usize]];
        }
        self.log_fault(&format!("broker group {parent} begins to split off broker group {child}"));
        self.splits.last_child = child;
        self.splits.planned.push(PlannedCrash { child, step, name, nodes });
    }

    fn begin_crash(&mut self, crash: &PlannedCrash, node: u32) {
        self.log_fault(&format!("node {node} is at the step {:?} of broker group {}", crash.step, crash.child));
        self.count(crash.name);
        let mut random = self.splits.random.fork();
        // A node links its files within one poll, which only its disk can interrupt.
        if matches!(crash.step, Step::Intent | Step::Links) && !self.is_voter_lost() && random.one_in(2) {
            self.node(node).cold_files.lock().trap = Some(Trap::Set { changes: 0, operations: random.below(3) });
            return;
        }
        let at = self.sim.elapsed() + if random.one_in(2) { Duration::ZERO } else { random.ms(DELAY_MS) };
        let nodes = if self.theme == Theme::Power && random.one_in(2) { self.present() } else { vec![node] };
        self.splits.due.extend(nodes.into_iter().map(|node| (at, node)));
    }

    /// Fails if the leaders of two broker groups have the same partition.
    pub fn check_single_host(&self) -> duolog_simulator::Result {
        // The nodes behind a lost quorum have another history.
        if self.observer.topology.splits.children.is_empty() || self.theme == Theme::LostQuorum {
            return Ok(());
        }
        let mut hosts = BTreeMap::new();
        for group in self.observer.topology.data_groups() {
            let Some((tables, _)) = self.newest_state(group) else { continue };
            for (topic, row) in reader::hosted_topics(&tables)? {
                let TopicRow::Live { partitions, .. } = row else { continue };
                for partition in partitions.into_iter().map(|partition| TopicPartition { topic, partition }) {
                    if let Some(other) = hosts.insert(partition, group) {
                        let at_ms = self.now_ms();
                        return Err(format!("at {at_ms} ms, broker groups {other} and {group} have {partition}").into());
                    }
                }
            }
        }
        Ok(())
    }
}
