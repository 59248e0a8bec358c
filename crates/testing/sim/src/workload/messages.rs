//! The RocketMQ clients, which are those of [`duolog_workloads`], and the Kafka readers of their topics.

use std::collections::BTreeMap;
use std::time::Duration;

use duolog_broker::api::TopicRef;
use duolog_checker::history::messages::{Kind, MessageEvent, MessagePosition, MessageTopic, Outcome};
use duolog_checker::history::{Event, Sync, Value};
use duolog_simulator::{Random, host};
use duolog_workloads::{Access, MessageClients, Node, Setup};
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};

use super::{Clients, Phase, RECOVERY};
use crate::cluster::links::Reader;
use crate::cluster::{PAUSE, SimCluster};
use crate::front_ends::{REMOTING_PORT, ROCKETMQ_PORT};
use crate::theme::Theme;

const PARTITIONS: i32 = 2;
const INVISIBLE: Duration = Duration::from_millis(2_500);
/// The time limit for all deliveries after the faults. A half message is checked every 30 s.
const DRAIN_LIMIT: Duration = Duration::from_secs(60);

/// One topic per message type. Messages are guaranteed to survive only with synchronous replication.
pub fn topics(theme: Theme, random: &mut Random) -> Vec<MessageTopic> {
    if theme == Theme::Deletions {
        return Vec::new();
    }
    let kinds =
        [Kind::Normal, Kind::Fifo, Kind::Delay, Kind::Transaction, Kind::Letters, Kind::Filtered, Kind::Remoting];
    let topic = |kind: Kind| {
        let name = format!("messages-{kind:?}").to_lowercase();
        let flush = if theme == Theme::Power || random.one_in(2) { Sync::Sync } else { Sync::Async };
        let (group, replication) = (format!("group-of-{name}"), Sync::Sync);
        MessageTopic { name, kind, replication, flush, partition_count: PARTITIONS, group, broadcast_members: 0 }
    };
    kinds.map(topic).into()
}

/// Starts the clients, and ends their load with that of the others.
pub async fn run(clients: Clients) {
    let (cluster, nodes) = (&clients.cluster, clients.cluster.nodes.clone());
    let Some(remoting) = cluster.message_topics.iter().find(|topic| topic.kind == Kind::Remoting) else { return };
    let address =
        |id| Node { grpc: format!("{}:{ROCKETMQ_PORT}", host(id)), remoting: format!("{}:{REMOTING_PORT}", host(id)) };
    let groups = brokers(cluster, &remoting.name).expect("the topic was created");
    clients.messages.replace(Some(MessageClients::start(Setup {
        recorder: clients.recorder.clone(),
        access: Access { network: cluster.links.network(Reader::MayStop), ..Access::default() },
        prefix: String::new(),
        nodes: nodes.iter().map(|node| address(node.id)).collect(),
        is_present: Box::new(move |node| nodes[node].is_present()),
        topics: cluster.message_topics.to_vec(),
        remoting_groups: [(remoting.name.clone(), groups)].into(),
        producers_divisor: 2,
        slowdown: clients.profile.divisor(),
        time_scale: 1,
        invisible: INVISIBLE,
        skew: clients.skew,
    })));
    let topics = (0..).zip(cluster.message_topics.iter());
    for (topic, _) in topics.filter(|(_, of)| matches!(of.kind, Kind::Delay | Kind::Transaction)) {
        for partition in 0..PARTITIONS {
            spawn_local(follow(clients.clone(), topic, partition));
        }
    }
    while clients.phase.get() == Phase::Load {
        sleep(PAUSE).await;
    }
    clients.messages.borrow().iter().for_each(MessageClients::end_load);
}

/// The broker of each partition for classic clients; `None` if no running node knows the topic.
pub(super) fn brokers(cluster: &SimCluster, topic: &str) -> Option<Vec<u16>> {
    let name = TopicRef::Name(topic.to_owned());
    let view = cluster.nodes.iter().find_map(|node| node.inspect(|broker| broker.metadata().topic(&name).ok())?);
    Some(view?.partitions.iter().map(|partition| partition.broker.0 as u16).collect())
}

impl Clients {
    fn message_topic(&self, topic: u16) -> &MessageTopic {
        &self.cluster.message_topics[usize::from(topic)]
    }

    fn record(&self, event: MessageEvent) {
        self.recorder.record(Event::Message(event));
    }
}

/// Follows a partition from the start.
async fn follow(clients: Clients, topic: u16, partition: i32) {
    let name = clients.message_topic(topic).name.clone();
    let (mut node, mut position) = (0, 0);
    while clients.phase.get() != Phase::Over {
        match clients.cluster.read_topic(node, &name, partition, position).await {
            Ok(read) => {
                for (offset, value) in read.values() {
                    let (time_ms, spot) = (clients.recorder.now_ms(), MessagePosition { topic, partition, offset });
                    clients.record(MessageEvent::Read { time_ms, spot, value });
                    position = offset + 1;
                }
            }
            Err(_) => {
                node = clients.cluster.after(node);
                sleep(PAUSE).await;
            }
        }
    }
}

/// Waits until nothing is outstanding. Call it after the load, with all nodes up.
pub async fn drain(clients: &Clients) {
    let Some(messages) = clients.messages.take() else { return };
    if let Err(error) = messages.drain(DRAIN_LIMIT).await {
        clients.report(format!("{error:#}"));
    }
}

/// Reads every partition from the start to the end.
pub async fn read_back(clients: &Clients) {
    for topic in 0..clients.cluster.message_topics.len() as u16 {
        for partition in 0..clients.message_topic(topic).partition_count {
            read_partition(clients, topic, partition).await;
        }
    }
    check_counts(clients);
}

/// Checks that no message has more copies than send attempts.
fn check_counts(clients: &Clients) {
    let mut left: BTreeMap<Value, i64> = BTreeMap::new();
    clients.recorder.with_events(0, |events| {
        for event in events {
            match event {
                Event::Message(MessageEvent::Sent { value, outcome, .. })
                    if !matches!(outcome, Outcome::Rejected(_)) =>
                {
                    *left.entry(*value).or_default() += 1;
                }
                Event::Message(MessageEvent::FinalRecord { value, .. }) => *left.entry(*value).or_default() -= 1,
                _ => {}
            }
        }
    });
    for (value, _) in left.into_iter().filter(|(_, left)| *left < 0) {
        clients.report(format!("{value:?} is stored more often than it was sent"));
    }
}

async fn read_partition(clients: &Clients, topic: u16, partition: i32) {
    let name = clients.message_topic(topic).name.clone();
    let (mut node, mut position) = (0, 0);
    let end = Instant::now() + RECOVERY;
    while Instant::now() < end {
        let Ok(read) = clients.cluster.read_topic(node, &name, partition, position).await else {
            node = clients.cluster.after(node);
            sleep(PAUSE).await;
            continue;
        };
        for (offset, value) in read.values() {
            clients.record(MessageEvent::FinalRecord { spot: MessagePosition { topic, partition, offset }, value });
            position = offset + 1;
        }
        if position >= read.high_watermark {
            let (high_watermark, read_all) = (read.high_watermark, true);
            clients.record(MessageEvent::FinalEnd { topic, partition, high_watermark, read_all });
            return;
        }
    }
}
