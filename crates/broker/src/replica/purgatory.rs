//! The long polls of a broker group, indexed by partition so that an entry does not wake every idle consumer.
//!
//! A poll reads again after it registers, so a change between its read and its wait still wakes it. A fetch starts a [`Watch`]
//! before it reads instead. A watch ends with its first wakeup, so an abandoned fetch session does not slow later writes.
//!
//! Members of a pop group compete for messages, so only one is woken. No wakeup is lost, because a poll that ends wakes
//! the next.

use std::collections::{HashMap, VecDeque};
use std::mem;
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
    watchers: Vec<Watcher>,
    /// Polls that each get every message.
    readers: Vec<Poll>,
    /// Polls that share messages, by group; the most recently woken is last.
    members: HashMap<GroupId, VecDeque<Member>>,
}

struct Watcher {
    id: u64,
    key: u64,
    changes: Arc<Changes>,
}

/// The keys of the watches of one fetch or session that have been woken.
#[derive(Default)]
pub(crate) struct Changes {
    keys: Mutex<Vec<u64>>,
    pub(crate) wakeup: Notify,
}

/// The wait for the next change of one partition; removed on drop.
pub(crate) struct Watch {
    waiting: Arc<Mutex<Waiting>>,
    id: u64,
    partition: TopicPartition,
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

    /// Adds `key` to `changes` at the next change of the partition.
    pub(crate) fn watch(&self, partition: TopicPartition, key: u64, changes: &Arc<Changes>) -> Watch {
        let mut waiting = self.0.lock();
        let id = waiting.next_id;
        waiting.next_id += 1;
        waiting.polls.entry(partition).or_default().watchers.push(Watcher { id, key, changes: changes.clone() });
        Watch { waiting: self.0.clone(), id, partition }
    }

    /// Wakes the polls of partitions with new records.
    pub(crate) fn wake(&self, partitions: &[TopicPartition]) {
        self.wake_with(partitions, wake_next);
    }

    /// Wakes one member of a group.
    pub(crate) fn wake_one(&self, partition: TopicPartition, group: &GroupId) {
        if let Some(polls) = self.0.lock().polls.get_mut(&partition) {
            polls.members.get_mut(group).into_iter().for_each(wake_next);
        }
    }

    /// Wakes all polls of these partitions, after a change of their topics.
    pub(crate) fn wake_all_of(&self, partitions: &[TopicPartition]) {
        self.wake_with(partitions, |members| members.iter().for_each(|member| notify(&member.poll)));
    }

    /// Wakes all polls, after a change of term.
    pub(crate) fn wake_all(&self) {
        let partitions: Vec<TopicPartition> = self.0.lock().polls.keys().copied().collect();
        self.wake_all_of(&partitions);
    }

    fn wake_with(&self, partitions: &[TopicPartition], wake_members: fn(&mut VecDeque<Member>)) {
        let mut waiting = self.0.lock();
        if waiting.polls.is_empty() {
            return;
        }
        let mut woken = Vec::new();
        for partition in partitions {
            let Some(polls) = waiting.polls.get_mut(partition) else { continue };
            for Watcher { key, changes, .. } in polls.watchers.drain(..) {
                changes.keys.lock().push(key);
                woken.push(changes);
            }
            polls.readers.iter().for_each(notify);
            polls.members.values_mut().for_each(wake_members);
        }
        drop(waiting);
        // All keys are added first, so that the partitions of one wakeup share a response.
        for changes in woken {
            changes.wakeup.notify_one();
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
    fn is_empty(&self) -> bool {
        self.watchers.is_empty() && self.readers.is_empty() && self.members.is_empty()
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

impl Changes {
    /// The keys that were added since the last call.
    pub(crate) fn take(&self) -> Vec<u64> {
        mem::take(&mut *self.keys.lock())
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let mut waiting = self.waiting.lock();
        if let Some(polls) = waiting.polls.get_mut(&self.partition) {
            polls.watchers.retain(|watcher| watcher.id != self.id);
            if polls.is_empty() {
                waiting.polls.remove(&self.partition);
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
                if polls.is_empty() {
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
    fn watch_reports_the_first_wakeup_of_any_kind() {
        let purgatory = FetchPurgatory::default();
        let changes = Arc::new(Changes::default());
        let watches = [0_u32, 1, 2].map(|number| purgatory.watch(partition(number), number.into(), &changes));
        drop(purgatory.watch(partition(1), 9, &changes));
        let woken = || (changes.take(), is_woken(&changes.wakeup));
        purgatory.wake(&[partition(1), partition(3)]);
        assert_eq!(woken(), (vec![1], true));
        purgatory.wake(&[partition(1)]);
        assert_eq!(woken(), (Vec::new(), false));
        purgatory.wake_all_of(&[partition(0)]);
        assert_eq!(woken(), (vec![0], true));
        purgatory.wake_all();
        assert_eq!(woken(), (vec![2], true));
        drop(watches);
        assert!(purgatory.0.lock().polls.is_empty());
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
