//! The properties of a mirrored partition.

use std::collections::BTreeMap;

use bytes::Bytes;
use duolog_types::TimestampMs;

use super::writer::Written;

/// The value of the records that are produced at the target.
pub const LOCAL: &[u8] = b"local";

/// The committed records of a partition.
#[derive(Default)]
pub struct Log {
    pub records: BTreeMap<i64, (TimestampMs, Bytes)>,
    pub end: i64,
}

/// Below `end`, the mirror has exactly the source's committed records. The source was read after the mirror.
pub fn prefix(mirror: &Log, source: &Log, end: i64, written: &Written) -> Result<(), String> {
    if let Some(offset) = written.uncommitted.range(..end).find(|offset| mirror.records.contains_key(offset)) {
        return Err(format!("the uncommitted record at offset {offset} was copied"));
    }
    if end > source.end {
        return Err(format!("it ends at offset {end}, beyond the source's last stable offset {}", source.end));
    }
    (0..end).try_for_each(|offset| match (mirror.records.get(&offset), source.records.get(&offset)) {
        (own, expected) if own == expected => Ok(()),
        (own, expected) => Err(format!("offset {offset} holds {own:?}, but {expected:?} at the source")),
    })
}

/// From the promotion's `end` on, every offset has a local record.
pub fn fence(mirror: &Log, end: i64) -> Result<(), String> {
    match (end..mirror.end).find(|offset| mirror.records.get(offset).is_none_or(|(_, value)| value != LOCAL)) {
        Some(offset) => Err(format!("offset {offset} was copied after the fence at offset {end}")),
        None => Ok(()),
    }
}

/// The group skips neither a record of the source, nor one that is produced at `end` after a fail-over.
pub fn group_offset(offset: Option<i64>, end: i64, written: &Written) -> Result<(), String> {
    let limit = written.commits.last().map(|highest| end.min(*highest));
    if offset > limit {
        return Err(format!(
            "the group skips records: it is at {offset:?}, the copy ends at {end}, and it committed {:?}",
            written.commits
        ));
    }
    Ok(())
}

/// Every input below the group's offset has its output, so the source may be lost at this moment.
pub fn outputs(offset: Option<i64>, output: &Log, written: &Written) -> Result<(), String> {
    let offset = offset.unwrap_or(0);
    match written.outputs.range(..offset).find(|(_, at)| !output.records.contains_key(at)) {
        Some((input, at)) => Err(format!(
            "the group is at offset {offset}, but the output of offset {input} is missing: it has offset {at}, and its mirror ends at {}",
            output.end
        )),
        None => Ok(()),
    }
}

/// A planned promotion at `end` keeps every acknowledged record.
pub fn no_loss(end: i64, written: &Written) -> Result<(), String> {
    if end < written.end {
        return Err(format!("the planned promotion has lost the offsets {end}..{}", written.end));
    }
    Ok(())
}
