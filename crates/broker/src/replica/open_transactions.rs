//! The leader's view of its partitions' open Kafka transactions, which hold back the last stable offset.
//!
//! A transaction counts from the *append* of its first batch, which precedes the high watermark, until its marker is
//! *applied*. So the applied state has the outcome of every transaction below the last stable offset.

use std::collections::{HashMap, VecDeque};

use duolog_record::entry::{Slot, SlotKind};
use duolog_state::rows::{OpenTransaction, OpenTransactionsRow};
use duolog_types::{LogIndex, Offset, TopicPartition};

#[derive(Debug, Default)]
pub(crate) struct OpenTransactions {
    /// By first offset, each with whether its marker is appended. No list is empty.
    by_partition: HashMap<TopicPartition, Vec<(OpenTransaction, bool)>>,
    /// Markers that are not applied, in log order, each with the first offset of its transaction.
    markers: VecDeque<(LogIndex, TopicPartition, Offset)>,
}

impl OpenTransactions {
    /// Starts from the applied state.
    pub(crate) fn new(applied: Vec<(TopicPartition, OpenTransactionsRow)>) -> Self {
        let without_marker = |row: OpenTransactionsRow| row.0.into_iter().map(|open| (open, false)).collect();
        let by_partition = applied.into_iter().map(|(partition, row)| (partition, without_marker(row))).collect();
        Self { by_partition, markers: VecDeque::new() }
    }

    /// An accepted slot was appended.
    pub(crate) fn appended(&mut self, index: LogIndex, slot: &Slot) {
        let is_current =
            |(open, has_marker): &(OpenTransaction, bool)| open.producer_id == slot.producer_id && !has_marker;
        if slot.is_transactional() {
            let open = self.by_partition.entry(slot.partition).or_default();
            if !open.iter().any(is_current) {
                open.push((OpenTransaction { producer_id: slot.producer_id, first_offset: slot.base_offset }, false));
            }
        } else if matches!(slot.kind, SlotKind::Marker(_))
            && let Some(open) = self.by_partition.get_mut(&slot.partition)
            && let Some((ended, has_marker)) = open.iter_mut().find(|open| is_current(open))
        {
            *has_marker = true;
            self.markers.push_back((index, slot.partition, ended.first_offset));
        }
    }

    /// Everything through `index` is applied. Returns the partitions in which a transaction ended.
    pub(crate) fn applied(&mut self, index: LogIndex) -> Vec<TopicPartition> {
        let mut partitions = Vec::new();
        while let Some((_, partition, first_offset)) = self.markers.pop_front_if(|(at, ..)| *at <= index) {
            let Some(open) = self.by_partition.get_mut(&partition) else { continue };
            open.retain(|(transaction, _)| transaction.first_offset != first_offset);
            if open.is_empty() {
                self.by_partition.remove(&partition);
            }
            partitions.push(partition);
        }
        partitions
    }

    /// Removes a deleted partition.
    pub(crate) fn remove(&mut self, partition: TopicPartition) {
        self.by_partition.remove(&partition);
    }

    /// The first offset of the partition's oldest open transaction.
    pub(crate) fn first_offset(&self, partition: TopicPartition) -> Option<Offset> {
        Some(self.by_partition.get(&partition)?.first()?.0.first_offset)
    }
}
