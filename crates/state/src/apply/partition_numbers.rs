//! Cluster-wide partition numbers.
//!
//! Message ids contain a partition's number, so the number of a deleted partition is reused as late as possible. A
//! counter assigns the numbers in ascending order, wraps around, and skips those in use.

use std::ops::Range;

use duolog_types::limits::PARTITION_NUMBERS;

use super::context::Context;
use crate::rows::{Counter, UsedNumbers};
use crate::tables::{TableId, TableReader};
use crate::{StateError, codec, keys, reader};

/// Takes `count` unused numbers. If there are too few, it changes nothing and returns the reason.
pub(super) fn allocate(context: &mut Context<'_>, count: usize) -> Result<Result<Vec<u32>, String>, StateError> {
    let counter = reader::get::<Counter>(&context.tables, TableId::Catalog, keys::NEXT_PARTITION_NUMBER)?;
    let mut next = counter.map_or(0, |counter| counter.0);
    let limit = u64::from(PARTITION_NUMBERS);
    let lap_end = next + limit;
    let mut ranges = Vec::new();
    let mut wanted = count as u64;
    while wanted > 0 && next < lap_end {
        let number = (next % limit) as u32;
        let used = next_used(context, number)?;
        if used.contains(&number) {
            next += u64::from(used.end - number);
        } else {
            let taken = u64::from(used.start - number).min(wanted).min(lap_end - next);
            ranges.push(number..number + taken as u32);
            (next, wanted) = (next + taken, wanted - taken);
        }
    }
    if wanted > 0 {
        return Ok(Err(format!(
            "cannot add {count} partitions: the cluster has {} of at most {PARTITION_NUMBERS}; delete unused topics",
            limit - (count as u64 - wanted)
        )));
    }
    for range in &ranges {
        context.put(TableId::Catalog, keys::used_numbers(range.end - 1), &UsedNumbers(range.clone()));
    }
    context.put(TableId::Catalog, keys::NEXT_PARTITION_NUMBER.to_vec(), &Counter(next));
    Ok(Ok(ranges.into_iter().flatten().collect()))
}

/// Frees all numbers of a topic.
pub(super) fn release(context: &mut Context<'_>, numbers: &[u32]) -> Result<(), StateError> {
    for run in numbers.chunk_by(|a, b| *a + 1 == *b) {
        let from = keys::used_numbers(run[0]);
        let end = keys::used_numbers(run[run.len() - 1] + 1);
        for (key, _) in context.tables.scan(TableId::Catalog, &from, Some(&end), run.len())? {
            context.tables.delete(TableId::Catalog, key);
        }
    }
    Ok(())
}

/// The used range that contains or follows a number; else the empty range after all numbers.
fn next_used(context: &Context<'_>, number: u32) -> Result<Range<u32>, StateError> {
    let from = keys::used_numbers(number);
    let end = keys::used_numbers(PARTITION_NUMBERS);
    match context.tables.scan(TableId::Catalog, &from, Some(&end), 1)?.first() {
        Some((_, value)) => Ok(codec::decode::<UsedNumbers>(value)?.0),
        None => Ok(Range { start: PARTITION_NUMBERS, end: PARTITION_NUMBERS }),
    }
}
