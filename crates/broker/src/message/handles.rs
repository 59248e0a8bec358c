//! Encoding of receipt handles and deferred message handles. They are opaque to clients: URL-safe base64 of
//!
//! ```text
//! receipt:  'R' │ topic id 16 │ partition u32 │ offset i64 │ delivery u128
//! deferred: 'H' │ topic id 16 │ partition u32 │ index u64  │ slot u32 │ term u64 │ message id, UTF-8, to the end
//! ```
//!
//! Numbers are big-endian. The first byte is also the version: a new format gets a new letter.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::{Buf, BufMut};
use duolog_types::{DeliveryId, LogIndex, Offset, Term, TopicId, TopicPartition};

use crate::message::{DeferredHandle, ReceiptHandle};

const RECEIPT: u8 = b'R';
const RECEIPT_BYTES: usize = 1 + 20 + 8 + 16;
const DEFERRED: u8 = b'H';
const DEFERRED_BYTES_MIN: usize = 1 + 20 + 8 + 4 + 8;
/// Longer handles are rejected without decoding.
const TEXT_BYTES_MAX: usize = 1_024;

/// The error for a malformed handle. It has the start of the text.
#[derive(Debug, thiserror::Error)]
#[error("{0:?} is not a valid handle")]
pub struct InvalidHandle(String);

/// The text of a receipt handle.
pub fn write_receipt(receipt: &ReceiptHandle) -> String {
    let mut bytes = Vec::with_capacity(RECEIPT_BYTES);
    bytes.put_u8(RECEIPT);
    put_partition(&mut bytes, receipt.partition);
    bytes.put_i64(receipt.offset.0);
    bytes.put_u128(receipt.delivery.0);
    URL_SAFE_NO_PAD.encode(bytes)
}

/// The inverse of [`write_receipt`].
pub fn read_receipt(text: &str) -> Result<ReceiptHandle, InvalidHandle> {
    let bytes = decode(text).filter(|bytes| bytes.len() == RECEIPT_BYTES && bytes[0] == RECEIPT);
    let bytes = bytes.ok_or_else(|| invalid_handle(text))?;
    let mut rest = &bytes[1..];
    let partition = get_partition(&mut rest);
    Ok(ReceiptHandle { partition, offset: Offset(rest.get_i64()), delivery: DeliveryId(rest.get_u128()) })
}

/// The handle of a half or delayed message, with the message's id.
pub fn write_deferred(handle: &DeferredHandle, message_id: &str) -> String {
    let mut bytes = Vec::with_capacity(DEFERRED_BYTES_MIN + message_id.len());
    bytes.put_u8(DEFERRED);
    put_partition(&mut bytes, handle.partition);
    bytes.put_u64(handle.index.0);
    bytes.put_u32(handle.slot);
    bytes.put_u64(handle.term.0);
    bytes.put_slice(message_id.as_bytes());
    URL_SAFE_NO_PAD.encode(bytes)
}

/// The inverse of [`write_deferred`].
pub fn read_deferred(text: &str) -> Result<(DeferredHandle, String), InvalidHandle> {
    let bytes = decode(text).filter(|bytes| bytes.len() >= DEFERRED_BYTES_MIN && bytes[0] == DEFERRED);
    let bytes = bytes.ok_or_else(|| invalid_handle(text))?;
    let mut rest = &bytes[1..];
    let partition = get_partition(&mut rest);
    let index = LogIndex(rest.get_u64());
    let slot = rest.get_u32();
    let term = Term(rest.get_u64());
    let handle = DeferredHandle { partition, index, slot, term };
    let message_id = String::from_utf8(rest.to_vec()).map_err(|_| invalid_handle(text))?;
    Ok((handle, message_id))
}

fn decode(text: &str) -> Option<Vec<u8>> {
    if text.len() > TEXT_BYTES_MAX {
        return None;
    }
    URL_SAFE_NO_PAD.decode(text).ok()
}

fn invalid_handle(text: &str) -> InvalidHandle {
    InvalidHandle(text.chars().take(80).collect())
}

fn put_partition(bytes: &mut Vec<u8>, partition: TopicPartition) {
    bytes.put_slice(&partition.topic.0);
    bytes.put_u32(partition.partition);
}

fn get_partition(bytes: &mut &[u8]) -> TopicPartition {
    let mut topic = [0; 16];
    bytes.copy_to_slice(&mut topic);
    TopicPartition { topic: TopicId(topic), partition: bytes.get_u32() }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PARTITION: TopicPartition = TopicPartition { topic: TopicId([7; 16]), partition: 3 };

    proptest! {
        #[test]
        fn round_trip(offset in any::<i64>(), delivery in any::<u128>(), slot in any::<u32>(), id in ".{0,40}") {
            let receipt = ReceiptHandle { partition: PARTITION, offset: Offset(offset), delivery: DeliveryId(delivery) };
            prop_assert_eq!(read_receipt(&write_receipt(&receipt)).unwrap(), receipt);
            let handle = DeferredHandle { partition: PARTITION, index: LogIndex(offset as u64), slot, term: Term(offset as u64) };
            prop_assert_eq!(read_deferred(&write_deferred(&handle, &id)).unwrap(), (handle, id));
        }

        #[test]
        fn arbitrary_text_never_panics(text in ".{0,100}") {
            let _ = read_receipt(&text);
            let _ = read_deferred(&text);
        }
    }

    #[test]
    fn invalid_handle_is_rejected() {
        let receipt = ReceiptHandle { partition: PARTITION, offset: Offset(1), delivery: DeliveryId(2) };
        let receipt = write_receipt(&receipt);
        let deferred =
            write_deferred(&DeferredHandle { partition: PARTITION, index: LogIndex(1), slot: 0, term: Term(1) }, "");
        for bad in ["", "nonsense", &receipt[1..], &receipt[..20], &format!("{receipt}AA"), deferred.as_str()] {
            assert!(read_receipt(bad).is_err(), "{bad}");
        }
        for bad in ["", "nonsense", &deferred[..30], receipt.as_str(), &"A".repeat(2_000)] {
            assert!(read_deferred(bad).is_err(), "{bad}");
        }
    }
}
