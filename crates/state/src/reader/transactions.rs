//! Kafka transactions: transactional ids, open and aborted transactions of partitions, and pending offsets.
//!
//! Every function fails as [`super::applied`] does.

use std::ops::Range;

use duolog_record::group::GroupId;
use duolog_types::{Offset, ProducerId, TopicPartition, TransactionNumber, TransactionalId};

use super::{for_each, get};
use crate::codec::Versioned;
use crate::keys::transactions as key;
use crate::rows::{
    AbortedTransaction, OffsetProducerRow, OpenTransaction, OpenTransactionsRow, PendingOffset, PendingOffsetsRow,
    TransactionRow,
};
use crate::tables::{TableId, TableReader};
use crate::{StateError, codec, keys};

const TABLE: TableId = TableId::Transactions;
/// Aborted transactions per scan. Most reads need only the first few.
const ABORTED_PAGE_ROWS: usize = 32;

/// A transactional id that this broker group coordinates.
pub fn transaction(tables: &dyn TableReader, id: &TransactionalId) -> Result<Option<TransactionRow>, StateError> {
    get(tables, TABLE, &key::coordinator(id))
}

/// The last transaction of an id that was aborted; 0 for none.
pub fn last_abort(tables: &dyn TableReader, id: &TransactionalId) -> Result<TransactionNumber, StateError> {
    Ok(get(tables, TABLE, &key::last_abort(id))?.unwrap_or_default())
}

/// All transactional ids that this broker group coordinates, in order.
pub fn transactions(tables: &dyn TableReader) -> Result<Vec<(TransactionalId, TransactionRow)>, StateError> {
    all(tables, key::COORDINATOR, |id| String::from_utf8(id.to_vec()).ok().map(TransactionalId))
}

/// The open transactions of a partition, by first offset.
pub fn open_transactions(tables: &dyn TableReader, tp: TopicPartition) -> Result<Vec<OpenTransaction>, StateError> {
    Ok(get::<OpenTransactionsRow>(tables, TABLE, &key::open(tp))?.map_or_else(Vec::new, |row| row.0))
}

/// All partitions with open transactions.
pub fn all_open_transactions(
    tables: &dyn TableReader,
) -> Result<Vec<(TopicPartition, OpenTransactionsRow)>, StateError> {
    all(tables, key::OPEN, keys::parse_partition)
}

/// The aborted transactions that overlap `offsets` with their records or marker, by marker offset. The list is
/// complete if the range ends at or below the last stable offset.
pub fn aborted_transactions(
    tables: &dyn TableReader,
    tp: TopicPartition,
    offsets: Range<Offset>,
) -> Result<Vec<AbortedTransaction>, StateError> {
    let mut from = offsets.start;
    let end = key::aborted(tp, Offset(i64::MAX));
    let mut found = Vec::new();
    loop {
        let page = tables.scan(TABLE, &key::aborted(tp, from), Some(&end), ABORTED_PAGE_ROWS)?;
        for (_, value) in &page {
            let aborted: AbortedTransaction = codec::decode(value)?;
            if aborted.first_offset < offsets.end {
                found.push(aborted);
            }
            if aborted.last_stable_offset >= offsets.end {
                return Ok(found);
            }
            from = aborted.marker_offset.plus(1);
        }
        if page.len() < ABORTED_PAGE_ROWS {
            return Ok(found);
        }
    }
}

/// The commits of a group's offset that open transactions hold, oldest first.
pub fn pending_offsets(
    tables: &dyn TableReader,
    group: &GroupId,
    tp: TopicPartition,
) -> Result<Vec<PendingOffset>, StateError> {
    Ok(get::<PendingOffsetsRow>(tables, TABLE, &key::pending_offsets(group, tp))?.map_or_else(Vec::new, |row| row.0))
}

/// Whether an open transaction commits any offset of the group.
pub fn has_pending_offsets(tables: &dyn TableReader, group: &GroupId) -> Result<bool, StateError> {
    let keys = key::of_group(group);
    Ok(!tables.scan(TABLE, &keys.start, Some(&keys.end), 1)?.is_empty())
}

/// A producer that commits offsets in its transactions.
pub fn offset_producer(tables: &dyn TableReader, id: ProducerId) -> Result<Option<OffsetProducerRow>, StateError> {
    get(tables, TABLE, &key::offset_producer(id))
}

/// All producers that commit offsets in their transactions.
pub fn offset_producers(tables: &dyn TableReader) -> Result<Vec<(ProducerId, OffsetProducerRow)>, StateError> {
    all(tables, key::OFFSET_PRODUCER, |id| Some(ProducerId(i64::from_be_bytes(id.try_into().ok()?))))
}

fn all<K, V: Versioned>(
    tables: &dyn TableReader,
    tag: u8,
    parse: impl Fn(&[u8]) -> Option<K>,
) -> Result<Vec<(K, V)>, StateError> {
    let mut rows = Vec::new();
    for_each(tables, TABLE, vec![tag], Some(&[tag + 1]), |key, value| {
        let bad = || StateError::BadKey { table: TABLE.name(), found: key.len(), expected: "a tag and an id" };
        rows.push((parse(&key[1..]).ok_or_else(bad)?, codec::decode(value)?));
        Ok(())
    })?;
    Ok(rows)
}
