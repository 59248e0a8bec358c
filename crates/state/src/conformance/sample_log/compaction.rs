//! Compaction in the sample log: batches are deleted and replaced at random.

use duolog_record::{BatchBuilder, RecordBatch, Retained};
use duolog_types::{LogIndex, Offset, Term, TimestampMs, TopicConfig};

use super::{ModelPartition, PARTITIONS, SampleLog, tp};
use crate::command::{Command, Rewrite};
use crate::rows::{CompactionRow, DeferredState};

/// Three topics in four are compacted, and the fourth is tiered.
pub(super) fn config(topic: u32) -> TopicConfig {
    let config = if topic % 4 == 3 { ("remote.storage.enable", "true") } else { ("cleanup.policy", "compact") };
    TopicConfig::new([config]).expect("a known config")
}

impl SampleLog {
    /// A rewrite. Some are void: they come from another term, or their topic is not compacted.
    pub(super) fn rewrite(&mut self) -> Command {
        let topic = self.any_topic();
        let partition = tp(topic, self.below(u64::from(PARTITIONS)) as u32);
        let term = Term(self.barrier.term.0 - u64::from(self.below(8) == 0));
        let mut rewrite = Rewrite::new(partition, term, LogIndex(self.next_index - 1));
        let applies = term == self.barrier.term && config(topic).compacts();
        let kept = self.partitions.get(&partition).map(ModelPartition::kept).unwrap_or_default();
        for batch @ (base, ..) in kept.iter().copied() {
            let is_deleted = match self.below(4) {
                0 if kept.last() != Some(&batch) => true,
                0 | 1 => false,
                _ => continue,
            };
            match is_deleted {
                true => rewrite.delete(Offset(base)),
                false => rewrite.replace(&first_record_of(batch)),
            }
            if applies {
                self.partitions.entry(partition).or_default().compacted.extend(is_deleted.then_some(base));
                let is_gone = |state| matches!(state, DeferredState::Visible { offset, .. } if offset.0 == base);
                self.deferred.retain(|(tp, _), row| *tp != partition || !is_gone(row.state));
            }
        }
        let clean_end = Offset(kept.last().map_or(0, |(base, ..)| *base));
        rewrite.progress = (self.below(2) == 0).then(|| CompactionRow { clean_end, ..CompactionRow::default() });
        Command::Rewrite(rewrite)
    }
}

/// A batch with the offsets of a model batch and only its first record.
fn first_record_of((base, count, timestamp, term): (i64, u32, i64, u64)) -> RecordBatch {
    let mut builder = BatchBuilder::new().base_offset(Offset(base)).leader_epoch(Term(term).leader_epoch());
    for _ in 0..count {
        builder.push(TimestampMs(timestamp), Some(b"key"), Some(&[b'x'; 50])).expect("a small record fits");
    }
    let batch = builder.build().expect("it has records");
    match batch.retain(usize::MAX, |record| record.offset.0 == base).expect("a built batch parses") {
        Retained::Part(part) => part,
        Retained::All | Retained::Nothing => batch,
    }
}
