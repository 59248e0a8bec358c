//! Random histories of a KIP-848 group: members join, resubscribe, restart and crash, topics change, responses are lost,
//! proposals fail, and the coordinator fails over to a machine that has only the log.
//!
//! No two members may own a partition at once. No member whose session is alive may be fenced. Once the faults end, the
//! group must become stable with every subscribed partition owned.

use std::collections::BTreeSet;

use duolog_leader::groups::*;
use duolog_record::consumer_group::{Assignor, Partitions};
use duolog_record::group::InstanceId;
use duolog_types::SplitMix64;

use crate::world::consumers::{at, beat};
use crate::world::{Log, World};

const SESSION_MS: u64 = 10_000;
const TOPICS: [&str; 3] = ["t", "u", "v"];

#[derive(Debug, Default)]
struct Client {
    name: String,
    instance: Option<InstanceId>,
    epoch: i32,
    topics: BTreeSet<String>,
    assignor: Option<String>,
    /// From the last response. The client revokes the rest of `owned` when it gets to it.
    assigned: Partitions,
    owned: Partitions,
    /// When the session may expire. The client gives up its partitions then.
    session_end: u64,
    /// The request in flight, and when it was sent.
    waits: Option<(RequestId, u64)>,
}

struct Run {
    world: World,
    random: SplitMix64,
    clients: Vec<Client>,
}

impl Run {
    fn below(&mut self, limit: usize) -> usize {
        self.random.0 += 1;
        usize::try_from(SplitMix64::mix(self.random.0) % limit as u64).unwrap()
    }

    fn restart(&mut self, index: usize) {
        let instance = (index == 0).then(|| InstanceId("static".to_owned()));
        self.clients[index] = Client { name: format!("m{index}-{}", self.random.0), instance, ..Client::default() };
        self.resubscribe(index);
    }

    fn resubscribe(&mut self, index: usize) {
        self.clients[index].topics = TOPICS.into_iter().filter(|_| self.below(3) > 0).map(str::to_owned).collect();
        self.clients[index].assignor = Assignor::ALL.get(self.below(12)).map(|assignor| assignor.name().to_owned());
    }

    fn send(&mut self, index: usize) {
        let client = &mut self.clients[index];
        if client.waits.is_none() {
            let request = ConsumerHeartbeatRequest {
                instance_id: client.instance.clone(),
                rebalance_timeout_ms: Some(u32::MAX),
                topics: Some(client.topics.clone()),
                assignor: client.assignor.clone(),
                owned: Some(client.owned.clone()),
                ..beat(&client.name, client.epoch)
            };
            client.waits = Some((self.world.request_heartbeat(request), self.world.now));
        }
    }

    fn receive(&mut self, index: usize) {
        let client = &mut self.clients[index];
        let Some((to, sent)) = client.waits.take_if(|(to, _)| !self.world.parked(*to)) else { return };
        match self.world.heartbeat_result(to) {
            Ok((epoch, assignment)) => {
                (client.epoch, client.session_end) = (epoch, sent + SESSION_MS);
                client.assigned = assignment.expect("the request had all fields");
                client.owned.extend(&client.assigned);
            }
            Err(
                GroupError::NotCoordinator | GroupError::CoordinatorNotAvailable | GroupError::UnreleasedInstanceId,
            ) => {}
            Err(error) => panic!("{error:?} for {client:?}"),
        }
    }

    fn revoke(&mut self, index: usize) {
        self.clients[index].owned = self.clients[index].assigned.clone();
    }

    fn leave(&mut self, index: usize) {
        let client = &self.clients[index];
        let epoch = if client.instance.is_some() { STATIC_LEAVE_EPOCH } else { LEAVE_EPOCH };
        let request = ConsumerHeartbeatRequest { instance_id: client.instance.clone(), ..beat(&client.name, epoch) };
        self.world.request_heartbeat(request);
        self.restart(index);
    }

    fn pass(&mut self, ms: u64) {
        self.world.pass(ms);
        for client in &mut self.clients {
            let waits_too_long = client.waits.is_some_and(|(_, sent)| sent + SESSION_MS <= self.world.now);
            if waits_too_long || (client.epoch > 0 && client.session_end <= self.world.now) {
                (client.epoch, client.waits) = (0, None);
                (client.assigned, client.owned) = Default::default();
            }
        }
    }

    fn step(&mut self) {
        let index = self.below(self.clients.len());
        let has_proposal = !self.world.waiting.is_empty();
        match self.below(100) {
            0..25 => self.send(index),
            25..50 => self.receive(index),
            50..58 => self.revoke(index),
            58..80 if has_proposal => self.world.commit_next(),
            80..82 if has_proposal => {
                if self.below(2) == 0 {
                    self.world.committed.push(self.world.waiting[0].command.clone());
                }
                self.world.fail_next(ProposalFailure::Unknown);
            }
            82..84 => {
                if has_proposal && self.below(2) == 0 {
                    self.world.committed.push(self.world.waiting[0].command.clone());
                }
                self.world.fail_over();
            }
            84..87 => self.clients[index].waits = None,
            87 => self.restart(index),
            88 => self.leave(index),
            89 => self.resubscribe(index),
            90 => {
                let (topic, partitions) = (TOPICS[self.below(3)], self.below(8));
                self.world.set_topic(topic, partitions);
            }
            91.. => self.pass(700),
            _ => {}
        }
    }

    /// The partitions that have an owner.
    fn check_owners(&self) -> Partitions {
        let mut owned = Partitions::new();
        for partition in self.clients.iter().flat_map(|client| &client.owned) {
            assert!(owned.insert(*partition), "{partition:?} has two owners: {:#?}", self.clients);
        }
        owned
    }

    fn check_convergence(&mut self) {
        self.world.log = Log::CommitsAtOnce;
        for _ in 0..20 {
            for index in 0..self.clients.len() {
                self.send(index);
                self.receive(index);
                self.check_owners();
                self.revoke(index);
            }
            self.pass(1_000);
        }
        let stable = self.world.consumer_group();
        assert_eq!((stable.phase, stable.members.len()), (ConsumerPhase::Stable, self.clients.len()));
        let mut subscribed = Partitions::new();
        for client in &self.clients {
            let topics = self.world.catalog.topics.iter().filter(|(name, _)| client.topics.contains(*name));
            let own: Partitions = topics
                .flat_map(|(name, topic)| (0..).take(topic.partitions.len()).map(|n| at(name.as_bytes()[0], n)))
                .collect();
            assert!(client.owned.is_subset(&own), "{client:?}");
            let could_take =
                |other: &&Client| other.owned.len() >= client.owned.len() + 2 && !other.owned.is_disjoint(&own);
            let overloaded = self.clients.iter().find(could_take).filter(|_| stable.assignor == Assignor::Uniform);
            assert!(overloaded.is_none(), "{overloaded:?} could give to {client:?}");
            subscribed.extend(own);
        }
        assert_eq!(self.check_owners(), subscribed);
        self.world.fail_over();
        assert_eq!(self.world.consumer_group(), stable);
    }
}

#[test]
fn partitions_have_one_owner_at_a_time_and_the_group_converges() {
    for seed in 0..150 {
        println!("seed {seed}");
        let clients = (0..4).map(|_| Client::default()).collect();
        let mut run = Run { world: World::for_consumers(), random: SplitMix64(seed << 32), clients };
        run.world.configure(&[("consumer.assignment.interval.ms", if seed % 2 == 0 { "0" } else { "1000" })]);
        run.world.log = Log::Waits;
        (0..4).for_each(|index| run.restart(index));
        for _ in 0..1_000 {
            run.step();
            run.check_owners();
        }
        run.check_convergence();
    }
}
