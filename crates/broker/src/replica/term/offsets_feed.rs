//! What fetches and apply tell the task that writes `__consumer_offsets`.

use std::collections::BTreeSet;

use duolog_record::group::GroupId;
use duolog_types::TopicId;
use parking_lot::Mutex;
use tokio::sync::watch;

#[derive(Default)]
pub(crate) struct OffsetsFeed {
    /// The id of the topic, once a client has fetched from it in this term.
    pub(crate) fetched: watch::Sender<Option<TopicId>>,
    /// `None` while the topic is not written.
    changed: Mutex<Option<BTreeSet<GroupId>>>,
}

impl OffsetsFeed {
    pub(crate) fn note_fetch(&self, topic: TopicId) {
        self.fetched.send_if_modified(|fetched| fetched.replace(topic) != Some(topic));
    }

    pub(super) fn note_change(&self, group: &GroupId) {
        if let Some(changed) = self.changed.lock().as_mut().filter(|changed| !changed.contains(group)) {
            changed.insert(group.clone());
        }
    }

    /// The consumer groups that have changed since the last call. The first call starts the collection.
    pub(crate) fn take_changes(&self) -> BTreeSet<GroupId> {
        self.changed.lock().replace(BTreeSet::new()).unwrap_or_default()
    }

    pub(crate) fn stop_collecting(&self) {
        *self.changed.lock() = None;
    }
}
