//! Reads the batches of a topic from the packs of one broker group, a window at a time.
//!
//! A pack can only be downloaded whole. The partitions therefore advance together, in the order of the log, so that a window needs
//! few packs. Only deferred messages and batches that compaction rewrote can be in any pack.

use std::collections::{BTreeMap, VecDeque};
use std::io;

use bytes::Bytes;
use duolog_bucket::{BucketError, ErrorKind, Objects};
use duolog_cluster::Backoff;
use duolog_cluster::backup::GroupManifest;
use duolog_record::RecordBatch;
use duolog_state::TableReader;
use duolog_state::reader::{self, Batch, StoredBatch};
use duolog_types::{BatchLocation, LogIndex, Offset, TopicPartition};

use super::RETRY_TIME;
use super::losses::Losses;
use super::partition::SourceBatch;
use crate::bucket::BackupError;
use crate::clock::deadline;

/// The memory of a row and its handles.
const ROW_BYTES: usize = 512;
/// The rows of a partition that are read ahead.
const PAGE_ROWS: usize = 32;

/// The consume queue rows of several partitions, by the entry that assigned their offsets.
pub(super) struct MergedRows(BTreeMap<(LogIndex, TopicPartition), VecDeque<Batch>>);

impl MergedRows {
    pub(super) fn new(tables: &dyn TableReader, partitions: &[TopicPartition]) -> io::Result<Self> {
        let mut merged = Self(BTreeMap::new());
        for &partition in partitions {
            merged.insert(partition, page(tables, partition, reader::local_start(tables, partition)?)?);
        }
        Ok(merged)
    }

    /// The next rows, whose batches take about `bytes_max`. Empty at the end.
    pub(super) fn next_window(
        &mut self,
        tables: &dyn TableReader,
        bytes_max: usize,
    ) -> io::Result<Vec<(TopicPartition, Batch)>> {
        let mut window = Vec::new();
        let mut bytes = 0;
        while bytes < bytes_max
            && let Some(((_, partition), mut rows)) = self.0.pop_first()
        {
            let batch = rows.pop_front().expect("no empty page is kept");
            bytes += batch.row.size_bytes as usize + ROW_BYTES;
            window.push((partition, batch));
            self.insert(partition, if rows.is_empty() { page(tables, partition, batch.end_offset())? } else { rows });
        }
        Ok(window)
    }

    fn insert(&mut self, partition: TopicPartition, rows: VecDeque<Batch>) {
        if let Some(index) = rows.front().map(|batch| batch.row.sequenced_at()) {
            self.0.insert((index, partition), rows);
        }
    }
}

fn page(tables: &dyn TableReader, partition: TopicPartition, from: Offset) -> io::Result<VecDeque<Batch>> {
    Ok(reader::scan_batches(tables, partition, from, PAGE_ROWS)?.into())
}

/// The verified batches of a window, by partition and offset. It holds one pack at a time.
pub(super) async fn load(
    objects: &Objects,
    group: &GroupManifest,
    mut window: Vec<(TopicPartition, Batch)>,
    losses: &Losses,
) -> Result<BTreeMap<TopicPartition, Vec<SourceBatch>>, BackupError> {
    window.sort_by_key(|(_, batch)| batch.row.index);
    let mut loaded = BTreeMap::<_, Vec<_>>::new();
    let mut rest = &window[..];
    while let Some(index) = rest.first().map(|(_, batch)| batch.row.index) {
        let pack = group.pack_of(index).ok_or_else(|| {
            let group = group.broker_group;
            BackupError::Failed(format!(
                "the backup has no pack with entry {index} of broker group {group}: use another backup"
            ))
        })?;
        let batches = losses.check(retrying(|| pack.download(objects)).await)?;
        let (rows, later) = rest.split_at(rest.partition_point(|(_, batch)| batch.row.index < pack.entries.end));
        for (partition, batch) in rows {
            let found = batches.as_ref().map(|batches| find_batch(batches, &StoredBatch::of_row(*partition, batch)));
            let records = found.transpose().or_else(|cause| {
                let key = objects.key(pack.object.id);
                let offset = batch.base_offset;
                losses.accept(format!("object {key} lacks offset {offset} of {partition} ({cause})")).map(|()| None)
            })?;
            loaded
                .entry(*partition)
                .or_default()
                .push(SourceBatch { offsets: batch.base_offset..batch.end_offset(), records });
        }
        rest = later;
    }
    for batches in loaded.values_mut() {
        batches.sort_by_key(|batch| batch.offsets.start);
    }
    Ok(loaded)
}

fn find_batch(pack: &[(BatchLocation, Bytes)], stored: &StoredBatch) -> Result<RecordBatch, String> {
    let at = pack.binary_search_by_key(&stored.location, |(location, _)| *location).map_err(|_| "no such batch")?;
    if pack[at].1.is_empty() {
        return Err("every replica had lost it".to_owned());
    }
    // A slice would keep the whole pack in memory.
    stored.verify(Bytes::copy_from_slice(&pack[at].1)).map_err(|error| error.to_string())
}

/// Repeats a read during an outage of the store.
pub(super) async fn retrying<T, F>(read: impl Fn() -> F) -> Result<T, BucketError>
where
    F: Future<Output = Result<T, BucketError>>,
{
    Backoff::until(deadline(RETRY_TIME)).retry(read, |error| error.kind == ErrorKind::Unavailable).await
}
