//! Cluster-wide partition numbers.
//!
//! Message ids contain a partition's number, so the number of a deleted partition is reused as late as possible. A
//! counter assigns the numbers in ascending order, wraps around, and skips those in use.

use std::collections::BTreeSet;

use duolog_types::limits::PARTITION_NUMBERS;

use super::context::Context;
use crate::rows::Counter;
use crate::tables::TableId;
use crate::{StateError, keys, reader};

/// Takes `count` unused numbers. If there are too few, it changes nothing and returns the reason.
pub(super) fn allocate(context: &mut Context<'_>, count: usize) -> Result<Result<Vec<u32>, String>, StateError> {
    let counter = reader::get::<Counter>(&context.tables, TableId::Catalog, keys::NEXT_PARTITION_NUMBER)?;
    let (mut next, limit) = (counter.map_or(0, |counter| counter.0), u64::from(PARTITION_NUMBERS));
    // Until the counter wraps around, all numbers ahead of it are unused.
    let mut used = BTreeSet::new();
    if next + count as u64 > limit {
        used = reader::topics(&context.tables)?.into_iter().flat_map(|(_, topic)| topic.numbers).collect();
    }
    if used.len() + count > PARTITION_NUMBERS as usize {
        return Ok(Err(format!(
            "cannot add {count} partitions: the cluster has {} of at most {PARTITION_NUMBERS}; delete unused topics",
            used.len()
        )));
    }
    let mut numbers = Vec::with_capacity(count);
    while numbers.len() < count {
        let number = (next % limit) as u32;
        if !used.contains(&number) {
            numbers.push(number);
        }
        next += 1;
    }
    context.put(TableId::Catalog, keys::NEXT_PARTITION_NUMBER.to_vec(), &Counter(next));
    Ok(Ok(numbers))
}
