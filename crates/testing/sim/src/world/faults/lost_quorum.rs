//! The theme `lost-quorum`.
//!
//! ```text
//!  load, splits, moves ─▶ the survivors fall behind ─▶ a majority is lost ─▶ rebuild, with crashes ─▶ the majority returns ─▶ checks
//! ```

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use duolog_cluster::admin::{AdminError, Rebuild, RebuildPlan};
use duolog_types::{BrokerGroupId, list};
use tokio::time::sleep;

use super::World;
use crate::cluster::PAUSE;
use crate::node::{Crash, MembershipStatus, NODES, node_id};
use crate::observer::Observer;
use crate::operator::{self, Command, Status};
use crate::store;
use crate::workload::lost_quorum::{self, Before};
use crate::workload::{Phase, RECOVERY};

/// The time in which a returning node must learn that it is fenced. A connection that has lost data first times out.
const FENCE_LIMIT: Duration = Duration::from_secs(15);
const ATTEMPTS_MAX: u32 = 12;

/// The output of a client, once it has ended.
type Pending<T> = Rc<RefCell<Option<T>>>;

/// Why the survivors are behind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Lag {
    /// They lack only what was in flight.
    None,
    /// They were cut off, one after the other.
    Cut,
    /// One of them was down.
    Down,
    /// One of them was down for so long that other nodes have taken its replicas.
    Replaced,
}

impl World {
    /// Runs the whole theme.
    pub fn lose_quorum(&mut self) -> duolog_simulator::Result {
        self.plan_changes();
        self.finish_changes()?;
        let before = Rc::new(RefCell::new(Before::default()));
        let load = self.spawn_client(lost_quorum::run(self.clients.clone(), before.clone()));
        self.for_time(Duration::from_secs(2))?;
        let early = self.request_rebuild(0, &[1, 2], true);
        if !matches!(self.await_client(&early)?, Some(Err(AdminError::Rejected(_)))) {
            return Err("a rebuild was not rejected, although the lost nodes respond".into());
        }
        let lost = self.fall_behind(&before)?;
        let survivors = self.others(&lost);
        self.clients.phase.set(Phase::Over);
        self.present().into_iter().for_each(|node| before.borrow_mut().note_known(self.node(node)));
        let returning = self.lose_nodes(&lost, &survivors);
        // Emptied founders would have formed a cluster by then.
        self.for_time(Duration::from_secs(7))?;
        let workers = self.await_client(&load)?;
        let mut before = before.take();
        survivors.iter().for_each(|node| before.note_survivor(self.node(*node)));
        if self.compare_plans(&survivors)? {
            self.rebuild(&survivors)?;
            self.bring_back(&returning, &survivors)?;
        } else {
            self.cancel_loss(&returning, &survivors);
        }
        self.operate(self.present().into_iter().map(Command::Add).collect())?;
        self.await_members()?;
        self.finish_changes()?;
        self.check_placement()?;
        let clients = self.clients.clone();
        let check = self.spawn_client(async move { lost_quorum::check(&clients, &before, workers).await });
        let lost_count = self.await_client(&check)??;
        self.faults.insert("records lost in rebuilds", lost_count);
        self.check_named_objects()
    }

    /// Runs until the moment of the loss, and returns the nodes to lose.
    fn fall_behind(&mut self, before: &RefCell<Before>) -> duolog_simulator::Result<Vec<u32>> {
        let founders = self.present();
        // The stale survivor then knows none of the other survivors.
        let loses_founders = founders.len() == NODES as usize && self.random.one_in(2);
        let lags = [Lag::None, Lag::Cut, Lag::Down, Lag::Replaced];
        let lag = if loses_founders { Lag::Replaced } else { lags[self.random.below(4) as usize] };
        self.log_fault(&format!("the lag of the survivors: {lag:?}"));
        let stale = self.some_node();
        if matches!(lag, Lag::Down | Lag::Replaced) {
            before.borrow_mut().note_survivor(self.node(stale));
            self.log_fault(&format!("node {stale} is down"));
            self.take_down(stale, Crash::Kill);
            self.for_time(Duration::from_secs(1))?;
        }
        if lag == Lag::Replaced {
            self.count("survivors that were replaced");
            let has_room = self.present().len() < self.node_count() as usize;
            let join = has_room.then(|| self.add_node(self.others(&[stale])));
            self.operate(join.into_iter().chain([Command::Configure, Command::AwaitReplaced(stale)]).collect())?;
        }
        self.start_changes();
        // Most splits and moves end within the shorter time.
        let time_ms_max = if self.random.one_in(2) { 300 } else { 3_000 };
        let time = self.random.ms(0..time_ms_max);
        self.for_time(time)?;
        let lost = if loses_founders {
            founders.into_iter().filter(|node| *node != stale).collect()
        } else {
            self.choose_majority()
        };
        for survivor in self.others(&lost) {
            self.set_links(&lost, &[survivor], false);
            let time = self.random.ms(0..1_500);
            self.for_time(if lag == Lag::Cut { time } else { Duration::ZERO })?;
        }
        let topology = self.clients.cluster.topology();
        let is_moving = topology.groups.values().any(|placement| placement.moving.is_some());
        self.faults.insert("quorums lost during a split", topology.running_split().is_some().into());
        self.faults.insert("quorums lost during a move", is_moving.into());
        Ok(lost)
    }

    /// Splits and moves broker groups until the load ends.
    fn start_changes(&mut self) {
        let done = self.observer.topology.splits.children.len();
        let can_move = self.present().len() > self.observer.topology.replica_count();
        let choose =
            |count| if can_move && self.random.one_in(2) { Command::Move } else { Command::Split(done + count) };
        let commands = (1..=3).map(choose).collect();
        let operator = operator::run(self.clients.cluster.clone(), commands, self.random.fork(), Status::default());
        let clients = self.clients.clone();
        self.sim.client(async move {
            let end = async {
                while clients.phase.get() == Phase::Load {
                    sleep(PAUSE).await;
                }
            };
            tokio::select! {
                biased;
                () = end => Ok(()),
                result = operator => result,
            }
        });
    }

    /// Waits until the operator has carried out the commands.
    fn operate(&mut self, commands: Vec<Command>) -> duolog_simulator::Result {
        let status = Rc::new(RefCell::new(Some("no response yet".to_owned())));
        self.sim.client(operator::run(self.clients.cluster.clone(), commands, self.random.fork(), status.clone()));
        let end = self.sim.elapsed() + RECOVERY;
        self.steps(|world| status.borrow().is_some() && world.sim.elapsed() < end)?;
        status.take().map_or(Ok(()), |reason| Err(format!("the operator waits for {reason}").into()))
    }

    fn others(&self, nodes: &[u32]) -> Vec<u32> {
        self.present().into_iter().filter(|node| !nodes.contains(node)).collect()
    }

    /// Checks that all survivors have the same plan. Returns whether a rebuild is needed.
    fn compare_plans(&mut self, survivors: &[u32]) -> duolog_simulator::Result<bool> {
        let requests = Vec::from_iter(survivors.iter().map(|node| self.request_rebuild(*node, &[], false)));
        let mut plans = Vec::new();
        for request in requests {
            let plan = self.await_client(&request)?.ok_or("a survivor is down")??;
            let best =
                plan.groups.into_iter().map(|(id, group)| (id, group.survivor.map(|best| (best.replica, best.last))));
            plans.push(Vec::from_iter(best));
        }
        if plans.iter().any(|plan| *plan != plans[0]) {
            return Err(format!("the nodes {survivors:?} have different plans: {plans:?}").into());
        }
        self.faults.insert("broker groups rebuilt", plans[0].len() as u64);
        Ok(!plans[0].is_empty())
    }

    /// A move has taken the majority away from the lost nodes in time. They return as members.
    fn cancel_loss(&mut self, nodes: &[u32], survivors: &[u32]) {
        self.set_links(nodes, survivors, true);
        for &node in nodes {
            self.node(node).set_membership(MembershipStatus::Present);
            self.take_down(node, Crash::Kill);
            self.start(node);
        }
    }

    /// A majority of the voters of one broker group, or all of them. A node that is down survives.
    fn choose_majority(&mut self) -> Vec<u32> {
        let group = BrokerGroupId(self.random.below(self.group_count().into()) as u32);
        let mut nodes: Vec<u32> =
            self.observer.topology.groups[&group].replicas.iter().map(|id| id.node().0 as u32).collect();
        let loses_all = self.present().len() > nodes.len() && self.random.one_in(3);
        let count = if loses_all { nodes.len() } else { nodes.len() / 2 + 1 };
        nodes.retain(|node| self.reach.is_up(*node));
        while nodes.len() > count {
            nodes.swap_remove(self.random.below(nodes.len() as u64) as usize);
        }
        nodes
    }

    fn set_links(&mut self, one_side: &[u32], other_side: &[u32], is_up: bool) {
        for (&a, &b) in one_side.iter().flat_map(|a| other_side.iter().map(move |b| (a, b))) {
            for (from, to) in [(a, b), (b, a)] {
                if is_up { self.links.release(from, to) } else { self.links.hold(from, to) }
            }
        }
    }

    /// The nodes get empty disks, are stopped, or run on behind the cut. Returns those that keep their disks.
    fn lose_nodes(&mut self, lost: &[u32], survivors: &[u32]) -> Vec<u32> {
        let (are_emptied, run_on) = (self.random.one_in(3), self.random.one_in(2));
        self.log_fault(&format!("nodes {lost:?} are lost; emptied: {are_emptied}, otherwise running: {run_on}"));
        store::HAS_FORKED.store(true, Ordering::Relaxed);
        self.observer = Observer::default();
        for &node in lost {
            if are_emptied || !run_on {
                self.take_down(node, Crash::Kill);
                survivors.iter().for_each(|survivor| self.links.reset(node, *survivor));
            }
            if are_emptied {
                self.node(node).use_empty_disk();
                self.set_links(&[node], survivors, true);
                self.start(node);
            } else {
                self.reach.set_up(node, false);
                self.node(node).set_membership(MembershipStatus::Leaving);
            }
        }
        for &node in survivors {
            if !self.reach.is_up(node) {
                self.start(node);
            }
        }
        if are_emptied { Vec::new() } else { lost.to_vec() }
    }

    /// Acts as an operator who repeats the command until it succeeds. Survivors crash during the first attempts.
    fn rebuild(&mut self, survivors: &[u32]) -> duolog_simulator::Result {
        let mut crashes = self.random.below(3);
        for _ in 0..ATTEMPTS_MAX {
            self.steps(|world| !world.endings.is_empty())?;
            self.for_time(Duration::from_secs(2))?;
            let node = self.some_of(survivors);
            let preview = self.request_rebuild(node, &[], false);
            let plan = match self.await_client(&preview)? {
                Some(Ok(plan)) => plan,
                failure => {
                    self.log_fault(&format!("dry run at node {node}: {failure:?}"));
                    continue;
                }
            };
            let lost: Vec<u32> = plan.lost.keys().map(|id| id.0 as u32).collect();
            if lost.iter().any(|node| survivors.contains(node)) {
                continue;
            }
            let (request, version) = (self.request_rebuild(node, &lost, true), self.observer.topology.version);
            if crashes > 0 {
                crashes -= 1;
                // The probes of silent nodes take most of the time, so half of the crashes wait for the new topology.
                let waits = self.random.one_in(2);
                self.steps(|world| waits && world.observer.topology.version == version && request.borrow().is_none())?;
                let (delay, node) = (self.random.ms(0..if waits { 150 } else { 2_500 }), self.some_of(survivors));
                self.for_time(delay)?;
                let how = if self.random.one_in(2) { Crash::Kill } else { Crash::PowerLoss };
                self.crash(node, how);
            }
            let response = self.await_client(&request)?.map(|result| result.map(|plan| list(plan.groups.keys())));
            self.log_fault(&format!("rebuild at node {node}: {response:?}"));
            if matches!(response, Some(Ok(_))) {
                return Ok(());
            }
            self.count("rebuilds interrupted");
        }
        Err(format!("the rebuild has failed {ATTEMPTS_MAX} times").into())
    }

    /// Starts the old majority, and connects it to the survivors at once or after it has elected its own leaders.
    fn bring_back(&mut self, nodes: &[u32], survivors: &[u32]) -> duolog_simulator::Result {
        for node in nodes {
            if !self.processes.contains_key(node) {
                self.start_process(*node);
            }
        }
        let time = Duration::from_secs(3 * self.random.below(2));
        self.for_time(time)?;
        self.set_links(nodes, survivors, true);
        let end = self.sim.elapsed() + FENCE_LIMIT;
        let is_running = |world: &World| nodes.iter().any(|node| world.node(*node).is_present());
        self.steps(|world| is_running(world) && world.sim.elapsed() < end)?;
        self.faults.insert("lost nodes that returned", nodes.len() as u64);
        if is_running(self) { Err("a lost node has returned, and is not fenced".into()) } else { Ok(()) }
    }

    /// Waits until the emptied nodes are admitted.
    fn await_members(&mut self) -> duolog_simulator::Result {
        let cluster = self.clients.cluster.clone();
        let waiting = self.spawn_client(async move { cluster.ready(RECOVERY).await });
        let waiting = self.await_client(&waiting)?;
        if waiting.is_empty() {
            Ok(())
        } else {
            Err(format!("nodes {waiting:?} are not ready after the rebuild").into())
        }
    }

    fn request_rebuild(
        &mut self,
        node: u32,
        lost: &[u32],
        accept_loss: bool,
    ) -> Pending<Option<Result<RebuildPlan, AdminError>>> {
        let (node, request) =
            (self.node(node).clone(), Rebuild { lost: lost.iter().copied().map(node_id).collect(), accept_loss });
        self.spawn_client(async move {
            node.call(|broker| async move { broker.operations().recover(request).await.map(|recovery| recovery.plan) })
                .await
        })
    }

    fn spawn_client<T: 'static>(&mut self, work: impl Future<Output = T> + 'static) -> Pending<T> {
        let output = Pending::default();
        let slot = output.clone();
        self.sim.client(async move {
            slot.replace(Some(work.await));
            Ok(())
        });
        output
    }

    fn await_client<T>(&mut self, output: &Pending<T>) -> duolog_simulator::Result<T> {
        self.steps(|_| output.borrow().is_none())?;
        Ok(output.take().expect("the client has ended"))
    }
}
