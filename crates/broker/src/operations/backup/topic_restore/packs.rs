//! Reads the batches of a topic from the packs of one broker group, a window at a time.
//!
//! A pack can only be downloaded whole. The partitions therefore advance together, in the order of the log, so that a window needs
//! few packs. Only deferred messages and batches that compaction rewrote can be in any pack.

use std::collections::{BTreeMap, VecDeque};
use std::io;

use bytes::Bytes;
use duolog_bucket::Objects;
use duolog_cluster::backup::GroupManifest;
use duolog_record::RecordBatch;
use duolog_state::TableReader;
use duolog_state::reader::{self, Batch, StoredBatch};
use duolog_types::{BatchLocation, LogIndex, Offset, TopicPartition};

use super::losses::Losses;
use super::partition::SourceBatch;
use crate::bucket::BackupError;

/// The memory of a row and its handles.
pub(super) const ROW_BYTES: usize = 512;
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

/// The verified batches of a window, by partition and offset.
pub(super) async fn load(
    objects: &Objects,
    group: &GroupManifest,
    window: Vec<(TopicPartition, Batch)>,
    losses: &Losses,
) -> Result<BTreeMap<TopicPartition, Vec<SourceBatch>>, BackupError> {
    let stored: Vec<_> = window.iter().map(|(partition, batch)| StoredBatch::of_row(*partition, batch)).collect();
    let mut loaded = BTreeMap::<_, Vec<_>>::new();
    for ((partition, batch), records) in window.into_iter().zip(read(objects, group, &stored, losses).await?) {
        loaded
            .entry(partition)
            .or_default()
            .push(SourceBatch { offsets: batch.base_offset..batch.end_offset(), records });
    }
    Ok(loaded)
}

/// The verified batches in the order of `stored`, with `None` for an accepted loss. It holds one pack at a time.
pub(super) async fn read(
    objects: &Objects,
    group: &GroupManifest,
    stored: &[StoredBatch],
    losses: &Losses,
) -> Result<Vec<Option<RecordBatch>>, BackupError> {
    let mut by_entry = Vec::from_iter(stored.iter().map(|batch| batch.location.index).zip(0_usize..));
    by_entry.sort_unstable();
    let mut found = vec![None; stored.len()];
    let mut rest = &by_entry[..];
    while let Some(&(index, _)) = rest.first() {
        let pack = group.pack_of(index).ok_or_else(|| {
            let group = group.broker_group;
            BackupError::Failed(format!(
                "the backup has no pack with entry {index} of broker group {group}: use another backup"
            ))
        })?;
        let (own, later) = rest.split_at(rest.partition_point(|(index, _)| *index < pack.entries.end));
        rest = later;
        let Some(batches) = losses.check(pack.download(objects).await)? else { continue };
        for &(index, at) in own {
            match find_batch(&batches, &stored[at]) {
                Ok(batch) => found[at] = Some(batch),
                Err(cause) => {
                    let (key, partition) = (objects.key(pack.object.id), stored[at].location.partition);
                    losses.accept(format!("object {key} lacks a batch of {partition} in entry {index} ({cause})"))?;
                }
            }
        }
    }
    Ok(found)
}

fn find_batch(pack: &[(BatchLocation, Bytes)], stored: &StoredBatch) -> Result<RecordBatch, String> {
    let at = pack.binary_search_by_key(&stored.location, |(location, _)| *location).map_err(|_| "no such batch")?;
    if pack[at].1.is_empty() {
        return Err("every replica had lost it".to_owned());
    }
    // A slice would keep the whole pack in memory.
    stored.verify(Bytes::copy_from_slice(&pack[at].1)).map_err(|error| error.to_string())
}
