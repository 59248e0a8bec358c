//! Changes of a consumer's subscriptions, and the resets that come with them.

use std::collections::BTreeSet;

use duolog_leader::pop::{PopQueue, PopUpdate, order_of};
use duolog_record::group::GroupId;
use duolog_record::light::{LightQueue, invalid_lite_topic, is_lite_topic_name};
use duolog_state::{StateError, TableReader, reader};
use duolog_types::{GroupConfig, MessageType, Offset, TopicId, TopicPartition};
use futures_util::future::{BoxFuture, join_all};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::subscriptions::{Group, Subscriber};
use super::{Binding, cursor, enter};
use crate::delivery::PopService;
use crate::delivery::queue::start_position;
use crate::error::{BrokerError, ItemResult};
use crate::metadata::image::Topic;
use crate::replica::{PARK_MAX, disk_read};

/// A change of the lite topics that a consumer subscribes to.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LiteSync {
    /// The consumer group. Its `lite.bind.topic` must name the parent.
    pub group: GroupId,
    /// The consumer.
    pub client_id: String,
    /// The name of the parent topic.
    pub topic: String,
    /// What to do with `names`.
    pub action: LiteAction,
    /// Lite topics.
    pub names: Vec<String>,
}

/// How a [`LiteSync`] changes a consumer's set of lite topics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LiteAction {
    /// Adds to the set. With a start, the group is first reset in these lite topics, unless the request is a repetition.
    Add(Option<LiteStart>),
    /// Removes from the set.
    Remove,
    /// Replaces the set.
    Replace,
}

/// A position in a lite topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LiteStart {
    /// The first retained message.
    First,
    /// After the last message.
    End,
    /// This offset within the lite topic.
    At(Offset),
    /// This many messages before the group's position.
    Rewind(u64),
}

/// The result of a [`LiteSync`] on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LiteSynced {
    /// The client id and the lite topic of each exclusive subscription that the consumer took over.
    pub evicted: Vec<(String, String)>,
    /// The partitions of the parent that this node leads. The start was applied only in these.
    pub partitions: Vec<u32>,
}

impl PopService {
    /// Changes a consumer's subscriptions on this node. The caller tells every node, so that they survive a leader change.
    /// In an exclusive group only [`LiteAction::Add`] takes a lite topic from another consumer.
    ///
    /// # Errors
    /// `InvalidRequest` for an invalid name, or if the group is not bound to a LITE topic with this name.
    /// `PolicyViolation` if the node holds too many subscriptions.
    pub fn sync_lite(&self, mut sync: LiteSync) -> BoxFuture<'_, ItemResult<LiteSynced>> {
        Box::pin(async move {
            let topic = self.metadata.catalog().by_name(&sync.topic)?.clone();
            let config = self.metadata.group_config(&sync.group);
            check(&sync, &config, &topic)?;
            if config.is_lite_wildcard() {
                sync.names.clear();
            }
            let id = self.metadata.member_group(&sync.group, &sync.client_id);
            if sync.action != LiteAction::Remove {
                let added =
                    |group: &mut Group| sync.names.iter().filter(|name| !group.has(&sync.client_id, name)).count();
                self.lite.check_capacity(self.lite.with_group(topic.id, &id, added))?;
            }
            // The reset comes between the old subscriber's last message and the new one's first.
            let (removed, mut evicted) =
                self.lite.with_group(topic.id, &id, |group| (remove(group, &sync), evict(group, &sync, &config)));
            let (names, start) = match sync.action {
                LiteAction::Add(Some(start)) => (sync.names.clone(), start),
                LiteAction::Add(None) if config.resets_lite_on_eviction() => {
                    (evicted.iter().map(|(_, name)| name.clone()).collect(), LiteStart::First)
                }
                LiteAction::Remove if config.resets_lite_on_unsubscribe() => (removed, LiteStart::First),
                LiteAction::Add(None) | LiteAction::Remove | LiteAction::Replace => (Vec::new(), LiteStart::First),
            };
            let resets = (0..topic.head().partitions).map(|partition| {
                reset(self, &id, &sync.client_id, TopicPartition { topic: topic.id, partition }, &names, start)
            });
            let results = join_all(resets).await;
            let partitions =
                (0..).zip(results).filter_map(|(partition, result)| result.ok().and(Some(partition))).collect();
            self.lite.with_group(topic.id, &id, |group| {
                evicted.extend(evict(group, &sync, &config));
                add(group, &sync, &config);
            });
            self.lite.wakeup(&sync.client_id).notify_waiters();
            Ok(LiteSynced { evicted, partitions })
        })
    }

    /// The group and client id of each subscriber of a lite topic.
    #[must_use]
    pub fn lite_subscribers(&self, topic: TopicId, name: &str) -> Vec<(GroupId, String)> {
        self.lite.subscribers(topic, name)
    }

    /// A consumer's lite topics, in no order; `None` if it is unknown.
    #[must_use]
    pub fn lite_subscription(&self, topic: TopicId, group: &GroupId, client_id: &str) -> Option<Vec<String>> {
        self.lite.with_group(topic, &self.metadata.member_group(group, client_id), |group| group.names(client_id))
    }

    /// The number of subscriptions that this node knows.
    #[must_use]
    pub fn lite_subscription_count(&self) -> usize {
        self.lite.count()
    }
}

fn check(sync: &LiteSync, config: &GroupConfig, topic: &Topic) -> ItemResult<()> {
    let LiteSync { group, topic: parent, names, .. } = sync;
    let problem = if topic.row.config.message_type() != MessageType::Lite {
        format!("topic {parent} has no lite topics: set its config message.type=LITE")
    } else if Binding::of(config, topic) == Binding::None {
        format!("group {group} is not bound to topic {parent}: set its config lite.bind.topic={parent}")
    } else if let Some(name) = names.iter().find(|name| !is_lite_topic_name(name)) {
        invalid_lite_topic(name)
    } else {
        return Ok(());
    };
    Err(BrokerError::InvalidRequest(problem))
}

/// Ends the subscriptions that the consumer gives up, and returns their lite topics.
fn remove(group: &mut Group, sync: &LiteSync) -> Vec<String> {
    let mut names = match sync.action {
        LiteAction::Add(_) => Vec::new(),
        LiteAction::Remove => sync.names.clone(),
        LiteAction::Replace => {
            let kept: BTreeSet<&String> = sync.names.iter().collect();
            group.names(&sync.client_id).into_iter().flatten().filter(|name| !kept.contains(name)).collect()
        }
    };
    names.retain(|name| group.unsubscribe(&sync.client_id, name));
    names
}

/// Ends the exclusive subscriptions that the consumer takes over.
fn evict(group: &mut Group, sync: &LiteSync, config: &GroupConfig) -> Vec<(String, String)> {
    let mut evicted = Vec::new();
    if config.is_lite_exclusive() && matches!(sync.action, LiteAction::Add(_)) {
        for name in &sync.names {
            for other in group.others(&sync.client_id, name) {
                group.unsubscribe(&other, name);
                evicted.push((other, name.clone()));
            }
        }
    }
    evicted
}

fn add(group: &mut Group, sync: &LiteSync, config: &GroupConfig) {
    if sync.action == LiteAction::Remove {
        return;
    }
    let is_shared = !config.is_lite_exclusive();
    for name in &sync.names {
        if is_shared || group.others(&sync.client_id, name).is_empty() {
            group.subscribe(&sync.client_id, name);
        }
    }
}

/// Resets a group in lite topics of a partition. Even without names, it fails unless this node is the leader.
async fn reset(
    service: &PopService,
    group: &GroupId,
    client_id: &str,
    partition: TopicPartition,
    names: &[String],
    start: LiteStart,
) -> ItemResult<()> {
    let reader = service.partitions.reader_by_id(partition)?;
    let replica = &reader.replica;
    let term = reader.leader_term().await?;
    let ends = reader.leader_offsets(term.number)?;
    if names.is_empty() {
        return Ok(());
    }
    let handle = start_position::queue(service, &reader, &term, group, Instant::now() + PARK_MAX).await?;
    let mut queue = handle.lock().await;
    let subscriber = Subscriber { group, client_id, partition, epoch: enter(&term, &mut queue).await? };
    let find = || -> Result<Vec<Offset>, StateError> {
        names.iter().map(|name| position(&*replica.tables(), &queue.pop, name, start, ends.log_end)).collect()
    };
    let offsets = disk_read::cold(find).await?;
    let mut update = PopUpdate::new(group.clone(), partition);
    for (name, offset) in names.iter().zip(offsets) {
        if service.lite.note_reset(subscriber, name, start) {
            queue.pop.seek_lite(&mut update, name, offset);
        }
    }
    let applied = term.update_queue(&queue, update);
    drop(queue);
    applied.wait().await
}

/// The parent's offset of a position in a lite topic.
fn position(
    tables: &dyn TableReader,
    queue: &PopQueue,
    name: &str,
    start: LiteStart,
    log_end: Offset,
) -> Result<Offset, StateError> {
    let topic = LightQueue::lite(queue.partition(), name);
    let row = reader::light_queue(tables, &topic)?.unwrap_or_default();
    let offset = match start {
        LiteStart::End => return Ok(log_end),
        LiteStart::First => row.start,
        LiteStart::At(offset) => offset.clamp(row.start, row.end),
        LiteStart::Rewind(count) => {
            let current = queue.first_pending(order_of(name.as_bytes())).unwrap_or(cursor(tables, queue, name)?);
            Offset(reader::lite_offset(tables, &topic, row, current)?.0.saturating_sub_unsigned(count)).max(row.start)
        }
    };
    // The position follows the previous message, because its own may not be applied yet.
    Ok(reader::light_message(tables, &topic, offset.plus(-1))?.map_or(Offset(0), |previous| previous.offset.plus(1)))
}
