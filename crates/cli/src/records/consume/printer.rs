//! Record output, with an optional limit on the count.

use duolog_record::RecordBatch;

use super::format::Format;
use crate::terminal::output::Out;

/// The maximum decompressed size of a fetched batch.
const RECORDS_BYTES_MAX: usize = 128 << 20;

/// Prints records of one topic.
pub(super) struct Printer {
    out: Out,
    topic: String,
    format: Format,
    /// The number of records left to print; `None` means unlimited.
    left: Option<u64>,
}

impl Printer {
    pub(super) fn new(topic: &str, format: Format, max_records: Option<u64>) -> Self {
        Self { out: Out::default(), topic: topic.to_owned(), format, left: max_records }
    }

    /// Whether the limit is reached.
    pub(super) fn is_done(&self) -> bool {
        self.left == Some(0)
    }

    /// Prints the records of a batch from `position` on, and returns the next position.
    pub(super) fn take(&mut self, partition: i32, batch: &RecordBatch, position: i64) -> anyhow::Result<i64> {
        for record in batch.records(RECORDS_BYTES_MAX)? {
            let record = record?;
            if record.offset.0 < position {
                continue;
            }
            if self.is_done() {
                return Ok(position.max(record.offset.0));
            }
            self.out.write(&self.format.render(&self.topic, partition, &record))?;
            self.left = self.left.map(|left| left - 1);
            if self.is_done() {
                return Ok(record.offset.0 + 1);
            }
        }
        Ok(position.max(batch.end_offset().0))
    }

    /// Flushes the output. Fails if the reader has closed it, even if nothing was printed.
    pub(super) fn flush(&mut self) -> anyhow::Result<()> {
        self.out.flush()?;
        self.out.check_open()
    }
}
