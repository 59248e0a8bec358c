//! The records of a batch, decompressed into memory.

use std::io::Cursor;
use std::ops::Range;

use bytes::Bytes;
use duolog_types::{Offset, TimestampMs};

use crate::framing::{Input, Parser};
use crate::{BatchError, RecordBatch};

/// A header of a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordHeader {
    /// The name; UTF-8 by convention, not checked here.
    pub key: Bytes,
    /// The value; `None` is null.
    pub value: Option<Bytes>,
}

impl RecordHeader {
    /// A header with a text.
    #[must_use]
    pub fn text(key: &'static str, value: impl Into<String>) -> Self {
        Self { key: Bytes::from_static(key.as_bytes()), value: Some(Bytes::from(value.into())) }
    }
}

/// A record; its bytes are slices of the (decompressed) batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// Its offset: base offset of the batch plus its position.
    pub offset: Offset,
    /// Its own timestamp, or the batch's with log append time.
    pub timestamp: TimestampMs,
    /// The key; `None` is null.
    pub key: Option<Bytes>,
    /// The value; `None` is null (a tombstone).
    pub value: Option<Bytes>,
    /// The headers, in order; names may repeat.
    pub headers: Vec<RecordHeader>,
}

/// Iterates over a batch's records. After an error, or the last record, it ends.
#[derive(Debug)]
pub struct RecordIter {
    records: Bytes,
    parser: Parser<Cursor<Bytes>>,
}

impl RecordBatch {
    /// The records, decompressed into at most `limit` bytes.
    ///
    /// # Errors
    /// [`BatchError::UnknownCompression`], [`BatchError::Decompress`] or [`BatchError::OutputTooLarge`]; the iterator
    /// itself yields [`BatchError::Record`].
    pub fn records(&self, limit: usize) -> Result<RecordIter, BatchError> {
        let records = self.view().compression()?.decompress(&self.record_bytes(), limit)?;
        Ok(RecordIter { parser: Parser::new(self.view(), Cursor::new(records.clone())), records })
    }
}

impl RecordIter {
    /// Bytes that all records of the batch share: as long as one of them is kept, so are these.
    #[must_use]
    pub fn shared_bytes(&self) -> usize {
        self.records.len()
    }

    fn slice(&self, range: Option<Range<usize>>) -> Option<Bytes> {
        range.map(|range| self.records.slice(range))
    }
}

impl Iterator for RecordIter {
    type Item = Result<Record, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        let frame = match self.parser.next()? {
            Ok(frame) => frame,
            Err(error) => return Some(Err(error)),
        };
        let mut input = Input::at(&self.records[frame.headers_start..], frame.headers_start);
        let mut blob = || self.slice(input.blob().expect("the parser checked the headers"));
        let headers = (0..frame.header_count)
            .map(|_| RecordHeader { key: blob().expect("the parser rejects null header keys"), value: blob() })
            .collect();
        let (key, value) = (self.slice(frame.key), self.slice(frame.value));
        Some(Ok(Record { offset: frame.offset, timestamp: frame.timestamp, key, value, headers }))
    }
}
