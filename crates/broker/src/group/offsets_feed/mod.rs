//! The leader's task that writes `__consumer_offsets` for lag monitors.
//!
//! The topic is derived from the rows of the consumer groups, and no coordinator relies on it. Partition N has the groups of
//! coordinator slot N, and is in that slot's broker group.
//!
//! Many clients list all topics, so only a fetch starts the task. It compares the rows with a hash of each key's last
//! record. It learns those hashes by reading the partition, so it needs no cursor and no stored format.

mod partition;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use duolog_record::group::GroupId;
use duolog_state::{StateError, TableReader, reader};
use duolog_types::limits::OFFSETS_TOPIC;
use duolog_types::{Offset, TopicPartition};
use futures_util::future::join_all;

use self::partition::PartitionFeed;
use crate::error::{BrokerError, ItemResult};
use crate::metadata::image::Topic;
use crate::metadata::routing::group_slot;
use crate::partition::PartitionService;
use crate::replica::disk_read;
use crate::replica::term::LeaderTerm;

/// The pause between two rounds. A round merges the commits since the previous one.
const INTERVAL: Duration = Duration::from_secs(1);

/// Runs until the term ends. It has no timer and collects nothing until the topic is in use.
pub(crate) async fn run(service: PartitionService, term: Arc<LeaderTerm>) {
    let mut catalog = service.metadata.subscribe_catalog();
    let mut fetched = term.offsets_feed.fetched.subscribe();
    loop {
        let topic = service.metadata.catalog().by_name(OFFSETS_TOPIC).ok().cloned();
        let fetched_id = *fetched.borrow_and_update();
        if let Some(topic) = topic.filter(|topic| fetched_id == Some(topic.id) || has_records(&term, topic)) {
            write_until_deleted(&service, &term, &topic).await;
            continue;
        }
        tokio::select! {
            biased;
            _ = catalog.changed() => {}
            _ = fetched.changed() => {}
        }
    }
}

fn hosted(term: &LeaderTerm, topic: &Topic) -> impl Iterator<Item = TopicPartition> {
    let numbers = topic.hosted_by(term.replica.id()).unwrap_or_default();
    numbers.iter().map(|&partition| TopicPartition { topic: topic.id, partition })
}

/// Whether an earlier leader has written the topic.
fn has_records(term: &LeaderTerm, topic: &Topic) -> bool {
    hosted(term, topic).any(|partition| matches!(term.replica.ends(partition), Ok(Some((_, end))) if end > Offset(0)))
}

async fn write_until_deleted(service: &PartitionService, term: &LeaderTerm, topic: &Topic) {
    let partitions = hosted(term, topic)
        .map(|partition| (partition.partition as usize, PartitionFeed::new(service, term, partition)));
    let has_listed_groups = term.replica.group().injected_bugs().stale_feed() && has_records(term, topic);
    let mut feed = Feed { service, term, partitions: partitions.collect(), has_listed_groups };
    let broker_group = term.replica.id();
    let mut has_warned = false;
    while service.metadata.catalog().by_id(topic.id).is_some() {
        match feed.round().await {
            Ok(()) => has_warned = false,
            Err(error @ BrokerError::Storage(_)) if !has_warned => {
                tracing::warn!(%broker_group, %error, "failed to update {OFFSETS_TOPIC}");
                has_warned = true;
            }
            Err(error) => tracing::debug!(%broker_group, %error, "postponed an update of {OFFSETS_TOPIC}"),
        }
        tokio::time::sleep(INTERVAL).await;
    }
    term.offsets_feed.stop_collecting();
}

struct Feed<'a> {
    service: &'a PartitionService,
    term: &'a LeaderTerm,
    /// By coordinator slot.
    partitions: BTreeMap<usize, PartitionFeed<'a>>,
    has_listed_groups: bool,
}

impl Feed<'_> {
    async fn round(&mut self) -> ItemResult<()> {
        // The collection starts before the listing, so that no change falls between them.
        let mut changed = self.term.offsets_feed.take_changes();
        if !self.has_listed_groups {
            changed.extend(disk_read::cold(|| list_groups(&*self.term.replica.tables())).await?);
            self.has_listed_groups = true;
        }
        let catalog = self.service.metadata.catalog();
        for group in changed {
            let own_slot = group_slot(&catalog, &group.0);
            for (slot, partition) in &mut self.partitions {
                // A change of the consumption mode moves a group to another slot.
                if own_slot == Some(*slot) || partition.has_group(&group) {
                    partition.mark(group.clone());
                }
            }
            tokio::task::consume_budget().await;
        }
        // Concurrent appends share a flush.
        let updates: Vec<_> = self.partitions.values_mut().map(PartitionFeed::update).collect();
        join_all(updates).await.into_iter().collect()
    }
}

fn list_groups(tables: &dyn TableReader) -> Result<BTreeSet<GroupId>, StateError> {
    let classic = reader::groups(tables)?.into_iter().map(|metadata| metadata.group);
    Ok(classic.chain(reader::groups_with_offsets(tables)?).collect())
}
