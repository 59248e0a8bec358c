//! Changes of the topology, one at a time: nodes join, leave or are lost, groups are added, and moves are cancelled.
//!
//! ```text
//!  absent ── started ─▶ present ── chosen for removal ─▶ leaving ─────── exits ─────▶ gone
//!                          └────── is lost for good ────────────────────────────────▶ gone
//! ```

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use super::World;
use crate::node::{Crash, MembershipStatus, NODES};
use crate::operator::{self, Command, Status};
use crate::theme::Theme;

/// The time limit for a change after the faults have ended.
const CHANGE_LIMIT: Duration = Duration::from_secs(90);
/// A move has about seven steps.
const CRASH_AT_STEP_ONE_IN: u64 = 10;
/// Many nodes return before the move goes on without them.
const DOWN_AT_STEP_MS: std::ops::Range<u64> = 20..1_000;

/// A change. Its nodes are chosen when it starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Change {
    Configure,
    /// This many nodes join at once.
    Join(u32),
    /// This many nodes leave at once.
    Leave(u32),
    /// A node joins, and another one is removed. That one may be lost before.
    Replace,
    /// A node is lost for good. It is removed after the balancer has replaced its replicas.
    Lose,
    AddGroup,
    FiveReplicas,
    CancelMove,
    EmptyDisk,
    CopyDisk,
    /// The node of `CopyDisk` restarts with the copy.
    OlderDisk,
    /// Nothing changes, and the balancer must come to rest.
    Rest,
}

impl Change {
    fn loses_disk(self) -> bool {
        matches!(self, Self::Lose | Self::EmptyDisk | Self::OlderDisk)
    }
}

/// The change in progress and those to come.
pub struct Members {
    running: Option<(Change, Status)>,
    planned: VecDeque<Change>,
    /// The number of changes that have started.
    started: u32,
    next_node: u32,
}

impl Default for Members {
    fn default() -> Self {
        Self { running: None, planned: VecDeque::new(), started: 0, next_node: NODES }
    }
}

impl Members {
    pub fn is_changing(&self) -> bool {
        self.running.is_some() || !self.planned.is_empty()
    }

    pub(super) fn will_lose_disk(&self) -> bool {
        self.planned.iter().any(|change| change.loses_disk())
    }

    /// Whether the next change waits until all nodes are intact.
    pub(super) fn needs_calm(&self) -> bool {
        self.running.is_none() && self.planned.front().is_some_and(|change| change.loses_disk())
    }
}

impl World {
    /// The nodes that are running or will restart.
    pub(super) fn present(&self) -> Vec<u32> {
        self.clients.cluster.nodes.iter().filter(|node| node.is_present()).map(|node| node.id).collect()
    }

    /// The present nodes that are not leaving.
    pub fn staying(&self) -> Vec<u32> {
        self.present().into_iter().filter(|node| self.node(*node).membership() == MembershipStatus::Present).collect()
    }

    /// Plans the changes of the theme.
    pub fn plan_changes(&mut self) {
        use Change::*;
        match self.theme {
            Theme::Scale => {
                let mut planned = vec![Configure, Join(1), CopyDisk, Join(3), OlderDisk, Lose, Leave(2), Leave(1)];
                for (change, first) in [(EmptyDisk, 5), (AddGroup, 1), (CancelMove, 3), (CancelMove, 3)] {
                    planned.insert(self.random.within(first..planned.len() as u64) as usize, change);
                }
                self.members.planned = planned.into();
            }
            Theme::Large => self.members.planned.push_back(Join(self.node_count() - NODES)),
            Theme::LostQuorum => {
                let variants: [&[Change]; 3] = [&[], &[Join(3)], &[Join(2), FiveReplicas]];
                self.members.planned.extend(variants[self.random.below(3) as usize]);
            }
            Theme::Modes | Theme::Deletions | Theme::Power => {}
        }
    }

    /// Plans a random change unless one is in progress.
    pub(super) fn change_members(&mut self) {
        let change = match self.random.below(2) {
            _ if self.members.is_changing() || self.theme == Theme::Large => return,
            _ if self.staying().len() > NODES as usize => Change::Leave(1),
            _ if self.members.next_node >= self.node_count() => return,
            0 => Change::Join(1),
            _ => Change::Replace,
        };
        self.members.planned.push_back(change);
    }

    /// Starts the next change when the last one is complete.
    pub(super) fn advance_changes(&mut self) {
        if let Some((change, _)) = self.members.running.take_if(|(_, status)| status.borrow().is_none()) {
            self.log_fault(&format!("change completed: {change:?}"));
        }
        if self.members.running.is_some() || self.is_voter_lost() || self.members.needs_calm() && !self.calm_down() {
            return;
        }
        let Some(change) = self.members.planned.pop_front() else { return };
        let mut commands = self.begin_change(change);
        commands.push(Command::AwaitRest);
        self.log_fault(&format!("change started: {change:?}, with {commands:?}"));
        let status = Rc::new(RefCell::new(Some("no response yet".to_owned())));
        let task = operator::run(self.clients.cluster.clone(), commands, self.random.fork(), status.clone());
        self.sim.client(task);
        self.members.started += 1;
        self.members.running = Some((change, status));
    }

    /// Does to the machines what the change needs, and returns the operator's part.
    fn begin_change(&mut self, change: Change) -> Vec<Command> {
        let node = self.some_of(&self.staying());
        let mut commands = Vec::new();
        match change {
            Change::Configure => commands.push(Command::Configure),
            Change::Join(count) => {
                let members = self.staying();
                commands.extend((0..count).map(|_| self.add_node(members.clone())));
            }
            Change::Leave(count) => {
                for _ in 0..count {
                    let node = self.some_of(&self.staying());
                    commands.push(self.remove_node(node));
                }
            }
            Change::Replace => {
                if self.may_lose_disk() && self.random.one_in(2) {
                    self.lose_node(node);
                }
                commands.extend([self.add_node(self.staying()), self.remove_node(node)]);
            }
            Change::Lose => {
                self.lose_node(node);
                commands.extend([Command::AwaitReplaced(node), self.remove_node(node)]);
            }
            Change::AddGroup => {
                self.count("fault: added broker group");
                commands.push(Command::SetGroups(self.group_count() + 1));
            }
            Change::FiveReplicas => commands.push(Command::SetReplicationFactor(5)),
            Change::CancelMove => {
                self.count("fault: cancelled move");
                commands.push(Command::CancelMove);
            }
            Change::EmptyDisk => self.swap_disk(node),
            Change::CopyDisk => self.copy_disk(node),
            Change::OlderDisk => self.roll_back_disk(),
            Change::Rest => {}
        }
        commands
    }

    /// Starts the next node with an empty disk and the addresses of these members.
    pub(super) fn add_node(&mut self, members: Vec<u32>) -> Command {
        self.count("fault: a node joins");
        let new = self.members.next_node;
        self.members.next_node += 1;
        let node = self.node(new).clone();
        node.join_through(members);
        node.set_membership(MembershipStatus::Present);
        self.start_process(new);
        self.reach.set_up(new, true);
        Command::Add(new)
    }

    fn remove_node(&mut self, node: u32) -> Command {
        self.count("fault: a node leaves");
        if self.node(node).is_present() {
            self.node(node).set_membership(MembershipStatus::Leaving);
        }
        Command::Remove(node)
    }

    /// Logs the steps of joins and moves, and sometimes crashes the node that has just taken one.
    pub fn crash_at_steps(&mut self) {
        for (node, step) in std::mem::take(&mut self.observer.steps) {
            self.log_fault(&step);
            if self.has_faults && self.reach.is_up(node) && self.random.one_in(CRASH_AT_STEP_ONE_IN) {
                self.count("fault: crash at a step of a move");
                let how = if self.may_lose_power() && self.random.one_in(2) { Crash::PowerLoss } else { Crash::Kill };
                let time = self.random.ms(DOWN_AT_STEP_MS);
                self.crash_for(node, how, time);
            }
        }
    }

    /// Waits, without faults, until all changes are complete and the balancer is at rest.
    pub fn finish_changes(&mut self) -> duolog_simulator::Result {
        self.members.planned.push_back(Change::Rest);
        while self.members.is_changing() {
            let (started, end) = (self.members.started, self.sim.elapsed() + CHANGE_LIMIT);
            let is_same = |world: &World| world.members.is_changing() && world.members.started == started;
            self.steps(|world| is_same(world) && world.sim.elapsed() < end)?;
            if is_same(self) {
                let what = match &self.members.running {
                    Some((change, status)) => format!("{change:?} waits for {}", status.take().unwrap_or_default()),
                    None => format!("a node is not intact (lost disk: {:?})", self.lost_disk),
                };
                return Err(format!("the moves did not end within {CHANGE_LIMIT:?} without faults: {what}").into());
            }
        }
        Ok(())
    }
}
