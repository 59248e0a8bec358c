//! Topic creation, deletion and config changes: proposed to the system group, acknowledged once every hosting group has
//! applied them.

use std::time::Duration;

use duolog_state::command::CatalogCommand;
use duolog_state::rows::TopicRow;
use duolog_state::{Response, reader};
use duolog_types::{BrokerGroupId, ConfigValue, TopicConfig, TopicId, limits};
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use crate::api::{ConfigEdit, CreatedTopic, ItemResult, NewTopic, TopicRef, TopicView};
use crate::clock::deadline;
use crate::controller::{Controller, configs, placement, unexpected};
use crate::error::BrokerError;
use crate::metadata::describe;
use crate::metadata::routing::slot_of;
use crate::replica::storage;

/// Kafka's rule for names. A dead-letter topic is named after its group behind RocketMQ's prefix. It, and any topic that is created with
/// a `message.type`, may also have the characters that only RocketMQ allows.
pub(crate) fn check_name(name: &str, has_message_type: bool) -> ItemResult<()> {
    let is_of_rocketmq = has_message_type || name.starts_with(limits::DEAD_LETTER_TOPIC_PREFIX);
    let name = name.strip_prefix(limits::DEAD_LETTER_TOPIC_PREFIX).unwrap_or(name);
    let reason = if name.is_empty() {
        "is empty".to_owned()
    } else if name == "." || name == ".." {
        "cannot be . or ..".to_owned()
    } else if name.len() > limits::TOPIC_NAME_BYTES_MAX {
        format!("has {} characters; at most {} are allowed", name.len(), limits::TOPIC_NAME_BYTES_MAX)
    } else if !name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-' | '%' | '|')) {
        "has a character other than ASCII letters, digits, '.', '_' and '-'".to_owned()
    } else if !is_of_rocketmq && name.contains(limits::ROCKETMQ_NAME_CHARACTERS) {
        "has '%' or '|', which only a topic for RocketMQ clients may have: create it with the config message.type"
            .to_owned()
    } else {
        return Ok(());
    };
    Err(BrokerError::InvalidTopicName(format!("topic name {name:?} {reason}")))
}

struct Checked {
    name: String,
    partitions: u32,
    /// Empty, or one per partition.
    assignments: Vec<Vec<i32>>,
    replication_factor: i16,
    config: TopicConfig,
}

/// With a manual assignment, the partition count and replication factor must be unset.
fn check_manual(topic: &NewTopic) -> ItemResult<()> {
    let rejected = |what: &str, found: i32| {
        Err(BrokerError::InvalidRequest(format!("with assignments {what} must be −1, found {found}")))
    };
    match (topic.partitions, topic.replication_factor) {
        (Some(count), _) => rejected("the number of partitions", count),
        (None, Some(factor)) => rejected("the replication factor", i32::from(factor)),
        (None, None) if topic.assignments.len() > limits::PARTITIONS_PER_TOPIC_MAX as usize => {
            let (max, found) = (limits::PARTITIONS_PER_TOPIC_MAX, topic.assignments.len());
            Err(BrokerError::InvalidPartitions(format!(
                "a topic has at most {max} partitions, found {found} assignments"
            )))
        }
        (None, None) => Ok(()),
    }
}

fn check(controller: &Controller, topic: NewTopic) -> ItemResult<Checked> {
    check_name(&topic.name, topic.configs.iter().any(|(key, _)| key == "message.type"))?;
    if limits::RESERVED_TOPIC_NAMES.contains(&topic.name.as_str()) {
        return Err(BrokerError::InvalidTopicName(format!(
            "topic name {:?} is reserved for an internal topic of Kafka: choose another name",
            topic.name
        )));
    }
    if !topic.assignments.is_empty() {
        check_manual(&topic)?;
    }
    let assignments = placement::in_order(topic.assignments)?;
    let partitions = match topic.partitions {
        None if !assignments.is_empty() => u32::try_from(assignments.len()).unwrap_or(u32::MAX),
        None => controller.default_partitions,
        Some(count) => u32::try_from(count)
            .ok()
            .filter(|count| (1..=limits::PARTITIONS_PER_TOPIC_MAX).contains(count))
            .ok_or_else(|| {
                let max = limits::PARTITIONS_PER_TOPIC_MAX;
                BrokerError::InvalidPartitions(format!("number of partitions must be 1 to {max}, found {count}"))
            })?,
    };
    let nodes = i16::try_from(controller.metadata.cluster().nodes.len()).unwrap_or(i16::MAX);
    match topic.replication_factor {
        None => {}
        Some(factor) if (1..=nodes).contains(&factor) => {}
        Some(factor) => {
            return Err(BrokerError::InvalidReplicationFactor(format!(
                "replication factor must be 1 to {nodes} (the number of nodes) or −1, found {factor}"
            )));
        }
    }
    let configs = topic.configs.into_iter().map(|(key, value)| match value {
        Some(value) => Ok((key, value)),
        None => Err(BrokerError::InvalidConfig(format!("config {key} has no value"))),
    });
    let configs = configs.collect::<ItemResult<Vec<_>>>()?;
    let config = TopicConfig::new(configs).map_err(configs::invalid)?;
    let config = config.inheriting(&controller.metadata.catalog().topic_defaults.config).map_err(configs::invalid)?;
    Ok(Checked { name: topic.name, partitions, assignments, replication_factor: nodes, config })
}

impl Controller {
    /// Every config of a topic, with its effective value.
    ///
    /// # Errors
    /// As [`crate::MetadataCache::topic`].
    pub fn topic_configs(&self, topic: &TopicRef) -> ItemResult<Vec<ConfigValue>> {
        let catalog = self.metadata.catalog();
        if let (TopicRef::Name(name), Err(_)) = (topic, catalog.find(topic)) {
            check_name(name, false)?;
        }
        Ok(self
            .metadata
            .retriable_if_loading(&catalog, catalog.find(topic))?
            .row
            .config
            .describe(self.replicas.topic_environment()))
    }

    /// Creates topics and returns once the catalog and all hosting groups have applied them. Results in order.
    pub fn create_topics(
        &self,
        topics: Vec<NewTopic>,
        timeout: Duration,
        validate_only: bool,
    ) -> BoxFuture<'_, Vec<ItemResult<CreatedTopic>>> {
        Box::pin(async move {
            let deadline = deadline(timeout);
            let mut results = Vec::with_capacity(topics.len());
            let newest = self.metadata.catch_up_catalog(deadline).await;
            for topic in topics {
                results.push(match newest.clone() {
                    Ok(()) => create_one(self, topic, deadline, validate_only).await,
                    Err(error) => Err(error),
                });
            }
            results
        })
    }

    /// Deletes topics. Results in order.
    pub fn delete_topics(&self, topics: Vec<TopicRef>, timeout: Duration) -> BoxFuture<'_, Vec<ItemResult<TopicView>>> {
        Box::pin(async move {
            let deadline = deadline(timeout);
            let mut results = Vec::with_capacity(topics.len());
            let newest = self.metadata.catch_up_catalog(deadline).await;
            for topic in topics {
                results.push(match newest.clone() {
                    Ok(()) => delete_one(self, &topic, deadline).await,
                    Err(error) => Err(error),
                });
            }
            results
        })
    }

    /// Changes a topic's configs and returns once every hosting group has committed them.
    pub fn alter_topic_config(
        &self,
        name: String,
        edit: ConfigEdit,
        validate_only: bool,
    ) -> BoxFuture<'_, ItemResult<()>> {
        Box::pin(async move {
            if name.is_empty() {
                return Err(BrokerError::InvalidRequest(
                    "the topic name is empty: name a topic, or change the defaults of all topics on the default broker"
                        .to_owned(),
                ));
            }
            let deadline = Instant::now() + Duration::from_secs(30);
            self.metadata.catch_up_catalog(deadline).await?;
            loop {
                let catalog = self.metadata.catalog();
                let topic =
                    self.metadata.retriable_if_loading(&catalog, catalog.find(&TopicRef::Name(name.clone())))?.clone();
                let config = configs::apply(&edit, &topic.row.config)?;
                let config = config.inheriting(&catalog.topic_defaults.config).map_err(configs::invalid)?;
                if validate_only {
                    return Ok(());
                }
                let command =
                    CatalogCommand::AlterTopicConfig { id: topic.id, config, expected_version: topic.row.version };
                match self.propose(command, deadline).await? {
                    Response::TopicChanged { version } => return wait_hosted(self, topic.id, version, deadline).await,
                    Response::Unchanged | Response::Ok => return Ok(()),
                    Response::VersionConflict { found, .. } => {
                        self.metadata.wait_topic_version(topic.id, found, deadline).await?
                    }
                    Response::NoSuchTopic | Response::TopicDeleted => return Err(BrokerError::UnknownTopic(name)),
                    Response::Invalid(reason) => return Err(BrokerError::InvalidConfig(reason)),
                    other => return Err(unexpected(&other)),
                }
            }
        })
    }
}

async fn create_one(
    controller: &Controller,
    topic: NewTopic,
    deadline: Instant,
    validate_only: bool,
) -> ItemResult<CreatedTopic> {
    let topic = check(controller, topic)?;
    let catalog = controller.metadata.catalog();
    if let Ok(found) = catalog.find(&TopicRef::Name(topic.name.clone())) {
        wait_hosted(controller, found.id, found.row.version, deadline).await?;
        return Err(BrokerError::TopicExists(topic.name));
    }
    let created = |id: TopicId| CreatedTopic {
        id,
        partitions: i32::try_from(topic.partitions).unwrap_or(i32::MAX),
        replication_factor: topic.replication_factor,
        configs: topic.config.describe(controller.replicas.topic_environment()),
    };
    let groups = controller.metadata.wait_data_groups(deadline).await?;
    let id = TopicId(*uuid::Uuid::new_v4().as_bytes());
    let partitions = match topic.assignments.is_empty() {
        true => place_partitions(&topic.name, topic.partitions, &groups),
        false => placement::assigned(&topic.assignments, 0, &placement::voters(controller, &groups)?)?,
    };
    if validate_only {
        return Ok(created(id));
    }
    let command = CatalogCommand::CreateTopic {
        name: topic.name.clone(),
        id,
        partitions,
        config: topic.config.clone(),
        timestamp: controller.replicas.clock().now(),
    };
    match controller.propose(command, deadline).await? {
        Response::TopicCreated { id, version } => {
            wait_hosted(controller, id, version, deadline).await?;
            Ok(created(id))
        }
        Response::TopicExists { id: found } => {
            controller.metadata.wait_topic(found, true, deadline).await?;
            let version = controller.metadata.catalog().by_id(found).map_or(0, |topic| topic.row.version);
            wait_hosted(controller, found, version, deadline).await?;
            // The same id means that this command was applied, lost its response and was resent.
            if found == id { Ok(created(id)) } else { Err(BrokerError::TopicExists(topic.name)) }
        }
        Response::ClusterNotInitialized => Err(BrokerError::RequestTimedOut("the cluster is not ready yet".to_owned())),
        Response::Invalid(reason) => Err(BrokerError::InvalidRequest(reason)),
        other => Err(unexpected(&other)),
    }
}

/// Places partitions round-robin, starting at a hash of the topic's name, so a recreated topic keeps its placement. In
/// another broker group its leader epochs could be lower, and librdkafka would ignore its leaders.
pub(crate) fn place_partitions(name: &str, partitions: u32, groups: &[BrokerGroupId]) -> Vec<BrokerGroupId> {
    let first = slot_of(name, groups.len()).unwrap_or(0);
    (0..partitions).map(|number| groups[(first + number as usize) % groups.len()]).collect()
}

/// Waits until the local replicas of all hosting groups have the topic at this version.
///
/// Until then, their leaders may accept records for a deleted topic of the same name. "Already exists" also waits,
/// because a client that retries after a timeout treats it as success.
pub(crate) async fn wait_hosted(
    controller: &Controller,
    id: TopicId,
    version: u64,
    deadline: Instant,
) -> ItemResult<()> {
    controller.metadata.wait_catalog(version, deadline).await?;
    let groups: Vec<BrokerGroupId> = match controller.metadata.catalog().by_id(id) {
        Some(topic) => topic.row.partitions.clone(),
        None => controller.metadata.catalog().data_groups.clone(),
    };
    let mut groups = groups;
    groups.sort_unstable();
    groups.dedup();
    for group in groups {
        let replica = controller.replicas.get(group)?;
        let mut topics = replica.subscribe_topics();
        loop {
            topics.mark_unchanged();
            let known = match reader::hosted_topic(&*replica.tables(), id).map_err(storage)? {
                Some(TopicRow::Live { catalog_version, .. }) => catalog_version >= version,
                // Deletion is final.
                Some(TopicRow::Deleted { .. }) => true,
                None => controller.metadata.catalog().by_id(id).is_none(),
            };
            if known {
                break;
            }
            tokio::time::timeout_at(deadline, topics.changed())
                .await
                .map_err(|_| {
                    BrokerError::RequestTimedOut(format!("broker group {group} has not applied the topic change yet"))
                })?
                .map_err(storage)?;
        }
    }
    Ok(())
}

async fn delete_one(controller: &Controller, topic: &TopicRef, deadline: Instant) -> ItemResult<TopicView> {
    let catalog = controller.metadata.catalog();
    let found = controller.metadata.retriable_if_loading(&catalog, catalog.find(topic))?.clone();
    let view = describe::topic_view(&controller.metadata, &found);
    let command = CatalogCommand::DeleteTopic { id: found.id };
    let version = match controller.propose(command, deadline).await? {
        Response::TopicChanged { version } => version,
        // Deleted by this request, whose first response was lost, or by another one.
        Response::TopicDeleted => {
            controller.metadata.wait_topic(found.id, false, deadline).await?;
            if controller.metadata.catalog().find(topic).is_ok() {
                // Only the client knows whether it means the new topic.
                let message = format!("topic {} was deleted and recreated", found.row.name);
                return Err(BrokerError::RequestTimedOut(message));
            }
            let deleted = reader::deleted_topic(&*controller.replicas.system().tables(), found.id).map_err(storage)?;
            deleted.map_or(0, |row| row.version)
        }
        Response::NoSuchTopic => return Err(BrokerError::UnknownTopic(found.row.name.clone())),
        other => return Err(unexpected(&other)),
    };
    wait_hosted(controller, found.id, version, deadline).await?;
    Ok(view)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_names_follow_kafka_rules() {
        for good in ["a", "a.b_c-D9", "%DLQ%g", "%DLQ%shop%a|b", &"x".repeat(249)] {
            check_name(good, false).unwrap();
        }
        for bad in ["", "%DLQ%", "%DLQ", "a%b", "a|b", ".", "..", "a b", "ä", "a/b", &"x".repeat(250)] {
            assert!(matches!(check_name(bad, false), Err(BrokerError::InvalidTopicName(_))), "{bad:?}");
        }
    }

    #[test]
    fn partitions_are_round_robin_over_broker_groups() {
        let groups = [BrokerGroupId(1), BrokerGroupId(2), BrokerGroupId(3)];
        assert_eq!(place_partitions("a", 4, &groups), [groups[1], groups[2], groups[0], groups[1]]);
        assert_eq!(place_partitions("t", 2, &groups), [groups[2], groups[0]]);
    }
}
