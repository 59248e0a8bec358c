//! The long polls of a broker group, indexed by partition so that an entry does not wake every idle consumer.
//!
//! A poll reads again after it registers, so a change between its read and its wait still wakes it.
//!
//! Members of a pop group compete for messages, so only one is woken. No wakeup is lost, because a poll that ends wakes
//! the next.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use duolog_record::group::GroupId;
use duolog_types::TopicPartition;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// Registered polls.
#[derive(Default)]
pub(crate) struct FetchPurgatory(Arc<Mutex<Waiting>>);

#[derive(Default)]
struct Waiting {
    next_id: u64,
    polls: HashMap<TopicPartition, Polls>,
}

type Poll = (u64, Arc<Notify>);

/// The polls of one partition.
#[derive(Default)]
struct Polls {
    /// Polls that each get every message.
    readers: Vec<Poll>,
    /// Polls that share messages, by group; the most recently woken is last.
    members: HashMap<GroupId, VecDeque<Poll>>,
}

/// A poll's registration; removed on drop.
pub(crate) struct Registration {
    waiting: Arc<Mutex<Waiting>>,
    id: u64,
    partitions: Vec<TopicPartition>,
    group: Option<GroupId>,
}

impl FetchPurgatory {
    /// Notifies `poll` whenever one of the partitions changes. With a `group`, each change notifies one of its members.
    pub(crate) fn register(
        &self,
        partitions: Vec<TopicPartition>,
        group: Option<GroupId>,
        poll: &Arc<Notify>,
    ) -> Registration {
        let mut waiting = self.0.lock();
        let id = waiting.next_id;
        waiting.next_id += 1;
        for partition in &partitions {
            let polls = waiting.polls.entry(*partition).or_default();
            match &group {
                Some(group) => polls.members.entry(group.clone()).or_default().push_back((id, poll.clone())),
                None => polls.readers.push((id, poll.clone())),
            }
        }
        drop(waiting);
        Registration { waiting: self.0.clone(), id, partitions, group }
    }

    /// Wakes the polls of partitions with new records.
    pub(crate) fn wake(&self, partitions: &[TopicPartition]) {
        let mut waiting = self.0.lock();
        if waiting.polls.is_empty() {
            return;
        }
        for partition in partitions {
            if let Some(polls) = waiting.polls.get_mut(partition) {
                polls.readers.iter().for_each(notify);
                polls.members.values_mut().for_each(wake_next);
            }
        }
    }

    /// Wakes one member of a group.
    pub(crate) fn wake_one(&self, partition: TopicPartition, group: &GroupId) {
        if let Some(polls) = self.0.lock().polls.get_mut(&partition) {
            polls.members.get_mut(group).into_iter().for_each(wake_next);
        }
    }

    /// Wakes all polls of these partitions, after a change of their topics.
    pub(crate) fn wake_all_of(&self, partitions: &[TopicPartition]) {
        let waiting = self.0.lock();
        partitions.iter().filter_map(|partition| waiting.polls.get(partition)).for_each(Polls::wake_all);
    }

    /// Wakes all polls, after a change of term.
    pub(crate) fn wake_all(&self) {
        self.0.lock().polls.values().for_each(Polls::wake_all);
    }
}

fn notify((_, poll): &Poll) {
    // The notification is stored if the poll is still reading.
    poll.notify_one();
}

fn wake_next(members: &mut VecDeque<Poll>) {
    members.front().into_iter().for_each(notify);
    members.rotate_left(1.min(members.len()));
}

impl Polls {
    fn wake_all(&self) {
        self.readers.iter().chain(self.members.values().flatten()).for_each(notify);
    }

    fn remove(&mut self, id: u64, group: Option<&GroupId>) {
        let Some(group) = group else {
            return self.readers.retain(|(known, _)| *known != id);
        };
        if let Some(members) = self.members.get_mut(group) {
            members.retain(|(known, _)| *known != id);
            // It may have been woken without reading.
            wake_next(members);
            if members.is_empty() {
                self.members.remove(group);
            }
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut waiting = self.waiting.lock();
        for partition in &self.partitions {
            if let Some(polls) = waiting.polls.get_mut(partition) {
                polls.remove(self.id, self.group.as_ref());
                if polls.readers.is_empty() && polls.members.is_empty() {
                    waiting.polls.remove(partition);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use duolog_types::TopicId;
    use futures_util::FutureExt;

    use super::*;

    fn partition(number: u32) -> TopicPartition {
        TopicPartition { topic: TopicId([1; 16]), partition: number }
    }

    fn is_woken(poll: &Notify) -> bool {
        poll.notified().now_or_never().is_some()
    }

    #[test]
    fn poll_is_woken_only_by_its_partitions_until_dropped() {
        let purgatory = FetchPurgatory::default();
        let (first, second) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
        let registration = purgatory.register(vec![partition(0), partition(1)], None, &first);
        let _other = purgatory.register(vec![partition(1)], None, &second);
        purgatory.wake(&[partition(0)]);
        assert_eq!((is_woken(&first), is_woken(&second)), (true, false));
        purgatory.wake(&[partition(1), partition(1)]);
        assert_eq!((is_woken(&first), is_woken(&second)), (true, true));
        purgatory.wake(&[partition(2)]);
        assert_eq!((is_woken(&first), is_woken(&second)), (false, false));
        drop(registration);
        purgatory.wake_all();
        assert_eq!((is_woken(&first), is_woken(&second)), (false, true));
        assert_eq!(purgatory.0.lock().polls.len(), 1, "partitions without polls are removed");
    }

    #[test]
    fn one_group_member_is_woken_and_forwards_wakeup_on_drop() {
        let purgatory = FetchPurgatory::default();
        let polls: Vec<Arc<Notify>> = (0..4).map(|_| Arc::default()).collect();
        let group = |name: &str| GroupId(name.to_owned());
        let mut members: Vec<Option<Registration>> = polls[..3]
            .iter()
            .map(|poll| Some(purgatory.register(vec![partition(0)], Some(group("g")), poll)))
            .collect();
        let _other = purgatory.register(vec![partition(0)], Some(group("h")), &polls[3]);
        let woken = || polls.iter().map(|poll| is_woken(poll)).collect::<Vec<bool>>();
        purgatory.wake(&[partition(0)]);
        assert_eq!(woken(), [true, false, false, true]);
        purgatory.wake_one(partition(0), &group("g"));
        assert_eq!(woken(), [false, true, false, false], "the next one");
        // The poll was woken, but its client disconnected before it read.
        purgatory.wake_one(partition(0), &group("g"));
        members[2] = None;
        assert_eq!(woken(), [true, false, true, false]);
        members.clear();
        purgatory.wake_all();
        assert_eq!(woken(), [false, true, false, true], "notified before it ended; no member is left");
    }
}
