//! The command that replicates the decisions of compaction.

use duolog_record::RecordBatch;
use duolog_types::{LogIndex, Offset, Term, TopicPartition};
use serde::{Deserialize, Serialize};

use crate::rows::CompactionRow;

/// Deletes and replaces batches of a partition. It is applied whole or not at all.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rewrite {
    /// The partition.
    pub partition: TopicPartition,
    /// The term in which the pass began. The command is void in an entry of another term.
    pub term: Term,
    /// The applied index before the batches were read. The command is void if one of them was rewritten since.
    pub read_at: LogIndex,
    /// The batches to change, by offset.
    pub items: Vec<RewriteItem>,
    /// The partition's progress, if this command completes a pass.
    pub progress: Option<CompactionRow>,
    /// The new batches, in the order of the items. This field MUST stay last: consume queue rows point into the entry, and
    /// apply finds the batches at the end of its body.
    pub batches: Vec<u8>,
}

/// A change to one batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RewriteItem {
    /// The batch's base offset.
    pub base_offset: Offset,
    /// The size in bytes of the batch that replaces it; 0 deletes it.
    pub size_bytes: u32,
}

impl Rewrite {
    /// A command without changes.
    #[must_use]
    pub fn new(partition: TopicPartition, term: Term, read_at: LogIndex) -> Self {
        Self { partition, term, read_at, items: Vec::new(), progress: None, batches: Vec::new() }
    }

    /// Deletes a batch. If it is an abort marker, its aborted transaction is deleted too.
    pub fn delete(&mut self, base_offset: Offset) {
        self.items.push(RewriteItem { base_offset, size_bytes: 0 });
    }

    /// Replaces the batch that has the same offsets and leader epoch.
    pub fn replace(&mut self, batch: &RecordBatch) {
        self.items.push(RewriteItem { base_offset: batch.view().base_offset(), size_bytes: batch.size_bytes() as u32 });
        self.batches.extend_from_slice(batch.bytes());
    }
}
