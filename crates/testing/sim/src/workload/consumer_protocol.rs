//! KIP-848 groups: members that join, take and revoke partitions, leave and crash.
//!
//! A partition must have one owner at a time. A member whose session is alive must never be fenced, not even by a new
//! coordinator. A member counts as an owner for less than its session, from the time at which it sent its last
//! successful heartbeat.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use duolog_broker::Broker;
use duolog_broker::api::{Assignor, ConfigEdit, GroupId, LEAVE_EPOCH};
use duolog_simulator::Random;
use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use super::{Clients, Phase};
use crate::cluster::PAUSE;
use crate::cluster::kafka::{Failure, check, text};

const GROUP: &str = "consumer-protocol";
const MEMBERS: u32 = 3;
const CONFIGS: [(&str, &str); 2] =
    [("consumer.session.timeout.ms", "6000"), ("consumer.assignment.interval.ms", "100")];
/// How long a member relies on its session.
const OWNERSHIP: Duration = Duration::from_secs(5);
/// A member gives up its id after this time without a response, because the request may still be served.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// A member leaves once in this many heartbeats.
const LEAVES_ONE_IN: u64 = 12;
/// It crashes instead once in this many times.
const CRASHES_ONE_IN: u64 = 30;

/// Topic ids and partition numbers.
type Partitions = BTreeSet<(Uuid, i32)>;
/// The partitions of each member, and the end of its ownership.
type Owners = Rc<RefCell<BTreeMap<String, (Partitions, Instant)>>>;

pub fn spawn(clients: &Clients, random: &mut Random) -> Vec<JoinHandle<()>> {
    let owners = Owners::default();
    let member = |_| spawn_local(run_members(clients.clone(), owners.clone(), random.fork()));
    (0..MEMBERS).map(member).chain([spawn_local(configure(clients.clone()))]).collect()
}

async fn configure(clients: Clients) {
    let mut node = 0;
    while clients.phase.get() == Phase::Load {
        let edit = ConfigEdit::Replacement(CONFIGS.map(|(key, value)| (key.to_owned(), value.to_owned())).into());
        let alter = |broker: Broker| async move {
            broker.controller().alter_group_config(GroupId(GROUP.to_owned()), edit, false).await
        };
        if clients.cluster.attempt(node, alter).await.is_ok() {
            return;
        }
        node = clients.cluster.after(node);
        sleep(PAUSE).await;
    }
}

/// Runs one member after another.
async fn run_members(clients: Clients, owners: Owners, mut random: Random) {
    let mut node = random.below(clients.cluster.nodes.len() as u64) as usize;
    while clients.phase.get() == Phase::Load {
        let id = format!("member-{}", clients.number());
        let assignor = Assignor::ALL[random.below(Assignor::ALL.len() as u64) as usize];
        let mut member = Member { clients: &clients, owners: &owners, node, id, assignor, epoch: 0, lost_count: 0 };
        member.run(&mut random).await;
        owners.borrow_mut().remove(&member.id);
        if !random.one_in(CRASHES_ONE_IN) {
            // A member that the coordinator keeps expires later.
            let _ = member.send(LEAVE_EPOCH, Partitions::new()).await;
        }
        node = member.node;
        sleep(random.ms(0..300)).await;
    }
}

struct Member<'a> {
    clients: &'a Clients,
    owners: &'a Owners,
    node: usize,
    id: String,
    assignor: Assignor,
    epoch: i32,
    /// The responses that were lost since the last successful heartbeat.
    lost_count: u32,
}

impl Member<'_> {
    /// Sends heartbeats until the member ends.
    async fn run(&mut self, random: &mut Random) {
        let (mut assigned, mut owned) = (Partitions::new(), Partitions::new());
        let mut end = Instant::now() + OWNERSHIP;
        while self.clients.phase.get() == Phase::Load {
            let sent = Instant::now();
            let Some(response) = self.send(self.epoch, owned.clone()).await else { return };
            // A coordinator accepts the previous epoch, but none before it.
            if Instant::now() >= end || self.lost_count > 1 {
                return;
            }
            match response {
                Ok(reply) => {
                    (self.epoch, self.lost_count, end) = (reply.member_epoch, 0, sent + OWNERSHIP);
                    if let Some(assignment) = reply.assignment {
                        let topics = assignment.topic_partitions.iter();
                        assigned =
                            topics.flat_map(|of| of.partitions.iter().map(|index| (of.topic_id, *index))).collect();
                    }
                    // Revoking may take several heartbeats.
                    if random.one_in(2) {
                        owned.clear();
                    }
                    owned.extend(&assigned);
                    self.own(&owned, end);
                    sleep(random.ms(20..150)).await;
                    if random.one_in(LEAVES_ONE_IN) {
                        return;
                    }
                }
                Err(Failure::Final(error)) => {
                    return self.clients.report(format!("{} was rejected in epoch {}: {error}", self.id, self.epoch));
                }
                Err(_) => sleep(PAUSE).await,
            }
        }
    }

    /// Sends a heartbeat with all fields. Returns `None` without a response. Switches to another node after a failure.
    async fn send(
        &mut self,
        member_epoch: i32,
        owned: Partitions,
    ) -> Option<Result<ConsumerGroupHeartbeatResponse, Failure>> {
        let cluster = &self.clients.cluster;
        let owned = Vec::from_iter(owned);
        let owned = owned.chunk_by(|a, b| a.0 == b.0).map(|of_topic| {
            let partitions = of_topic.iter().map(|(_, index)| *index).collect();
            TopicPartitions::default().with_topic_id(of_topic[0].0).with_partitions(partitions)
        });
        let request = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(text(GROUP))
            .with_member_id(text(&self.id))
            .with_member_epoch(member_epoch)
            .with_rebalance_timeout_ms(60_000)
            .with_subscribed_topic_names(Some(cluster.topics.iter().map(|topic| text(&topic.name)).collect()))
            .with_server_assignor(Some(text(self.assignor.name())))
            .with_topic_partitions(Some(owned.collect()));
        let attempt = async {
            let response = cluster.call(self.node, 1, &request).await;
            self.lost_count += u32::from(matches!(response, Err(Failure::Unknown(_))));
            let response = response?;
            check(response.error_code).map(|()| response)
        };
        let response = timeout(RESPONSE_TIMEOUT, attempt).await.ok();
        if !matches!(response, Some(Ok(_) | Err(Failure::Final(_)))) {
            self.node = cluster.after(self.node);
        }
        response
    }

    /// Records the member's partitions, and reports those that another member owns.
    fn own(&self, owned: &Partitions, end: Instant) {
        let mut owners = self.owners.borrow_mut();
        let others = owners.iter().filter(|(id, (_, end))| **id != self.id && Instant::now() < *end);
        for (other, (theirs, _)) in others {
            if let Some(partition) = owned.intersection(theirs).next() {
                self.clients.report(format!("{} and {other} own {partition:?} at the same time", self.id));
            }
        }
        owners.insert(self.id.clone(), (owned.clone(), end));
    }
}
