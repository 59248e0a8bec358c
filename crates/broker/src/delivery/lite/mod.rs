//! Lite topics and light message queues.
//!
//! ```text
//!  apply ─▶ index row ─▶ backlog of each subscriber ─▶ receive ─▶ ordinary delivery of the parent partition
//!               └──────▶ pull
//! ```
//!
//! This file switches a pop queue to and from consumption by lite topic.
//!
//! See "Lite topics" in `docs/design/rocketmq.md`.

pub(crate) mod pull;
mod retention;
mod subscriptions;
pub(crate) mod sync;

use std::collections::BTreeMap;

use duolog_leader::pop::{PopQueue, order_of};
use duolog_record::group::CommittedOffset;
use duolog_record::light::{LITE_TOPIC_HEADER, LightQueue};
use duolog_state::{StateError, TableReader, reader};
use duolog_types::{GroupConfig, MessageType, Offset};
use tokio::time::Instant;

use crate::delivery::{DeliveredMessage, PopService};
use crate::error::{BrokerError, ItemResult};
use crate::message::properties::text;
use crate::metadata::consumers;
use crate::metadata::image::Topic;
use crate::partition::read::reader::PartitionReader;
use crate::replica::term::LeaderTerm;
use crate::replica::term::queues::Queue;

pub(crate) use pull::FindLightCommits;
pub(crate) use retention::{overdue_lite_topics, run as trim_light_queues};
pub(crate) use subscriptions::{Candidate, LiteSubscriptions, Subscriber};

/// How a group consumes a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Binding {
    /// Without regard to lite topics.
    None,
    /// Each consumer gets the lite topics that it subscribes to.
    Subscribed,
    /// The consumers share all lite topics. They scan the partitions, and each lite topic is a message group.
    Wildcard,
}

impl Binding {
    pub(crate) fn of(config: &GroupConfig, topic: &Topic) -> Self {
        if config.lite_parent() != Some(topic.row.name.as_str()) || topic.row.config.message_type() != MessageType::Lite
        {
            Self::None
        } else if config.is_lite_wildcard() {
            Self::Wildcard
        } else {
            Self::Subscribed
        }
    }
}

/// Prepares a locked queue for [`cursor`]. Returns its [`PopQueue::lite_epoch`].
pub(super) async fn enter(term: &LeaderTerm, queue: &mut Queue) -> ItemResult<u64> {
    if let Some(barrier) = queue.pop.lite_barrier(term.replica.clock().now()) {
        queue.is_unbound = false;
        term.update_queue(queue, barrier).outcome().await?;
        queue.pop.pass_lite_barrier(rand::random());
    }
    Ok(queue.pop.lite_epoch().expect("a barrier was passed"))
}

/// Prepares a locked queue for a scan of the partition.
pub(super) async fn leave(
    service: &PopService,
    term: &LeaderTerm,
    partition: &PartitionReader,
    queue: &mut Queue,
    deadline: Instant,
) -> ItemResult<()> {
    let may_be_bound =
        queue.pop.lite_epoch().is_some() || partition.topic.row.config.message_type() == MessageType::Lite;
    if !may_be_bound || queue.is_unbound {
        return Ok(());
    }
    // With a lagging catalog, one consumer would get the lite topics of all, and the group would lose its cursors.
    let system = service.replicas.system();
    Box::pin(service.replicas.catch_up(&system, deadline)).await.ok_or(BrokerError::LeaderNotAvailable)?;
    let (group, _) = consumers::configured(&service.metadata.catalog(), queue.pop.group());
    let newest = reader::group_config(&*system.tables(), &group)?;
    if newest.is_some_and(|row| Binding::of(&row.config, &partition.topic) == Binding::Subscribed) {
        return Err(BrokerError::LeaderNotAvailable);
    }
    queue.is_unbound = true;
    if let Some(update) = queue.pop.leave_lite(system.clock().now()) {
        // If it fails, so do all later updates of the queue.
        drop(term.update_queue(queue, update));
    }
    Ok(())
}

/// The parent's offset from which a group reads a lite topic.
pub(super) fn cursor(tables: &dyn TableReader, queue: &PopQueue, name: &str) -> Result<Offset, StateError> {
    match queue.moved_lite_cursor(order_of(name.as_bytes())) {
        Some(offset) => Ok(offset),
        None => Ok(reader::lite_cursor(tables, queue.partition(), queue.group(), name)?.unwrap_or(queue.cursor())),
    }
}

/// The offset to publish for a group that consumes by lite topic: the first message that a subscriber has yet to
/// acknowledge. While that is unknown, the committed offset stays. Also drops the deleted messages that nobody receives.
pub(super) fn progress(
    service: &PopService,
    term: &LeaderTerm,
    queue: &mut Queue,
    committed: Option<&CommittedOffset>,
) -> ItemResult<Option<Offset>> {
    let catalog = service.metadata.catalog();
    let partition = queue.pop.partition();
    let (_, config) = consumers::configured(&catalog, queue.pop.group());
    if catalog.by_id(partition.topic).is_none_or(|topic| Binding::of(&config, topic) != Binding::Subscribed) {
        return Ok(None);
    }
    let dropped = queue.pop.drop_deleted(term.replica.log_start(partition)?, term.replica.clock().now());
    if !dropped.is_empty() {
        drop(term.update_queue(queue, dropped));
    }
    let end = reader::log_end(&*term.replica.tables(), partition)?.unwrap_or_default();
    let first_pending = |order| queue.pop.first_pending(order);
    let known = queue
        .pop
        .lite_epoch()
        .and_then(|epoch| service.lite.progress(queue.pop.group(), partition, epoch, end, first_pending));
    Ok(known.or(committed.map(|committed| committed.offset)))
}

/// Sets the offsets that delivered messages have within their lite topics.
pub(super) fn add_offsets(partitions: &[PartitionReader], messages: &mut [DeliveredMessage]) -> ItemResult<()> {
    let mut next_offsets = BTreeMap::new();
    for message in messages {
        let partition = partitions.iter().find(|known| known.partition == message.partition);
        let (Some(partition), Some(name)) = (partition, text(&message.record, LITE_TOPIC_HEADER)) else { continue };
        let topic = LightQueue::lite(message.partition, name);
        let tables = partition.replica.tables();
        let likely = next_offsets.get(&topic).copied();
        message.lite_offset = find_offset(&*tables, &topic, message.record.offset, likely)?;
        if let Some(offset) = message.lite_offset {
            next_offsets.insert(topic, offset.plus(1));
        }
    }
    Ok(())
}

fn find_offset(
    tables: &dyn TableReader,
    topic: &LightQueue,
    parent_offset: Offset,
    likely: Option<Offset>,
) -> Result<Option<Offset>, StateError> {
    let is_at = |offset| {
        reader::light_message(tables, topic, offset).map(|row| row.is_some_and(|row| row.offset == parent_offset))
    };
    if likely.map_or(Ok(false), is_at)? {
        return Ok(likely);
    }
    let Some(row) = reader::light_queue(tables, topic)? else { return Ok(None) };
    let offset = reader::lite_offset(tables, topic, row, parent_offset)?;
    Ok(is_at(offset)?.then_some(offset))
}
