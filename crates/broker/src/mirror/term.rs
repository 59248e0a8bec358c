//! What a link does on the leader of a broker group.

use std::sync::Arc;

use duolog_leader::sequencer::{Item, MirrorItem};
use duolog_record::RecordBatch;
use duolog_state::command::{Command, PartitionCommand};
use duolog_state::rows::{MirrorRow, MirrorStop};
use duolog_state::{StateError, reader};
use duolog_types::{BrokerGroupId, Durability, Offset, Term, TopicPartition, limits};
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::error::{BrokerError, ItemResult};
use crate::log_start::{self, ADVANCED_AT_ONCE, Start};
use crate::metadata::image::Topic;
use crate::monitoring::activity::Volume;
use crate::partition::produce::{PendingResponse, check_writable, drain, submit};
use crate::partition::{PartitionService, light_flags};
use crate::replica::term::LeaderTerm;
use crate::replica::{disk_read, outcome_unknown};

/// The batches of a partition are submitted in items of about this size, which fill entries well.
const ITEM_BYTES: usize = limits::ENTRY_BYTES_TARGET / 8;

/// A term in which this node leads a broker group. Only a task from [`Self::spawn`] may keep it. Without a quorum, its operations
/// wait until the term ends.
#[derive(Clone)]
pub struct MirrorTerm {
    pub(super) partitions: PartitionService,
    pub(super) term: Arc<LeaderTerm>,
}

/// How far a mirror partition is copied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorPosition {
    /// Its log end offset.
    pub end: Offset,
    /// `None` before the copy has begun.
    pub row: Option<MirrorRow>,
}

/// The next batches of a mirror partition.
#[derive(Debug, Clone)]
pub struct MirrorAppend {
    /// The partition.
    pub partition: TopicPartition,
    /// Its new row, which is committed before the batches.
    pub row: Option<MirrorRow>,
    /// Batches from [`RecordBatch::mirrored`] and [`duolog_record::gap_batches`]. They span every offset from the log end on.
    pub batches: Vec<RecordBatch>,
}

/// The batches of a partition that the sequencer has.
struct Submitted {
    topic: Arc<Topic>,
    volume: Volume,
    responses: Vec<PendingResponse>,
}

impl MirrorTerm {
    /// The broker group.
    #[must_use]
    pub fn group(&self) -> BrokerGroupId {
        self.term.replica.id()
    }

    /// The Raft term.
    #[must_use]
    pub fn number(&self) -> Term {
        self.term.number
    }

    /// Starts a task on the current runtime. The end of the term cancels it.
    pub fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        self.term.spawn(name, |_| task);
    }

    /// The end of a partition's committed batches; `None` if it is not hosted yet.
    ///
    /// # Errors
    /// `NotLeader`.
    pub fn committed_end(&self, partition: TopicPartition) -> ItemResult<Option<Offset>> {
        Ok(self.term.replica.ends(partition)?.map(|(high_watermark, _)| high_watermark))
    }

    /// The log start offset of a partition.
    ///
    /// # Errors
    /// The state cannot be read.
    pub fn log_start(&self, partition: TopicPartition) -> ItemResult<Offset> {
        self.term.replica.log_start(partition)
    }

    /// The stored stop of a partition.
    ///
    /// # Errors
    /// The state cannot be read, or a split has moved the partition.
    pub fn stop_of(&self, partition: TopicPartition) -> ItemResult<Option<MirrorStop>> {
        Ok(reader::mirror_row(&*self.term.replica.tables(), partition)?.and_then(|row| row.stop))
    }

    /// Stores the stops of partitions. It ignores a topic that is no mirror.
    ///
    /// # Errors
    /// The term has ended, or as [`Self::stop_of`].
    pub fn stop(&self, stops: Vec<(TopicPartition, MirrorStop)>) -> BoxFuture<'_, ItemResult<()>> {
        Box::pin(async move {
            let mut commands = Vec::new();
            for (partition, stop) in stops {
                let row = reader::mirror_row(&*self.term.replica.tables(), partition)?.unwrap_or_default();
                commands.push(PartitionCommand::PutMirrorRow { partition, row: MirrorRow { stop: Some(stop), ..row } });
            }
            self.propose(commands).await
        })
    }

    /// Waits until no earlier append is in flight, and reads the positions, in order. A partition that is not hosted yet has none.
    ///
    /// # Errors
    /// The term has ended, or the state cannot be read.
    pub fn positions(&self, partitions: Vec<TopicPartition>) -> BoxFuture<'_, ItemResult<Vec<Option<MirrorPosition>>>> {
        Box::pin(async move {
            if partitions.is_empty() {
                return Ok(Vec::new());
            }
            drain(&self.term.replica, &partitions).await?;
            self.propose(Vec::new()).await?;
            let read = |&partition: &TopicPartition| -> Result<_, StateError> {
                let tables = self.term.replica.unchecked_tables();
                let row = reader::mirror_row(&*tables, partition)?;
                Ok(reader::log_end(&*tables, partition)?.map(|end| MirrorPosition { end, row }))
            };
            Ok(disk_read::cold(|| partitions.iter().map(read).collect::<Result<_, _>>()).await?)
        })
    }

    /// Appends batches at their own offsets, as `sync/sync`. Results in order. After an error, some of the partition's batches
    /// may be stored: [`Self::positions`] tells which.
    pub fn append(&self, mut appends: Vec<MirrorAppend>) -> BoxFuture<'_, Vec<ItemResult<()>>> {
        Box::pin(async move {
            let put = |append: &mut MirrorAppend| {
                Some(PartitionCommand::PutMirrorRow { partition: append.partition, row: append.row.take()? })
            };
            let rows: Vec<_> = appends.iter_mut().filter_map(put).collect();
            if !rows.is_empty()
                && let Err(error) = self.propose(rows).await
            {
                return vec![Err(error); appends.len()];
            }
            let started_at = Instant::now();
            let all: Vec<_> = appends.into_iter().map(|append| self.submit(append)).collect();
            let mut results = Vec::with_capacity(all.len());
            for submitted in all {
                results.push(async { self.finish(submitted?, started_at).await }.await);
            }
            results
        })
    }

    /// Advances log start offsets to those of the source, unless expiry is paused. After a failure, the next call catches up.
    pub fn advance_log_starts(&self, mut starts: Vec<(TopicPartition, Offset)>) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            starts.retain(|&(partition, start)| self.term.replica.log_start(partition).is_ok_and(|own| own < start));
            for starts in starts.chunks(ADVANCED_AT_ONCE) {
                if !self.partitions.replicas.is_expiry_paused() {
                    log_start::advance_all(&self.term, Start::Log, starts.to_vec()).await;
                }
            }
        })
    }

    async fn propose(&self, commands: Vec<PartitionCommand>) -> ItemResult<()> {
        let applied = self.term.propose(&Command::PartitionsBatch(commands)).await;
        applied.map(drop).map_err(|_| self.term.replica.not_leader())
    }

    fn submit(&self, MirrorAppend { partition, batches, .. }: MirrorAppend) -> ItemResult<Submitted> {
        check_writable(&self.partitions, &self.term.replica)?;
        let location = self.partitions.metadata.locate_by_id(partition)?;
        let mut volume = Volume::default();
        let mut flags = 0;
        for batch in &batches {
            if batch.size_bytes() > limits::KAFKA_FRAME_BYTES_MAX {
                return Err(BrokerError::MessageTooLarge {
                    found: batch.size_bytes(),
                    limit: limits::KAFKA_FRAME_BYTES_MAX,
                });
            }
            flags = light_flags::of_message(&location, batch, false)?;
            volume = volume.plus(Volume::of_batch(batch.bytes()));
        }
        let mut batches = batches.into_iter().peekable();
        let mut responses = Vec::new();
        while let Some(first) = batches.next() {
            let mut size_bytes = first.size_bytes();
            let mut item = vec![first];
            while let Some(batch) = batches.next_if(|batch| size_bytes + batch.size_bytes() <= ITEM_BYTES) {
                size_bytes += batch.size_bytes();
                item.push(batch);
            }
            responses.push(self.submit_item(partition, item, flags)?);
        }
        Ok(Submitted { topic: location.topic, volume, responses })
    }

    fn submit_item(
        &self,
        partition: TopicPartition,
        batches: Vec<RecordBatch>,
        light_flags: u8,
    ) -> ItemResult<PendingResponse> {
        let replica = &self.term.replica;
        let size_bytes = batches.iter().map(RecordBatch::size_bytes).sum();
        let waiter = replica.inbox().waiter();
        let arrival = replica.clock().now();
        submit(
            replica,
            Item::Mirror(MirrorItem { waiter, partition, batches, light_flags, arrival, is_restored: false }),
            size_bytes,
        )
    }

    async fn finish(&self, Submitted { topic, volume, responses }: Submitted, started_at: Instant) -> ItemResult<()> {
        for response in responses {
            let sequenced = response.await.map_err(|_| outcome_unknown())??;
            self.partitions.confirm(sequenced.stored())?;
        }
        let took = started_at.elapsed();
        self.partitions.counters.count_produced(&topic.counters, self.group(), volume, Durability::SYNC_SYNC, took);
        Ok(())
    }
}
