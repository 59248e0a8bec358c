//! The copying of topics, partition counts and configs. It never deletes a topic.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use duolog_broker::api::{ConfigEdit, NewPartitions, NewTopic};
use duolog_broker::{Broker, BrokerError, MirrorTopic};
use duolog_kafka_client::{ClientError, ClusterInfo, TopicInfo};
use duolog_types::link::Mirror;
use duolog_types::{TopicId, limits};
use kafka_protocol::ResponseError;

use super::configs::{COPIED, Translation};
use super::problems::Problems;
use crate::LinkError;
use crate::source::Source;

/// The most topics in one request.
pub(crate) const TOPICS_PER_BATCH: usize = 500;
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);
pub(crate) const NAME_CONFLICT: &str = "a topic of this name already exists in this cluster, perhaps as another link's mirror: delete it here, or leave it out with --exclude-topics";

/// Makes one pass, and returns what it could not do. `only` limits it to some mirrors.
pub(crate) async fn sync(broker: &Broker, source: &Source, only: Option<&[String]>) -> Result<Vec<String>, LinkError> {
    let cluster = source.cluster(only).await?;
    // In this order, a topic that is created or promoted meanwhile is no conflict.
    let local = BTreeSet::from_iter(broker.metadata().topic_names());
    let mirrors = broker.mirrors().topics(&source.link.name);
    let promoted = broker.mirrors().promotions(&source.link.name)?;
    let mirrors = mirrors.into_iter().map(|topic| (topic.name.clone(), topic)).collect();
    let mut pass = Pass { broker, source, mirrors, problems: Problems::default() };
    let mut followed = Vec::new();
    for topic in cluster.topics.values().flatten() {
        match pass.mirrors.get(&topic.name) {
            Some(MirrorTopic { mirror, .. }) => {
                if !mirror.is_fenced && has_topic(&cluster, &topic.name, mirror.source_id) {
                    followed.push(topic);
                }
            }
            None if !source.selects_topic(topic)
                || is_broker_owned(&topic.name)
                || promoted.contains_key(&topic.name) => {}
            None if local.contains(&topic.name) => pass.problems.add(&topic.name, NAME_CONFLICT),
            None => followed.push(topic),
        }
    }
    for topics in followed.chunks(TOPICS_PER_BATCH) {
        pass.add_partitions(topics).await;
        pass.copy_configs(topics).await?;
    }
    Ok(pass.problems.lines("topic"))
}

/// Whether this cluster itself writes to a topic of this name, which a mirror would prevent.
pub(crate) fn is_broker_owned(name: &str) -> bool {
    name == limits::TRACE_TOPIC
        || name.starts_with(limits::DEAD_LETTER_TOPIC_PREFIX)
        || name.starts_with(limits::RETRY_TOPIC_PREFIX)
}

/// Whether a name at the source still denotes the topic with this id.
pub(super) fn has_topic(cluster: &ClusterInfo, name: &str, id: Option<TopicId>) -> bool {
    matches!(cluster.topics.get(name), Some(Ok(topic)) if id.is_none() || topic.id == id)
}

/// The message for a topic whose configs cannot be read; `None` if it was just created or deleted.
pub(crate) fn unreadable_configs(error: &ClientError) -> Option<String> {
    match error.code() {
        Some(ResponseError::UnknownTopicOrPartition) => None,
        Some(ResponseError::TopicAuthorizationFailed) => {
            Some("the link's user may not read the configs: grant it DESCRIBE_CONFIGS at the source".to_owned())
        }
        _ => Some(format!("cannot read the configs at the source: {error}")),
    }
}

struct Pass<'a> {
    broker: &'a Broker,
    source: &'a Source,
    mirrors: BTreeMap<String, MirrorTopic>,
    problems: Problems,
}

impl Pass<'_> {
    async fn add_partitions(&mut self, topics: &[&TopicInfo]) {
        let mut requests = Vec::new();
        for topic in topics {
            if self.mirrors.get(&topic.name).is_some_and(|mirror| mirror.partitions.len() < topic.partitions.len()) {
                let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
                requests.push(NewPartitions { topic: topic.name.clone(), count, assignments: Vec::new() });
            }
        }
        if requests.is_empty() {
            return;
        }
        let results = self.broker.mirrors().controller().create_partitions(requests.clone(), TIMEOUT, false).await;
        for (request, result) in requests.iter().zip(results) {
            if let Err(error) = result {
                self.problems.add(&request.topic, format!("cannot add the source's new partitions: {error}"));
            }
        }
    }

    /// Also creates the missing mirrors. None is created without its configs, because a default could compact it.
    async fn copy_configs(&mut self, topics: &[&TopicInfo]) -> Result<(), LinkError> {
        let names: Vec<String> = topics.iter().map(|topic| topic.name.clone()).collect();
        let described = self.source.client.topic_configs(&names, Some(COPIED)).await?;
        let defaults = self.broker.metadata().topic_defaults();
        let (mut creations, mut edits) = (Vec::new(), Vec::new());
        for (topic, configs) in topics.iter().zip(described) {
            let translation = match configs {
                Ok(configs) => Translation::new(&configs, &defaults),
                Err(error) => {
                    if let Some(message) = unreadable_configs(&error) {
                        self.problems.add(&topic.name, message);
                    }
                    continue;
                }
            };
            match self.mirrors.get(&topic.name).map(|mirror| translation.changes(&mirror.config)) {
                Some(changes) if changes.is_empty() => {}
                Some(changes) => edits.push((topic.name.clone(), ConfigEdit::Changes(changes))),
                None => {
                    let mirror = Mirror { link: self.source.link.name.clone(), source_id: topic.id, is_fenced: false };
                    creations.push((translation.new_topic(topic), mirror));
                }
            }
            for message in translation.rejected {
                self.problems.add(&topic.name, message);
            }
        }
        if creations.is_empty() && edits.is_empty() {
            return Ok(());
        }
        // Configs are read by name, so they may be those of a recreated topic.
        let cluster = self.source.cluster(Some(&names)).await?;
        creations.retain(|(topic, mirror)| has_topic(&cluster, &topic.name, mirror.source_id));
        edits.retain(|(name, _)| has_topic(&cluster, name, self.mirrors[name].mirror.source_id));
        self.create(creations).await;
        self.alter(edits).await;
        Ok(())
    }

    async fn create(&mut self, creations: Vec<(NewTopic, Mirror)>) {
        let results = self.broker.mirrors().controller().create_mirrors(creations.clone(), TIMEOUT).await;
        for ((topic, mirror), result) in creations.iter().zip(results) {
            match result {
                Ok(_) => tracing::info!(link = mirror.link, topic = topic.name, "created a mirror topic"),
                // The next pass tells a conflict from the mirror of a concurrent pass.
                Err(BrokerError::TopicExists(_)) => {}
                Err(error) => self.problems.add(&topic.name, format!("cannot create the mirror: {error}")),
            }
        }
    }

    async fn alter(&mut self, edits: Vec<(String, ConfigEdit)>) {
        let results = self.broker.mirrors().controller().alter_topic_configs(edits.clone(), false).await;
        for ((name, _), result) in edits.iter().zip(results) {
            if let Err(error) = result {
                self.problems.add(name, format!("cannot copy the configs: {error}"));
            }
        }
    }
}
