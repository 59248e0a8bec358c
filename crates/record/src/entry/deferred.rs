//! The entry format of deferred (half or delayed) messages, their references and their closes.
//!
//! ```text
//! big endian
//! hidden, before its batch, 16 bytes    payload, 32 bytes              close, 24 bytes
//!  0 time i64, ms since the epoch        0 log index u64                0 log index u64
//!  8 reason u8                           8 term u64                     8 slot u32
//!  9 reserved [7] = 0                   16 slot u32                    12 closing u8
//!                                       20 start u32, size u32         13 reserved [3] = 0
//!                                       28 reserved [4] = 0            16 keep until i64, ms since the epoch
//!
//! reason: 0 half, 1 delayed, 2 prepare, 3 commit, 4 rollback. From 2 on, the head has 36 bytes:
//! 16 hash of the id [16]
//! 32 checksum u32; 0 in a verdict
//! ```

use bytes::BufMut;
use duolog_types::{LogIndex, Term, TimestampMs};
use serde::{Deserialize, Serialize};

use super::{ENTRY_HEADER_BYTES, SLOT_BYTES, field};
use crate::BATCH_HEADER_BYTES;
use crate::check_back::{IdHash, Step, Verdict};

/// Bytes of a [`Deferred`] before its batch.
pub const DEFERRED_HEAD_BYTES: usize = 16;
/// Bytes of a [`Deferred`] with [`DeferredReason::CheckBack`].
const CHECK_BACK_HEAD_BYTES: usize = 36;
/// Bytes of a [`Payload`].
pub const PAYLOAD_BYTES: usize = 32;
/// Bytes of a [`Close`].
pub const CLOSE_BYTES: usize = 24;

/// The permanent location of a batch in its broker group's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Address {
    /// The entry.
    pub index: LogIndex,
    /// Its slot in the entry.
    pub slot: u32,
}

impl Address {
    /// The lowest address.
    pub const FIRST: Self = Self { index: LogIndex(0), slot: 0 };
}

/// Why a message is deferred.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum DeferredReason {
    /// A half message: its transaction has not ended.
    Half,
    /// A delayed message that is not due yet.
    Delayed,
    /// A Kafka producer's prepare or verdict.
    CheckBack(IdHash, Step),
}

/// The kind and due time of a deferred message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deferred {
    /// Why it is deferred.
    pub reason: DeferredReason,
    /// The first transaction check of a half message, or the delivery time of a delayed message. A verdict has the
    /// time until which the state remembers its id.
    pub time: TimestampMs,
}

/// A deferred message that a reference makes visible.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Payload {
    /// Its location in the log.
    pub address: Address,
    /// The term of that entry.
    pub term: Term,
    /// First byte of the batch within that entry's body.
    pub start: u32,
    /// Size of the batch in bytes.
    pub size_bytes: u32,
}

/// How a deferred message ends without becoming visible.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Closing {
    /// Its transaction was rolled back.
    RolledBack,
    /// The delayed message was recalled.
    Recalled,
    /// Its transaction stayed unresolved. Only the logs of feature levels 1 and 2 have this.
    GivenUp,
}

/// The end of a deferred message that never becomes visible.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Close {
    /// The message's location in the log.
    pub address: Address,
    /// How it ends.
    pub closing: Closing,
    /// How long the state retains the outcome.
    pub keep_until: TimestampMs,
}

impl Deferred {
    /// The id and the step of a prepare or a verdict.
    #[must_use]
    pub fn step(&self) -> Option<(IdHash, Step)> {
        match self.reason {
            DeferredReason::Half | DeferredReason::Delayed => None,
            DeferredReason::CheckBack(id, step) => Some((id, step)),
        }
    }

    /// Its size in an entry, before its batch.
    #[must_use]
    pub fn head_bytes(&self) -> usize {
        match self.reason {
            DeferredReason::Half | DeferredReason::Delayed => DEFERRED_HEAD_BYTES,
            DeferredReason::CheckBack(..) => CHECK_BACK_HEAD_BYTES,
        }
    }

    pub(super) fn put(&self, out: &mut impl BufMut) {
        out.put_i64(self.time.0);
        out.put_u8(match self.reason {
            DeferredReason::Half => 0,
            DeferredReason::Delayed => 1,
            DeferredReason::CheckBack(_, Step::Prepare { .. }) => 2,
            DeferredReason::CheckBack(_, Step::Decide(Verdict::Commit)) => 3,
            DeferredReason::CheckBack(_, Step::Decide(Verdict::Rollback)) => 4,
        });
        out.put_bytes(0, 7);
        if let DeferredReason::CheckBack(id, step) = self.reason {
            out.put_slice(&id.0);
            out.put_u32(if let Step::Prepare { checksum } = step { checksum } else { 0 });
        }
    }

    pub(super) fn read(bytes: &[u8]) -> Result<Self, &'static str> {
        let head: &[u8; DEFERRED_HEAD_BYTES] = bytes.first_chunk().ok_or("deferred message header is truncated")?;
        let reason = match head[8] {
            0 => DeferredReason::Half,
            1 => DeferredReason::Delayed,
            2..=4 => read_check_back(bytes)?,
            _ => return Err("unknown deferred message type"),
        };
        check_reserved(&head[9..])?;
        Ok(Self { reason, time: TimestampMs(i64::from_be_bytes(field(head, 0))) })
    }
}

impl Payload {
    pub(super) fn put(&self, out: &mut impl BufMut) {
        out.put_u64(self.address.index.0);
        out.put_u64(self.term.0);
        out.put_u32(self.address.slot);
        out.put_u32(self.start);
        out.put_u32(self.size_bytes);
        out.put_bytes(0, 4);
    }

    pub(super) fn read(bytes: &[u8]) -> Result<Self, &'static str> {
        let body: &[u8; PAYLOAD_BYTES] = bytes.try_into().map_err(|_| "a reference must have 32 bytes")?;
        check_reserved(&body[28..])?;
        let address =
            Address { index: LogIndex(u64::from_be_bytes(field(body, 0))), slot: u32::from_be_bytes(field(body, 16)) };
        let start = u32::from_be_bytes(field(body, 20));
        let size_bytes = u32::from_be_bytes(field(body, 24));
        let is_behind_table = start as usize >= ENTRY_HEADER_BYTES + SLOT_BYTES + DEFERRED_HEAD_BYTES;
        let holds_a_batch = size_bytes as usize >= BATCH_HEADER_BYTES && start.checked_add(size_bytes).is_some();
        if !is_behind_table || !holds_a_batch {
            return Err("the payload's byte range cannot hold a deferred message");
        }
        Ok(Self { address, term: Term(u64::from_be_bytes(field(body, 8))), start, size_bytes })
    }
}

impl Close {
    pub(super) fn put(&self, out: &mut impl BufMut) {
        out.put_u64(self.address.index.0);
        out.put_u32(self.address.slot);
        out.put_u8(match self.closing {
            Closing::RolledBack => 0,
            Closing::Recalled => 1,
            Closing::GivenUp => 2,
        });
        out.put_bytes(0, 3);
        out.put_i64(self.keep_until.0);
    }

    pub(super) fn read(bytes: &[u8]) -> Result<Self, &'static str> {
        let body: &[u8; CLOSE_BYTES] = bytes.try_into().map_err(|_| "a close must have 24 bytes")?;
        let closing = match body[12] {
            0 => Closing::RolledBack,
            1 => Closing::Recalled,
            2 => Closing::GivenUp,
            _ => return Err("unknown close type"),
        };
        check_reserved(&body[13..16])?;
        let address =
            Address { index: LogIndex(u64::from_be_bytes(field(body, 0))), slot: u32::from_be_bytes(field(body, 8)) };
        Ok(Self { address, closing, keep_until: TimestampMs(i64::from_be_bytes(field(body, 16))) })
    }
}

fn read_check_back(bytes: &[u8]) -> Result<DeferredReason, &'static str> {
    let head: &[u8; CHECK_BACK_HEAD_BYTES] = bytes.first_chunk().ok_or("deferred message header is truncated")?;
    let step = match (head[8], u32::from_be_bytes(field(head, 32))) {
        (2, checksum) => Step::Prepare { checksum },
        (3, 0) => Step::Decide(Verdict::Commit),
        (4, 0) => Step::Decide(Verdict::Rollback),
        _ => return Err("reserved bytes are set"),
    };
    Ok(DeferredReason::CheckBack(IdHash(field(head, 16)), step))
}

fn check_reserved(bytes: &[u8]) -> Result<(), &'static str> {
    if bytes.iter().all(|byte| *byte == 0) { Ok(()) } else { Err("reserved bytes are set") }
}
