//! The result of a topic restore, for the operator.

use super::partition::PartitionCopy;

/// Further ranges of offsets are only logged, because every status of the bucket carries the notes.
const LISTED_MAX: usize = 256;

#[derive(Default)]
pub(super) struct Report {
    pub(super) partitions: Vec<PartitionCopy>,
    /// The partitions whose broker group or state the backup lacks. Their offsets are unknown.
    pub(super) lost_partitions: Vec<u32>,
    /// Half and delayed messages that were not visible yet.
    pub(super) pending_messages: i64,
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
        let omitted = [
            ("records of aborted or open transactions, left out", sum(|copy| copy.uncommitted_records)),
            ("pending half and delayed messages, left out", self.pending_messages),
        ];
        notes.extend(omitted.iter().filter(|(_, count)| *count > 0).map(|(what, count)| format!("{what}: {count}")));

        let mut moved: Vec<String> = self.partitions.iter().filter_map(describe_offsets).collect();
        let last = match moved.len() {
            0 => Some("all records keep their offsets"),
            count if count > LISTED_MAX => Some("the node's log has the offsets of further partitions"),
            count => {
                (count < self.partitions.len()).then_some("the records of the other partitions keep their offsets")
            }
        };
        for offsets in moved.drain(moved.len().min(LISTED_MAX)..) {
            tracing::info!(topic, offsets, "a restored partition has new offsets");
        }
        notes.extend(moved.into_iter().chain(last.map(str::to_owned)));
        notes.push("committed offsets and ACLs are not copied".to_owned());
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

/// `None` if no offset has changed.
fn describe_offsets(copy: &PartitionCopy) -> Option<String> {
    let old = copy.copied.clone().filter(|old| old.end.0 != copy.records)?;
    let rule = match old.end.0 - old.start.0 == copy.records {
        true => format!("subtract {}", old.start),
        false => "their gaps are closed, so find a position by its timestamp".to_owned(),
    };
    let number = copy.source.partition;
    let first = old.start;
    let last = old.end.0 - 1;
    Some(format!("partition {number}: offsets {first} to {last} are now 0 to {}; {rule}", copy.records - 1))
}
