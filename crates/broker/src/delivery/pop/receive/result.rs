//! What one round over the partitions has gathered.

use duolog_record::Record;
use duolog_record::group::GroupId;
use duolog_types::TimestampMs;
use tokio::time::Instant;

use super::{Receive, count_max};
use crate::delivery::pop::dead_letters;
use crate::delivery::{DeliveredMessage, PopService};
use crate::error::BrokerError;
use crate::message::ReceiptHandle;
use crate::partition::read::memory::ReadMemory;
use crate::replica::term::queues::Commit;
use crate::tiering::cache::{Miss, ReadError};

/// The result of polling all partitions.
pub(super) struct PopResult {
    /// Messages whose delivery is committed.
    pub(super) delivered: Vec<DeliveredMessage>,
    /// Deliveries that may not be committed yet. All partitions propose before any waits, so their commits overlap.
    pub(super) proposed: Vec<ProposedDelivery>,
    /// The time of the next redelivery.
    pub(super) next_due: Option<TimestampMs>,
    /// Whether a partition was not scanned to its end.
    pub(super) has_more: bool,
    /// The runs that partitions wait for. The wait follows the poll, so it holds no queue lock.
    pub(super) misses: Vec<Miss>,
    /// Memory held by the records read.
    pub(super) held_bytes: usize,
    /// The limit of `held_bytes` in the last read.
    pub(super) bytes_max: usize,
    pub(super) memory: ReadMemory,
    /// The deadline, shared by all partitions, for waiting on a new group's coordinator.
    pub(super) parked_until: Instant,
}

/// A delivery that was submitted to the proposer.
pub(super) struct ProposedDelivery {
    pub(super) applied: Commit,
    pub(super) messages: Vec<DeliveredMessage>,
    /// Messages that move to the dead-letter topic.
    pub(super) exhausted: Vec<(ReceiptHandle, Record)>,
}

impl PopResult {
    /// The number of messages, committed or not.
    pub(super) fn count(&self) -> usize {
        self.delivered.len() + self.proposed.iter().map(|proposed| proposed.messages.len()).sum::<usize>()
    }

    pub(super) fn is_full(&self, request: &Receive) -> bool {
        self.count() >= count_max(request) || !self.has_memory()
    }

    pub(super) fn has_memory(&self) -> bool {
        self.held_bytes < self.bytes_max
    }

    /// Keeps a miss, and returns any other error.
    pub(super) fn keep_miss(&mut self, error: ReadError) -> Option<BrokerError> {
        match error {
            ReadError::Miss(miss) => {
                self.misses.push(miss);
                None
            }
            ReadError::Failed(error) => Some(error),
        }
    }

    /// Moves the messages of each proposed delivery to `delivered`, or adds its error to `failed`.
    pub(super) async fn wait_for_commits(
        &mut self,
        service: &PopService,
        group: &GroupId,
        failed: &mut Vec<BrokerError>,
    ) {
        for ProposedDelivery { applied, messages, exhausted } in std::mem::take(&mut self.proposed) {
            if let Err(error) = applied.wait().await {
                failed.push(error);
                continue;
            }
            for (receipt, record) in exhausted {
                dead_letters::spawn_dead_letter(service, group.clone(), receipt, record);
            }
            self.delivered.extend(messages);
        }
    }
}
