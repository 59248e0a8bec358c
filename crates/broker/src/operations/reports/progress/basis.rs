//! The partitions that a consumer group reads, and what decides its position in each.

use std::collections::BTreeMap;

use duolog_leader::pop::QueueKind;
use duolog_record::group::GroupId;
use duolog_types::{ConsumptionMode, ConsumptionStart, Offset, Protocol, RequestMode, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

use crate::delivery::lite::Binding;
use crate::group::stored_progress::{CommitSource, StoredProgress, TopicUse};
use crate::metadata::consumers;
use crate::metadata::image::MetadataImage;
use crate::operations::clients::{ConnectedClient, Role};

/// What decides a group's position in a partition.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Basis {
    /// The group's queue of this kind decides, if the partition has one.
    pub(super) queue: Option<QueueKind>,
    /// Otherwise the committed offset does.
    pub(super) committed: Option<Offset>,
    /// Otherwise this.
    pub(super) start: ConsumptionStart,
}

impl Basis {
    pub(super) const SHARE: Self =
        Self { queue: Some(QueueKind::Share), committed: None, start: ConsumptionStart::First };
}

/// The partitions of a group. `clients` are its connected RocketMQ consumers.
pub(super) fn of_group(
    catalog: &MetadataImage,
    group: &GroupId,
    stored: &StoredProgress,
    clients: &[ConnectedClient],
) -> BTreeMap<TopicPartition, Basis> {
    if let Some(partitions) = &stored.share_partitions {
        return partitions
            .iter()
            .filter(|at| catalog.by_id(at.topic).is_some())
            .map(|at| (*at, Basis::SHARE))
            .collect();
    }
    let (_, config) = consumers::configured(catalog, group);
    let mut topics: BTreeMap<TopicId, (TopicUse, ConsumptionStart)> =
        stored.topics.iter().map(|(topic, known)| (*topic, (*known, ConsumptionStart::First))).collect();
    for client in
        clients.iter().filter(|client| !client.is_broadcasting && config.mode() == ConsumptionMode::Clustering)
    {
        let pops = client.role != Role::PullConsumer
            && (client.protocol == Protocol::Rocketmq || config.request_mode() == RequestMode::Pop);
        // The configured start applies once per topic.
        let start = if pops { config.start() } else { ConsumptionStart::First };
        for topic in client.topics.keys().filter_map(|name| catalog.by_name(name).ok()) {
            let (known, _) = topics.entry(topic.id).or_insert((TopicUse::Subscription, start));
            *known = TopicUse::Subscription.max(*known);
        }
    }
    let mut bases = BTreeMap::new();
    for (id, (known, start)) in topics {
        let Some(topic) = catalog.by_id(id) else { continue };
        // A group that subscribes to lite topics has a cursor in each of them, which its commit sums up.
        let may_pop = known != TopicUse::Members && Binding::of(&config, topic) != Binding::Subscribed;
        let first = TopicPartition { topic: id, partition: 0 };
        let partitions: Vec<TopicPartition> = match known {
            TopicUse::Partitions => {
                stored.commits.range(first..).map(|(at, _)| *at).take_while(|at| at.topic == id).collect()
            }
            TopicUse::Subscription | TopicUse::Members => {
                (0..topic.row.partitions.len() as u32).map(|partition| TopicPartition { partition, ..first }).collect()
            }
        };
        for at in partitions {
            let commit = stored.commits.get(&at);
            // A queue follows any other commit.
            let pops = may_pop && commit.is_none_or(|commit| commit.source == CommitSource::Pop);
            let committed = commit.map(|commit| commit.offset);
            bases.insert(at, Basis { queue: pops.then_some(QueueKind::Pop), committed, start });
        }
    }
    bases
}
