//! Network faults.

use std::time::Duration;

use duolog_types::BrokerGroupId;

use super::{Ending, World};

/// A one-way delay at which a link counts as cut, because a round trip may outlast a lease.
const DELAY_MS: std::ops::Range<u64> = 40..300;
/// The time after a lossy fault until affected connections have timed out. The timeout is seven seconds.
const STALE: Duration = Duration::from_millis(8_000);

/// Shorter than a lease.
const DEAF_MS: std::ops::Range<u64> = 20..180;
/// Longer than an election, and shorter than the timeout of a write.
const ISOLATED_MS: std::ops::Range<u64> = 900..1_700;
/// Some refusals end within a lease, and most outlast an election.
const REFUSED_MS: std::ops::Range<u64> = 50..1_500;

/// The shape of a network partition.
#[derive(Debug, Clone, Copy)]
enum Cut {
    /// The node can neither send nor receive.
    Node(u32),
    /// The node cannot send.
    Mute(u32),
    /// The node cannot receive.
    Deaf(u32),
    /// Two nodes cannot reach each other; both reach the third.
    Pair(u32, u32),
    /// One direction between two nodes is cut.
    OneWay(u32, u32),
    /// Each node can send only to its successor.
    Ring,
}

impl World {
    /// The directed links that a cut affects.
    fn directions(&self, cut: Cut) -> Vec<(u32, u32)> {
        let nodes = self.present();
        let all = nodes.iter().flat_map(|from| nodes.iter().filter(move |to| from != *to).map(move |to| (*from, *to)));
        let next_of = |node: u32| nodes.iter().find(|other| **other > node).or(nodes.first()).copied();
        let is_cut = |(from, to): &(u32, u32)| match cut {
            Cut::Node(node) => *from == node || *to == node,
            Cut::Mute(node) => *from == node,
            Cut::Deaf(node) => *to == node,
            Cut::Pair(a, b) => (*from == a && *to == b) || (*from == b && *to == a),
            Cut::OneWay(a, b) => *from == a && *to == b,
            Cut::Ring => next_of(*from) != Some(*to),
        };
        all.filter(is_cut).collect()
    }

    fn some_pair(&mut self) -> (u32, u32) {
        let mut nodes = self.present();
        let a = self.some_of(&nodes);
        nodes.retain(|node| *node != a);
        (a, self.some_of(&nodes))
    }

    /// The leader of a random data group.
    fn some_leader(&mut self) -> Option<u32> {
        let group = BrokerGroupId(self.random.within(1..self.group_count().into()) as u32);
        self.present().into_iter().find(|node| self.node(*node).leads(group))
    }

    fn some_cut(&mut self) -> Cut {
        let (a, b) = self.some_pair();
        match self.random.below(10) {
            0..4 => Cut::Node(a),
            4 => Cut::Mute(a),
            5 => Cut::Deaf(a),
            6..8 => Cut::Pair(a, b),
            8 => Cut::OneWay(a, b),
            _ => Cut::Ring,
        }
    }

    /// Starts a cut that holds or drops data, unless one is active.
    pub(super) fn cut(&mut self) {
        if self.is_cut() {
            return;
        }
        let cut = self.some_cut();
        let time = self.random.ms(100..5_000);
        if self.random.one_in(3) {
            self.count("fault: lossy cut");
            self.lose_sent(cut, time);
        } else {
            self.count("fault: cut");
            self.hold(cut, time);
        }
    }

    pub(super) fn is_cut(&self) -> bool {
        self.is_active(|ending| matches!(ending, Ending::Held(_) | Ending::Lossy(_) | Ending::Refused(_)))
    }

    /// Ends a leader's term while its clients wait. Its successor has some of their writes, and lacks others.
    ///
    /// ```text
    ///   ── deaf: replicates, but gets no response ──┬── isolated: the lease ends ──┬── learns the new term ──▶
    /// ```
    pub(super) fn depose(&mut self) {
        let Some(leader) = self.some_leader().filter(|_| !self.is_cut()) else { return };
        self.count("fault: deposed leader");
        let time = self.random.ms(DEAF_MS);
        self.hold(Cut::Deaf(leader), time);
        self.end_after(time, Ending::Deaf(leader));
    }

    pub(super) fn isolate(&mut self, leader: u32) {
        let time = self.random.ms(ISOLATED_MS);
        self.hold(Cut::Node(leader), time);
    }

    /// Resets and refuses the connections between a live leader and one node or all, as a firewall does. To them, it looks killed.
    pub(super) fn refuse(&mut self) {
        let Some(leader) = self.some_leader().filter(|_| !self.is_cut()) else { return };
        let (other, time) = (self.some_node(), self.random.ms(REFUSED_MS));
        let cut = if other == leader || self.random.one_in(2) { Cut::Node(leader) } else { Cut::Pair(leader, other) };
        self.count("fault: refused connections");
        self.log_fault(&format!("refusing connections: {cut:?} for {time:?}"));
        let directions = self.directions(cut);
        for (from, to) in &directions {
            self.links.cut(*from, *to);
            self.reach.cut(*from, *to);
        }
        self.end_after(time, Ending::Refused(directions));
        if self.random.one_in(4) {
            self.pause(leader);
        }
    }

    pub(super) fn accept(&mut self, directions: &[(u32, u32)]) {
        for (from, to) in directions {
            self.links.repair(*from, *to);
            self.reach.repair_link(*from, *to);
        }
    }

    fn hold(&mut self, cut: Cut, time: Duration) {
        self.log_fault(&format!("holding traffic: {cut:?} for {time:?}"));
        let directions = self.directions(cut);
        for (from, to) in &directions {
            self.links.hold(*from, *to);
            self.reach.cut(*from, *to);
        }
        self.end_after(time, Ending::Held(directions));
    }

    fn lose_sent(&mut self, cut: Cut, time: Duration) {
        let directions = self.directions(cut);
        self.log_fault(&format!("dropping traffic: {cut:?} for {time:?}"));
        for (from, to) in &directions {
            self.links.set_dropping(*from, *to, true);
            self.reach.cut(*from, *to);
        }
        self.end_after(time, Ending::Lossy(directions));
    }

    /// Drops the data sent to a node for a while.
    pub(super) fn make_deaf(&mut self, node: u32, time: Duration) {
        self.lose_sent(Cut::Deaf(node), time);
    }

    pub(super) fn release(&mut self, directions: &[(u32, u32)]) {
        for (from, to) in directions {
            self.links.release(*from, *to);
            self.reach.repair_link(*from, *to);
        }
    }

    pub(super) fn repair(&mut self, directions: Vec<(u32, u32)>) {
        for (from, to) in &directions {
            self.links.set_dropping(*from, *to, false);
            self.reach.repair_link(*from, *to);
            self.reach.doubt(*from, *to);
        }
        self.end_after(STALE, Ending::Stale(directions));
    }

    pub(super) fn trust(&mut self, directions: &[(u32, u32)]) {
        for (from, to) in directions {
            self.reach.trust(*from, *to);
        }
    }

    /// Resets the connections between two nodes.
    pub(super) fn reset(&mut self) {
        let node = self.some_node();
        for other in self.present().into_iter().filter(|other| *other != node) {
            if self.random.one_in(2) {
                self.log_fault(&format!("reset the connections between nodes {node} and {other}"));
                self.links.reset(node, other);
                self.count("fault: reset");
            }
        }
    }

    /// Sets the rate of faults on the clients' connections until the next round.
    pub(super) fn disturb_clients(&mut self) {
        let fault_one_in = self.random.one_in(2).then(|| 32 << self.random.below(5));
        if let Some(writes) = fault_one_in {
            self.log_fault(&format!("one in {writes} writes of clients starts a fault"));
        }
        self.clients.cluster.links.state().fault_one_in = fault_one_in;
    }

    /// Adds latency to one link.
    pub(super) fn delay(&mut self) {
        if self.is_active(|ending| matches!(ending, Ending::Delayed(..))) {
            return;
        }
        let (a, b) = self.some_pair();
        let (delay, time) = (self.random.ms(DELAY_MS), self.random.ms(500..5_000));
        self.log_fault(&format!("the latency between nodes {a} and {b} is {delay:?} for {time:?}"));
        self.count("fault: slow link");
        self.links.set_latency_between(a, b, Some(delay));
        self.reach.cut(a, b);
        self.end_after(time, Ending::Delayed(a, b));
    }

    pub(super) fn undelay(&mut self, a: u32, b: u32) {
        self.links.set_latency_between(a, b, None);
        self.reach.repair_link(a, b);
    }
}
