//! The theme `lost-quorum`.
//!
//! ```text
//!  load ─▶ the survivors fall behind ─▶ a majority is lost ─▶ rebuild, with crashes ─▶ the majority returns ─▶ checks
//! ```

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use duolog_cluster::admin::{AdminError, Rebuild, RebuildPlan};
use duolog_types::BrokerGroupId;

use super::World;
use crate::node::{Crash, MembershipStatus, node_id};
use crate::observer::Observer;
use crate::store;
use crate::workload::verification::lost_quorum::{self, Before};
use crate::workload::{Phase, RECOVERY};

/// The time in which a returning node must learn that it is fenced. A connection that has lost data first times out.
const FENCE_LIMIT: Duration = Duration::from_secs(15);
const ATTEMPTS_MAX: u32 = 12;

/// The output of a client, once it has ended.
type Pending<T> = Rc<RefCell<Option<T>>>;

impl World {
    /// Runs the whole theme.
    pub fn lose_quorum(&mut self) -> duolog_simulator::Result {
        self.plan_changes();
        self.finish_changes()?;
        let before = Rc::new(RefCell::new(Before::default()));
        let load = self.spawn_client(lost_quorum::run(self.clients.clone(), before.clone()));
        self.for_time(Duration::from_secs(2))?;
        let lost = self.choose_majority();
        let survivors: Vec<u32> = self.present().into_iter().filter(|node| !lost.contains(node)).collect();
        let early = self.request_rebuild(survivors[0], &lost, true);
        if !matches!(self.await_client(&early)?, Some(Err(AdminError::Rejected(_)))) {
            return Err("a rebuild was not rejected, although the lost nodes respond".into());
        }
        for &survivor in &survivors {
            self.set_links(&lost, &[survivor], false);
            let lag = self.random.ms(0..1_500);
            self.for_time(lag)?;
        }
        self.clients.phase.set(Phase::Over);
        self.await_client(&load)??;
        let mut before = before.take();
        self.present().into_iter().for_each(|node| before.note_ids(self.node(node)));
        survivors.iter().for_each(|node| before.note_survivor(&self.clients.cluster, self.node(*node)));
        let returning = self.lose_nodes(&lost, &survivors);
        before.rebuilt = self.rebuild(&survivors)?;
        self.faults.insert("broker groups rebuilt", before.rebuilt.len() as u64);
        self.bring_back(&returning, &survivors)?;
        self.await_members()?;
        self.finish_changes()?;
        self.check_placement()?;
        let clients = self.clients.clone();
        let check = self.spawn_client(async move { lost_quorum::check(&clients, &before).await });
        let lost_count = self.await_client(&check)??;
        self.faults.insert("records lost in rebuilds", lost_count);
        Ok(())
    }

    /// A majority of the voters of one broker group, or all of them.
    fn choose_majority(&mut self) -> Vec<u32> {
        let group = BrokerGroupId(self.random.below(self.group_count().into()) as u32);
        let mut nodes: Vec<u32> =
            self.observer.topology.groups[&group].replicas.iter().map(|id| id.node().0 as u32).collect();
        let loses_all = self.present().len() > nodes.len() && self.random.one_in(3);
        for _ in 0..if loses_all { 0 } else { nodes.len() / 2 } {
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
        if are_emptied { Vec::new() } else { lost.to_vec() }
    }

    /// Acts as an operator who repeats the command until it succeeds. Survivors crash during the first attempts.
    fn rebuild(&mut self, survivors: &[u32]) -> duolog_simulator::Result<BTreeSet<BrokerGroupId>> {
        let (mut rebuilt, mut crashes) = (BTreeSet::new(), self.random.below(3));
        // Emptied founders would have formed a cluster by then.
        self.for_time(Duration::from_secs(7))?;
        for _ in 0..ATTEMPTS_MAX {
            self.steps(|world| !world.endings.is_empty())?;
            self.for_time(Duration::from_secs(2))?;
            let node = self.some_of(survivors);
            let preview = self.request_rebuild(node, &[], false);
            let Some(Ok(plan)) = self.await_client(&preview)? else { continue };
            let lost: Vec<u32> = plan.lost.keys().map(|id| id.0 as u32).collect();
            if lost.iter().any(|node| survivors.contains(node)) {
                continue;
            }
            rebuilt.extend(plan.groups.into_keys());
            let (request, version) = (self.request_rebuild(node, &lost, true), self.observer.topology.version);
            if crashes > 0 {
                crashes -= 1;
                // The probes of silent nodes take most of the time, so half of the crashes wait for the new topology.
                let waits = self.random.one_in(2);
                self.steps(|world| waits && world.observer.topology.version == version && request.borrow().is_none())?;
                let (delay, node) = (self.random.ms(0..if waits { 60 } else { 1_200 }), self.some_of(survivors));
                self.for_time(delay)?;
                let how = if self.random.one_in(2) { Crash::Kill } else { Crash::PowerLoss };
                self.crash(node, how);
            }
            let response = self.await_client(&request)?;
            self.log_fault(&format!("rebuild at node {node}: {response:?}"));
            if matches!(response, Some(Ok(_))) {
                return Ok(rebuilt);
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
            node.call(|broker| async move { broker.recover(request).await.map(|recovery| recovery.plan) }).await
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
