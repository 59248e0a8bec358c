//! Fills a delivery from the lite topics in a subscriber's backlog.

use duolog_record::light::LightQueue;
use duolog_state::reader;
use duolog_types::{Offset, TimestampMs};

use super::COUNT_MAX;
use super::result::PopResult;
use super::scan::QueueScan;
use crate::delivery::lite::{self, Candidate, LiteSubscriptions, Subscriber};
use crate::error::ItemResult;
use crate::partition::read::records;
use crate::replica::term::queues::Queue;
use crate::tiering::cache::ReadResult;

/// The cost of reading a record. Looking up a lite topic costs 1.
const RECORD_COST: usize = 4;
/// Maximum cost per poll of a partition.
const COST_MAX: usize = (RECORD_COST + 1) * COUNT_MAX;
/// Poll interval behind an open Kafka transaction, whose end wakes no subscriber.
const UNSTABLE_MS: i64 = 20;

/// Returns a test of whether a lite topic can deliver now. It records the due times of those that cannot.
pub(super) fn is_ready(queue: &Queue, now: TimestampMs, popped: &mut PopResult) -> impl FnMut(u64) -> bool {
    move |order| {
        // A full queue only redelivers.
        let Some(due) = queue.pop.first_due(order) else { return !queue.is_full() };
        let due = (due > now).then_some(due);
        popped.next_due = popped.next_due.into_iter().chain(due).min();
        due.is_none()
    }
}

impl QueueScan<'_> {
    /// Acquires messages, one lite topic after another. An unreadable lite topic does not block the others.
    pub(super) fn read_lite(
        &mut self,
        queue: &mut Queue,
        subscriptions: &LiteSubscriptions,
        subscriber: Subscriber<'_>,
        log_start: Offset,
        now: TimestampMs,
    ) -> ItemResult<()> {
        let mut unfinished = Vec::new();
        let mut cost = 0;
        let mut result = Ok(());
        while self.has_room(cost) {
            // It leaves the backlog before the read, so a message that the read misses adds it again.
            let Some(candidate) = subscriptions.take(subscriber, is_ready(queue, now, self.popped)) else { break };
            if queue.pop.first_due(candidate.order).is_some() {
                queue.pop.take_lite(&mut self.acquisition, candidate.order);
                self.read_due(queue, log_start);
            }
            let unread = self.read_lite_topic(queue, &candidate, log_start, &mut cost).unwrap_or_else(|error| {
                if let Some(error) = self.popped.keep_miss(error) {
                    result = Err(error);
                }
                Some(candidate.first)
            });
            if unread >= Some(self.stable_end) {
                self.popped.next_due = self.popped.next_due.into_iter().chain([TimestampMs(now.0 + UNSTABLE_MS)]).min();
            }
            unfinished
                .extend(queue.pop.first_pending(candidate.order).or(unread).map(|first| (candidate.order, first)));
            cost += 1;
        }
        // After a miss, the end of its load starts the next poll.
        self.popped.has_more |= cost >= COST_MAX && self.popped.misses.is_empty();
        subscriptions.put_back(subscriber, &unfinished);
        result
    }

    /// Offers a lite topic's new messages. Returns a lower bound of those that remain; `None` if there are none.
    fn read_lite_topic(
        &mut self,
        queue: &mut Queue,
        candidate: &Candidate,
        log_start: Offset,
        cost: &mut usize,
    ) -> ReadResult<Option<Offset>> {
        if queue.pop.lite_waits(&self.acquisition, candidate.order) || queue.is_full() {
            return Ok(Some(candidate.first));
        }
        let tables = self.reader.replica.tables();
        let topic = LightQueue::lite(self.reader.partition, &candidate.name);
        loop {
            let from = lite::cursor(&*tables, &queue.pop, &topic.name)?.max(log_start);
            let limit = self.acquisition.room() + 1;
            let page = reader::lite_messages(&*tables, &topic, from, limit)?;
            for &offset in &page {
                if offset >= self.stable_end || !self.has_room(*cost) {
                    return Ok(Some(offset));
                }
                *cost += RECORD_COST;
                let record = self.reader.record_at(offset, self.stable_end)?;
                let record = record.filter(|record| self.request.filter.matches(&self.reader.topic.row.config, record));
                queue.pop.offer_lite(&mut self.acquisition, &topic.name, offset, record.is_some());
                if let Some(record) = record {
                    self.popped.held_bytes += records::size_bytes(&record);
                    self.records.insert(offset, record);
                }
            }
            if page.len() < limit {
                return Ok(None);
            }
        }
    }

    fn has_room(&self, cost: usize) -> bool {
        self.acquisition.has_capacity() && self.popped.has_memory() && cost < COST_MAX
    }
}
