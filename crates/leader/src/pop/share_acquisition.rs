//! The acquisition of records by a share group's member: the available ones in offset order, batch by batch.

use std::collections::VecDeque;
use std::ops::Range;

use duolog_state::rows::PendingMessage;
use duolog_types::{DeliveryId, Offset, ShareConfig, TimestampMs};

use super::queue::PopQueue;
use super::share::{AcquiredRange, count};

/// How the record limit of a fetch applies (KIP-1206).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AcquireMode {
    /// It is rounded up to the end of a batch.
    BatchOptimized,
    /// It is exact.
    RecordLimit,
}

/// An acquisition in progress. It changes nothing until [`PopQueue::acquire`], and the queue must not change before that.
#[derive(Debug)]
pub struct ShareAcquisition {
    /// The available records that no batch has reached yet, by offset.
    candidates: VecDeque<PendingMessage>,
    /// The deliveries that the candidates are in.
    sources: Vec<DeliveryId>,
    /// No batch is acquired from this offset on.
    window_end: Offset,
    /// How many more offsets may be acquired.
    room: i64,
    mode: AcquireMode,
    /// Every available offset below this one was taken or skipped.
    reached: Offset,
    /// The number of offsets in the last batch.
    batch_length: i64,
    taken: Vec<PendingMessage>,
}

impl ShareAcquisition {
    /// The offsets to read next; `None` if the acquisition is complete. They span only holes that are shorter than a batch.
    #[must_use]
    pub fn wanted(&self) -> Option<Range<Offset>> {
        let start = self.next_offset()?;
        let mut end = start;
        let mut room = self.room;
        for range in &self.candidates {
            if room <= 0 || range.offset.0 - end.0 >= self.batch_length {
                break;
            }
            (end, room) = (range.offset.plus(range.count.min(room)), room - range.count);
        }
        Some(start..end.min(self.window_end))
    }

    fn next_offset(&self) -> Option<Offset> {
        self.candidates.front().map(|range| range.offset).filter(|offset| self.room > 0 && *offset < self.window_end)
    }

    /// Offers the next batch of a read. Returns whether any of its offsets were taken.
    pub fn offer(&mut self, batch: Range<Offset>) -> bool {
        // Compaction has removed the offsets between two batches.
        self.skip_to(batch.start);
        self.batch_length = (batch.end.0 - batch.start.0).max(1);
        if self.next_offset().is_none_or(|offset| offset >= batch.end) {
            return false;
        }
        while let Some(first) = self.candidates.front() {
            let end = match self.mode {
                AcquireMode::BatchOptimized => batch.end,
                AcquireMode::RecordLimit => batch.end.min(self.window_end).min(first.offset.plus(self.room)),
            };
            let Some(range) = self.pop_below(end) else { break };
            self.room -= range.count;
            match self.taken.last_mut() {
                Some(last) if last.end() == range.offset && last.attempts == range.attempts + 1 => {
                    last.count += range.count
                }
                _ => self.taken.push(PendingMessage { attempts: range.attempts + 1, ..range }),
            }
        }
        true
    }

    /// Settles the remaining offsets below `end`, because their records are deleted or aborted. A complete acquisition
    /// ignores it, since it may have left records of an earlier batch.
    pub fn skip_to(&mut self, end: Offset) {
        if self.next_offset().is_some() {
            while self.pop_below(end).is_some() {}
        }
    }

    /// The offsets that were taken from `start` on, in order.
    pub fn taken_from(&self, start: Offset) -> impl Iterator<Item = Range<Offset>> + Clone {
        let first = self.taken.partition_point(|range| range.end() <= start);
        self.taken[first..].iter().map(move |range| range.offset.max(start)..range.end())
    }

    /// Whether any offset was taken or skipped.
    #[must_use]
    pub fn has_advanced(&self) -> bool {
        self.reached > Offset(0)
    }

    fn pop_below(&mut self, end: Offset) -> Option<PendingMessage> {
        let first = *self.candidates.front().filter(|first| first.offset < end)?;
        self.reached = first.end().min(end);
        match part_from(first, end) {
            Some(rest) => self.candidates[0] = rest,
            None => _ = self.candidates.pop_front(),
        }
        Some(PendingMessage::range(first.offset..self.reached, first.attempts))
    }
}

impl PopQueue {
    /// Starts acquiring records below `end`.
    #[must_use]
    pub fn plan_acquisition(
        &self,
        end: Offset,
        (records_max, mode): (usize, AcquireMode),
        config: &ShareConfig,
        now: TimestampMs,
    ) -> ShareAcquisition {
        let sources: Vec<_> = self.available(now).collect();
        let mut candidates: Vec<_> = sources.iter().flat_map(|id| self.delivery(*id)).copied().collect();
        candidates.sort_by_key(|range| range.offset);
        let window_end = self.window_end(config).min(end);
        if self.cursor < window_end {
            candidates.push(PendingMessage::range(self.cursor..end, 0));
        }
        let mut acquisition = ShareAcquisition {
            candidates: candidates.into(),
            sources,
            window_end,
            room: u32::try_from(records_max).unwrap_or(u32::MAX).into(),
            mode,
            reached: Offset(0),
            batch_length: 1,
            taken: Vec::new(),
        };
        self.throttle(&mut acquisition, config.deliveries_max);
        acquisition
    }

    /// Completes an acquisition. The acquired records, if any, form the [`PopQueue::last_delivery`].
    pub fn acquire(
        &mut self,
        acquisition: ShareAcquisition,
        member: &str,
        config: &ShareConfig,
        now: TimestampMs,
    ) -> Vec<AcquiredRange> {
        let ShareAcquisition { sources, reached, taken, .. } = acquisition;
        if reached > self.cursor {
            let start = self.progress();
            let boundaries = &mut self.share.boundaries;
            boundaries.insert(self.cursor);
            while boundaries.iter().nth(1).is_some_and(|second| *second <= start) {
                boundaries.pop_first();
            }
            self.cursor = reached;
        }
        for id in sources {
            self.shrink_delivery(id, self.delivery(id).iter().filter_map(|range| part_from(*range, reached)).collect());
        }
        let acquired = taken.iter().map(AcquiredRange::of).collect();
        self.share.outcomes.acquired += count(&taken);
        self.lock(taken, member, config, now);
        acquired
    }

    /// The first offset below `end` that can be acquired.
    #[must_use]
    pub fn first_available(&self, end: Offset, config: &ShareConfig, now: TimestampMs) -> Option<Offset> {
        let first = self.available(now).map(|id| self.delivery(id)[0].offset).fold(self.cursor, Offset::min);
        (first < end && first < self.window_end(config)).then_some(first)
    }

    /// When the first lock of a member expires, if the limit of record locks holds back records below `end`.
    #[must_use]
    pub fn blocking_lock(&self, member: &str, end: Offset, config: &ShareConfig) -> Option<TimestampMs> {
        if self.cursor >= end || self.window_end(config) != self.cursor {
            return None;
        }
        self.deliveries_of(member).iter().map(|id| self.deliveries[id].due).min()
    }

    fn available(&self, now: TimestampMs) -> impl Iterator<Item = DeliveryId> {
        let due = self.due.iter().take_while(move |(due, _)| *due <= now).map(|(_, id)| (*id, &self.deliveries[id]));
        due.filter(|(_, row)| row.renewer.is_none() && row.dead_letter.is_none()).map(|(id, _)| id)
    }

    /// Where the limit of record locks stops new records. As in Kafka, it counts from the start offset. With a back-off it counts
    /// only pending records, or one failed record would stop the partition for its whole delay.
    fn window_end(&self, config: &ShareConfig) -> Offset {
        let used = match config.backoff {
            Some(_) => self.unsettled(Offset(0)..self.cursor),
            None => self.cursor.0.abs_diff(self.progress().0),
        };
        let free = if self.has_start() { u64::from(config.record_locks_max).saturating_sub(used) } else { 0 };
        Offset(self.cursor.0.saturating_add_unsigned(free))
    }

    /// From half of the delivery limit on, each redelivery has half as many records, and the last has one. A record that
    /// crashes its consumer then does not exhaust its neighbours.
    fn throttle(&self, acquisition: &mut ShareAcquisition, deliveries_max: u32) {
        let threshold = deliveries_max.div_ceil(2).max(2);
        let last = deliveries_max.saturating_sub(1).max(threshold);
        let Some(first) = acquisition.candidates.front().copied() else { return };
        let excluded = if first.attempts < threshold { threshold } else { last };
        let others = acquisition.candidates.iter().skip(1).take_while(|range| range.attempts < excluded).count();
        acquisition.candidates.truncate(1 + others);
        if first.attempts >= threshold {
            let boundaries = &self.share.boundaries;
            let start = boundaries.range(..=first.offset).next_back().unwrap_or(&first.offset);
            let end = *boundaries.range(first.offset.plus(1)..).next().unwrap_or(&self.cursor);
            let quota =
                if first.attempts >= last { 1 } else { (end.0 - start.0) >> (first.attempts - threshold + 1) }.max(1);
            acquisition.room = match acquisition.mode {
                AcquireMode::BatchOptimized if acquisition.room > 0 => quota,
                _ => quota.min(acquisition.room),
            };
            (acquisition.mode, acquisition.window_end) = (AcquireMode::RecordLimit, acquisition.window_end.min(end));
        }
    }
}

/// The part of a range at or after `start`.
fn part_from(range: PendingMessage, start: Offset) -> Option<PendingMessage> {
    (start < range.end()).then(|| PendingMessage::range(range.offset.max(start)..range.end(), range.attempts))
}
