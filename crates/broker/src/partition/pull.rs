//! Pull: a stateless, filtered read for consumers that manage their own offsets.

use std::time::Duration;

use crate::activity::Volume;
use crate::api::ItemResult;
use crate::api::messages::{Pull, Pulled};
use crate::filter::CompiledFilter;
use crate::partition::PartitionService;
use crate::partition::reader::{EndOffsets, LongPoll, PartitionReader};
use crate::partition::records::{self, RecordScan};

impl PartitionService {
    /// Reads a partition without storing any state. Empty on timeout.
    ///
    /// # Errors
    /// `OffsetOutOfRange`; `InvalidRequest` for a filter that cannot be parsed.
    pub async fn pull(&self, pull: Pull) -> ItemResult<Pulled> {
        let filter = CompiledFilter::new(&pull.filter)?;
        let reader = self.reader(&pull.topic, pull.partition)?;
        let mut poll = LongPoll::new(pull.wait_max, None);
        let mut offset = pull.offset;
        loop {
            let EndOffsets { high_watermark, last_stable_offset, .. } = reader.check_leader().await?;
            let log_start_offset = reader.check_range(offset, high_watermark, high_watermark)?;
            let mut pulled = Pulled {
                partition: reader.partition,
                records: Vec::new(),
                next_offset: offset,
                log_start_offset,
                last_stable_offset: last_stable_offset.max(log_start_offset),
            };
            reader.run(offset, || fill(&mut pulled, &reader, &pull, &filter)).await?;
            if !pulled.records.is_empty() || poll.has_expired() {
                self.count_consumed(&reader, Some(&pull.group), pulled.records.iter().map(Volume::of_record));
                return Ok(pulled);
            }
            let has_more = offset < pulled.next_offset && pulled.next_offset < pulled.last_stable_offset;
            offset = pulled.next_offset;
            poll.wait([&reader], has_more.then_some(Duration::ZERO)).await;
        }
    }
}

/// Adds matching records until the response is full or the scan's budget is spent.
fn fill(pulled: &mut Pulled, reader: &PartitionReader, pull: &Pull, filter: &CompiledFilter) -> ItemResult<()> {
    let count_max = usize::try_from(pull.count_max).unwrap_or(1).max(1);
    let mut scan = RecordScan::new(reader, filter, pulled.last_stable_offset);
    let (mut held_bytes, mut pulled_bytes) = (0, 0);
    while pulled.next_offset < pulled.last_stable_offset && scan.has_budget(held_bytes) {
        let (reached, page) = match scan.read(pulled.next_offset, count_max - pulled.records.len()) {
            Ok((reached, page)) if page.is_empty() && reached == pulled.next_offset => break,
            Ok(read) => read,
            Err(error) if pulled.records.is_empty() => return Err(error),
            // Return the records before the corruption.
            Err(_) => break,
        };
        pulled.next_offset = reached;
        for record in page {
            let size_bytes = records::size_bytes(&record);
            held_bytes += size_bytes;
            pulled.next_offset = record.offset.plus(1);
            if filter.matches(&reader.topic.row.config, &record) {
                pulled.records.push(record);
                pulled_bytes += size_bytes;
                if pulled.records.len() == count_max || pulled_bytes >= pull.bytes_max {
                    return Ok(());
                }
            }
        }
    }
    Ok(())
}
