//! A client of the cluster-wide operations, which sends each request to a random node.
//!
//! A round reads an offset range, commits its end for a new consumer group, fetches it, lists the group and deletes it. A write
//! that fails ends the round, because it may still take effect.

use duolog_broker::api::{GroupId, ItemResult, RunningConsumers, TopicRef};
use duolog_broker::{Broker, BrokerError};
use duolog_checker::history::{Event, PartitionKey, WatermarkSource};
use duolog_simulator::Random;
use duolog_types::{Offset, TopicPartition};
use tokio::time::sleep;

use super::{Clients, Phase};
use crate::cluster::PAUSE;

/// The first topic has synchronous replication in every theme, so its high watermark never decreases.
const TOPIC: u16 = 0;
/// A listing can miss a group without a warning, if the coordinator resigns during it.
const LISTINGS_MAX: usize = 3;

struct Client {
    clients: Clients,
    random: Random,
    group: GroupId,
}

pub async fn run(clients: Clients, mut random: Random) {
    for round in (0_u32..).take_while(|_| clients.phase.get() == Phase::Load) {
        clients.rest(random.ms(200..1_000)).await;
        let group = GroupId(format!("calls-{round}"));
        let mut client = Client { clients: clients.clone(), random: random.fork(), group };
        if client.run_round().await.is_some() {
            clients.call_rounds.update(|count| count + 1);
        }
    }
}

impl Client {
    async fn run_round(&mut self) -> Option<()> {
        let (end, is_reset) = (self.read_end().await?, self.random.one_in(2));
        self.attempt(|broker, group| async move {
            match is_reset {
                true => broker.groups().reset_at_coordinator(&group, vec![end]).await,
                false => broker.groups().commit_at_coordinator(&group, vec![end]).await,
            }
        })
        .await?;
        if !is_reset {
            self.commit_during_reset(end).await?;
        }
        self.check_offsets(&[end]).await?;
        self.check_listed(true).await?;
        self.attempt(|broker, group| async move { broker.groups().delete_at_coordinator(&group).await }).await?;
        // A reset takes effect at most once. A late attempt of a commit may create the group again.
        if is_reset {
            self.check_offsets(&[]).await?;
            self.check_listed(false).await?;
        }
        Some(())
    }

    /// Resets a RocketMQ group to `end`. Its consumer then commits another offset, which must have no effect.
    async fn commit_during_reset(&mut self, end: (TopicPartition, Offset)) -> Option<()> {
        self.attempt(|broker, group| async move {
            broker.groups().reset_consumers(&group, vec![end], &RunningConsumers::default()).await
        })
        .await?;
        let stale = (end.0, end.1.plus(1));
        self.attempt(|broker, group| async move { broker.groups().commit_at_coordinator(&group, vec![stale]).await })
            .await
    }

    /// Reads the high watermark of a random partition. The checker compares it with those of the consumers.
    async fn read_end(&mut self) -> Option<(TopicPartition, Offset)> {
        let topic = self.clients.cluster.topics[usize::from(TOPIC)].clone();
        let partition = self.random.below(topic.partition_count as u64) as u32;
        let start_ms = self.clients.recorder.now_ms();
        let read = |broker: Broker, _| async move {
            let views = [broker.metadata().topic(&TopicRef::Name(topic.name))?];
            let range = broker.operations().ranges_of(&views, true).await.get(&views[0].name, partition);
            Ok((views[0].id, range.ok_or(BrokerError::LeaderNotAvailable)?.end))
        };
        let (topic, offset) = self.attempt(read).await?;
        self.clients.recorder.record(Event::HighWatermark {
            start_ms,
            time_ms: self.clients.recorder.now_ms(),
            source: WatermarkSource::Leader,
            partition_key: PartitionKey { topic: TOPIC, partition: partition.cast_signed() },
            offset,
        });
        Some((TopicPartition { topic, partition }, Offset(offset)))
    }

    async fn check_offsets(&mut self, expected: &[(TopicPartition, Offset)]) -> Option<()> {
        let offsets =
            self.read(|broker, group| async move { broker.groups().fetch_at_coordinator(&group, None).await }).await?;
        if offsets != expected {
            self.clients.report(format!("group {} has the offsets {offsets:?}, expected {expected:?}", self.group));
        }
        Some(())
    }

    async fn check_listed(&mut self, expected: bool) -> Option<()> {
        let is_listed = |broker: Broker, group: GroupId| async move {
            let (overviews, warnings) = broker.operations().group_overviews().await;
            let is_listed = overviews.iter().any(|overview| overview.id == group);
            if is_listed || warnings.is_empty() { Ok(is_listed) } else { Err(BrokerError::CoordinatorNotAvailable) }
        };
        for _ in 0..LISTINGS_MAX {
            if self.read(is_listed).await? == expected {
                return Some(());
            }
        }
        let problem = if expected { "has an offset, but is not listed" } else { "was deleted, but is listed" };
        self.clients.report(format!("group {} {problem}", self.group));
        None
    }

    /// Retries a request until it succeeds; `None` if the load ends first. The pauses leave time for a failover after a write.
    async fn read<T: Send + 'static, F>(&mut self, request: impl Fn(Broker, GroupId) -> F) -> Option<T>
    where
        F: Future<Output = ItemResult<T>> + Send + 'static,
    {
        while self.clients.phase.get() == Phase::Load {
            sleep(PAUSE + self.random.ms(0..500)).await;
            if let Some(response) = self.attempt(&request).await {
                return Some(response);
            }
        }
        None
    }

    async fn attempt<T: Send + 'static, F>(&mut self, request: impl FnOnce(Broker, GroupId) -> F) -> Option<T>
    where
        F: Future<Output = ItemResult<T>> + Send + 'static,
    {
        let cluster = &self.clients.cluster;
        let node = cluster.after(self.random.below(cluster.nodes.len() as u64) as usize);
        cluster.attempt(node, |broker| request(broker, self.group.clone())).await.ok()
    }
}
