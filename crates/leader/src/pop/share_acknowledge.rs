//! The acknowledgements of a share group's member.

use std::ops::Range;

use duolog_state::rows::{DeadLetterCause, PendingMessage};
use duolog_types::{Offset, ShareConfig, TimestampMs};

use super::queue::PopQueue;
use super::share::count;

/// What a member does with a record that it holds. The values are Kafka's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AcknowledgeType {
    /// The offset has no record.
    Gap = 0,
    /// The record was processed.
    Accept = 1,
    /// The record should be delivered again.
    Release = 2,
    /// The record cannot be processed.
    Reject = 3,
    /// The lock starts again (KIP-1222).
    Renew = 4,
}

impl AcknowledgeType {
    /// All types, by value.
    pub const ALL: [Self; 5] = [Self::Gap, Self::Accept, Self::Release, Self::Reject, Self::Renew];
}

/// Why acknowledgements had no effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AcknowledgeError {
    /// The member does not hold an offset.
    NotHeld,
    /// An offset is beyond the pending records.
    NeverAcquired,
}

impl PopQueue {
    /// Applies all acknowledgements or none. They must be in order, and must not overlap. As in Kafka, offsets below the start
    /// offset are ignored.
    ///
    /// # Errors
    /// See [`AcknowledgeError`].
    pub fn acknowledge_ranges(
        &mut self,
        member: &str,
        acknowledgements: &[(Range<Offset>, AcknowledgeType)],
        config: &ShareConfig,
        now: TimestampMs,
    ) -> Result<(), AcknowledgeError> {
        if acknowledgements.last().is_some_and(|(offsets, _)| offsets.end > self.cursor) {
            return Err(if self.deliveries.is_empty() {
                AcknowledgeError::NotHeld
            } else {
                AcknowledgeError::NeverAcquired
            });
        }
        let mut by_type = ByType::default();
        let held = self.deliveries_of(member).into_iter();
        let rests: Vec<_> = held.map(|id| (id, split(self.delivery(id), acknowledgements, &mut by_type))).collect();
        let start = self.progress();
        let named =
            acknowledgements.iter().map(|(offsets, _)| offsets.end.max(start).0.abs_diff(offsets.start.max(start).0));
        if named.sum::<u64>() != by_type.iter().map(|ranges| count(ranges)).sum::<u64>() {
            return Err(AcknowledgeError::NotHeld);
        }
        for (id, rest) in rests {
            self.shrink_delivery(id, rest);
        }
        let [_, accepted, released, rejected, renewed] = by_type;
        let outcomes = &mut self.share.outcomes;
        outcomes.accepted += count(&accepted);
        outcomes.released += count(&released);
        outcomes.rejected += count(&rejected);
        outcomes.renewed += count(&renewed);
        self.retry(released, config, now);
        self.archive(rejected, DeadLetterCause::Rejected, config);
        self.lock(renewed, member, config, now);
        Ok(())
    }
}

type ByType = [Vec<PendingMessage>; AcknowledgeType::ALL.len()];

/// Adds the acknowledged parts of `held` to `by_type`, and returns the others.
fn split(
    held: &[PendingMessage],
    acknowledgements: &[(Range<Offset>, AcknowledgeType)],
    by_type: &mut ByType,
) -> Vec<PendingMessage> {
    let mut rest = Vec::new();
    for range in held {
        let part =
            |offsets: Range<Offset>| (!offsets.is_empty()).then(|| PendingMessage::range(offsets, range.attempts));
        let first = acknowledgements.partition_point(|(offsets, _)| offsets.end <= range.offset);
        let mut next = range.offset;
        for (offsets, kind) in acknowledgements[first..].iter().take_while(|(offsets, _)| offsets.start < range.end()) {
            let start = offsets.start.max(next);
            let end = offsets.end.min(range.end());
            rest.extend(part(next..start));
            by_type[*kind as usize].extend(part(start..end));
            next = end;
        }
        rest.extend(part(next..range.end()));
    }
    rest
}
