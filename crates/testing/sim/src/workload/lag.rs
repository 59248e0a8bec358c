//! One group for each kind of consumer. Under faults, it reads a part of a topic and settles some of that. After the load,
//! its reported lag must equal the number of records that it then receives.

use std::collections::BTreeSet;
use std::time::Duration;

use duolog_broker::api::messages::{Consumer, Filter, Pull, Puller, Receive};
use duolog_broker::api::progress::{Detail, KnownGroup};
use duolog_broker::api::share::{
    AcknowledgeType, AcknowledgementBatch, AcquireMode, ShareFetch, SharePartition, ShareRequest,
};
use duolog_broker::api::{ConfigEdit, GroupId, ItemResult, LEAVE_EPOCH, MemberId, TopicRef};
use duolog_broker::{Broker, BrokerError, ShareConnection};
use duolog_checker::history::Value;
use duolog_simulator::Random;
use duolog_types::{Offset, TopicPartition};
use futures_util::future::join_all;
use kafka_protocol::messages::ConsumerGroupHeartbeatRequest;
use tokio::time::sleep;

use super::extra::eventually;
use super::{Clients, Phase, RECOVERY, batch};
use crate::cluster::kafka::{check, text};
use crate::cluster::{PAUSE, new_topic};
use crate::theme::Theme;

const NAME: &str = "backlog";
/// No group reads the last partition before its lag is checked.
const PARTITIONS: u32 = 3;
const RECORDS_PER_PARTITION: i64 = 8;
const INVISIBLE_MS: u64 = 1_000;
/// Longer than the invisible time, the lock of a share group and the interval of pop's commits.
const QUIET: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Kafka,
    Pull,
    Pop,
    Share,
}

/// One request of a consumer in one partition.
#[derive(Clone, Copy)]
struct Read {
    kind: Kind,
    partition: u32,
    count_max: u32,
    /// A bit for each offset that the consumer settles if it gets it. One with a single offset commits up to the first that is not set.
    /// With `None` it only reads.
    settled: Option<u64>,
}

pub async fn run(clients: Clients, mut random: Random) {
    // A rebuild may lose the topic, and with it the groups' progress.
    if clients.theme == Theme::LostQuorum || !fill(&clients).await {
        return;
    }
    join_all([Kind::Kafka, Kind::Pull, Kind::Pop, Kind::Share].map(|kind| consume(&clients, kind, random.fork())))
        .await;
}

/// Returns whether the topic and the share group were set up before the load ended.
async fn fill(clients: &Clients) -> bool {
    let cluster = &clients.cluster;
    let configure = |broker: Broker| async move {
        let configs = [("share.record.lock.duration.ms", "1000"), ("share.delivery.count.limit", "25")];
        let edit = ConfigEdit::Replacement(configs.map(|(key, value)| (key.to_owned(), value.to_owned())).into());
        broker.controller().alter_group_config(group(Kind::Share), edit, false).await?;
        let starts = (0..PARTITIONS).map(|number| Ok((partition(&broker, number)?, Offset(0))));
        let starts = starts.collect::<ItemResult<_>>()?;
        broker.groups().alter_share_offsets_at_coordinator(&group(Kind::Share), starts).await
    };
    let topic = new_topic(NAME, PARTITIONS.cast_signed(), "sync/sync".to_owned(), None);
    let (mut node, mut is_created, mut number) = (0, false, 0);
    while clients.phase.get() == Phase::Load && number < PARTITIONS {
        is_created = is_created
            || (cluster.create_topic(topic.clone()).await && cluster.retry(&mut node, configure).await.is_ok());
        let value = Value::Sent { producer: 0, sequence: clients.number() };
        match is_created {
            true if let Ok(offset) = cluster.produce(node, NAME, number.cast_signed(), batch(value)).await => {
                number += u32::from(offset.0 + 1 >= RECORDS_PER_PARTITION);
            }
            _ => {
                node = cluster.after(node);
                sleep(PAUSE).await;
            }
        }
    }
    number == PARTITIONS
}

async fn consume(clients: &Clients, kind: Kind, mut random: Random) {
    let mut node = 0;
    for partition in 0..PARTITIONS - 1 {
        clients.rest(random.ms(0..3_000)).await;
        let (count_max, settled) = (random.within(3..RECORDS_PER_PARTITION as u64) as u32, random.below(1 << 8));
        let read = Read { kind, partition, count_max, settled: Some(settled) };
        if !eventually(async || clients.cluster.retry(&mut node, move |broker| read.at(broker)).await.is_ok()).await {
            return;
        }
    }
    // An empty group without offsets would expire, and forget that it has subscribed.
    if kind == Kind::Kafka && !eventually(async || subscribe(clients).await).await {
        return;
    }
    while clients.phase.get() == Phase::Load {
        sleep(QUIET).await;
    }
    let mut outcome = None;
    if !eventually(async || {
        outcome = compare(clients, kind).await;
        outcome.is_some()
    })
    .await
    {
        clients.report(format!("the lag of {} cannot be checked {RECOVERY:?} after the load", group(kind)));
    }
    if let Some((lag, received)) = outcome.filter(|(lag, received)| *lag != received.len() as u64) {
        clients.report(format!(
            "{} had a lag of {lag}, but then received {}: {received:?}",
            group(kind),
            received.len()
        ));
    }
}

/// Joins the Kafka group and leaves it. Returns whether both were confirmed.
async fn subscribe(clients: &Clients) -> bool {
    let mut node = 0;
    for epoch in [0, LEAVE_EPOCH] {
        let request = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(text(&group(Kind::Kafka).0))
            .with_member_id(text(NAME))
            .with_member_epoch(epoch)
            .with_rebalance_timeout_ms(1_000)
            .with_subscribed_topic_names(Some(vec![text(NAME)]))
            .with_topic_partitions(Some(Vec::new()));
        let attempt = async |node| check(clients.cluster.call(node, 1, &request).await?.error_code);
        if clients.cluster.retry_request(&mut node, attempt).await.is_err() {
            return false;
        }
    }
    true
}

/// The lag, and what the group then receives without settling it. `None` after a failure.
async fn compare(clients: &Clients, kind: Kind) -> Option<(u64, BTreeSet<(u32, Offset)>)> {
    sleep(QUIET).await;
    let mut node = 0;
    let lag = clients.cluster.retry(&mut node, move |broker| lag(broker, kind)).await.ok()?;
    let mut received = BTreeSet::new();
    // A response that is lost hides its messages from the next attempt, but not from the next round.
    for _ in 0..2 {
        for partition in 0..PARTITIONS {
            let read = Read { kind, partition, count_max: 100, settled: None };
            let offsets = clients.cluster.retry(&mut node, move |broker| read.at(broker)).await.ok()?;
            received.extend(offsets.into_iter().map(|offset| (partition, offset)));
        }
        sleep(QUIET).await;
    }
    Some((lag, received))
}

async fn lag(broker: Broker, kind: Kind) -> ItemResult<u64> {
    let id = group(kind);
    let stored = broker.operations().group_overview(&id).await?.ok_or(BrokerError::CoordinatorLoading)?.progress;
    let known = [KnownGroup { id: &id, stored: &stored, clients: &[] }];
    let (mut groups, warnings) = broker.operations().progress(&known, &|_| true, Detail::Time).await;
    let lags = groups.remove(0).into_values().map(|progress| Some(progress?.backlog?.lag));
    lags.sum::<Option<u64>>().filter(|_| warnings.is_empty()).ok_or(BrokerError::LeaderNotAvailable)
}

fn group(kind: Kind) -> GroupId {
    GroupId(format!("{NAME}-{kind:?}"))
}

fn partition(broker: &Broker, partition: u32) -> ItemResult<TopicPartition> {
    Ok(TopicPartition { topic: broker.metadata().topic_head(&TopicRef::Name(NAME.to_owned()))?.id, partition })
}

impl Read {
    /// Returns the offsets that the consumer has received.
    async fn at(self, broker: Broker) -> ItemResult<Vec<Offset>> {
        let at = partition(&broker, self.partition)?;
        broker
            .metadata()
            .leader(at)?
            .filter(|leader| *leader == broker.node_id())
            .ok_or(BrokerError::LeaderNotAvailable)?;
        match self.kind {
            Kind::Kafka | Kind::Pull => self.pull(&broker, at).await,
            Kind::Pop => self.pop(&broker, at).await,
            Kind::Share => self.share(&broker, at).await,
        }
    }

    fn settles(self, offset: Offset) -> bool {
        self.settled.and_then(|bits| bits.checked_shr(offset.0 as u32)).is_some_and(|bits| bits & 1 == 1)
    }

    async fn pull(self, broker: &Broker, at: TopicPartition) -> ItemResult<Vec<Offset>> {
        let group = group(self.kind);
        let pull = Pull {
            group: group.clone(),
            topic: TopicRef::Id(at.topic),
            partition: at.partition.cast_signed(),
            offset: broker.groups().resume_at(&group, at).await?.unwrap_or_default(),
            count_max: self.count_max,
            bytes_max: usize::MAX,
            filter: Filter::All,
            wait_max: Duration::ZERO,
            client: Default::default(),
        };
        let pulled = broker.pop().pull(pull, Puller::Member(None)).await?;
        let offsets: Vec<Offset> = pulled.records.iter().map(|record| record.offset).collect();
        let next = offsets.iter().copied().find(|offset| !self.settles(*offset)).unwrap_or(pulled.next_offset);
        match self.kind {
            _ if self.settled.is_none() => {}
            Kind::Kafka => broker.groups().reset_at_coordinator(&group, vec![(at, next)]).await?,
            _ => broker.groups().commit_at_coordinator(&group, vec![(at, next)]).await?,
        }
        Ok(offsets)
    }

    async fn pop(self, broker: &Broker, at: TopicPartition) -> ItemResult<Vec<Offset>> {
        let consumer = Consumer { group: group(self.kind), client_id: NAME.to_owned() };
        let request = Receive {
            consumer: consumer.clone(),
            topic: TopicRef::Id(at.topic),
            partition: Some(at.partition.cast_signed()),
            count_max: self.count_max,
            filter: Filter::All,
            invisible_ms: INVISIBLE_MS,
            auto_renew: false,
            connection: None,
            attempt_id: None,
            attempts_max: u32::MAX,
            wait_max: Duration::ZERO,
            client: Default::default(),
        };
        let receipts: Vec<_> = broker.pop().receive(request).await?.iter().map(|message| message.receipt).collect();
        let settled = receipts.iter().copied().filter(|receipt| self.settles(receipt.offset)).collect();
        // Whatever the outcome, the lag must match it.
        broker.pop().acknowledge(consumer, settled).await;
        Ok(receipts.iter().map(|receipt| receipt.offset).collect())
    }

    async fn share(self, broker: &Broker, at: TopicPartition) -> ItemResult<Vec<Offset>> {
        let connection = ShareConnection::default();
        let request = |session_epoch, acknowledgements, fetch| ShareRequest {
            group: group(self.kind),
            member: MemberId(NAME.to_owned()),
            session_epoch,
            partitions: vec![(
                SharePartition { topic: at.topic, partition: at.partition.cast_signed() },
                acknowledgements,
            )],
            is_renewal: false,
            fetch,
        };
        let fetch = ShareFetch {
            forgotten: Vec::new(),
            wait_max: Duration::ZERO,
            bytes_min: 1,
            bytes_max: 1 << 20,
            records_max: self.count_max as usize,
            mode: AcquireMode::RecordLimit,
            client: Default::default(),
        };
        let call = async |request| broker.pop().share(&connection, request, &|_| Ok(())).await;
        let response = call(request(0, Vec::new(), Some(fetch))).await.map_err(|_| BrokerError::LeaderNotAvailable)?;
        let fetched = response.partitions.into_iter().next().and_then(|of| of.fetched.ok());
        let acquired = fetched.ok_or(BrokerError::LeaderNotAvailable)?.acquired;
        let offsets: Vec<Offset> =
            acquired.iter().flat_map(|range| range.offsets.start.0..range.offsets.end.0).map(Offset).collect();
        let settled = offsets.iter().filter(|offset| self.settles(**offset));
        let accepted = settled.map(|offset| AcknowledgementBatch::of(*offset..offset.plus(1), AcknowledgeType::Accept));
        drop(call(request(1, accepted.collect(), None)).await);
        Ok(offsets)
    }
}
