//! Turns a fetch response into batches that span every offset.
//!
//! ```text
//!  source   [records]   compacted   [aborted][marker][records]
//!  mirror   [records][───────────── empty ──────────][records]
//! ```

use duolog_kafka_client::FetchedBatch;
use duolog_node::InjectedBugs;
use duolog_record::{RecordBatch, gap_batches};
use duolog_state::rows::MirrorRow;
use duolog_types::{LeaderEpoch, Offset, TimestampMs};

/// The highest offset of a source. It limits a gap to 131,072 empty batches.
const OFFSET_MAX: Offset = Offset(1 << 48);

/// The continuation of a mirror partition.
pub(super) struct Continuation {
    pub(super) batches: Vec<RecordBatch>,
    /// The log end after them.
    pub(super) end: Offset,
    pub(super) row: MirrorRow,
    /// Whether the source lacks the records of some offsets.
    pub(super) is_compacted: bool,
}

impl Continuation {
    /// Continues a log that ends at `end`. The error is the reason why the batches cannot do that.
    pub(super) fn new(end: Offset, row: MirrorRow, fetched: Vec<FetchedBatch>) -> Result<Self, String> {
        let mut next = Self { batches: Vec::with_capacity(fetched.len()), end, row, is_compacted: false };
        let mut read_end = end;
        let mut timestamp = TimestampMs(-1);
        for batch in fetched {
            let has_records = matches!(&batch, FetchedBatch::Records(batch) if batch.view().record_count() != 0);
            let (FetchedBatch::Records(batch) | FetchedBatch::Skipped(batch)) = batch;
            let base_offset = batch.view().base_offset();
            let end_offset = batch.end_offset();
            if end_offset <= read_end {
                continue;
            }
            next.is_compacted |= i64::from(batch.view().record_count()) < end_offset.0 - read_end.0;
            next.note_epoch(read_end, batch.view().leader_epoch());
            timestamp = batch.view().max_timestamp();
            if has_records {
                if base_offset < read_end {
                    return Err(format!(
                        "the source's batch at offset {base_offset} overlaps the mirror, which ends at {read_end}"
                    ));
                }
                next.fill_gap(base_offset, timestamp)?;
                let invalid = |error| format!("the source's batch at offset {base_offset} is invalid: {error}");
                next.batches.push(batch.mirrored().map_err(invalid)?);
                next.end = end_offset;
            }
            read_end = end_offset;
        }
        next.fill_gap(read_end, timestamp)?;
        Ok(next)
    }

    /// Adds empty batches up to an offset.
    pub(super) fn fill_gap(&mut self, end: Offset, timestamp: TimestampMs) -> Result<(), String> {
        if end > OFFSET_MAX {
            return Err(format!("the source has offset {end}, expected at most {OFFSET_MAX}"));
        }
        if end > self.end {
            self.batches.extend(gap_batches(self.end..end, timestamp));
            self.end = end;
        }
        Ok(())
    }

    /// A gap counts to the epoch after it, because the source may end the epoch before it anywhere in the gap.
    fn note_epoch(&mut self, first: Offset, epoch: LeaderEpoch) {
        if epoch > self.row.epochs.last().map_or(LeaderEpoch(-1), |(_, last)| *last) {
            self.row.epochs.push((first, epoch));
        }
    }
}

/// The effects of [`InjectedBugs::lost_copies`] and [`InjectedBugs::copied_aborts`].
pub(super) fn inject_bugs(bugs: InjectedBugs, batches: &mut [FetchedBatch]) {
    for fetched in batches {
        *fetched = match &*fetched {
            FetchedBatch::Records(batch) if bugs.lost_copies() && batch.end_offset().0 % 8 == 7 => {
                FetchedBatch::Skipped(batch.clone())
            }
            FetchedBatch::Skipped(batch) if bugs.copied_aborts() && !batch.view().is_control() => {
                FetchedBatch::Records(batch.clone())
            }
            _ => continue,
        };
    }
}

#[cfg(test)]
mod tests {
    use duolog_record::BatchBuilder;
    use duolog_record::patch::{body_after_header, patched_header};

    use super::FetchedBatch::{Records, Skipped};
    use super::*;

    /// A batch of two records.
    fn batch(base_offset: i64, epoch: i32) -> RecordBatch {
        let mut builder = BatchBuilder::new();
        for _ in 0..2 {
            builder.push_with_headers(TimestampMs(1), None, Some(b"v"), &[]).unwrap();
        }
        let batch = builder.build().unwrap();
        let header = patched_header(&batch, Offset(base_offset), LeaderEpoch(epoch));
        RecordBatch::parse([&header[..], &body_after_header(&batch)].concat().into()).unwrap()
    }

    #[test]
    fn adjacent_offsets_without_records_become_one_empty_batch() {
        let fetched = vec![
            Records(batch(2, 1)),
            Records(batch(4, 1)),
            Skipped(batch(9, 3)),
            Records(batch(11, 3)),
            Skipped(batch(13, 3)),
        ];
        let next = Continuation::new(Offset(4), MirrorRow::default(), fetched).unwrap();
        let shape =
            |batch: &RecordBatch| (batch.view().base_offset().0, batch.end_offset().0, batch.view().record_count());
        assert_eq!(Vec::from_iter(next.batches.iter().map(shape)), [(4, 6, 2), (6, 11, 0), (11, 13, 2), (13, 15, 0)]);
        assert_eq!(next.row.epochs, [(Offset(4), LeaderEpoch(1)), (Offset(6), LeaderEpoch(3))]);
    }

    #[test]
    fn overlap_and_excessive_offset_are_rejected() {
        for (base_offset, reason) in [(3, "overlaps"), (1 << 60, "expected at most")] {
            let next = Continuation::new(Offset(4), MirrorRow::default(), vec![Records(batch(base_offset, 0))]);
            assert!(next.is_err_and(|error| error.contains(reason)), "{reason}");
        }
    }
}
