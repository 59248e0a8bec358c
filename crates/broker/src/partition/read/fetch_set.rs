//! The partitions of a fetch, which a session keeps between its requests.
//!
//! ```text
//! insert ─▶ due ─▶ a fetch reads it ─┬─ records, an error or unread data ─▶ it leaves the set
//!            ▲                       └─ the consumer is at the end ───────▶ idle
//!            └─ a wakeup, another `GroupState`, other `Conditions`, or `IDLE_MAX` ─┘
//! ```
//!
//! Invariant: a read of an idle partition would repeat its last result. The watch, the state and the conditions all precede
//! that read. The set holds no replica, so it delays no deletion.
//!
//! Only end offsets rely on wakeups. Each fetch compares all else, because a new kind of change could forget to set a
//! mark. A lasting watch would let each abandoned session slow every later write. A fetch without a session reads every
//! partition, and one new log start causes a read of all partitions of its broker group.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use duolog_raft::group::Leadership;
use duolog_types::{BrokerGroupId, IsolationLevel, NodeId};
use tokio::time::Instant;

use crate::metadata::image::TopicRef;
use crate::partition::read::fetch::FetchPartition;
use crate::replica::Replica;
use crate::replica::manager::ReplicaManager;
use crate::replica::purgatory::{Changes, Watch};

/// A fetch reads all partitions if none has done so for this long. That bounds the harm of a lost wakeup.
const IDLE_MAX: Duration = Duration::from_secs(10);

/// The partitions of a fetch, by their position in the fill order.
#[derive(Default)]
pub struct FetchSet {
    /// Otherwise it serves one fetch, and no partition becomes idle.
    pub(super) is_of_session: bool,
    /// Its keys are positions.
    pub(super) changes: Arc<Changes>,
    due: BTreeMap<u64, FetchPartition>,
    idle: BTreeMap<u64, IdlePartition>,
    /// It has the group of every idle partition. `None` if the replica did not serve.
    groups: BTreeMap<BrokerGroupId, Option<GroupState>>,
    last_full_scan: Option<(Conditions, Instant)>,
}

struct IdlePartition {
    request: FetchPartition,
    group: BrokerGroupId,
    _watch: Watch,
}

/// What the results of all partitions depend on.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Conditions {
    pub(super) catalog_version: u64,
    pub(super) isolation: IsolationLevel,
    /// Whether this node sends the consumers of its followers back to the leaders.
    pub(super) avoids_consumers: bool,
}

/// What the results of a broker group's partitions depend on, besides their end offsets.
#[derive(PartialEq, Eq)]
struct GroupState {
    leadership: Leadership,
    fenced_count: usize,
    log_starts_version: u64,
    nearby_followers: Vec<NodeId>,
}

impl GroupState {
    /// `None` unless the replica leads under a valid lease, or is in sync with its leader.
    fn of(replica: &Replica, nearby: &[NodeId]) -> Option<Self> {
        let leadership = replica.leadership();
        let serves = if leadership.is_self {
            replica.accepts_requests() && replica.term().is_some_and(|term| term.has_lease())
        } else {
            replica.follows_leader()
        };
        (serves && !replica.is_closed()).then(|| Self {
            leadership,
            fenced_count: replica.fenced_count(),
            log_starts_version: replica.log_starts_version(),
            nearby_followers: replica.close_followers_among(nearby),
        })
    }
}

impl FetchSet {
    /// The partitions of a single fetch, with positions from 0.
    #[must_use]
    pub fn of_request(partitions: Vec<FetchPartition>) -> Self {
        Self { due: (0_u64..).zip(partitions).collect(), ..Self::default() }
    }

    /// The partitions of a session, by position. The first fetch reads all of them.
    #[must_use]
    pub fn of_session(partitions: BTreeMap<u64, FetchPartition>) -> Self {
        Self { is_of_session: true, due: partitions, ..Self::default() }
    }

    /// Whether it has no partition, idle or not.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.due.is_empty() && self.idle.is_empty()
    }

    /// Whether fetches skip the partition at this position until it changes.
    #[must_use]
    pub fn is_idle(&self, position: u64) -> bool {
        self.idle.contains_key(&position)
    }

    /// The topic of each partition, in any order.
    pub fn topics(&self) -> impl Iterator<Item = &TopicRef> {
        self.due.values().map(|request| &request.topic).chain(self.idle.values().map(|idle| &idle.request.topic))
    }

    /// Adds or replaces a partition. The next fetch reads it.
    pub fn insert(&mut self, position: u64, request: FetchPartition) {
        self.idle.remove(&position);
        self.due.insert(position, request);
    }

    /// Removes the partition at this position, if there is one.
    pub fn remove(&mut self, position: u64) {
        self.idle.remove(&position);
        self.due.remove(&position);
    }

    /// Removes the partitions of some topics, and returns them in order.
    pub fn remove_topics(&mut self, is_removed: impl Fn(&TopicRef) -> bool) -> Vec<(u64, FetchPartition)> {
        self.make_due(|idle| is_removed(&idle.request.topic));
        self.due.extract_if(.., |_, request| is_removed(&request.topic)).collect()
    }

    /// Starts a fetch. It makes all partitions due if a full scan is.
    pub(super) fn check_conditions(&mut self, conditions: Conditions, now: Instant) {
        if self.last_full_scan.is_none_or(|(known, at)| known != conditions || now >= at + IDLE_MAX) {
            self.last_full_scan = Some((conditions, now));
            self.groups.clear();
            self.make_due(|_| true);
        }
    }

    /// Makes the partitions of changed broker groups due. The caller MUST keep no result of an earlier read.
    pub(super) fn check_groups(&mut self, replicas: &ReplicaManager, nearby: &[NodeId]) {
        for (group, known) in mem::take(&mut self.groups) {
            if let Some(state) = &known
                && let Some(replica) = replicas.local(group)
                && GroupState::of(&replica, nearby) == known
            {
                if !state.leadership.is_self {
                    replica.group().note_read();
                }
                if replica.group().injected_bugs().lost_wakeups() {
                    self.changes.take();
                }
                self.groups.insert(group, known);
            } else {
                self.make_due(|idle| idle.group == group);
            }
        }
    }

    /// Makes the woken partitions due. Returns the positions of the other woken ones, which the fetch may hold.
    pub(super) fn check_wakeups(&mut self) -> Vec<u64> {
        let mut others = Vec::new();
        for position in self.changes.take() {
            if let Some(idle) = self.idle.remove(&position) {
                self.due.insert(position, idle.request);
            } else {
                others.push(position);
            }
        }
        others
    }

    pub(super) fn take_due(&mut self) -> BTreeMap<u64, FetchPartition> {
        mem::take(&mut self.due)
    }

    /// Records the state of a broker group before the first read in it.
    pub(super) fn note_group(&mut self, replica: &Replica, nearby: &[NodeId]) {
        if self.is_of_session {
            self.groups.entry(replica.id()).or_insert_with(|| GroupState::of(replica, nearby));
        }
    }

    /// `watch` and [`Self::note_group`] MUST precede the partition's last read.
    pub(super) fn keep_idle(&mut self, position: u64, request: &FetchPartition, group: BrokerGroupId, watch: Watch) {
        if self.is_of_session {
            self.idle.insert(position, IdlePartition { request: request.clone(), group, _watch: watch });
        }
    }

    fn make_due(&mut self, is_due: impl Fn(&IdlePartition) -> bool) {
        let due = self.idle.extract_if(.., |_, idle| is_due(idle));
        self.due.extend(due.map(|(position, idle)| (position, idle.request)));
    }
}
