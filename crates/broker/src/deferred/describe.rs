//! Inspection of half messages: open transactions, and rolled-back ones until they expire. Inspection of delayed messages.

use std::collections::BinaryHeap;
use std::sync::Arc;

use duolog_record::Record;
use duolog_record::check_back::ID_HEADER;
use duolog_record::entry::Address;
use duolog_state::keys::TimerKind;
use duolog_state::reader::{self, Timer};
use duolog_state::rows::{DeferredRow, DeferredState};
use duolog_types::{TimestampMs, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

use super::record;
use crate::deferred::DeferredService;
use crate::error::{BrokerError, ItemResult};
use crate::message::DeferredHandle;
use crate::message::properties::{store_time, text};
use crate::metadata::image::TopicRef;
use crate::replica::Replica;

/// The timers of the half messages that are listed. Parked ones come first, so that a limit does not hide them.
const LISTED_KINDS: [&[TimerKind]; 2] =
    [&[TimerKind::Parked], &[TimerKind::InDoubt, TimerKind::CheckBack, TimerKind::Expiry]];

/// The most half messages of a broker group that are read to find the overdue ones.
const OVERDUE_READS_MAX: usize = 10_000;

/// A half message that is not visible.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Transaction {
    /// Its handle.
    pub handle: DeferredHandle,
    /// The topic's name.
    pub topic: String,
    /// Its state.
    pub state: TransactionState,
    /// The message.
    pub record: Record,
}

impl Transaction {
    /// The id that a Kafka producer has prepared it with; `None` for the message of a RocketMQ producer.
    #[must_use]
    pub fn prepare_id(&self) -> Option<&str> {
        text(&self.record, ID_HEADER)
    }
}

/// A delayed message that is not visible.
#[derive(Debug, Clone)]
pub struct Delayed {
    /// The topic's name.
    pub topic: String,
    /// Its partition.
    pub partition: TopicPartition,
    /// When it becomes visible.
    pub deliver_at: TimestampMs,
    /// The message.
    pub record: Record,
}

/// The state of a half message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransactionState {
    /// The transaction is open.
    Open {
        /// The number of transaction checks so far.
        checks: u32,
        /// The time of the next check.
        next_check: TimestampMs,
        /// When an operator last resumed its checks.
        resumed_at: Option<TimestampMs>,
    },
    /// A Kafka producer has prepared it, and it has no verdict.
    InDoubt {
        /// The number of checks so far.
        checks: u32,
        /// The time of the next check.
        next_check: TimestampMs,
        /// When it arrived.
        prepared_at: TimestampMs,
        /// When an operator last resumed its checks.
        resumed_at: Option<TimestampMs>,
    },
    /// Like `Open` or `InDoubt`, but its checks have stopped.
    Parked {
        /// The number of checks.
        checks: u32,
        /// When it arrived, if a Kafka producer has prepared it.
        prepared_at: Option<TimestampMs>,
    },
    /// It was rolled back.
    RolledBack {
        /// When it expires.
        kept_until: TimestampMs,
    },
}

impl TransactionState {
    fn of(state: &DeferredState) -> Option<Self> {
        match *state {
            DeferredState::Half { check_at, checks, resumed_at } => {
                Some(Self::Open { checks, next_check: check_at, resumed_at })
            }
            DeferredState::ParkedHalf { checks, .. } => Some(Self::Parked { checks, prepared_at: None }),
            DeferredState::RolledBack { keep_until } => Some(Self::RolledBack { kept_until: keep_until }),
            DeferredState::Prepared { prepared_at, check_at, checks, resumed_at, .. } => Some(match check_at {
                Some(next_check) => Self::InDoubt { checks, next_check, prepared_at, resumed_at },
                None => Self::Parked { checks, prepared_at: Some(prepared_at) },
            }),
            DeferredState::Delayed { .. } | DeferredState::Committed { .. } | DeferredState::Visible { .. } => None,
        }
    }
}

impl DeferredService {
    /// Maps up to `limit` half messages with `show`, for one or all topics, from partitions that this node leads. Skips
    /// unreadable messages. Blocks on disk reads.
    ///
    /// # Errors
    /// `UnknownTopic`; `Storage`.
    pub fn transactions<T>(
        &self,
        topic: Option<&str>,
        limit: usize,
        show: impl Fn(&Transaction) -> T,
    ) -> ItemResult<Vec<T>> {
        let topic_id = self.topic_id(topic)?;
        let mut shown = Vec::new();
        let led: Vec<_> = self.replicas.all().filter(|replica| replica.serves()).collect();
        for (kinds, replica) in LISTED_KINDS.iter().flat_map(|kinds| led.iter().map(move |replica| (kinds, replica))) {
            let remaining = limit - shown.len();
            let locations = match topic_id {
                Some(topic) => waiting_of(replica, kinds, topic, remaining)?,
                None => waiting(replica, kinds, remaining)?,
            };
            for (partition, address) in locations {
                match self.transaction_at(replica, partition, address) {
                    Ok(found) => shown.extend(found.as_ref().map(&show)),
                    // The child of a split lists it.
                    Err(BrokerError::NotLeader { .. }) => {}
                    Err(error) => {
                        tracing::warn!(%partition, log_index = %address.index, %error, "failed to read a half message for listing");
                    }
                }
            }
        }
        Ok(shown)
    }

    /// Like [`Self::transactions`], for the `limit` delayed messages that are due next.
    ///
    /// # Errors
    /// `UnknownTopic`; `Storage`.
    pub fn delayed<T>(&self, topic: Option<&str>, limit: usize, show: impl Fn(Delayed) -> T) -> ItemResult<Vec<T>> {
        let topic_id = self.topic_id(topic)?;
        let mut due = Vec::new();
        for replica in self.replicas.all().filter(|replica| replica.serves()) {
            due.extend(next_due(&replica, topic_id, limit)?.into_iter().map(|timer| (replica.clone(), timer)));
        }
        due.sort_by_key(|(_, timer)| timer.time);
        let catalog = self.metadata.catalog();
        let mut shown = Vec::new();
        for (replica, Timer { time, partition, address }) in due.into_iter().take(limit) {
            let row = reader::deferred(&*replica.unchecked_tables(), partition, address)?;
            let row = row.filter(|row| matches!(row.state, DeferredState::Delayed { .. }));
            let (Some(row), Some(topic)) = (row, catalog.by_id(partition.topic)) else { continue };
            let handle = DeferredHandle { partition, index: address.index, term: row.term, slot: address.slot };
            if let Ok(record) = record(&replica, handle, &row) {
                shown.push(show(Delayed { topic: topic.row.name.clone(), partition, deliver_at: time, record }));
            }
        }
        Ok(shown)
    }

    /// The topic of each half message that would be parked for its age at `now`. Blocks on disk reads.
    pub(crate) fn overdue(&self, replica: &Arc<Replica>, now: TimestampMs) -> ItemResult<Vec<String>> {
        let catalog = self.metadata.catalog();
        let mut topics = Vec::new();
        for (partition, address) in waiting(replica, &[TimerKind::CheckBack, TimerKind::InDoubt], OVERDUE_READS_MAX)? {
            let Ok(Some(half)) = self.transaction_at(replica, partition, address) else { continue };
            let since = match half.state {
                TransactionState::Open { resumed_at, .. } => resumed_at.unwrap_or_else(|| store_time(&half.record)),
                TransactionState::InDoubt { prepared_at, resumed_at, .. } => resumed_at.unwrap_or(prepared_at),
                TransactionState::Parked { .. } | TransactionState::RolledBack { .. } => continue,
            };
            let park_ms = catalog.by_id(partition.topic).map(|topic| topic.row.config.check_park_ms());
            let is_overdue = park_ms.is_some_and(|park_ms| now.0.saturating_sub(since.0) >= park_ms);
            topics.extend(is_overdue.then_some(half.topic));
        }
        Ok(topics)
    }

    fn topic_id(&self, name: Option<&str>) -> ItemResult<Option<TopicId>> {
        name.map(|name| Ok(self.metadata.catalog().find(&TopicRef::Name(name.to_owned()))?.id)).transpose()
    }

    /// A half message that is not visible; `None` when there is none.
    ///
    /// # Errors
    /// `NotLeader`; `Storage`.
    pub fn transaction(&self, handle: DeferredHandle) -> ItemResult<Option<Transaction>> {
        let location = super::end_transaction::locate(self, &handle)?;
        let replica = self.replicas.get(location.group)?;
        if !replica.serves() {
            return Err(replica.not_leader());
        }
        let found = self.transaction_at(&replica, handle.partition, handle.address())?;
        Ok(found.filter(|found| found.handle == handle))
    }

    pub(super) fn transaction_at(
        &self,
        replica: &Arc<Replica>,
        partition: TopicPartition,
        address: Address,
    ) -> ItemResult<Option<Transaction>> {
        let row: Option<DeferredRow> = reader::deferred(&*replica.tables(), partition, address)?;
        let catalog = self.metadata.catalog();
        let (Some(row), Some(topic)) = (row, catalog.by_id(partition.topic)) else { return Ok(None) };
        let Some(state) = TransactionState::of(&row.state) else { return Ok(None) };
        let handle = DeferredHandle { partition, index: address.index, term: row.term, slot: address.slot };
        let record = record(replica, handle, &row)?;
        Ok(Some(Transaction { handle, topic: topic.row.name.clone(), state, record }))
    }
}

/// The messages with a timer of these kinds, by kind and time.
fn waiting(replica: &Replica, kinds: &[TimerKind], limit: usize) -> ItemResult<Vec<(TopicPartition, Address)>> {
    let mut locations = Vec::new();
    for &kind in kinds {
        let timers = reader::timers(&*replica.tables(), kind, TimestampMs(i64::MIN), limit - locations.len());
        locations.extend(timers?.into_iter().map(|timer| (timer.partition, timer.address)));
    }
    Ok(locations)
}

/// Like `waiting`, for one topic, by partition.
fn waiting_of(
    replica: &Replica,
    kinds: &[TimerKind],
    topic: TopicId,
    limit: usize,
) -> ItemResult<Vec<(TopicPartition, Address)>> {
    let mut left = limit;
    let is_selected = |row: &DeferredRow| {
        let is_selected = left > 0 && row.state.timer().is_some_and(|(kind, _)| kinds.contains(&kind));
        left -= usize::from(is_selected);
        is_selected
    };
    let rows = reader::deferred_of_topic(&*replica.tables(), topic, is_selected)?;
    Ok(rows.into_iter().map(|(partition, address, _)| (partition, address)).collect())
}

/// The timers of at least the `limit` delayed messages that are due next, in any order.
fn next_due(replica: &Replica, topic: Option<TopicId>, limit: usize) -> ItemResult<Vec<Timer>> {
    let Some(topic) = topic else {
        return Ok(reader::timers(&*replica.tables(), TimerKind::Delivery, TimestampMs(i64::MIN), limit)?);
    };
    let due_at = |row: &DeferredRow| match row.state {
        DeferredState::Delayed { deliver_at } => Some(deliver_at),
        _ => None,
    };
    let mut earliest = BinaryHeap::new();
    let is_selected = |row: &DeferredRow| {
        due_at(row).is_some_and(|time| {
            earliest.push(time);
            earliest.len() <= limit || earliest.pop() != Some(time)
        })
    };
    let rows = reader::deferred_of_topic(&*replica.tables(), topic, is_selected)?;
    Ok(rows
        .iter()
        .filter_map(|(partition, address, row)| {
            Some(Timer { time: due_at(row)?, partition: *partition, address: *address })
        })
        .collect())
}
