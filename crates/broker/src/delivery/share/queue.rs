//! The queue of a share group at the leader, and what follows each change: the update, the timer and the next long poll.

use std::sync::Arc;

use duolog_leader::pop::QueueKind;
use duolog_record::group::GroupId;
use duolog_types::{ShareConfig, TimestampMs};

use crate::delivery::PopService;
use crate::delivery::share::progress::{self, poll_name};
use crate::error::{BrokerError, ItemResult};
use crate::partition::read::reader::PartitionReader;
use crate::replica::term::LeaderTerm;
use crate::replica::term::queues::{Commit, Queue, QueueHandle};

/// The queue of a share group in a partition that this node leads.
pub(super) struct ShareQueue {
    pub(super) term: Arc<LeaderTerm>,
    pub(super) handle: QueueHandle,
}

impl ShareQueue {
    pub(super) async fn of(service: &PopService, reader: &PartitionReader, group: &GroupId) -> ItemResult<Self> {
        // A catalog that is still loading may lack the group's dead-letter topic.
        if service.metadata.is_behind(&service.metadata.catalog()) {
            return Err(BrokerError::LeaderNotAvailable);
        }
        let term = reader.leader_term().await?;
        term.queues.check_capacity(QueueKind::Share, group, reader.partition)?;
        let handle = progress::open(&term, group, reader.partition).await?;
        Ok(Self { term, handle })
    }

    /// Changes the queue outside a fetch, and wakes a member if records are available afterwards.
    pub(super) async fn change<T>(
        &self,
        service: &PopService,
        reader: &PartitionReader,
        change: impl FnOnce(&mut Queue, &ShareConfig, TimestampMs) -> T,
    ) -> (T, Option<Commit>) {
        let mut queue = self.handle.lock().await;
        let config = service.metadata.share_config(queue.pop.group());
        let now = reader.replica.clock().now();
        queue.pop.expire_locks(&config, now);
        let result = change(&mut queue, &config, now);
        self.wake_member(reader, &queue, &config, now);
        (result, publish(service, &self.term, &mut queue, now))
    }

    /// Wakes one long poll if it can acquire records. That poll wakes the next.
    pub(super) fn wake_member(&self, reader: &PartitionReader, queue: &Queue, config: &ShareConfig, now: TimestampMs) {
        if let Ok(offsets) = reader.leader_offsets(self.term.number)
            && queue.pop.first_available(offsets.readable_end(config.isolation), config, now).is_some()
        {
            reader.replica.purgatory().wake_one(reader.partition, &poll_name(queue.pop.group()));
        }
    }
}

/// Submits the changes of a locked queue, if it has any, and sets its timer. The locks that are due at `now` must have expired.
pub(super) fn publish(service: &PopService, term: &LeaderTerm, queue: &mut Queue, now: TimestampMs) -> Option<Commit> {
    let has_letters = !queue.is_storing && queue.pop.dead_letters().next().is_some();
    if let Some(due) = has_letters.then_some(now).or(queue.pop.next_due(now))
        && queue.timer.is_none_or(|timer| due < timer)
    {
        let timers = &term.share_timers;
        let group = queue.pop.group();
        let partition = queue.pop.partition();
        if let Some(later) = queue.timer.replace(due) {
            timers.due.lock().remove(&(later, group.clone(), partition));
        }
        timers.set(due, group.clone(), partition);
    }
    let update = queue.pop.share_update(now);
    service.share_sessions.count(queue.pop.take_outcomes());
    (!update.is_empty()).then(|| term.update_queue(queue, update))
}

/// Submits an update even if it is empty, for a caller that depends on changes that may still be in flight.
pub(super) fn barrier(term: &LeaderTerm, queue: &mut Queue, now: TimestampMs) -> Commit {
    let update = queue.pop.share_update(now);
    term.update_queue(queue, update)
}
