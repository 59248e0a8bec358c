//! Verified reads of stored batches. Corrupt batches are reported and never served.

use std::ops::Range;

use bytes::Bytes;
use duolog_commit_log::LogError;
use duolog_record::RecordBatch;
use duolog_record::entry::NO_OFFSET;
use duolog_record::patch::{body_after_header, patched_header};
use duolog_types::{LeaderEpoch, LogIndex, Offset, TopicPartition};

use crate::api::ItemResult;
use crate::error::BrokerError;
use crate::replica::{Replica, storage};

/// The location of a batch.
#[derive(Debug, Clone)]
pub(crate) struct StoredBatch {
    pub(crate) index: LogIndex,
    /// Byte range within the entry's body.
    pub(crate) range: Range<u32>,
    pub(crate) base_offset: Offset,
    /// The epoch of the leader that assigned the offset or, for a deferred batch, stored it.
    pub(crate) leader_epoch: LeaderEpoch,
    /// Whether it is a delivered deferred batch, whose base offset and leader epoch are patched in on read.
    pub(crate) is_reference: bool,
}

impl StoredBatch {
    pub(crate) fn size_bytes(&self) -> usize {
        usize::try_from(self.range.end - self.range.start).expect("a batch fits the memory")
    }
}

/// The bytes of one batch. Reads from the tail cache are zero-copy, except for deferred batches.
///
/// # Errors
/// `Storage` if the batch is unreadable or corrupt.
pub(crate) fn read(replica: &Replica, partition: TopicPartition, batch: &StoredBatch) -> ItemResult<Bytes> {
    let log = replica.group().log();
    let index = batch.index;
    let read = log.read_slice(index, batch.range.clone());
    // An unreadable entry can be repaired like any other corruption.
    if let Err(LogError::Corrupt { .. }) = read {
        replica.group().suspect(index);
    }
    let bytes = read.map_err(storage)?;
    let bytes = bytes
        .ok_or_else(|| BrokerError::Storage(format!("log entry {index} of {partition} is not in this node's log")))?;
    match verify(bytes, batch) {
        Ok(stored) if batch.is_reference => Ok(placed(&stored, batch.base_offset, batch.leader_epoch)),
        Ok(stored) => Ok(stored.into_bytes()),
        Err(found) => {
            replica.group().suspect(index);
            // The log record has its own checksum: reading it reports the file and position.
            let cause = match log.read_any(index) {
                Err(error) => error.to_string(),
                Ok(_) => format!("log entry {index}, bytes {:?}: {found}", batch.range),
            };
            tracing::error!(broker_group = %replica.id(), %partition, offset = %batch.base_offset, log_index = %index,
                "a stored batch is corrupt and is not served: {cause}");
            Err(BrokerError::Storage(cause))
        }
    }
}

/// The batch's own CRC covers neither its base offset nor its leader epoch. The stored epoch of a reference is never served.
fn verify(bytes: Bytes, expected: &StoredBatch) -> Result<RecordBatch, String> {
    let batch = RecordBatch::parse(bytes).map_err(|error| error.to_string())?;
    batch.check_crc().map_err(|error| error.to_string())?;
    let base_offset = if expected.is_reference { NO_OFFSET } else { expected.base_offset };
    let found = batch.view().base_offset();
    if found != base_offset {
        return Err(format!("expected the batch at offset {base_offset}, found {found}"));
    }
    let (leader_epoch, found) = (expected.leader_epoch, batch.view().leader_epoch());
    if !expected.is_reference && found != leader_epoch {
        return Err(format!("expected the batch with leader epoch {}, found {}", leader_epoch.0, found.0));
    }
    Ok(batch)
}

/// Patches the offset and epoch into a deferred batch. These are small, so the result is one copied buffer.
fn placed(batch: &RecordBatch, base_offset: Offset, leader_epoch: LeaderEpoch) -> Bytes {
    let header = patched_header(batch, base_offset, leader_epoch);
    [&header[..], &body_after_header(batch)].concat().into()
}

#[cfg(test)]
mod tests {
    use duolog_record::BatchBuilder;
    use duolog_types::TimestampMs;

    use super::*;

    fn at(offset: i64, is_reference: bool) -> StoredBatch {
        let (base_offset, leader_epoch) = (Offset(offset), LeaderEpoch(4));
        StoredBatch { index: LogIndex(1), range: 0..0, base_offset, leader_epoch, is_reference }
    }

    #[test]
    fn every_corrupt_byte_is_detected() {
        let mut builder = BatchBuilder::new();
        builder.push(TimestampMs(1), Some(b"key"), Some(b"value")).unwrap();
        let good = placed(&builder.build().unwrap(), Offset(7), LeaderEpoch(4));
        verify(good.clone(), &at(7, false)).unwrap();
        for position in 0..good.len() {
            let mut corrupt = good.to_vec();
            corrupt[position] ^= 0x10;
            assert!(verify(corrupt.into(), &at(7, false)).is_err(), "byte {position}");
        }
    }

    #[test]
    fn deferred_batch_gets_offset_and_epoch_on_read() {
        let mut builder = BatchBuilder::new().base_offset(NO_OFFSET);
        builder.push(TimestampMs(1), None, Some(b"value")).unwrap();
        let stored = verify(builder.build().unwrap().into_bytes(), &at(70, true)).unwrap();
        let batch = RecordBatch::parse(placed(&stored, Offset(70), LeaderEpoch(4))).unwrap();
        batch.check_crc().unwrap();
        assert_eq!((batch.view().base_offset(), batch.view().leader_epoch()), (Offset(70), LeaderEpoch(4)));
        assert_eq!(batch.record_bytes(), stored.record_bytes());
    }
}
