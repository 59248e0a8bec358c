//! The number that RocketMQ calls a message's commit-log offset, and the offset id that contains it.
//!
//! ```text
//! number:     0 │ deferred 1 │ partition number 20 │ offset 42      a deferred message has its log index as the offset
//! offset id:  IP address 4 or 16 │ port 4 │ number 8                in upper-case hexadecimal digits
//! ```
//!
//! The number finds one message on any node, after any election. Some requests name a message by nothing else.

use std::net::{IpAddr, SocketAddr};

use duolog_broker::api::messages::DeferredHandle;
use duolog_types::{LogIndex, Offset, Term, TopicPartition, limits};

const OFFSET_BITS: u32 = 42;
const OFFSET_MASK: i64 = (1 << OFFSET_BITS) - 1;
const DEFERRED: i64 = 1 << 62;

/// The position of a message, with the cluster-wide number of its partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Position {
    Visible {
        partition_number: u32,
        offset: Offset,
    },
    /// A half or delayed message.
    Deferred {
        partition_number: u32,
        index: LogIndex,
    },
}

impl Position {
    pub(crate) fn encode(self) -> i64 {
        let (flag, partition_number, offset) = match self {
            Self::Visible { partition_number, offset } => (0, partition_number, offset.0),
            Self::Deferred { partition_number, index } => (DEFERRED, partition_number, index.0.cast_signed()),
        };
        flag | i64::from(partition_number) << OFFSET_BITS | offset & OFFSET_MASK
    }

    /// `None` if the number is negative.
    pub(crate) fn decode(number: i64) -> Option<Self> {
        let partition_number = u32::try_from(number >> OFFSET_BITS).ok()? % limits::PARTITION_NUMBERS;
        let offset = number & OFFSET_MASK;
        Some(match number & DEFERRED {
            0 => Self::Visible { partition_number, offset: Offset(offset) },
            _ => Self::Deferred { partition_number, index: LogIndex(offset.cast_unsigned()) },
        })
    }

    /// The offset id. Clients send requests for the message to `host`.
    pub(crate) fn offset_id(self, host: SocketAddr) -> String {
        let port = host.port();
        let number = self.encode();
        match host.ip() {
            IpAddr::V4(address) => format!("{:08X}{port:08X}{number:016X}", address.to_bits()),
            IpAddr::V6(address) => format!("{:032X}{port:08X}{number:016X}", address.to_bits()),
        }
    }
}

/// The commit-log offset in an [offset id](Position::offset_id).
pub(crate) fn commit_log_offset(offset_id: &str) -> Option<i64> {
    i64::from_str_radix(offset_id.get(offset_id.len().checked_sub(16)?..)?, 16).ok()
}

/// The queue offset that a producer gets for a deferred message, and returns when it ends the transaction. It holds the
/// parts of the handle that the [`Position`] lacks.
pub(crate) fn deferred_queue_offset(handle: &DeferredHandle) -> i64 {
    (handle.term.0 << 32 | u64::from(handle.slot)).cast_signed()
}

/// The inverse of [`deferred_queue_offset`].
pub(crate) fn deferred_handle(partition: TopicPartition, index: LogIndex, queue_offset: i64) -> DeferredHandle {
    let bits = queue_offset.cast_unsigned();
    DeferredHandle { partition, index, term: Term(bits >> 32), slot: bits as u32 }
}

#[cfg(test)]
mod tests {
    use duolog_types::TopicId;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn round_trip(partition_number in 0..limits::PARTITION_NUMBERS, offset in 0..=OFFSET_MASK, term in 0..1_u64 << 31, slot: u32) {
            let index = LogIndex(offset.cast_unsigned());
            for position in [Position::Visible { partition_number, offset: Offset(offset) }, Position::Deferred { partition_number, index }] {
                prop_assert_eq!(Position::decode(position.encode()), Some(position));
            }
            let partition = TopicPartition { topic: TopicId([1; 16]), partition: 2 };
            let handle = DeferredHandle { partition, index, term: Term(term), slot };
            prop_assert_eq!(deferred_handle(partition, index, deferred_queue_offset(&handle)), handle);
        }
    }

    #[test]
    fn offset_id_has_address_port_and_number() {
        let position = Position::Visible { partition_number: 1, offset: Offset(255) };
        assert_eq!(position.offset_id(([127, 0, 0, 1], 10_911).into()), "7F00000100002A9F00000400000000FF");
        assert_eq!(position.offset_id("[::1]:1".parse().unwrap()).len(), 56);
        assert_eq!(["7F00000100002A9F00000400000000FF", "FF"].map(commit_log_offset), [Some(position.encode()), None]);
        assert_eq!(Position::decode(-1), None);
    }
}
