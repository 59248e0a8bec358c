//! The source of a cluster link: a second cluster with its own schedule of faults. The seed's main cluster is the target.

use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use duolog_broker::resources::Limits;
use duolog_simulator::{CLIENT_HOST, Process, Random, Sim};

use super::{Plan, World};
use crate::cluster::SimCluster;
use crate::cluster::links::ClientLinks;
use crate::injected_bug::InjectedBug;
use crate::load_profile::LoadProfile;
use crate::node::{Crash, LinkRole, NODES, Setup, SimNode};
use crate::theme::Theme;
use crate::workload::cluster_link::{self, Progress};

/// It shares no factor with the periods of the themes and the load profiles.
const LINK_EVERY: u64 = 11;
const LINK_REMAINDER: u64 = 6;

/// Whether a seed has a link.
pub(super) fn is_chosen(plan: Plan) -> bool {
    let is_chosen = plan.bug.map_or(plan.seed % LINK_EVERY == LINK_REMAINDER, InjectedBug::needs_link);
    is_chosen && !matches!(plan.theme, Theme::Large | Theme::LostQuorum)
}

pub(super) struct LinkSource {
    cluster: SimCluster,
    processes: BTreeMap<u32, Rc<Process>>,
    random: Random,
    progress: Rc<Progress>,
    has_fault: bool,
    /// When the fault ends, or else when the next one begins.
    next_change: Duration,
}

impl World {
    pub(super) fn start_link_source(&mut self, seed: u64, home: &Path) {
        let mut random = Random::new(seed ^ u64::from_be_bytes(*b"mirrored"));
        let target = &self.clients.cluster.nodes[0];
        let setup = Setup {
            broker_groups: 3,
            bucket: None,
            limits: Limits::default(),
            profile: LoadProfile::Busy,
            bug: None,
            link_role: Some(LinkRole::Source),
            ..target.setup
        };
        let node =
            |id| Arc::new(SimNode::new(id, home, random.fork(), self.links.clone(), target.bucket.clone(), setup));
        let cluster = SimCluster {
            nodes: Arc::new(setup.founders().map(node).collect()),
            topics: Arc::default(),
            message_topics: Arc::default(),
            transaction_topics: Arc::default(),
            links: ClientLinks::new(self.links.network(CLIENT_HOST), random.fork()),
            idle: Arc::default(),
        };
        let mut source = LinkSource {
            cluster,
            processes: BTreeMap::new(),
            random,
            progress: Rc::default(),
            has_fault: false,
            next_change: Duration::ZERO,
        };
        source.heal(&self.sim, self.theme.nodes_max());
        self.link_source = Some(source);
    }

    pub(super) fn start_link_workload(&mut self) {
        if let Some(LinkSource { cluster, random, progress, .. }) = &mut self.link_source {
            self.sim.client(cluster_link::run(self.clients.clone(), cluster.clone(), progress.clone(), random.fork()));
        }
    }

    /// Starts and ends the source's faults, one at a time. It destroys the source after the workload.
    pub(super) fn step_link_source(&mut self) -> duolog_simulator::Result {
        let Some(source) = &mut self.link_source else { return Ok(()) };
        if let Some(end) = source.cluster.nodes.iter().find_map(|node| node.take_end()) {
            return Err(format!("a node of the link's source has exited: {end:?}").into());
        }
        let (now, target_nodes) = (self.sim.elapsed(), self.theme.nodes_max());
        if source.progress.is_done.get() {
            self.faults.extend(source.progress.counts.take());
            source.kill_all();
            self.link_source = None;
        } else if now >= source.next_change && (source.has_fault || self.has_faults) {
            source.next_change = now + source.random.ms(100..3_000);
            if source.has_fault {
                source.heal(&self.sim, target_nodes);
                self.log_fault("the link's source recovered");
            } else {
                let (fault, node) = source.disturb(&self.sim, target_nodes);
                *self.faults.entry("fault: source of a link").or_default() += 1;
                self.log_fault(&format!("node {node} of the link's source {fault}"));
            }
        }
        Ok(())
    }
}

impl LinkSource {
    /// Returns a description of the fault, and its node.
    fn disturb(&mut self, sim: &Sim, target_nodes: u32) -> (&'static str, u32) {
        self.has_fault = true;
        let node = self.cluster.nodes[self.random.below(NODES.into()) as usize].clone();
        let (links, id) = (sim.links(), node.id);
        let fault = match self.random.below(9) {
            0 => {
                self.crash(&node, Crash::Kill);
                "is killed"
            }
            1 => {
                links.power_off(id);
                self.crash(&node, Crash::PowerLoss);
                "loses power"
            }
            2 => {
                self.kill_all();
                "is killed with its peers"
            }
            3 => {
                self.processes[&id].pause();
                "is paused"
            }
            4 => {
                node.setup.founders().filter(|peer| *peer != id).for_each(|peer| links.hold(id, peer));
                "does not reach its peers"
            }
            5 | 6 => {
                (0..target_nodes).for_each(|target| links.hold(id, target));
                "responds late to the target"
            }
            _ => {
                (0..target_nodes).for_each(|target| links.cut(target, id));
                "refuses the target's connections"
            }
        };
        (fault, id)
    }

    fn crash(&mut self, node: &SimNode, how: Crash) {
        node.crash(how);
        self.processes.remove(&node.id);
    }

    fn kill_all(&mut self) {
        self.cluster.nodes.iter().for_each(|node| node.crash(Crash::Kill));
        self.processes.clear();
    }

    /// Makes every node run and reach all others.
    fn heal(&mut self, sim: &Sim, target_nodes: u32) {
        self.has_fault = false;
        for node in self.cluster.nodes.iter() {
            let start = || {
                sim.links().power_on(node.id);
                let process = sim.process(node.id);
                process.spawn_local(node.clone().run());
                process
            };
            self.processes.entry(node.id).or_insert_with(start).resume();
            for other in (0..target_nodes).chain(node.setup.founders()) {
                sim.links().release(node.id, other);
                sim.links().repair(other, node.id);
            }
        }
    }
}
