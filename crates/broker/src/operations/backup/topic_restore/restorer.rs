//! Copies the partitions that one broker group of the backup holds.
//!
//! Memory: a window, a pack, and their new batches. Disk: this group's state, and one more while [`Restorer::find_commits`] runs.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::Ordering;

use duolog_bucket::Objects;
use duolog_cluster::backup::{GroupManifest, Manifest, Progress};
use duolog_node::blocking;
use duolog_record::{RecordBatch, gap_batches};
use duolog_state::rows::{Participant, TieredRunRow};
use duolog_state::{TableReader, reader, tiered_run};
use duolog_types::{
    BrokerGroupId, FeatureLevel, Offset, ProducerId, ProducerIdentity, TimestampMs, TopicId, TopicPartition,
    TransactionOutcome,
};
use futures_util::future::{BoxFuture, try_join_all};
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use tokio::sync::OnceCell;

use super::append::Target;
use super::checkpoint::Checkpoint;
use super::commits::OffsetCommits;
use super::journal::Journal;
use super::losses::Losses;
use super::packs::{self, MergedRows};
use super::partition::{PartitionCopy, SourceBatch};
use super::pending::{PendingMessage, PendingRows, Sequences};
use super::report::Report;
use crate::bucket::BackupError;

/// The batches that are read from packs at a time.
const WINDOW_BYTES: usize = 64 << 20;
/// The partitions that are written at a time.
const PARTITIONS_MAX: usize = 8;
/// The tiered runs of a partition that are read at a time.
const RUNS_MAX: usize = 2;

/// The producers whose open transaction in a partition is committed.
type Commits = BTreeSet<(TopicPartition, ProducerId)>;
type Step<'a> = BoxFuture<'a, Result<(), BackupError>>;

pub(super) struct Restorer<'a> {
    pub(super) manifest: Manifest,
    pub(super) objects: Objects,
    pub(super) source: TopicId,
    pub(super) target: Target,
    /// The producer of the pending messages.
    pub(super) producer: ProducerIdentity,
    pub(super) progress: &'a Progress,
    pub(super) losses: Losses,
    pub(super) journal: Journal,
    pub(super) commits: OnceCell<Commits>,
}

impl Restorer<'_> {
    pub(super) async fn restore_group(
        &self,
        id: BrokerGroupId,
        numbers: Vec<u32>,
        is_last: bool,
        report: &mut Report,
    ) -> Result<(), BackupError> {
        let Some((group, state)) = self.download(id).await? else {
            report.lost_partitions.extend(numbers);
            return Ok(());
        };
        let topic = self.source;
        let (mut copies, rows, bytes) = state.clone().read(move |tables| survey(tables, topic, &numbers)).await?;
        let total_bytes = self.progress.done_bytes.load(Ordering::Relaxed) + bytes;
        // Only the state of a group has its size. A total that grew with each group would make the percentage fall.
        if is_last {
            self.progress.total_bytes.store(total_bytes, Ordering::Relaxed);
        }
        for copy in &mut copies {
            self.journal.resume(copy).await;
            if !copy.undecided.is_empty() {
                let commits = self.commits.get_or_try_init(|| self.find_commits()).await?;
                copy.undecided.retain(|open| !commits.contains(&(copy.source, open.producer_id)));
            }
        }
        let steps = copies.iter_mut().map(|copy| self.copy_runs(&state, copy).boxed()).collect();
        concurrently(steps).await?;
        self.copy_packs(group, &state, rows, &mut copies).await?;
        concurrently(copies.iter().map(|copy| self.finish(copy).boxed()).collect()).await?;
        // Batches that were left out may not have been counted.
        self.progress.done_bytes.fetch_max(total_bytes, Ordering::Relaxed);
        report.lost_pending += self.copy_pending(group, &state, &mut copies).await?;
        report.partitions.extend(copies);
        Ok(())
    }

    /// Copies the delayed and half messages. Those that are due get their offsets at once. Returns the number of lost ones.
    async fn copy_pending(
        &self,
        group: &GroupManifest,
        state: &Checkpoint,
        copies: &mut [PartitionCopy],
    ) -> Result<i64, BackupError> {
        let replicas = &self.target.partitions.replicas;
        let (topic, numbers) = (self.source, Vec::from_iter(copies.iter().map(|copy| copy.source.partition)));
        let mut rows = state.clone().read(move |tables| PendingRows::new(tables, topic, &numbers)).await?;
        if rows.len() > 0 && replicas.cluster.feature_level(BrokerGroupId::SYSTEM) < FeatureLevel::SIX {
            let cause = "pending delayed and half messages are restored only after `duolog cluster upgrade`";
            return self.losses.accept(cause.to_owned()).map(|()| rows.len() as i64);
        }
        let mut sequences = Sequences::new(self.producer);
        let mut lost = 0;
        while rows.len() > 0 {
            let now = replicas.clock().now();
            let window;
            // The old and the new batches are in memory together.
            (window, rows) =
                state.clone().read(move |tables| Ok((rows.next_window(tables, WINDOW_BYTES / 2, now)?, rows))).await?;
            let stored: Vec<_> = window.iter().map(|row| row.stored).collect();
            let batches = packs::read(&self.objects, group, &stored, &self.losses).await?;
            lost += batches.iter().filter(|batch| batch.is_none()).count() as i64;
            let build = move || {
                let mut built = BTreeMap::<u32, Vec<PendingMessage>>::new();
                for (row, batch) in window.into_iter().zip(batches) {
                    let (number, Some(batch)) = (row.stored.location.partition.partition, batch) else { continue };
                    built.entry(number).or_default().push(sequences.message(number, &batch, row.deferred)?);
                }
                Ok((built, sequences))
            };
            let mut built;
            (built, sequences) = blocking(build).await?;
            let steps = copies.iter_mut().filter_map(|copy| {
                let messages = built.remove(&copy.source.partition)?;
                Some(self.write_pending(copy, messages).boxed())
            });
            concurrently(steps.collect()).await?;
        }
        Ok(lost)
    }

    async fn write_pending(
        &self,
        copy: &mut PartitionCopy,
        mut messages: Vec<PendingMessage>,
    ) -> Result<(), BackupError> {
        // The partition forgets an idle producer, so a late repetition relies on the journal.
        messages.retain(|message| message.sequence >= copy.pending);
        self.target.append_pending(copy.source.partition, self.producer.id, &messages).await?;
        copy.pending = messages.last().map_or(copy.pending, |last| last.sequence + 1);
        Ok(self.journal.record(copy).await?)
    }

    /// `None` if the backup lacks the group, or has lost its state.
    async fn download(&self, id: BrokerGroupId) -> Result<Option<(&GroupManifest, Checkpoint)>, BackupError> {
        let Some(group) = self.manifest.group(id) else { return Ok(None) };
        let state = Checkpoint::download(&self.target.partitions.replicas, &self.objects, group).await;
        Ok(self.losses.check(state)?.map(|state| (group, state)))
    }

    /// A commit is acknowledged before its markers are written, so only the coordinator's state may have it.
    async fn find_commits(&self) -> Result<Commits, BackupError> {
        let mut commits = Commits::new();
        for group in &self.manifest.groups {
            if !group.broker_group.is_system()
                && let Some((_, state)) = self.download(group.broker_group).await?
            {
                commits.extend(state.read(prepared_commits).await?);
            }
        }
        Ok(commits)
    }

    /// The consumer groups' offsets in the topic. Any broker group may coordinate a consumer group.
    pub(super) async fn find_offset_commits(&self) -> Result<OffsetCommits, BackupError> {
        let mut commits = OffsetCommits::default();
        let topic = self.source;
        for group in &self.manifest.groups {
            if !group.broker_group.is_system()
                && let Some((_, state)) = self.download(group.broker_group).await?
            {
                commits = state.read(move |tables| commits.with_state(tables, topic)).await?;
            }
        }
        Ok(commits)
    }

    /// Gives a partition the log start and the log end of the backup.
    async fn finish(&self, copy: &PartitionCopy) -> Result<(), BackupError> {
        for batch in gap_batches(copy.written_end..copy.offsets.end, TimestampMs(-1)) {
            self.target.append(copy.source.partition, &batch).await?;
        }
        Ok(self.target.set_start(copy.source.partition, copy.offsets.start).await?)
    }

    async fn copy_runs(&self, state: &Checkpoint, copy: &mut PartitionCopy) -> Result<(), BackupError> {
        while copy.next < copy.local_start {
            let source = copy.source;
            let next = copy.next;
            let mut runs =
                state.clone().read(move |tables| Ok(reader::runs_from(tables, source, next, RUNS_MAX)?)).await?;
            runs.retain(|run| run.base_offset < copy.local_start);
            if runs.first().is_none_or(|run| run.base_offset > next) {
                return Err(BackupError::Failed(format!(
                    "the backup has no tiered run with offset {next} of {source}: use another backup"
                )));
            }
            let reads: Vec<_> = runs.iter().map(|run| self.read_run(source, *run)).collect();
            let mut batches = Vec::new();
            for (run, read) in runs.iter().zip(try_join_all(reads).await?) {
                // The packs have the offsets from the local start on.
                let offsets = run.base_offset..run.end_offset.min(copy.local_start);
                batches.extend(read.unwrap_or_else(|| vec![SourceBatch { offsets, records: None }]));
            }
            self.write(state, copy, batches).await?;
        }
        Ok(())
    }

    /// `None` if the run is lost.
    async fn read_run(
        &self,
        source: TopicPartition,
        run: TieredRunRow,
    ) -> Result<Option<Vec<SourceBatch>>, BackupError> {
        let decode = move |bytes| tiered_run::decode(source, &run, &bytes).map_err(|cause| cause.to_string());
        let read = self.objects.read_with(run.object.id, run.byte_range(), decode).await;
        let Some(batches) = self.losses.check(read)? else { return Ok(None) };
        let batches =
            batches.into_iter().take_while(|each| each.batch.base_offset < run.end_offset).map(|each| SourceBatch {
                offsets: each.batch.base_offset..each.batch.end_offset(),
                records: Some(RecordBatch::parse(each.bytes).expect("the batches of a run are verified")),
            });
        Ok(Some(batches.collect()))
    }

    /// Takes the batches of a lost pack from the tiered runs that hold them too.
    async fn fill_from_runs(
        &self,
        state: &Checkpoint,
        source: TopicPartition,
        batches: &mut [SourceBatch],
    ) -> Result<(), BackupError> {
        let mut loaded = Vec::<SourceBatch>::new();
        let mut loaded_end = Offset(0);
        for batch in batches {
            let offset = batch.offsets.start;
            if batch.records.is_none() && offset >= loaded_end {
                let run = state.clone().read(move |tables| Ok(reader::find_run(tables, source, offset)?)).await?;
                let Some(run) = run else { break };
                (loaded, loaded_end) = (self.read_run(source, run).await?.unwrap_or_default(), run.end_offset);
            }
            if let Ok(at) = loaded.binary_search_by_key(&offset, |each| each.offsets.start) {
                batch.records = loaded[at].records.take();
            }
        }
        Ok(())
    }

    async fn copy_packs(
        &self,
        group: &GroupManifest,
        state: &Checkpoint,
        mut rows: MergedRows,
        copies: &mut [PartitionCopy],
    ) -> Result<(), BackupError> {
        loop {
            let mut window;
            (window, rows) =
                state.clone().read(move |tables| Ok((rows.next_window(tables, WINDOW_BYTES)?, rows))).await?;
            if window.is_empty() {
                return Ok(());
            }
            // A resumed job keeps the bounds of the windows, because new batches end there.
            let next: BTreeMap<_, _> = copies.iter().map(|copy| (copy.source, copy.next)).collect();
            window.retain(|(partition, batch)| batch.end_offset() > next[partition]);
            let mut loaded = packs::load(&self.objects, group, window, &self.losses).await?;
            let mut steps = Vec::new();
            for copy in copies.iter_mut() {
                if let Some(mut batches) = loaded.remove(&copy.source) {
                    self.fill_from_runs(state, copy.source, &mut batches).await?;
                    steps.push(self.write(state, copy, batches).boxed());
                }
            }
            concurrently(steps).await?;
        }
    }

    async fn write(
        &self,
        state: &Checkpoint,
        copy: &mut PartitionCopy,
        batches: Vec<SourceBatch>,
    ) -> Result<(), BackupError> {
        let bytes: usize = batches
            .iter()
            .filter(|batch| batch.offsets.end > copy.next)
            .flat_map(|batch| &batch.records)
            .map(RecordBatch::size_bytes)
            .sum();
        let mut advanced = copy.clone();
        let built;
        (built, *copy) = state.clone().read(move |tables| Ok((advanced.convert(tables, batches)?, advanced))).await?;
        let share_bytes = (bytes / built.len().max(1)) as u64;
        for batch in built {
            self.target.append(copy.source.partition, &batch).await?;
            self.progress.done_bytes.fetch_add(share_bytes, Ordering::Relaxed);
        }
        Ok(self.journal.record(copy).await?)
    }
}

fn concurrently(steps: Vec<Step<'_>>) -> Step<'_> {
    stream::iter(steps).buffer_unordered(PARTITIONS_MAX).try_collect().boxed()
}

/// The partitions, their consume queue rows, and their size.
fn survey(
    tables: &dyn TableReader,
    topic: TopicId,
    numbers: &[u32],
) -> io::Result<(Vec<PartitionCopy>, MergedRows, u64)> {
    let partitions: Vec<_> = numbers.iter().map(|&partition| TopicPartition { topic, partition }).collect();
    let mut copies = Vec::new();
    let mut bytes = 0;
    for &partition in &partitions {
        copies.push(PartitionCopy::new(tables, partition)?);
        bytes += reader::tier_sizes(tables, partition)?.map_or(0, |sizes| sizes.remote_bytes + sizes.pending_bytes);
    }
    Ok((copies, MergedRows::new(tables, &partitions)?, bytes))
}

fn prepared_commits(tables: &dyn TableReader) -> io::Result<Commits> {
    let mut commits = Commits::new();
    for (_, row) in reader::transactions(tables)? {
        let Some(marker) = row.marker().filter(|marker| marker.outcome == TransactionOutcome::Commit) else { continue };
        commits.extend(row.participants.into_iter().filter_map(|(_, participant)| match participant {
            Participant::Partition(partition) => Some((partition, marker.producer.id)),
            Participant::Offsets(_) => None,
        }));
    }
    Ok(commits)
}
