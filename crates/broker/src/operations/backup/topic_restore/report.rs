//! The result of a topic restore, for the operator.

use super::partition::PartitionCopy;

/// Further ranges of offsets are only logged, because every status of the bucket carries the notes.
const LISTED_MAX: usize = 256;

#[derive(Default)]
pub(super) struct Report {
    pub(super) partitions: Vec<PartitionCopy>,
    /// The partitions whose broker group or state the backup lacks. Their offsets are unknown.
    pub(super) lost_partitions: Vec<u32>,
    /// The half and delayed messages that the backup has lost.
    pub(super) lost_pending: i64,
    /// What became of the consumer groups' offsets.
    pub(super) commit_notes: Vec<String>,
}

impl Report {
    pub(super) fn into_notes(mut self, topic: &str) -> Vec<String> {
        self.partitions.sort_by_key(|copy| copy.source);
        let sum = |count: fn(&PartitionCopy) -> i64| self.partitions.iter().map(count).sum::<i64>();
        let mut notes = vec![format!("records copied to topic {topic}: {}", sum(|copy| copy.records))];
        if !self.lost_partitions.is_empty() {
            notes.push(format!(
                "partitions that are MISSING from the backup, and stay empty: {:?}",
                self.lost_partitions
            ));
        }
        let mut missing: Vec<String> = self.partitions.iter().flat_map(describe_missing).collect();
        for offsets in &missing {
            tracing::warn!(topic, offsets, "a restored partition lacks records");
        }
        if missing.len() > LISTED_MAX {
            missing.truncate(LISTED_MAX);
            missing.push("the node's log has further MISSING offsets".to_owned());
        }
        notes.extend(missing);
        let counts = [
            ("records of aborted or open transactions, left out", sum(|copy| copy.uncommitted_records)),
            ("pending half and delayed messages, copied", sum(|copy| copy.pending.into())),
            ("pending half and delayed messages that are MISSING", self.lost_pending),
        ];
        notes.extend(counts.iter().filter(|(_, count)| *count > 0).map(|(what, count)| format!("{what}: {count}")));
        notes.extend(self.commit_notes);
        notes.push("the records keep their offsets; ACLs are not copied".to_owned());
        notes
    }
}

fn describe_missing(copy: &PartitionCopy) -> impl Iterator<Item = String> {
    copy.missing.iter().map(|offsets| {
        let number = copy.source.partition;
        let first = offsets.start;
        let last = offsets.end.0 - 1;
        format!("partition {number}: offsets {first} to {last} are MISSING from the backup")
    })
}
