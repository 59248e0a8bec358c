//! The writer of one partition of `__consumer_offsets`. It appends the differences between the rows and the partition.
//!
//! It learns what the partition holds only by reading it. So an election and an append with an unknown outcome need no further rule.

use std::collections::{BTreeMap, BTreeSet};

use duolog_record::group::GroupId;
use duolog_record::offsets_topic::{Subject, decode_key, encode_group, encode_key, encode_offset};
use duolog_record::{BatchBuilder, Record};
use duolog_state::reader;
use duolog_types::{Offset, TopicPartition, fnv1a};

use crate::error::{BrokerError, ItemResult};
use crate::group::offset_expiry::{TopicStatus, known};
use crate::group::offset_truncation::later_rebuild;
use crate::metadata::routing::group_slot;
use crate::partition::PartitionService;
use crate::partition::append::append_locally;
use crate::replica::disk_read;
use crate::replica::term::LeaderTerm;
use crate::tiering::cache::until_loaded;

/// A partition has one batch of about this size in flight.
const BATCH_BYTES_TARGET: usize = 64 << 10;
/// A step ends with the group that reaches this number of rows.
const ROWS_PER_STEP: usize = 1_024;

/// The new records of a group. `None` is a tombstone.
type Changes = Vec<(Subject, Option<Vec<u8>>)>;

pub(super) struct PartitionFeed<'a> {
    service: &'a PartitionService,
    term: &'a LeaderTerm,
    partition: TopicPartition,
    /// The hash of each key's last value below `read_end`.
    published: BTreeMap<GroupId, BTreeMap<Subject, u64>>,
    read_end: Offset,
    /// The records from `read_end` to here are acknowledged appends of this writer. Any other record marks its group.
    written_end: Offset,
    /// The groups whose rows may differ from their records.
    marked: BTreeSet<GroupId>,
}

impl<'a> PartitionFeed<'a> {
    pub(super) fn new(service: &'a PartitionService, term: &'a LeaderTerm, partition: TopicPartition) -> Self {
        let (published, marked) = Default::default();
        Self { service, term, partition, published, read_end: Offset(0), written_end: Offset(0), marked }
    }

    pub(super) fn has_group(&self, group: &GroupId) -> bool {
        self.published.contains_key(group)
    }

    pub(super) fn mark(&mut self, group: GroupId) {
        self.marked.insert(group);
    }

    /// Publishes the marked groups. After an error, the remaining ones stay marked.
    pub(super) async fn update(&mut self) -> ItemResult<()> {
        if !self.read_to_end().await? {
            return Ok(());
        }
        let mut remaining: Vec<GroupId> = self.marked.iter().cloned().collect();
        while !remaining.is_empty() {
            let step = disk_read::cold(|| self.compare(&mut remaining)).await?;
            self.write(&step).await?;
            for (group, _) in &step {
                self.marked.remove(group);
            }
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Returns false if the last records are not readable yet.
    async fn read_to_end(&mut self) -> ItemResult<bool> {
        let reader = &self.service.reader_by_id(self.partition)?;
        let ends = reader.leader_offsets(self.term.number)?;
        while self.read_end < ends.high_watermark {
            let start = self.read_end;
            let end = ends.high_watermark;
            let (records, next) =
                until_loaded(|| reader.run(start, move || reader.uncommitted_records(start..end, end))).await?;
            records.iter().for_each(|record| self.replay(record));
            if self.term.replica.group().injected_bugs().repeated_feed() && self.written_end == Offset(0) {
                let repeat = |record: &Record| {
                    let (group, subject) = decode_key(record.key.as_deref()?)?;
                    Some((group, vec![(subject, record.value.as_deref().map(Vec::from))]))
                };
                let step: Vec<_> = records.iter().filter_map(repeat).collect();
                self.write(&step).await?;
            }
            self.read_end = next;
            tokio::task::yield_now().await;
        }
        self.written_end = self.written_end.max(self.read_end);
        Ok(self.read_end >= ends.log_end)
    }

    fn replay(&mut self, record: &Record) {
        let Some((group, subject)) = record.key.as_deref().and_then(decode_key) else { return };
        if record.offset >= self.written_end && !self.term.replica.group().injected_bugs().stale_feed() {
            self.marked.insert(group.clone());
        }
        if let Some(value) = &record.value {
            self.published.entry(group).or_default().insert(subject, fnv1a(value));
        } else if let Some(hashes) = self.published.get_mut(&group) {
            hashes.remove(&subject);
            if hashes.is_empty() {
                self.published.remove(&group);
            }
        }
    }

    /// Takes the groups of one step, and returns the changes of those that can be published now.
    fn compare(&self, remaining: &mut Vec<GroupId>) -> ItemResult<Vec<(GroupId, Changes)>> {
        let mut step = Vec::new();
        let mut rows = 0;
        let mut bytes = 0;
        while rows < ROWS_PER_STEP
            && bytes < BATCH_BYTES_TARGET
            && let Some(group) = remaining.pop()
        {
            let Some(values) = self.values(&group)? else { continue };
            rows += 1 + values.len();
            bytes += values.values().map(Vec::len).sum::<usize>();
            let mut changes = differences(self.published.get(&group).unwrap_or(&BTreeMap::new()), values);
            if self.term.replica.group().injected_bugs().lost_tombstones() {
                changes.retain(|(_, value)| value.is_some());
            }
            step.push((group, changes));
        }
        Ok(step)
    }

    /// What the partition must show of a group. `None` while the local catalog lacks one of its topics.
    fn values(&self, group: &GroupId) -> ItemResult<Option<BTreeMap<Subject, Vec<u8>>>> {
        let catalog = self.service.metadata.catalog();
        let mut values = BTreeMap::new();
        if group_slot(&catalog, &group.0) != Some(self.partition.partition as usize) {
            return Ok(Some(values));
        }
        let tables = self.term.replica.tables();
        let system = self.service.replicas.system().tables();
        if let Some(row) = reader::stored_group(&*tables, group)? {
            values.insert(Subject::Group, encode_group(&row.metadata, row.empty_since));
        }
        for (TopicPartition { topic, partition }, committed) in reader::committed_offsets(&*tables, group)? {
            match known(&catalog, &*system, topic)? {
                TopicStatus::Live(topic) => {
                    values.insert(Subject::Offset { topic, partition }, encode_offset(&committed));
                }
                TopicStatus::NotYet if later_rebuild(&*system, &committed)?.is_none() => return Ok(None),
                // A rebuilt catalog may have lost the topic.
                TopicStatus::NotYet | TopicStatus::Deleted => {}
            }
        }
        Ok(Some(values))
    }

    async fn write(&mut self, step: &[(GroupId, Changes)]) -> ItemResult<()> {
        let now = self.term.replica.clock().now();
        let mut builder = BatchBuilder::new();
        for (group, changes) in step {
            for (subject, value) in changes {
                let key = encode_key(group, subject);
                builder.push(now, Some(&key), value.as_deref()).map_err(BrokerError::storage_failed)?;
                if builder.size_bytes() >= BATCH_BYTES_TARGET {
                    self.append(std::mem::take(&mut builder)).await?;
                }
            }
        }
        if builder.record_count() > 0 { self.append(builder).await } else { Ok(()) }
    }

    async fn append(&mut self, builder: BatchBuilder) -> ItemResult<()> {
        let count = i64::from(builder.record_count());
        let batch = builder.build().map_err(BrokerError::storage_failed)?.into_bytes();
        if !self.term.replica.leads(self.term.number) {
            return Err(self.term.replica.not_leader());
        }
        if append_locally(self.service, self.partition, batch).await? == self.written_end {
            self.written_end = self.written_end.plus(count);
        }
        Ok(())
    }
}

/// The records that turn the published values of a group into `values`.
fn differences(published: &BTreeMap<Subject, u64>, values: BTreeMap<Subject, Vec<u8>>) -> Changes {
    let mut deleted: BTreeSet<&Subject> = published.keys().filter(|subject| !values.contains_key(subject)).collect();
    // Burrow removes a group only at this tombstone, even if the group never had members.
    if values.is_empty() && !deleted.is_empty() {
        deleted.insert(&Subject::Group);
    }
    let changed = values.into_iter().filter(|(subject, value)| published.get(subject) != Some(&fnv1a(value)));
    let tombstones = deleted.into_iter().rev().map(|subject| (subject.clone(), None));
    tombstones.chain(changed.map(|(subject, value)| (subject, Some(value)))).collect()
}
