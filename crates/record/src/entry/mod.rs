//! The body of a log entry of kind "batches": a header with the sequencer run, a slot table and the slots' contents.
//!
//! ```text
//! big endian; the CRC is the log record's, outside of this body
//!
//! entry header, 40 bytes                          slot, 64 bytes
//!  0  version u8 = 4                               0 topic id [16]
//!  1  reserved [3] = 0                            16 partition u32
//!  4  slot count u32                              20 base offset i64; −1: none
//!  8  run term u64                                28 record count u32
//! 16  run u64                                     32 start u32 ┐ byte range in this body, end exclusive
//! 24  number in the run u64                       36 end u32   ┘
//! 32  arrival time i64                            40 max timestamp i64
//! 40            slots: 64 × slot count            48 mode u8 (durability), flags u8
//! 40 + 64 n     the byte ranges, without a gap    50 producer id i64, producer epoch i16, base sequence i32
//!
//! bits 0 to 2 of the flags give the content of the byte range ([`SlotKind`])
//!  0 batch       a record batch                                                       base offset, count ≥ 1
//!  1 hidden      16 or 36 bytes ([`Deferred`]), then a batch without an offset        −1,          count = 1
//!  2 reference   32 bytes ([`Payload`]): makes a deferred message visible here        base offset, count = 1
//!  3 close       24 bytes ([`Close`]): ends a deferred message without delivery       −1,          count = 0
//!  4 marker      16 bytes ([`Marker`]), then the control batch of a Kafka transaction  base offset, count = 1
//! ```
//!
//! Invariants of a parsed entry: the byte ranges are contiguous to the end of the body; a batch slot's base offset,
//! count and length match the batch's header. The count is that of the batch's offsets. A batch
//! of a mirror topic may have fewer records, or none.
//!
//! A reader rejects an unknown version, and a layout change requires a new version.

mod builder;
mod deferred;
mod error;
mod marker;
mod slot;
mod view;

use duolog_types::{Offset, Term};

pub use builder::{BatchMeta, EntryBuilder};
pub use deferred::{
    Address, CLOSE_BYTES, Close, Closing, DEFERRED_HEAD_BYTES, Deferred, DeferredReason, PAYLOAD_BYTES, Payload,
};
pub use error::EntryError;
pub use marker::{MARKER_BATCH_BYTES, MARKER_HEAD_BYTES, Marker};
pub use slot::{Slot, SlotKind};
pub use view::EntryView;

/// Bytes of the entry header.
pub const ENTRY_HEADER_BYTES: usize = 40;
/// Bytes of one slot of the table.
pub const SLOT_BYTES: usize = 64;
/// The base offset of a deferred message, in its slot and in its batch header.
pub const NO_OFFSET: Offset = Offset(-1);

const VERSION: u8 = 4;

/// The entry's sequencer run and its position in that run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct EntryHeader {
    /// The term whose leader ran the sequencer; the leader epoch of the batches.
    pub run_term: Term,
    /// The run within the term.
    pub run: u64,
    /// Position of the entry in the run, from 0.
    pub number: u64,
}

fn field<const N: usize>(row: &[u8], at: usize) -> [u8; N] {
    row[at..at + N].try_into().expect("every field is within its row")
}
