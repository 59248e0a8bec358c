//! Tiered storage in the sample log. Its runs have only offsets and an object; apply reads nothing else of them.

use duolog_record::TagFilter;
use duolog_types::bucket::{ObjectId, ObjectRef};
use duolog_types::{Offset, TimestampMs};

use super::{SampleLog, compaction};
use crate::command::{Command, TierCommand};
use crate::rows::TieredRunRow;

impl SampleLog {
    /// Some uploads are void: their object is fenced, or they leave a gap or overlap another run.
    pub(super) fn tier_command(&mut self) -> Command {
        let is_tiered = |id: [u8; 16]| compaction::config(u32::from_be_bytes([id[0], id[1], id[2], id[3]])).is_tiered();
        let tiered = self.partitions.iter().filter(|(tp, model)| is_tiered(tp.topic.0) && !model.kept().is_empty());
        let tiered: Vec<_> = tiered.map(|(tp, _)| *tp).collect();
        if tiered.is_empty() || self.below(8) == 0 {
            let epoch = self.bucket_epoch.saturating_sub(1) + self.below(3);
            self.bucket_epoch = self.bucket_epoch.max(epoch);
            return Command::Tier(TierCommand::RaiseEpoch { epoch });
        }
        let partition = tiered[self.below(tiered.len() as u64) as usize];
        let mut model = self.partitions[&partition].clone();
        let boundaries: Vec<i64> = model.batches.iter().map(|(base, ..)| *base).chain([model.log_end()]).collect();
        let batch_start = |offset: i64| boundaries[boundaries.partition_point(|boundary| *boundary <= offset) - 1];
        let upload_start = batch_start(model.runs.last().map_or(model.log_start, |run| run.end));
        let offset = model.log_end() + 1 - self.below(6).cast_signed();
        let command = if !model.runs.is_empty() && self.below(2) == 0 {
            model.local_start = model.local_start.max(batch_start(offset.clamp(0, upload_start)));
            TierCommand::AdvanceLocalStart { partition, offset: Offset(offset) }
        } else {
            let mut base = upload_start;
            let end = batch_start(offset.max(0));
            let mut epoch = self.bucket_epoch;
            match self.below(8) {
                0 if epoch >= 2 => epoch -= 2,
                1 => base = base.max(model.log_start) + 1,
                2 if !model.runs.is_empty() => base -= 1,
                number => {
                    epoch = epoch.saturating_sub(number % 2);
                    model.runs.extend((base < end).then_some(base..end));
                }
            }
            let id = ObjectId { epoch, random: self.next_index.into() };
            TierCommand::CommitUpload { runs: vec![(partition, run(base, end, id))] }
        };
        self.partitions.insert(partition, model);
        self.unpin_deferred(partition);
        Command::Tier(command)
    }
}

fn run(base: i64, end: i64, id: ObjectId) -> TieredRunRow {
    let time = TimestampMs(0);
    TieredRunRow {
        base_offset: Offset(base),
        end_offset: Offset(end),
        object: ObjectRef { id, size_bytes: 0, checksum: 0 },
        start: 0,
        index_bytes: 0,
        index_checksum: 0,
        batch_count: 0,
        batch_bytes: 0,
        position_bytes: 0,
        max_timestamp: time,
        running_max_timestamp: time,
        first_arrival: time,
        last_arrival: time,
        last_time: time,
        tags: TagFilter::ANY,
    }
}
