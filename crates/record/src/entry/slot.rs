//! A slot: one row of an entry's table.

use bytes::BufMut;
use duolog_types::{Durability, Offset, ProducerEpoch, ProducerId, TimestampMs, TopicId, TopicPartition};

use super::deferred::{Close, Deferred, Payload};
use super::marker::{MARKER_HEAD_BYTES, Marker};
use super::{NO_OFFSET, SLOT_BYTES, field};

/// The flag bits that hold the slot's kind.
pub(super) const KIND_BITS: u8 = 0b111;

/// The content of a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SlotKind {
    /// A record batch, visible at its base offset.
    Batch,
    /// A deferred message: a batch of one record that is not visible yet and has no offset.
    Deferred(Deferred),
    /// Makes a deferred message of an earlier entry visible at the base offset, without copying its bytes.
    Reference(Payload),
    /// Ends a deferred message of an earlier entry without making it visible.
    Close(Close),
    /// A control batch that ends a Kafka transaction in the partition.
    Marker(Marker),
}

impl SlotKind {
    fn to_bits(self) -> u8 {
        match self {
            Self::Batch => 0,
            Self::Deferred(_) => 1,
            Self::Reference(_) => 2,
            Self::Close(_) => 3,
            Self::Marker(_) => 4,
        }
    }

    /// Bytes in the slot's range before its batch.
    fn head_bytes(self) -> u32 {
        match self {
            Self::Deferred(deferred) => deferred.head_bytes() as u32,
            Self::Marker(_) => MARKER_HEAD_BYTES as u32,
            Self::Batch | Self::Reference(_) | Self::Close(_) => 0,
        }
    }
}

/// One row of the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Slot {
    /// Its kind.
    pub kind: SlotKind,
    /// Its partition.
    pub partition: TopicPartition,
    /// Offset of its first record; [`NO_OFFSET`] for a deferred message or a close.
    pub base_offset: Offset,
    /// The offsets of a batch, at least 1. A batch of a mirror may have fewer records, or none. The count is 1 for a
    /// deferred message or a reference, and 0 for a close.
    pub record_count: u32,
    /// First byte of its batch (or other content) within the body.
    pub start: u32,
    /// The byte after it.
    pub end: u32,
    /// The batch's greatest timestamp, or its arrival time if it has none. For a reference, when it became visible.
    pub max_timestamp: TimestampMs,
    /// The durability that was stamped on it.
    pub durability: Durability,
    /// Flags defined by the replicated state, without the kind bits.
    pub flags: u8,
    /// The idempotent producer; −1 without idempotence.
    pub producer_id: ProducerId,
    /// The producer's epoch; −1 without idempotence.
    pub producer_epoch: ProducerEpoch,
    /// Sequence number of the first record; −1 without idempotence.
    pub base_sequence: i32,
}

impl Slot {
    /// The flag of a record that the leader split off a producer's batch, other than that batch's first. It counts as part of
    /// the producer's previous batch.
    pub const CONTINUES_BATCH: u8 = 1 << 3;
    /// The flag of a batch that belongs to a Kafka transaction.
    pub const TRANSACTIONAL: u8 = 1 << 4;
    /// The flag of a batch whose records are added to the lite topics that they name.
    pub const LITE_TOPICS: u8 = 1 << 5;
    /// The flag of a batch whose records are added to the light message queues that they name.
    pub const LIGHT_MESSAGE_QUEUES: u8 = 1 << 6;

    /// Whether its records are added to light queues.
    #[must_use]
    pub fn has_light_queues(&self) -> bool {
        self.flags & (Self::LITE_TOPICS | Self::LIGHT_MESSAGE_QUEUES) != 0
    }

    /// Whether it opens or continues a Kafka transaction.
    #[must_use]
    pub fn is_transactional(&self) -> bool {
        self.flags & Self::TRANSACTIONAL != 0
    }

    /// Whether it takes partition offsets, as batches, references and markers do.
    #[must_use]
    pub fn takes_offsets(&self) -> bool {
        matches!(self.kind, SlotKind::Batch | SlotKind::Reference(_) | SlotKind::Marker(_))
    }

    /// Whether it contains a batch.
    #[must_use]
    pub fn holds_batch(&self) -> bool {
        matches!(self.kind, SlotKind::Batch | SlotKind::Deferred(_) | SlotKind::Marker(_))
    }

    /// The offset after the last record; meaningless if the slot takes no offsets.
    #[must_use]
    pub fn end_offset(&self) -> Offset {
        Offset(self.base_offset.0.saturating_add(i64::from(self.record_count)))
    }

    /// Size of its batch (or other content) in bytes.
    #[must_use]
    pub fn size_bytes(&self) -> u32 {
        self.end - self.start
    }

    /// First byte of its range, where the range of the slot before ends.
    #[must_use]
    pub fn range_start(&self) -> u32 {
        self.start - self.kind.head_bytes()
    }

    pub(super) fn put(&self, out: &mut impl BufMut) {
        out.put_slice(&self.partition.topic.0);
        out.put_u32(self.partition.partition);
        out.put_i64(self.base_offset.0);
        out.put_u32(self.record_count);
        out.put_u32(self.range_start());
        out.put_u32(self.end);
        out.put_i64(self.max_timestamp.0);
        out.put_u8(self.durability.to_bits());
        out.put_u8(self.flags | self.kind.to_bits());
        out.put_i64(self.producer_id.0);
        out.put_i16(self.producer_epoch.0);
        out.put_i32(self.base_sequence);
    }

    pub(super) fn read(row: &[u8; SLOT_BYTES], body: &[u8]) -> Result<Self, &'static str> {
        let range_start = u32::from_be_bytes(field(row, 32));
        let end = u32::from_be_bytes(field(row, 36));
        let range = body.get(range_start as usize..end as usize).ok_or("byte range out of place")?;
        let kind = match row[49] & KIND_BITS {
            0 => SlotKind::Batch,
            1 => SlotKind::Deferred(Deferred::read(range)?),
            2 => SlotKind::Reference(Payload::read(range)?),
            3 => SlotKind::Close(Close::read(range)?),
            4 => SlotKind::Marker(Marker::read(range)?),
            _ => return Err("unknown slot kind"),
        };
        let slot = Self {
            kind,
            partition: TopicPartition { topic: TopicId(field(row, 0)), partition: u32::from_be_bytes(field(row, 16)) },
            base_offset: Offset(i64::from_be_bytes(field(row, 20))),
            record_count: u32::from_be_bytes(field(row, 28)),
            start: range_start + kind.head_bytes(),
            end,
            max_timestamp: TimestampMs(i64::from_be_bytes(field(row, 40))),
            durability: Self::read_durability(row).ok_or("unknown durability bits")?,
            flags: row[49] & !KIND_BITS,
            producer_id: ProducerId(i64::from_be_bytes(field(row, 50))),
            producer_epoch: ProducerEpoch(i16::from_be_bytes(field(row, 58))),
            base_sequence: i32::from_be_bytes(field(row, 60)),
        };
        slot.check()?;
        Ok(slot)
    }

    pub(super) fn read_durability(row: &[u8; SLOT_BYTES]) -> Option<Durability> {
        Durability::from_bits(row[48])
    }

    /// Checks the fields that each kind fixes. A batch's base offset and count are checked against its header.
    fn check(&self) -> Result<(), &'static str> {
        let is_without_producer =
            (self.producer_id, self.producer_epoch.0, self.base_sequence) == (ProducerId::NONE, -1, -1);
        match self.kind {
            SlotKind::Batch => Ok(()),
            SlotKind::Deferred(_) if (self.base_offset, self.record_count) != (NO_OFFSET, 1) => {
                Err("a deferred message must have one record and no offset")
            }
            SlotKind::Reference(_) if self.base_offset < Offset(0) || self.record_count != 1 => {
                Err("a reference must have one record and an offset")
            }
            SlotKind::Close(_) if (self.base_offset, self.record_count) != (NO_OFFSET, 0) => {
                Err("a close must have no record and no offset")
            }
            SlotKind::Reference(_) | SlotKind::Close(_) if !is_without_producer => {
                Err("only a slot with a batch can have an idempotent producer")
            }
            SlotKind::Marker(_) if self.record_count != 1 || self.producer_id < ProducerId(0) => {
                Err("a marker must have one record and a producer")
            }
            SlotKind::Deferred(_) | SlotKind::Reference(_) | SlotKind::Close(_) | SlotKind::Marker(_) => Ok(()),
        }
    }
}
