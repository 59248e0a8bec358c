//! The group coordinator's state in a term, apart from the machine that its driver owns.

use std::collections::{HashMap, HashSet};

use duolog_leader::groups::{Event, GroupMachine, ReplyBody, RequestId};
use duolog_record::group::GroupId;
use duolog_types::{LeaderEpoch, Offset, Term, TopicPartition};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};

/// Capacity of a driver's request queue.
const REQUESTS_MAX: usize = 4_096;
/// Cache capacity. A full cache is cleared, and offsets are checked again on demand.
const CHECKED_MAX: usize = 100_000;
/// Cache capacity. A full cache is cleared.
const BOUNDS_MAX: usize = 100_000;

/// What the requests of consumer groups share with the driver.
pub(crate) struct Groups {
    pub(crate) requests: mpsc::Sender<GroupRequest>,
    pub(crate) checked: CheckedOffsets,
    pub(crate) epoch_bounds: EpochBounds,
    committing: Mutex<HashSet<GroupId>>,
}

impl Groups {
    pub(super) fn new() -> (Self, mpsc::Receiver<GroupRequest>) {
        let (requests, receiver) = mpsc::channel(REQUESTS_MAX);
        let (checked, epoch_bounds, committing) = Default::default();
        (Self { requests, checked, epoch_bounds, committing }, receiver)
    }

    pub(crate) fn note_committing(&self, group: &GroupId) {
        let mut committing = self.committing.lock();
        if !committing.contains(group) {
            committing.insert(group.clone());
        }
    }

    /// Consumer groups that have committed offsets since the last call.
    pub(crate) fn take_committing(&self) -> HashSet<GroupId> {
        std::mem::take(&mut *self.committing.lock())
    }
}

/// A request to the machine.
pub(crate) enum GroupRequest {
    /// An event that gets a response.
    Submit { event: Box<dyn FnOnce(RequestId) -> Event + Send>, reply: oneshot::Sender<ReplyBody> },
    /// Inspects the machine between two events, and may emit an event atomically.
    Inspector(Inspector),
}

/// A closure that inspects a machine.
pub(crate) type Inspector = Box<dyn FnOnce(&GroupMachine) -> Option<Event> + Send>;

/// The partition term in which each committed offset was validated.
#[derive(Default)]
pub(crate) struct CheckedOffsets(Mutex<Checked>);

#[derive(Default)]
struct Checked {
    of: HashMap<GroupId, HashMap<TopicPartition, Term>>,
    count: usize,
}

impl CheckedOffsets {
    pub(crate) fn contains(&self, group: &GroupId, partition: TopicPartition, partition_term: Term) -> bool {
        self.0.lock().of.get(group).and_then(|of| of.get(&partition)) == Some(&partition_term)
    }

    pub(crate) fn insert(&self, group: &GroupId, partition: TopicPartition, partition_term: Term) {
        let mut checked = self.0.lock();
        if checked.count >= CHECKED_MAX {
            *checked = Checked::default();
        }
        let known = checked.of.entry(group.clone()).or_default().insert(partition, partition_term);
        checked.count += usize::from(known.is_none());
    }
}

/// Where the applied records of an epoch and of all earlier ones end.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct EpochBound {
    pub(crate) end: Offset,
    /// Whether a record of a later epoch is at `end`.
    pub(crate) has_successor: bool,
}

/// The bounds that leaders have reported.
#[derive(Default)]
pub(crate) struct EpochBounds(Mutex<HashMap<(TopicPartition, LeaderEpoch), EpochBound>>);

impl EpochBounds {
    pub(crate) fn get(&self, partition: TopicPartition, epoch: LeaderEpoch) -> Option<EpochBound> {
        self.0.lock().get(&(partition, epoch)).copied()
    }

    pub(crate) fn insert(&self, partition: TopicPartition, epoch: LeaderEpoch, bound: EpochBound) {
        let mut bounds = self.0.lock();
        if bounds.len() >= BOUNDS_MAX {
            bounds.clear();
        }
        bounds.insert((partition, epoch), bound);
    }
}
