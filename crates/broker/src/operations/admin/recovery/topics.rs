//! The changes of topics that a data group has applied, and that a rebuilt catalog has lost. The catalog takes the newest of them.
//!
//! A data group does not store names. So a topic whose creation is lost gets a name from its id.

use std::collections::BTreeMap;
use std::fmt;

use duolog_state::command::{CatalogCommand, Response};
use duolog_state::reader;
use duolog_state::rows::{CatalogTopic, TopicRow};
use duolog_types::{BrokerGroupId, TopicConfig, TopicId};
use serde::{Deserialize, Serialize};

use super::{STEP_LIMIT, await_catalog};
use crate::clock::deadline;
use crate::controller::unexpected;
use crate::error::ItemResult;
use crate::operations::Operations;
use crate::partition::leader_query::{Leader, LeaderQuery, ask};
use crate::replica::disk_read;

const NAME_PREFIX: &str = "recovered-";

/// A change of a topic that the rebuilt catalog lacked.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TopicRepair {
    /// The name of the topic.
    pub topic: String,
    change: String,
    /// Why the catalog has rejected the change; `None` if it was repeated.
    pub rejection: Option<String>,
}

impl fmt::Display for TopicRepair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { topic, change, rejection } = self;
        match rejection {
            None => write!(f, "topic {topic}: repeated {change}"),
            Some(reason) => write!(f, "topic {topic}: could NOT repeat {change}: {reason}"),
        }
    }
}

/// What the data groups together know of a topic.
#[derive(Default)]
struct HostedTopic {
    version: u64,
    config: TopicConfig,
    hosts: BTreeMap<u32, BrokerGroupId>,
    is_deleted: bool,
}

impl HostedTopic {
    fn add(&mut self, group: BrokerGroupId, row: TopicRow) {
        let TopicRow::Live { catalog_version, partitions, config } = row else {
            self.is_deleted = true;
            return;
        };
        self.hosts.extend(partitions.into_iter().map(|partition| (partition, group)));
        if catalog_version > self.version {
            self.version = catalog_version;
            self.config = config;
        }
    }

    /// The hosts of the partitions from `first` on. One that no group has starts empty, beside the next one.
    fn hosts_from(&self, first: usize) -> Vec<BrokerGroupId> {
        (first as u32..).map_while(|partition| self.hosts.range(partition..).next().map(|(_, host)| *host)).collect()
    }

    /// The next change that the catalog lacks, with its description.
    fn next_change(&self, id: TopicId, stored: &CatalogTopic) -> Option<(CatalogCommand, &'static str)> {
        let expected_version = stored.version;
        let alter = |config| CatalogCommand::AlterTopicConfig { id, config, expected_version };
        let added = self.hosts_from(stored.partitions.len());
        if self.is_deleted && stored.config.is_protected() {
            let config = stored.config.altered([("duolog.deletion.protection", Some("false"))]).ok()?;
            Some((alter(config), "the removal of its protection"))
        } else if self.is_deleted {
            Some((CatalogCommand::DeleteTopic { id }, "its deletion"))
        } else if !added.is_empty() {
            Some((CatalogCommand::AddPartitions { id, added, expected_version }, "the addition of partitions"))
        } else {
            // A recovered mirror has lost its link.
            let config = self.config.clone().with_mirror(stored.config.mirror().and(self.config.mirror()));
            let is_same = config.explicit().eq(stored.config.explicit()) && config.mirror() == stored.config.mirror();
            (!is_same).then(|| (alter(config), "a change of its configs"))
        }
    }
}

/// Repeats the lost changes in the catalog.
pub(super) async fn repair(operations: &Operations) -> ItemResult<Vec<TopicRepair>> {
    await_catalog(operations).await?;
    let replicas = &operations.replicas;
    let recovery = reader::recovery(&*replicas.system().tables())?;
    let Some(kept_version) = recovery.and_then(|recovery| recovery.kept_version) else { return Ok(Vec::new()) };
    let mut topics = BTreeMap::<TopicId, HostedTopic>::new();
    for group in operations.metadata().data_groups()? {
        for (id, row) in ask(replicas, group, ListNewerTopics(kept_version), deadline(STEP_LIMIT)).await? {
            topics.entry(id).or_default().add(group, row);
        }
    }
    let mut notes = Vec::new();
    for (id, hosted) in topics {
        for repair in repair_topic(operations, id, &hosted).await? {
            tracing::warn!(%repair, "the rebuilt catalog lacked a change of a topic");
            notes.push(repair);
        }
    }
    Ok(notes)
}

async fn repair_topic(operations: &Operations, id: TopicId, hosted: &HostedTopic) -> ItemResult<Vec<TopicRepair>> {
    let system = operations.replicas.system();
    let recovered_name = format!("{NAME_PREFIX}{id}");
    let mut notes = Vec::new();
    loop {
        let stored = reader::topic_by_id(&*system.tables(), id)?;
        let change = match &stored {
            Some(stored) => hosted.next_change(id, stored),
            None if hosted.hosts.is_empty() || reader::deleted_topic(&*system.tables(), id)?.is_some() => None,
            None => {
                let create = CatalogCommand::CreateTopic {
                    name: recovered_name.clone(),
                    id,
                    partitions: hosted.hosts_from(0),
                    config: hosted.config.clone().with_mirror(None),
                    timestamp: operations.clock().now(),
                };
                Some((create, "its creation, under this name because its own is lost"))
            }
        };
        let Some((command, description)) = change else { return Ok(notes) };
        let name = stored.map_or_else(|| recovered_name.clone(), |stored| stored.name);
        let repair = TopicRepair { topic: name, change: description.to_owned(), rejection: None };
        match operations.controller().propose(command, deadline(STEP_LIMIT)).await? {
            Response::TopicCreated { .. } | Response::TopicChanged { .. } => notes.push(repair),
            // The data groups keep what they have, and the other topics must not wait.
            Response::Invalid(reason) => {
                notes.push(TopicRepair { rejection: Some(reason.to_string()), ..repair });
                return Ok(notes);
            }
            other => return Err(unexpected(&other)),
        }
        await_catalog(operations).await?;
    }
}

/// Returns the topics of a data group that have a catalog version above this one.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct ListNewerTopics(u64);

impl LeaderQuery for ListNewerTopics {
    const NAME: &'static str = "recovery.list_newer_topics";
    type Response = Vec<(TopicId, TopicRow)>;

    async fn read(self, leader: &Leader<'_>) -> ItemResult<Self::Response> {
        let mut topics = disk_read::cold(|| reader::hosted_topics(&*leader.replica.tables())).await?;
        topics.retain(|(_, TopicRow::Live { catalog_version, .. } | TopicRow::Deleted { catalog_version })| {
            *catalog_version > self.0
        });
        Ok(topics)
    }
}
