//! Deferred messages of the sample log: stored, checked, ended once and expired.

use bytes::Bytes;
use duolog_record::entry::{
    Address, BatchMeta, Close, Closing, Deferred, DeferredReason, EntryBuilder, EntryView, NO_OFFSET, Payload,
};
use duolog_record::{BatchBuilder, BatchFilter};
use duolog_types::{Durability, LogIndex, Offset, Term, TimestampMs, TopicPartition};

use super::{ModelPartition, SampleLog};
use crate::command::{CheckBack, Command, DeferredCommand};
use crate::rows::{DeferredRow, DeferredState};

/// The deferred messages of the entry under construction.
pub(super) type Stored = Vec<(TopicPartition, u32, Deferred)>;

impl SampleLog {
    fn clock(&mut self) -> TimestampMs {
        TimestampMs((self.next_index * 10 + self.below(200)).cast_signed())
    }

    fn meta(&mut self, partition: TopicPartition, base_offset: Offset) -> BatchMeta {
        let durability = Durability::ALL[self.below(4) as usize];
        BatchMeta { partition, base_offset, durability, flags: 0, log_append_time: None }
    }

    pub(super) fn push_deferred(&mut self, builder: &mut EntryBuilder, stored: &mut Stored) {
        let partition = self.any_partition();
        let reason = if self.below(2) == 0 { DeferredReason::Half } else { DeferredReason::Delayed };
        let deferred = Deferred { reason, time: self.clock() };
        let mut batch = BatchBuilder::new();
        batch.push(deferred.time, None, Some(b"hidden")).expect("a small record fits");
        if self.partitions.contains_key(&partition) {
            stored.push((partition, builder.len() as u32, deferred));
        }
        let meta = self.meta(partition, NO_OFFSET);
        builder.push_deferred(meta, deferred, &batch.build().expect("it has a record"));
    }

    /// Adds the entry's deferred messages to the model, so that later entries can end them.
    pub(super) fn remember(&mut self, body: &Bytes, stored: Stored) {
        let view = EntryView::parse(body.clone()).expect("a built entry parses");
        for (partition, number, deferred) in stored {
            let slot = view.slot(number).expect("it was pushed");
            let address = Address { index: LogIndex(self.next_index), slot: number };
            let row = DeferredRow::new(
                &slot,
                self.barrier.term,
                deferred,
                TimestampMs(-1),
                BatchFilter::of_batch(&view.batch(&slot)),
            );
            self.deferred.insert((partition, address), row);
        }
    }

    /// Adds a reference or close for a pending message, or sometimes a close for one that is not pending.
    pub(super) fn push_end(&mut self, builder: &mut EntryBuilder) {
        let waiting = self.deferred.iter().filter(|(_, row)| row.state.waiting().is_some());
        let waiting: Vec<_> = waiting.map(|(key, row)| (*key, *row)).collect();
        let keep_until = self.clock();
        if waiting.is_empty() || self.below(10) == 0 {
            let close = Close { address: self.any_address(), closing: Closing::RolledBack, keep_until };
            if !self.deferred.iter().any(|((_, address), _)| *address == close.address) {
                let partition = self.any_partition();
                let meta = self.meta(partition, NO_OFFSET);
                builder.push_close(meta, close);
            }
            return;
        }
        let ((partition, address), row) = waiting[self.below(waiting.len() as u64) as usize];
        let closing = match (row.state.waiting(), self.below(4)) {
            (_, 0..=1) => None,
            (Some(DeferredReason::Delayed), _) => Some(Closing::Recalled),
            _ => Some(Closing::RolledBack),
        };
        match closing {
            None => self.push_reference(builder, partition, row.payload(address), row),
            Some(closing) => {
                let meta = self.meta(partition, NO_OFFSET);
                builder.push_close(meta, Close { address, closing, keep_until });
                let state = match closing {
                    Closing::Recalled => None,
                    Closing::RolledBack | Closing::GivenUp => Some(DeferredState::RolledBack { keep_until }),
                };
                match state {
                    Some(state) => self.deferred.insert((partition, address), DeferredRow { state, ..row }),
                    None => self.deferred.remove(&(partition, address)),
                };
            }
        }
    }

    fn push_reference(&mut self, builder: &mut EntryBuilder, tp: TopicPartition, payload: Payload, row: DeferredRow) {
        let offset = self.partitions.get(&tp).map_or(0, ModelPartition::log_end);
        let meta = self.meta(tp, Offset(offset));
        let visible_at = self.clock();
        builder.push_reference(meta, payload, visible_at);
        let Term(term) = self.barrier.term;
        self.partitions.entry(tp).or_default().batches.push((offset, 1, visible_at.0, term));
        let reason = row.state.waiting().expect("only a pending message becomes visible");
        let state = DeferredState::Visible { reason, offset: Offset(offset), checks: row.state.checks() };
        self.deferred.insert((tp, payload.address), DeferredRow { state, ..row });
    }

    /// An address in an earlier entry.
    fn any_address(&mut self) -> Address {
        Address { index: LogIndex(self.below(self.next_index)), slot: self.below(4) as u32 }
    }

    pub(super) fn deferred_command(&mut self) -> Command {
        if self.below(3) == 0 {
            let now = TimestampMs((self.next_index * 10).cast_signed());
            let is_over = |state: &DeferredState| match state {
                DeferredState::RolledBack { keep_until } => *keep_until <= now,
                _ => false,
            };
            self.deferred.retain(|_, row| !is_over(&row.state));
            return Command::Deferred(DeferredCommand::Expire { now });
        }
        let keys: Vec<_> = self.deferred.keys().copied().collect();
        if !keys.is_empty() && self.below(2) == 0 {
            let key = keys[self.below(keys.len() as u64) as usize];
            return Command::Deferred(self.park_or_resume(key));
        }
        let is_check = self.below(2) == 0;
        let mut due = Vec::new();
        for (partition, address) in keys {
            let checks = self.below(3) as u32;
            let next = self.clock();
            due.push(CheckBack { partition, address, checks, next });
            let row = self.deferred.get_mut(&(partition, address)).expect("it was listed");
            match &mut row.state {
                DeferredState::Half { check_at, checks: count, .. } if *count == checks => {
                    (*check_at, *count) = (next, checks + u32::from(is_check));
                }
                DeferredState::Visible { reason: DeferredReason::Half, checks: count, .. } if *count == checks => {
                    *count += u32::from(is_check);
                }
                _ => {}
            }
        }
        Command::Deferred(if is_check { DeferredCommand::CheckBack { due } } else { DeferredCommand::Claim { due } })
    }

    fn park_or_resume(&mut self, (partition, address): (TopicPartition, Address)) -> DeferredCommand {
        let now = self.clock();
        let state = &mut self.deferred.get_mut(&(partition, address)).expect("it was listed").state;
        if let DeferredState::Half { checks, .. } = *state {
            *state = DeferredState::ParkedHalf { parked_at: now, checks };
            return DeferredCommand::Park { due: vec![CheckBack { partition, address, checks, next: now }] };
        }
        if let DeferredState::ParkedHalf { .. } = state {
            *state = DeferredState::Half { check_at: now, checks: 0, resumed_at: Some(now) };
        }
        DeferredCommand::Resume { partition, address, now }
    }
}
