//! The topics that a replica hosts. The row of a deleted topic stays for ever, so periodic tasks must not scan the table.

use std::collections::BTreeSet;

use duolog_state::rows::TopicRow;
use duolog_state::{StateError, reader};
use duolog_types::{TopicConfig, TopicId, TopicPartition};
use parking_lot::Mutex;

use crate::replica::Replica;

/// The ids of the topics that are not deleted; `None` if they could not be loaded.
#[derive(Default)]
pub(super) struct LiveTopics(Mutex<Option<BTreeSet<TopicId>>>);

impl LiveTopics {
    pub(super) fn load(&self, rows: Option<&[(TopicId, TopicRow)]>) {
        let ids = rows.map(|rows| rows.iter().filter(|(_, row)| is_live(row)).map(|(id, _)| *id).collect());
        *self.0.lock() = ids;
    }

    pub(super) fn insert(&self, id: TopicId) {
        if let Some(ids) = self.0.lock().as_mut() {
            ids.insert(id);
        }
    }

    pub(super) fn remove(&self, id: TopicId) {
        if let Some(ids) = self.0.lock().as_mut() {
            ids.remove(&id);
        }
    }
}

impl Replica {
    /// The rows of the topics that are not deleted, by id. It may lack a new topic during an apply.
    pub(crate) fn live_topics(&self) -> Result<Vec<(TopicId, TopicRow)>, StateError> {
        let ids = self.live_topics.0.lock().clone();
        let tables = self.tables();
        let mut topics = if ids.is_some() { Vec::new() } else { reader::hosted_topics(&*tables)? };
        for id in ids.into_iter().flatten() {
            topics.extend(reader::hosted_topic(&*tables, id)?.map(|row| (id, row)));
        }
        topics.retain(|(_, row)| is_live(row));
        Ok(topics)
    }

    /// The partitions of the live topics whose config matches, in order.
    pub(crate) fn partitions_with(&self, matches: fn(&TopicConfig) -> bool) -> Result<Vec<TopicPartition>, StateError> {
        let mut found = Vec::new();
        for (topic, row) in self.live_topics()? {
            if let TopicRow::Live { partitions, config, .. } = row
                && matches(&config)
            {
                found.extend(partitions.into_iter().map(|partition| TopicPartition { topic, partition }));
            }
        }
        Ok(found)
    }

    /// The partitions that this replica hosts; none if the state is unreadable.
    pub(crate) fn hosted_partitions(&self) -> Vec<TopicPartition> {
        self.partitions_with(|_| true).unwrap_or_default()
    }
}

fn is_live(row: &TopicRow) -> bool {
    matches!(row, TopicRow::Live { .. })
}
