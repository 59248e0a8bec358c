//! The entry format of transaction markers.
//!
//! ```text
//! big endian
//! marker, before its control batch, 16 bytes
//!  0 transaction number u64
//!  8 coordinator epoch i32
//! 12 outcome u8: 0 abort, 1 commit
//! 13 reserved [3] = 0
//! ```

use bytes::BufMut;
use duolog_types::{LeaderEpoch, ProducerIdentity, TimestampMs, TransactionNumber, TransactionOutcome};

use super::field;
use crate::{BatchBuilder, RecordBatch};

/// Bytes of a [`Marker`] before its batch.
pub const MARKER_HEAD_BYTES: usize = 16;
/// Bytes of a marker's control batch.
pub const MARKER_BATCH_BYTES: usize = 78;

/// The end of a Kafka transaction in one partition. Its slot holds the producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Marker {
    /// The transaction that it ends.
    pub number: TransactionNumber,
    /// Commit or abort.
    pub outcome: TransactionOutcome,
    /// The term of the coordinator that sent it. It is only shown to clients.
    pub coordinator_epoch: LeaderEpoch,
}

impl Marker {
    /// The control batch that consumers receive (KIP-98). The key is a version and the outcome, both i16. The value is
    /// a version i16 and the coordinator epoch i32.
    #[must_use]
    pub fn control_batch(&self, producer: ProducerIdentity, timestamp: TimestampMs) -> RecordBatch {
        let key = [0, 0, 0, self.outcome_byte()];
        let value = [&[0, 0][..], &self.coordinator_epoch.0.to_be_bytes()].concat();
        let mut builder = BatchBuilder::new().producer(producer.id, producer.epoch, -1).transactional().control();
        builder.push(timestamp, Some(&key), Some(&value)).expect("one small record");
        builder.build().expect("one small record")
    }

    fn outcome_byte(&self) -> u8 {
        u8::from(self.outcome == TransactionOutcome::Commit)
    }

    pub(super) fn put(&self, out: &mut impl BufMut) {
        out.put_u64(self.number.0);
        out.put_i32(self.coordinator_epoch.0);
        out.put_slice(&[self.outcome_byte(), 0, 0, 0]);
    }

    pub(super) fn read(range: &[u8]) -> Result<Self, &'static str> {
        let head: &[u8; MARKER_HEAD_BYTES] = range.first_chunk().ok_or("byte range smaller than a marker")?;
        let outcome = match field(head, 12) {
            [0, 0, 0, 0] => TransactionOutcome::Abort,
            [1, 0, 0, 0] => TransactionOutcome::Commit,
            _ => return Err("unknown outcome of a marker"),
        };
        Ok(Self {
            number: TransactionNumber(u64::from_be_bytes(field(head, 0))),
            outcome,
            coordinator_epoch: LeaderEpoch(i32::from_be_bytes(field(head, 8))),
        })
    }
}
