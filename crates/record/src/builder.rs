//! A batch builder, for tests, single sends, transaction markers and batches rebuilt on read.

use duolog_types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TimestampMs};

use crate::batch::header::{CONTROL_BIT, HeaderFields, LENGTH_OVERHEAD_BYTES, TRANSACTIONAL_BIT};
use crate::batch::varint::{self, write_i32, write_i64};
use crate::{BATCH_HEADER_BYTES, Compression, RecordBatch, RecordHeader};

/// A batch that cannot be built.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BuildError {
    /// A batch has at least one record.
    #[error("a record batch needs at least one record")]
    Empty,
    /// Larger than the 32-bit fields of the format.
    #[error("record batch of {size} bytes is too large: expected at most {limit} bytes")]
    TooLarge {
        /// Size in bytes.
        size: usize,
        /// The format's limit in bytes.
        limit: usize,
    },
    /// A timestamp too far from the first one.
    #[error("timestamp {timestamp} ms is out of range of the first record's")]
    Timestamp {
        /// The timestamp.
        timestamp: i64,
    },
    /// The codec failed.
    #[error("records cannot be compressed: {0}")]
    Compress(String),
}

/// Builds a batch from records. As in the Java producer, the first record's timestamp is the base.
#[derive(Debug)]
pub struct BatchBuilder {
    compression: Compression,
    base_offset: Offset,
    leader_epoch: LeaderEpoch,
    producer_id: ProducerId,
    producer_epoch: ProducerEpoch,
    base_sequence: i32,
    flags: i16,
    /// Space for the header, then the records. Empty before the first record.
    bytes: Vec<u8>,
    record_count: i32,
    /// The offsets without a record.
    skipped: i32,
    base_timestamp: TimestampMs,
    max_timestamp: TimestampMs,
}

impl Default for BatchBuilder {
    fn default() -> Self {
        Self::new()
    }
}

impl BatchBuilder {
    /// A batch as a producer without idempotence sends it: base offset 0, no leader epoch, no compression.
    #[must_use]
    pub fn new() -> Self {
        Self {
            compression: Compression::None,
            base_offset: Offset(0),
            leader_epoch: LeaderEpoch(-1),
            producer_id: ProducerId::NONE,
            producer_epoch: ProducerEpoch(-1),
            base_sequence: -1,
            flags: 0,
            bytes: Vec::new(),
            record_count: 0,
            skipped: 0,
            base_timestamp: TimestampMs(0),
            max_timestamp: TimestampMs(0),
        }
    }

    /// Compresses the records with this codec.
    #[must_use]
    pub fn compression(mut self, compression: Compression) -> Self {
        self.compression = compression;
        self
    }

    /// Offset of the first record.
    #[must_use]
    pub fn base_offset(mut self, base_offset: Offset) -> Self {
        self.base_offset = base_offset;
        self
    }

    /// The leader epoch.
    #[must_use]
    pub fn leader_epoch(mut self, leader_epoch: LeaderEpoch) -> Self {
        self.leader_epoch = leader_epoch;
        self
    }

    /// The idempotent producer and the sequence number of the first record.
    #[must_use]
    pub fn producer(mut self, id: ProducerId, epoch: ProducerEpoch, base_sequence: i32) -> Self {
        (self.producer_id, self.producer_epoch, self.base_sequence) = (id, epoch, base_sequence);
        self
    }

    /// Makes the batch part of a Kafka transaction.
    #[must_use]
    pub fn transactional(mut self) -> Self {
        self.flags |= TRANSACTIONAL_BIT;
        self
    }

    /// Makes it a batch of transaction markers.
    #[must_use]
    pub fn control(mut self) -> Self {
        self.flags |= CONTROL_BIT;
        self
    }

    /// Records pushed so far.
    #[must_use]
    pub fn record_count(&self) -> i32 {
        self.record_count
    }

    /// Size of the batch so far, in bytes, before compression.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        self.bytes.len().max(BATCH_HEADER_BYTES)
    }

    /// Adds a record without headers.
    ///
    /// # Errors
    /// As [`BatchBuilder::push_with_headers`].
    pub fn push(
        &mut self,
        timestamp: TimestampMs,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
    ) -> Result<&mut Self, BuildError> {
        self.push_with_headers(timestamp, key, value, &[])
    }

    /// Adds a record.
    ///
    /// # Errors
    /// [`BuildError::TooLarge`] or [`BuildError::Timestamp`]. The builder is then unchanged.
    pub fn push_with_headers(
        &mut self,
        timestamp: TimestampMs,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[RecordHeader],
    ) -> Result<&mut Self, BuildError> {
        let headers = headers.iter().map(|header| (&header.key[..], header.value.as_deref()));
        self.push_with_header_slices(timestamp, key, value, headers)
    }

    /// Leaves the next offsets without a record, as compaction does. A batch spans at most `i32::MAX` offsets.
    pub fn skip_offsets(&mut self, count: u16) {
        self.skipped += i32::from(count);
    }

    /// Adds a record whose headers are pairs of name and value.
    ///
    /// # Errors
    /// As [`BatchBuilder::push_with_headers`].
    pub fn push_with_header_slices<'a>(
        &mut self,
        timestamp: TimestampMs,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: impl ExactSizeIterator<Item = (&'a [u8], Option<&'a [u8]>)> + Clone,
    ) -> Result<&mut Self, BuildError> {
        let base = if self.record_count == 0 { timestamp } else { self.base_timestamp };
        let delta = timestamp.0.checked_sub(base.0).ok_or(BuildError::Timestamp { timestamp: timestamp.0 })?;
        let headers_bytes: usize = headers.clone().map(|(name, value)| blob_size(Some(name)) + blob_size(value)).sum();
        let numbers = [delta, i64::from(self.record_count + self.skipped), headers.len() as i64];
        let numbers_bytes: usize = numbers.into_iter().map(varint::size_bytes).sum();
        // The first byte holds the attributes.
        let record_bytes = 1 + numbers_bytes + blob_size(key) + blob_size(value) + headers_bytes;
        let start = self.size_bytes();
        let end = start + varint::size_bytes(record_bytes as i64) + record_bytes;
        check_size(end)?;

        let out = &mut self.bytes;
        out.reserve(end - out.len());
        out.resize(start, 0);
        write_i32(out, record_bytes as i32);
        out.push(0);
        write_i64(out, delta);
        write_i32(out, self.record_count + self.skipped);
        put_blob(out, key);
        put_blob(out, value);
        write_i32(out, headers.len() as i32);
        for (name, value) in headers {
            put_blob(out, Some(name));
            put_blob(out, value);
        }
        debug_assert_eq!(out.len(), end, "the record has the computed size");

        self.max_timestamp = if self.record_count == 0 { timestamp } else { self.max_timestamp.max(timestamp) };
        self.base_timestamp = base;
        self.record_count += 1;
        Ok(self)
    }

    /// The batch.
    ///
    /// # Errors
    /// [`BuildError::Empty`], [`BuildError::TooLarge`] or [`BuildError::Compress`].
    pub fn build(self) -> Result<RecordBatch, BuildError> {
        if self.record_count == 0 {
            return Err(BuildError::Empty);
        }
        let mut bytes = match self.compression {
            Compression::None => self.bytes,
            codec => {
                let mut out = vec![0; BATCH_HEADER_BYTES];
                codec
                    .compress(None, &self.bytes[BATCH_HEADER_BYTES..], &mut out)
                    .map_err(|error| BuildError::Compress(error.to_string()))?;
                out
            }
        };
        let size = bytes.len();
        check_size(size)?;
        let fields = HeaderFields {
            base_offset: self.base_offset,
            leader_epoch: self.leader_epoch,
            attributes: i16::from(self.compression.id()) | self.flags,
            base_timestamp: self.base_timestamp,
            max_timestamp: self.max_timestamp,
            producer_id: self.producer_id,
            producer_epoch: self.producer_epoch,
            base_sequence: self.base_sequence,
            last_offset_delta: self.record_count + self.skipped - 1,
            record_count: self.record_count,
        };
        let (header, records) = bytes.split_at_mut(BATCH_HEADER_BYTES);
        header.copy_from_slice(&fields.encode((size - LENGTH_OVERHEAD_BYTES) as i32, records));
        Ok(RecordBatch::parse(bytes.into()).expect("built with magic 2 and the right length"))
    }
}

fn check_size(size: usize) -> Result<(), BuildError> {
    let limit = i32::MAX as usize;
    if size > limit { Err(BuildError::TooLarge { size, limit }) } else { Ok(()) }
}

/// The number of bytes that [`put_blob`] writes.
fn blob_size(blob: Option<&[u8]>) -> usize {
    blob.map_or(1, |blob| varint::size_bytes(blob.len() as i64) + blob.len())
}

fn put_blob(out: &mut Vec<u8>, blob: Option<&[u8]>) {
    match blob {
        None => write_i32(out, -1),
        Some(blob) => {
            write_i32(out, blob.len() as i32);
            out.extend_from_slice(blob);
        }
    }
}
