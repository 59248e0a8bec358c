//! Changes of a topic on one broker, as RocketMQ's tools request them.
//!
//! Each command names the version of the topic that it is based on. So requests for several brokers may run at the same time.
//!
//! See "Topics and records" in `docs/design/rocketmq.md`.

use std::collections::BTreeMap;
use std::time::Duration;

use duolog_state::Response;
use duolog_state::command::CatalogCommand;
use duolog_types::{BrokerGroupId, QueueSettings, TopicConfig, TopicId, limits};
use futures_util::future::BoxFuture;

use crate::clock::deadline;
use crate::controller::hosting::wait_hosted;
use crate::controller::{Controller, configs, spread, unexpected};
use crate::error::{BrokerError, ItemResult};
use crate::metadata::image::Topic;

impl Controller {
    /// Waits until this node's catalog has all changes that were acknowledged before the call.
    ///
    /// # Errors
    /// `RequestTimedOut`.
    pub fn catch_up(&self, timeout: Duration) -> BoxFuture<'_, ItemResult<()>> {
        Box::pin(self.metadata.catch_up_catalog(deadline(timeout)))
    }

    /// Sets the queues of an existing topic on a broker. Missing partitions are added at the end of the topic.
    ///
    /// # Errors
    /// `UnknownTopic`, `InvalidPartitions`, `RequestTimedOut`.
    pub fn set_queues<'a>(
        &'a self,
        topic: &'a str,
        group: BrokerGroupId,
        settings: QueueSettings,
        timeout: Duration,
    ) -> BoxFuture<'a, ItemResult<()>> {
        Box::pin(
            async move { converge(self, topic, &|topic| next_to_set(self, topic, group, settings), timeout).await },
        )
    }

    /// Closes the queues of a topic on a broker, or deletes the topic if no other broker has it.
    /// [`crate::PartitionService::purge_deleted_queues`] then deletes the records of the closed queues.
    ///
    /// # Errors
    /// `UnknownTopic`, `TopicProtected`, `TopicDeletionDisabled`, `RequestTimedOut`.
    pub fn delete_queues<'a>(
        &'a self,
        topic: &'a str,
        group: BrokerGroupId,
        timeout: Duration,
    ) -> BoxFuture<'a, ItemResult<()>> {
        Box::pin(async move {
            if !self.is_deletion_enabled {
                return Err(BrokerError::TopicDeletionDisabled);
            }
            converge(self, topic, &|topic| next_to_delete(topic, group), timeout).await
        })
    }

    /// Ends the restore of a topic: replaces its configs, or deletes it if there are none. A later topic of this name is unknown.
    pub(crate) fn replace_or_delete<'a>(
        &'a self,
        name: &'a str,
        id: TopicId,
        config: Option<&'a TopicConfig>,
        timeout: Duration,
    ) -> BoxFuture<'a, ItemResult<()>> {
        let next = move |topic: &Topic| -> Step {
            let expected_version = topic.row.version;
            let command = match config.cloned() {
                _ if topic.id != id => return Err(BrokerError::UnknownTopic(name.to_owned())),
                Some(config) => CatalogCommand::AlterTopicConfig { id, config, expected_version },
                None => CatalogCommand::DeleteUnchangedTopic { id, expected_version },
            };
            Ok(Some((command, true)))
        };
        Box::pin(async move { converge(self, name, &next, timeout).await })
    }
}

/// The next command of a change, and whether it is the last. `None` if the change is complete.
type Step = ItemResult<Option<(CatalogCommand, bool)>>;

/// Proposes the steps of a change, and waits until the hosting groups have applied it.
async fn converge(
    controller: &Controller,
    name: &str,
    next: &(dyn Fn(&Topic) -> Step + Sync),
    timeout: Duration,
) -> ItemResult<()> {
    let metadata = &controller.metadata;
    let deadline = deadline(timeout);
    metadata.catch_up_catalog(deadline).await?;
    // A topic that is recreated meanwhile is not the one that the client means.
    let id = metadata.topic_named(name)?.id;
    let unknown = || BrokerError::UnknownTopic(name.to_owned());
    let version = loop {
        let topic = metadata.catalog().by_id(id).cloned().ok_or_else(unknown)?;
        topic.check_resizable()?;
        let Some((command, is_last)) = next(&topic)? else { break topic.row.version };
        controller.admit_mutations(match &command {
            CatalogCommand::AddPartitions { added, .. } => added.len(),
            CatalogCommand::DeleteUnchangedTopic { .. } => topic.row.partitions.len(),
            _ => 0,
        })?;
        match controller.propose(command, deadline).await? {
            Response::TopicChanged { version } if is_last => break version,
            Response::TopicChanged { version } | Response::VersionConflict { found: version, .. } => {
                metadata.wait_topic_version(id, version, deadline).await?;
            }
            Response::NoSuchTopic | Response::TopicDeleted => {
                metadata.wait_topic(id, false, deadline).await?;
                return Err(unknown());
            }
            Response::Invalid(reason) => return Err(BrokerError::InvalidPartitions(reason)),
            other => return Err(unexpected(&other)),
        }
    };
    wait_hosted(controller, id, version, deadline).await
}

/// The configs change first, so that a new partition never has a wider permission than the requested one.
fn next_to_set(controller: &Controller, topic: &Topic, group: BrokerGroupId, settings: QueueSettings) -> Step {
    let id = topic.id;
    let expected_version = topic.row.version;
    let config = &topic.row.config;
    let mut brokers: BTreeMap<BrokerGroupId, u32> = topic.broker_counts().collect();
    let old = brokers.get(&group).copied().unwrap_or(0);
    let new = settings.open_count().max(old).max(1);
    let missing = (new - old) as usize;
    let max = limits::PARTITIONS_PER_TOPIC_MAX;
    if missing > 0 {
        topic.check_no_mirror()?;
    }
    if topic.row.partitions.len() + missing > max as usize {
        return Err(BrokerError::InvalidPartitions(format!(
            "topic {} cannot have {missing} more queues: a topic has at most {max} on all brokers together",
            topic.row.name
        )));
    }
    if config.is_deleted_in(group) || config.queue_settings(group, new) != settings {
        brokers.insert(group, new);
        let config = config.with_queue_settings(&brokers, group, Some(settings)).map_err(configs::invalid)?;
        return Ok(Some((CatalogCommand::AlterTopicConfig { id, config, expected_version }, missing == 0)));
    }
    let added = spread::on_brokers(controller, &topic.row.name, &topic.row.partitions, vec![group; missing])?;
    Ok((missing > 0).then_some((CatalogCommand::AddPartitions { id, added, expected_version }, true)))
}

fn next_to_delete(topic: &Topic, group: BrokerGroupId) -> Step {
    let id = topic.id;
    let expected_version = topic.row.version;
    let config = &topic.row.config;
    if config.is_protected() {
        return Err(BrokerError::TopicProtected(topic.row.name.clone()));
    }
    let brokers: BTreeMap<BrokerGroupId, u32> = topic.broker_counts().collect();
    if brokers.keys().all(|broker| *broker == group || config.is_deleted_in(*broker)) {
        return Ok(Some((CatalogCommand::DeleteUnchangedTopic { id, expected_version }, true)));
    }
    if !brokers.contains_key(&group) || config.is_deleted_in(group) {
        return Ok(None);
    }
    let config = config.with_queue_settings(&brokers, group, None).map_err(configs::invalid)?;
    Ok(Some((CatalogCommand::AlterTopicConfig { id, config, expected_version }, true)))
}
