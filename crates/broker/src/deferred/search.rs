//! The search for half messages that have no outcome, for RocketMQ's tools.

use std::time::Duration;

use duolog_record::entry::{Address, DeferredReason};
use duolog_state::keys::TimerKind;
use duolog_state::reader;
use duolog_types::{BrokerGroupId, LogIndex, TimestampMs, TopicPartition};
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use crate::deferred::{DeferredService, Transaction};
use crate::error::{BrokerError, ItemResult};
use crate::message::DeferredHandle;
use crate::partition::read::search::Criterion;
use crate::replica::{PARK_MAX, disk_read};

/// The timers that one step reads.
const PAGE_ROWS: usize = 256;

/// A search among the half messages of a broker group that this node leads.
#[derive(Debug, Clone)]
pub struct HalfSearch {
    /// The broker group.
    pub host: BrokerGroupId,
    /// The criterion.
    pub criterion: Criterion,
    /// Whether open messages are left out.
    pub only_parked: bool,
    /// The search starts no read after this time.
    pub time_max: Duration,
}

impl DeferredService {
    /// Passes the matches to `accept` until it returns false, the parked ones first. Returns whether the time ran out.
    ///
    /// # Errors
    /// `NotLeader`; `Storage`.
    pub fn search_half_messages<'a>(
        &'a self,
        search: &'a HalfSearch,
        accept: &'a mut (dyn FnMut(Transaction) -> bool + Send),
    ) -> BoxFuture<'a, ItemResult<bool>> {
        Box::pin(async move {
            let deadline = Instant::now() + search.time_max;
            let replica = self.replicas.get(search.host)?;
            replica.served_term(Instant::now() + PARK_MAX).await?;
            let name = search.criterion.filter();
            let read_match = |timer: &reader::Timer| -> ItemResult<Option<Transaction>> {
                let row = reader::deferred(&*replica.tables(), timer.partition, timer.address)?;
                if !row.is_some_and(|row| name.is_none_or(|name| row.filter.names.may_hold(name))) {
                    return Ok(None);
                }
                let half = self.transaction_at(&replica, timer.partition, timer.address)?;
                Ok(half.filter(|half| search.criterion.matches(&half.record)))
            };
            let kinds = [Some(TimerKind::Parked), (!search.only_parked).then_some(TimerKind::CheckBack)];
            for kind in kinds.into_iter().flatten() {
                let mut from = Some((TimestampMs(i64::MIN), Address::FIRST));
                while let Some(first) = from {
                    let read_page = || {
                        let timers = reader::timers_from(&*replica.tables(), kind, first, PAGE_ROWS + 1)?;
                        from = timers.get(PAGE_ROWS).map(|next| (next.time, next.address));
                        for timer in timers.iter().take(PAGE_ROWS) {
                            if read_match(timer)?.is_some_and(|half| !accept(half)) {
                                return Ok(false);
                            }
                        }
                        Ok::<_, BrokerError>(true)
                    };
                    if !disk_read::cold(read_page).await? {
                        return Ok(false);
                    }
                    if from.is_some() && Instant::now() >= deadline {
                        return Ok(true);
                    }
                }
            }
            Ok(false)
        })
    }

    /// The handles of the half messages without an outcome that one log entry holds for a partition.
    ///
    /// # Errors
    /// `NotLeader`; `Storage`.
    pub fn half_messages_in(&self, partition: TopicPartition, index: LogIndex) -> ItemResult<Vec<DeferredHandle>> {
        let replica = self.replicas.get(self.metadata.locate_by_id(partition)?.group)?;
        if !replica.serves() {
            return Err(replica.not_leader());
        }
        let rows = reader::deferred_in_entry(&*replica.tables(), partition, index)?;
        let halves = rows.into_iter().filter(|(_, row)| row.state.waiting() == Some(DeferredReason::Half));
        Ok(halves
            .map(|(address, row)| DeferredHandle { partition, index, term: row.term, slot: address.slot })
            .collect())
    }
}
