//! The long polls of a broker group, indexed by partition so that an entry does not wake every idle consumer.
//!
//! A poll reads again after it registers, so a change between its read and its wait still wakes it.
//!
//! Members of a pop group compete for messages, so only one is woken. No wakeup is lost, because a poll that ends wakes
//! the next.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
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
    changed: Changed,
}

/// The partitions that have woken a poll, by its id.
type Changed = BTreeMap<u64, BTreeSet<TopicPartition>>;

type Poll = (u64, Arc<Notify>);

/// The polls of one partition.
#[derive(Default)]
struct Polls {
    /// Polls that each get every message.
    readers: Vec<Poll>,
    /// Polls that share messages, by group; the most recently woken is last.
    members: HashMap<GroupId, VecDeque<Member>>,
}

struct Member {
    poll: Poll,
    may_decline: bool,
}

/// How a poll competes for messages.
#[derive(Clone, Copy)]
pub(crate) struct Membership<'a> {
    pub(crate) group: &'a GroupId,
    /// Whether it may leave messages and wait for more. The next member is then woken too.
    pub(crate) may_decline: bool,
}

/// A poll's registration; removed on drop.
pub(crate) struct Registration {
    waiting: Arc<Mutex<Waiting>>,
    id: u64,
    partitions: Vec<TopicPartition>,
    group: Option<GroupId>,
}

impl FetchPurgatory {
    /// Notifies `poll` whenever one of the partitions changes. In a group, each change notifies one of the members.
    pub(crate) fn register(
        &self,
        partitions: Vec<TopicPartition>,
        membership: Option<Membership<'_>>,
        poll: &Arc<Notify>,
    ) -> Registration {
        let mut waiting = self.0.lock();
        let id = waiting.next_id;
        waiting.next_id += 1;
        for partition in &partitions {
            let polls = waiting.polls.entry(*partition).or_default();
            match membership {
                Some(Membership { group, may_decline }) => polls
                    .members
                    .entry(group.clone())
                    .or_default()
                    .push_back(Member { poll: (id, poll.clone()), may_decline }),
                None => polls.readers.push((id, poll.clone())),
            }
        }
        drop(waiting);
        Registration { waiting: self.0.clone(), id, partitions, group: membership.map(|of| of.group.clone()) }
    }

    /// Wakes the polls of partitions with new records.
    pub(crate) fn wake(&self, partitions: &[TopicPartition]) {
        let waiting = &mut *self.0.lock();
        if waiting.polls.is_empty() {
            return;
        }
        for partition in partitions {
            if let Some(polls) = waiting.polls.get_mut(partition) {
                polls.wake_readers(*partition, &mut waiting.changed);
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
        let waiting = &mut *self.0.lock();
        for (partition, polls) in partitions.iter().filter_map(|partition| waiting.polls.get_key_value(partition)) {
            polls.wake_all(*partition, &mut waiting.changed);
        }
    }

    /// Wakes all polls, after a change of term.
    pub(crate) fn wake_all(&self) {
        let waiting = &mut *self.0.lock();
        for (partition, polls) in &waiting.polls {
            polls.wake_all(*partition, &mut waiting.changed);
        }
    }
}

fn notify((_, poll): &Poll) {
    // The notification is stored if the poll is still reading.
    poll.notify_one();
}

fn wake_next(members: &mut VecDeque<Member>) {
    for member in &*members {
        notify(&member.poll);
        if !member.may_decline {
            break;
        }
    }
    members.rotate_left(1.min(members.len()));
}

impl Polls {
    fn wake_readers(&self, partition: TopicPartition, changed: &mut Changed) {
        for poll in &self.readers {
            changed.entry(poll.0).or_default().insert(partition);
            notify(poll);
        }
    }

    fn wake_all(&self, partition: TopicPartition, changed: &mut Changed) {
        self.wake_readers(partition, changed);
        self.members.values().flatten().for_each(|member| notify(&member.poll));
    }

    fn remove(&mut self, id: u64, group: Option<&GroupId>) {
        let Some(group) = group else {
            return self.readers.retain(|(known, _)| *known != id);
        };
        if let Some(members) = self.members.get_mut(group) {
            members.retain(|member| member.poll.0 != id);
            // It may have been woken without reading.
            wake_next(members);
            if members.is_empty() {
                self.members.remove(group);
            }
        }
    }
}

impl Registration {
    /// The partitions that have changed since the last call. They are not recorded for a member of a group. The lock keeps the
    /// partitions of one wakeup together, so that they share a response.
    pub(crate) fn take_changed(&self) -> BTreeSet<TopicPartition> {
        self.waiting.lock().changed.remove(&self.id).unwrap_or_default()
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut waiting = self.waiting.lock();
        waiting.changed.remove(&self.id);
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
        let first = Arc::new(Notify::new());
        let second = Arc::new(Notify::new());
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
    fn every_wakeup_names_its_partitions() {
        let purgatory = FetchPurgatory::default();
        let poll = Arc::new(Notify::new());
        let registration = purgatory.register(vec![partition(0), partition(1)], None, &poll);
        purgatory.wake(&[partition(1), partition(2)]);
        assert_eq!(registration.take_changed(), BTreeSet::from([partition(1)]));
        purgatory.wake_all_of(&[partition(0)]);
        assert_eq!(registration.take_changed(), BTreeSet::from([partition(0)]));
        purgatory.wake_all();
        assert_eq!(registration.take_changed(), BTreeSet::from([partition(0), partition(1)]));
        purgatory.wake_all();
        drop(registration);
        assert!(purgatory.0.lock().changed.is_empty());
    }

    #[test]
    fn one_group_member_is_woken_and_forwards_wakeup_on_drop() {
        let purgatory = FetchPurgatory::default();
        let polls: Vec<Arc<Notify>> = (0..4).map(|_| Arc::default()).collect();
        let group = |name: &str| GroupId(name.to_owned());
        let mut members: Vec<Option<Registration>> = polls[..3]
            .iter()
            .map(|poll| {
                Some(purgatory.register(
                    vec![partition(0)],
                    Some(Membership { group: &group("g"), may_decline: false }),
                    poll,
                ))
            })
            .collect();
        let _other = purgatory.register(
            vec![partition(0)],
            Some(Membership { group: &group("h"), may_decline: false }),
            &polls[3],
        );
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
