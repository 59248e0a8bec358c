//! A node's responses about the entries that its replica had beyond a gap.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use duolog_cluster::{Call, CallOptions, CallResult};
use duolog_raft::transport::dialer::Traffic;
use duolog_raft::types::watermarks::Mark;
use duolog_record::entry::{Deferred, EntryView, SlotKind};
use duolog_state::rows::Discarded;
use duolog_types::loss::{Coverage, LossId};
use duolog_types::topology::ReplicaId;
use duolog_types::{Durability, LogIndex, Offset, TimestampMs, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

use crate::error::BrokerError;
use crate::partition::PartitionService;
use crate::partition::append::{read_bytes, write_bytes};
use crate::replica::disk_read;

const OPTIONS: CallOptions = CallOptions::idempotent(Duration::from_secs(5));
/// A page ends with the entry that reaches this size.
const PAGE_BYTES: usize = 1 << 20;

/// A batch that the log has lost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiscardedBatch {
    /// The entry that had it.
    pub index: LogIndex,
    /// Its partition.
    pub partition: TopicPartition,
    /// The offset that its first record had; −1 for a deferred message.
    pub base_offset: Offset,
    /// The number of its records.
    pub record_count: u32,
    /// The mode in which it was written.
    pub durability: Durability,
    /// When the leader received its entry.
    pub arrival: TimestampMs,
    /// Set for a delayed or half message.
    pub deferred: Option<Deferred>,
    /// The record batch.
    #[serde(serialize_with = "write_bytes", deserialize_with = "read_bytes")]
    pub bytes: Bytes,
}

impl DiscardedBatch {
    /// The batches of producers in the entry at `index`.
    pub fn of_entry(index: LogIndex, entry: &EntryView) -> impl Iterator<Item = Self> + '_ {
        entry.slots().filter_map(move |slot| {
            let deferred = match slot.kind {
                SlotKind::Batch => None,
                SlotKind::Deferred(deferred) => Some(deferred),
                // The deferred message or the transaction is ended again.
                SlotKind::Reference(_) | SlotKind::Close(_) | SlotKind::Marker(_) => return None,
            };
            Some(Self {
                index,
                partition: slot.partition,
                base_offset: slot.base_offset,
                record_count: slot.record_count,
                durability: slot.durability,
                arrival: entry.arrival(),
                deferred,
                bytes: entry.batch_bytes(&slot),
            })
        })
    }
}

/// Some of the saved batches of a report.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct DiscardedPage {
    /// In log order.
    pub batches: Vec<DiscardedBatch>,
    /// Where the next page begins; `None` after the last.
    pub next: Option<LogIndex>,
}

/// A replica of a gap's term, and the topics that it is asked about.
#[derive(Serialize, Deserialize)]
pub(super) struct Witness {
    pub(super) id: LossId,
    pub(super) last_index: LogIndex,
    pub(super) replica: ReplicaId,
    pub(super) topics: BTreeSet<TopicId>,
}

impl Witness {
    /// The saved batches that may have been acknowledged. Blocks.
    fn read(&self, service: &PartitionService) -> (Vec<DiscardedBatch>, Coverage) {
        let last = Mark { term: self.id.term.0, index: self.last_index.0 };
        let (entries, mut coverage) = service.replicas.cluster.discarded().read((self.id.group, self.replica), last);
        let mut batches = Vec::new();
        for (index, body) in entries {
            match EntryView::parse(body) {
                Ok(entry) => batches.extend(DiscardedBatch::of_entry(index, &entry)),
                Err(_) => coverage = Coverage::Partial,
            }
        }
        batches
            .retain(|batch| batch.durability != Durability::SYNC_SYNC && self.topics.contains(&batch.partition.topic));
        (batches, coverage)
    }

    /// Whether the replica's log can have no entry beyond the gap any more. Blocks.
    fn has_dropped_tail(&self, service: &PartitionService) -> bool {
        let cluster = &service.replicas.cluster;
        match cluster.group(self.id.group).filter(|group| group.replica_id() == self.replica) {
            Some(group) => group.applied_next().0 > self.last_index.0 + 1,
            None => !cluster.discarded().has_log((self.id.group, self.replica)),
        }
    }
}

/// What a witness has saved.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Testimony {
    pub(super) coverage: Coverage,
    pub(super) saved: BTreeMap<TopicPartition, Discarded>,
}

/// Returns `None` until the witness has caught up.
#[derive(Serialize, Deserialize)]
pub(super) struct Testify(pub(super) Witness);

impl Call for Testify {
    const NAME: &'static str = "loss.testify";
    type Service = PartitionService;
    type Response = Option<Testimony>;

    fn options(&self) -> CallOptions {
        OPTIONS
    }

    async fn serve(self, service: &PartitionService) -> CallResult<Self> {
        let read = || self.0.has_dropped_tail(service).then(|| self.0.read(service));
        let Some((batches, coverage)) = disk_read::cold(read).await else { return Ok(None) };
        let mut saved = BTreeMap::<_, Discarded>::new();
        for batch in batches {
            let sum = saved.entry(batch.partition).or_default();
            sum.size_bytes += batch.bytes.len() as u64;
            if batch.deferred.is_some() {
                sum.deferred += 1;
            } else {
                sum.records += u64::from(batch.record_count);
                sum.end_offset = sum.end_offset.max(Some(batch.base_offset.plus(batch.record_count.into())));
            }
        }
        if service.replicas.cluster.system().injected_bugs().false_witness() {
            saved.clear();
        }
        Ok(Some(Testimony { coverage, saved }))
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct ReadDiscarded {
    pub(super) witness: Witness,
    /// The records of all pages, according to the report.
    pub(super) expected: u64,
    pub(super) from: LogIndex,
}

impl Call for ReadDiscarded {
    const NAME: &'static str = "loss.read_discarded";
    type Service = PartitionService;
    type Response = DiscardedPage;

    fn options(&self) -> CallOptions {
        OPTIONS.with_traffic(Traffic::Messages)
    }

    async fn serve(self, service: &PartitionService) -> CallResult<Self> {
        let (mut batches, _) = disk_read::cold(|| self.witness.read(service)).await;
        if batches.iter().map(|batch| u64::from(batch.record_count)).sum::<u64>() < self.expected {
            return Err(BrokerError::InvalidRequest(format!(
                "node {} no longer has the records of loss report {}: they have expired, or its disk has lost them",
                service.replicas.node_id, self.witness.id
            )));
        }
        batches.retain(|batch| batch.index >= self.from);
        let mut page = DiscardedPage::default();
        let mut size_bytes = 0;
        for entry in batches.chunk_by(|a, b| a.index == b.index) {
            if size_bytes >= PAGE_BYTES {
                page.next = Some(entry[0].index);
                break;
            }
            size_bytes += entry.iter().map(|batch| batch.bytes.len()).sum::<usize>();
            page.batches.extend_from_slice(entry);
        }
        Ok(page)
    }
}
