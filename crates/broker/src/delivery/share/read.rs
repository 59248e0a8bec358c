//! The reads of a share group. Batches are sent as stored, unless most of their records are not acquired.

use bytes::Bytes;
use duolog_leader::pop::ShareAcquisition;
use duolog_record::{BatchView, Compression, RecordBatch, Retained};
use duolog_state::rows::AbortedTransaction;
use duolog_types::{IsolationLevel, Offset, ShareStart, TimestampMs};

use crate::error::{BrokerError, ItemResult};
use crate::partition::read::list_offsets::OffsetQuery;
use crate::partition::read::reader::{PartitionReader, ReadLimits};
use crate::tiering::cache::{Access, ReadResult};

/// Removing records from a smaller batch costs more than sending them.
const TRIMMED_BYTES_MIN: usize = 4 << 10;

/// The limits and the result of the reads for one acquisition.
pub(crate) struct ShareRead {
    /// Records below this offset were read before.
    pub(crate) cursor: Offset,
    /// The first offset that the isolation level hides.
    pub(crate) end: Offset,
    pub(crate) isolation: IsolationLevel,
    pub(crate) bytes_left: usize,
    /// Whether the first batch is read however large it is.
    pub(crate) at_least_one: bool,
    /// The batches with acquired records.
    pub(crate) batches: Vec<Bytes>,
}

impl PartitionReader {
    /// The start offset of a share group that has none.
    pub(crate) async fn share_start(&self, start: ShareStart) -> ItemResult<Offset> {
        let query = match start {
            ShareStart::Earliest => OffsetQuery::Earliest,
            ShareStart::Latest => OffsetQuery::Latest,
            ShareStart::ByDurationMs(ms) => {
                OffsetQuery::AtOrAfter(TimestampMs(self.replica.clock().now().0.saturating_sub(ms)))
            }
        };
        let offsets = self.check_leader().await?;
        Ok(self.lookup(query, offsets).await?.map_or(offsets.high_watermark, |(offset, _)| offset))
    }

    /// Offers batches until the acquisition or the response is full. After an error, both keep what was read before it.
    pub(crate) fn read_share(&self, acquisition: &mut ShareAcquisition, read: &mut ShareRead) -> ReadResult<()> {
        acquisition.skip_to(self.replica.log_start(self.partition)?);
        while let Some(wanted) = acquisition.wanted() {
            let limits = ReadLimits {
                bytes_max: read.bytes_left,
                batches_max: wanted.end.0.abs_diff(wanted.start.0) as usize,
                needed_end: wanted.end,
                at_least_one: read.at_least_one && read.batches.is_empty(),
                applied_only: false,
                joins_batches: false,
                access: if wanted.end > read.cursor { Access::Sequential } else { Access::Lookup },
            };
            let batches = self.read_batches(wanted.start..read.end, limits)?.records;
            let mut aborted = Vec::new();
            if read.isolation == IsolationLevel::ReadCommitted {
                aborted = self.aborted_in(wanted.start, &batches)?;
                // The outcomes of transactions are deleted with their records, which may have happened after those were read.
                acquisition.skip_to(self.log_start()?);
            }
            for batch in batches {
                let view = BatchView::parse(&batch).map_err(BrokerError::corrupt)?;
                let offsets = view.base_offset()..view.base_offset().plus(i64::from(view.last_offset_delta()) + 1);
                let has_batch = |transaction: &AbortedTransaction| {
                    transaction.producer_id == view.producer_id()
                        && (transaction.first_offset..transaction.marker_offset).contains(&offsets.start)
                };
                if view.record_count() == 0 || aborted.iter().any(has_batch) {
                    acquisition.skip_to(offsets.end);
                } else if acquisition.offer(offsets) {
                    read.bytes_left = read.bytes_left.saturating_sub(batch.len());
                    read.batches.push(trimmed(&batch, acquisition).unwrap_or(batch));
                }
            }
            if acquisition.wanted().is_some_and(|next| next.start == wanted.start) {
                break;
            }
        }
        Ok(())
    }
}

/// The batch that was offered last, with only its acquired records, as if it were compacted. `None` if that is not worthwhile.
fn trimmed(batch: &Bytes, acquisition: &ShareAcquisition) -> Option<Bytes> {
    if batch.len() < TRIMMED_BYTES_MIN {
        return None;
    }
    let view = BatchView::parse(batch).ok()?;
    let mut taken = acquisition.taken_from(view.base_offset()).peekable();
    let count: i64 = taken.clone().map(|range| range.end.0 - range.start.0).sum();
    if 2 * count > i64::from(view.record_count()) || view.compression().ok()? != Compression::None {
        return None;
    }
    let retained = RecordBatch::parse(batch.clone()).ok()?.retain(batch.len(), |record| {
        while taken.next_if(|range| range.end <= record.offset).is_some() {}
        taken.peek().is_some_and(|range| range.contains(&record.offset))
    });
    match retained.ok()? {
        Retained::Part(part) => Some(part.into_bytes()),
        Retained::All | Retained::Nothing => None,
    }
}
