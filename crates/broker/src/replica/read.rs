//! Verified reads of stored batches. Corrupt and missing batches are reported and never served.

use bytes::Bytes;
use duolog_commit_log::{BatchRead, PinnedPages};
use duolog_record::RecordBatch;
use duolog_record::entry::NO_OFFSET;
use duolog_record::patch::{body_after_header, patched_header};
use duolog_state::reader::{Batch, StoredBatch};
use duolog_types::{BatchLocation, LeaderEpoch, Offset, Term, TimestampMs, TopicPartition};

use crate::error::{BrokerError, ItemResult, NotLeaderCause};
use crate::replica::Replica;
use crate::replica::leader_log::TailBatch;

/// A batch to read.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BatchRef {
    pub(crate) stored: StoredBatch,
    /// For a delivered deferred batch, the base offset and the leader epoch that are patched in on read.
    pub(crate) delivered_as: Option<(Offset, LeaderEpoch)>,
    /// See [`duolog_record::Record::arrival`].
    pub(crate) arrival: TimestampMs,
}

impl BatchRef {
    /// A batch of the leader's tail in `term`.
    pub(crate) fn of_tail(partition: TopicPartition, term: Term, batch: &TailBatch) -> Self {
        let location = BatchLocation {
            partition,
            index: batch.stored_in(),
            start: batch.start,
            size_bytes: batch.end - batch.start,
        };
        let base_offset = batch.base_offset;
        let leader_epoch = term.leader_epoch();
        let stored = match batch.reference {
            Some(_) => StoredBatch { location, base_offset: NO_OFFSET, leader_epoch: None },
            None => StoredBatch { location, base_offset, leader_epoch: Some(leader_epoch) },
        };
        Self { stored, delivered_as: batch.reference.map(|_| (base_offset, leader_epoch)), arrival: batch.arrival }
    }

    /// A batch of the consume queue.
    pub(crate) fn of_row(partition: TopicPartition, batch: &Batch) -> Self {
        let delivered_as = batch.row.is_reference().then(|| (batch.base_offset, batch.row.term.leader_epoch()));
        Self { stored: StoredBatch::of_row(partition, batch), delivered_as, arrival: batch.row.arrival }
    }

    pub(crate) fn size_bytes(&self) -> usize {
        self.stored.location.size_bytes as usize
    }
}

/// One batch; see [`read_all`].
pub(crate) fn read(replica: &Replica, batch: BatchRef) -> ItemResult<RecordBatch> {
    match read_all(replica, &[batch]).next().expect("one result per batch") {
        // The cleaner may have freed it since its row was read.
        Err(_) if replica.has_moved(batch.stored.location.partition) => {
            Err(replica.reject(NotLeaderCause::PartitionMoved))
        }
        bytes => RecordBatch::parse(bytes?).map_err(BrokerError::corrupt),
    }
}

/// The bytes of each batch, or `Storage` if it is unreadable or corrupt. Reads from the tail cache are zero-copy, except for
/// deferred batches.
pub(crate) fn read_all(replica: &Replica, batches: &[BatchRef]) -> impl Iterator<Item = ItemResult<Bytes>> {
    let locations: Vec<_> = batches.iter().map(|batch| batch.stored.location).collect();
    let reads = replica.group().log().read_batches(&locations);
    batches.iter().zip(reads).map(|(batch, read)| {
        // The scrubber checks a report before it repairs anything. A batch that was deleted since its row was read is not corrupt.
        let stored = verify(replica, &batch.stored, read)
            .inspect_err(|_| replica.group().maintenance.suspect(batch.stored.location.index))?;
        Ok(match batch.delivered_as {
            Some((base_offset, leader_epoch)) => with_offset(&stored, base_offset, leader_epoch),
            None => stored.into_bytes(),
        })
    })
}

/// The verified batches, and the pages that hold the same bytes. `None` if [`read_all`] must read them, which reports failures.
pub(crate) fn read_pinned(replica: &Replica, batches: &[BatchRef]) -> Option<(Vec<Bytes>, PinnedPages)> {
    if batches.iter().any(|batch| batch.delivered_as.is_some()) {
        return None;
    }
    let locations: Vec<_> = batches.iter().map(|batch| batch.stored.location).collect();
    let (copies, pages) = replica.group().log().read_pinned(&locations)?;
    let is_intact = batches.iter().zip(&copies).all(|(batch, copy)| batch.stored.verify(copy.clone()).is_ok());
    is_intact.then_some((copies, pages))
}

fn verify(replica: &Replica, batch: &StoredBatch, read: BatchRead) -> ItemResult<RecordBatch> {
    let partition = batch.location.partition;
    let index = batch.location.index;
    let missing = || BrokerError::storage_failed(format!("log entry {index} of {partition} is not in this node's log"));
    let bytes = read.map_err(BrokerError::storage_failed)?.filter(|bytes| !bytes.is_empty()).ok_or_else(missing)?;
    batch.verify(bytes).map_err(|found| {
        // A log record has its own checksum: reading it reports the file and position.
        let cause = match replica.group().log().read_any(index) {
            Err(error) => error.to_string(),
            Ok(_) => format!("log entry {index}, byte {}: {found}", batch.location.start),
        };
        // Consumers retry until the batch is repaired.
        if replica.logged_corrupt.lock().replace(index) != Some(index) {
            tracing::error!(broker_group = %replica.id(), %partition, offset = %batch.base_offset, log_index = %index,
                "a stored batch is corrupt and is not served: {cause}");
        }
        BrokerError::corrupt(cause)
    })
}

/// Patches the offset and epoch into a deferred batch. These are small, so the result is one copied buffer.
fn with_offset(batch: &RecordBatch, base_offset: Offset, leader_epoch: LeaderEpoch) -> Bytes {
    let header = patched_header(batch, base_offset, leader_epoch);
    [&header[..], &body_after_header(batch)].concat().into()
}

#[cfg(test)]
mod tests {
    use duolog_record::BatchBuilder;
    use duolog_types::{LogIndex, TopicId};

    use super::*;

    #[test]
    fn every_corrupt_byte_is_detected() {
        let mut builder = BatchBuilder::new();
        builder.push(TimestampMs(1), Some(b"key"), Some(b"value")).unwrap();
        let good = with_offset(&builder.build().unwrap(), Offset(7), LeaderEpoch(4));
        let partition = TopicPartition { topic: TopicId([1; 16]), partition: 0 };
        let location = BatchLocation { partition, index: LogIndex(1), start: 0, size_bytes: 0 };
        let stored = StoredBatch { location, base_offset: Offset(7), leader_epoch: Some(LeaderEpoch(4)) };
        stored.verify(good.clone()).unwrap();
        for position in 0..good.len() {
            let mut corrupt = good.to_vec();
            corrupt[position] ^= 0x10;
            assert!(stored.verify(corrupt.into()).is_err(), "byte {position}");
        }
    }

    #[test]
    fn deferred_batch_gets_offset_and_epoch_on_read() {
        let mut builder = BatchBuilder::new().base_offset(NO_OFFSET);
        builder.push(TimestampMs(1), None, Some(b"value")).unwrap();
        let stored = builder.build().unwrap();
        let batch = RecordBatch::parse(with_offset(&stored, Offset(70), LeaderEpoch(4))).unwrap();
        batch.check_crc().unwrap();
        assert_eq!((batch.view().base_offset(), batch.view().leader_epoch()), (Offset(70), LeaderEpoch(4)));
        assert_eq!(batch.record_bytes(), stored.record_bytes());
    }
}
