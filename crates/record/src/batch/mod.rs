//! One record batch that owns its bytes.
//!
//! Invariant: a batch has a header, magic 2, and exactly the size in its length field. Only
//! [`crate::validate_produced`] checks the CRC and the records.

pub(crate) mod codec_cost;
pub(crate) mod compression;
pub(crate) mod error;
pub(crate) mod framing;
pub(crate) mod header;
pub(crate) mod varint;

use bytes::Bytes;
use duolog_checksum::crc32c;
use duolog_types::Offset;

use crate::batch::header::{ATTRIBUTES_AT, LENGTH_AT, LENGTH_OVERHEAD_BYTES, MAGIC, MAGIC_AT};
use crate::{BATCH_HEADER_BYTES, BatchError, BatchView};

/// A record batch v2. Cloning shares the bytes.
#[derive(Clone, PartialEq, Eq)]
pub struct RecordBatch(Bytes);

impl RecordBatch {
    /// Parses exactly one batch.
    ///
    /// # Errors
    /// [`BatchError::Truncated`], [`BatchError::TrailingBytes`], [`BatchError::Length`] or
    /// [`BatchError::UnsupportedMagic`].
    pub fn parse(bytes: Bytes) -> Result<Self, BatchError> {
        Self::parse_in_place(&bytes)?;
        Ok(Self(bytes))
    }

    /// The checks of [`RecordBatch::parse`] for borrowed bytes. Returns the header.
    pub(crate) fn parse_in_place(bytes: &[u8]) -> Result<BatchView<'_>, BatchError> {
        let size = framed_size(bytes)?;
        if bytes.len() > size {
            return Err(BatchError::TrailingBytes { excess: bytes.len() - size });
        }
        BatchView::parse(bytes)
    }

    /// The header.
    #[must_use]
    pub fn view(&self) -> BatchView<'_> {
        BatchView::parse(&self.0).expect("a record batch has a header")
    }

    /// The whole batch.
    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        &self.0
    }

    /// The whole batch, without a copy.
    #[must_use]
    pub fn into_bytes(self) -> Bytes {
        self.0
    }

    /// Size of the batch in bytes, as limited by `max.message.bytes`.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        self.0.len()
    }

    /// The raw record bytes, which may be compressed.
    #[must_use]
    pub fn record_bytes(&self) -> Bytes {
        self.0.slice(BATCH_HEADER_BYTES..)
    }

    /// The offset after the last record, by the header's last offset delta.
    #[must_use]
    pub fn end_offset(&self) -> Offset {
        let view = self.view();
        Offset(view.base_offset().0.saturating_add(i64::from(view.last_offset_delta()).saturating_add(1)))
    }

    /// Computes the CRC-32C and compares it.
    ///
    /// # Errors
    /// [`BatchError::Crc`].
    pub fn check_crc(&self) -> Result<(), BatchError> {
        let expected = self.view().crc();
        let found = crc32c(&self.0[ATTRIBUTES_AT..]);
        if expected == found { Ok(()) } else { Err(BatchError::Crc { expected, found }) }
    }
}

impl std::fmt::Debug for RecordBatch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.view().fmt(f)
    }
}

/// Size of the batch at the start of `bytes`, if it has magic 2 and is complete.
///
/// The magic is checked before the length, because formats 0 and 1 have shorter headers.
fn framed_size(bytes: &[u8]) -> Result<usize, BatchError> {
    let Some(magic) = bytes.get(MAGIC_AT) else {
        return Err(BatchError::Truncated { expected: BATCH_HEADER_BYTES, found: bytes.len() });
    };
    let magic = i8::from_be_bytes([*magic]);
    if magic != MAGIC {
        return Err(BatchError::UnsupportedMagic { found: magic });
    }
    let length = i32::from_be_bytes(bytes[LENGTH_AT..LENGTH_AT + 4].try_into().expect("four bytes"));
    let size = usize::try_from(length)
        .ok()
        .and_then(|length| length.checked_add(LENGTH_OVERHEAD_BYTES))
        .filter(|size| *size >= BATCH_HEADER_BYTES)
        .ok_or(BatchError::Length { length })?;
    if bytes.len() < size {
        return Err(BatchError::Truncated { expected: size, found: bytes.len() });
    }
    Ok(size)
}
