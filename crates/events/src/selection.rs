//! The selection of events, and the merge of several nodes' records.
//!
//! A replica that catches up records old changes with new times. An event therefore gets the earliest time of any record. To
//! make that record reach the merge, nodes select by log position, and only the merge applies `since`.

use duolog_types::TimestampMs;
use duolog_types::events::{Category, EventId, EventRecord, Subject};
use serde::{Deserialize, Serialize};

/// The events that a reader wants. Holes match every category and topic, because they may hide a match.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Selection {
    /// The earliest time, inclusive.
    pub since: Option<TimestampMs>,
    /// The latest time, inclusive.
    pub until: Option<TimestampMs>,
    /// `None` selects all.
    pub category: Option<Category>,
    /// Selects the changes of one topic.
    pub topic: Option<String>,
    /// The number of the newest matches.
    pub limit: usize,
}

/// The selected events.
#[derive(Debug, Clone)]
pub struct Timeline {
    /// Each event once, the oldest first.
    pub events: Vec<EventRecord>,
    /// Whether older events match too.
    pub is_truncated: bool,
}

impl Selection {
    /// Selects every event.
    pub const ALL: Self = Self { since: None, until: None, category: None, topic: None, limit: usize::MAX };

    /// Merges the records of any nodes, in any order.
    #[must_use]
    pub fn merge(&self, records: Vec<EventRecord>) -> Timeline {
        let mut events = self.candidates(records);
        // No entry was applied after its successor, even if only a late replica still has its event.
        for position in (1..events.len()).rev() {
            let EventRecord { id, time, .. } = events[position];
            let earlier = &mut events[position - 1];
            if matches!(id, EventId::Applied { .. }) && have_same_source(earlier.id, id) {
                earlier.time = earlier.time.min(time);
            }
        }
        events.retain(|event| self.since.is_none_or(|since| since <= event.time));
        events.sort_by_key(|event| (event.time, event.id));
        let excess = events.len().saturating_sub(self.limit);
        Timeline { events: events.split_off(excess), is_truncated: excess > 0 }
    }

    /// The last matches of each node and broker group, sorted by id. One more than the limit shows a truncation.
    pub(crate) fn candidates(&self, mut records: Vec<EventRecord>) -> Vec<EventRecord> {
        records.retain(|record| self.may_match(record));
        records.sort_by_key(|record| (record.id, record.time));
        records.dedup_by_key(|record| record.id);
        let count = self.limit.saturating_add(1);
        let sources = records.chunk_by(|a, b| have_same_source(a.id, b.id));
        sources.flat_map(|source| &source[source.len().saturating_sub(count)..]).cloned().collect()
    }

    pub(crate) fn includes(&self, category: Category) -> bool {
        category == Category::Hole || self.category.is_none_or(|selected| selected == category)
    }

    fn may_match(&self, record: &EventRecord) -> bool {
        let category = record.description.category;
        let has_topic = match (&self.topic, &record.description.subject) {
            (None, _) => true,
            (Some(selected), Subject::Topic(topic)) => selected == topic,
            (Some(_), _) => category == Category::Hole,
        };
        has_topic && self.includes(category) && self.until.is_none_or(|until| record.time <= until)
    }
}

fn have_same_source(first: EventId, second: EventId) -> bool {
    match (first, second) {
        (EventId::Local { node: a, .. }, EventId::Local { node: b, .. }) => a == b,
        (EventId::Applied { group: a, .. }, EventId::Applied { group: b, .. }) => a == b,
        _ => false,
    }
}
