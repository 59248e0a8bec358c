//! The reads that fill a delivery: redeliveries first, then new messages.

use std::collections::HashMap;

use duolog_leader::pop::{Acquisition, Offer, QUEUE_ORDER, order_of};
use duolog_record::Record;
use duolog_record::light::LITE_TOPIC_HEADER;
use duolog_types::{ConsumptionOrder, MessageType, Offset, TopicConfig};

use super::PopRequest;
use super::result::PopResult;
use crate::delivery::lite::Binding;
use crate::message::properties::{message_group, text};
use crate::partition::read::reader::PartitionReader;
use crate::partition::read::records::{self, RecordScan};
use crate::replica::term::queues::Queue;
use crate::tiering::cache::{ReadError, ReadResult};

/// The reads that fill one delivery.
pub(super) struct QueueScan<'a> {
    pub(super) reader: &'a PartitionReader,
    pub(super) request: &'a PopRequest<'a>,
    pub(super) popped: &'a mut PopResult,
    pub(super) stable_end: Offset,
    pub(super) acquisition: Acquisition,
    /// The records of the acquired messages.
    pub(super) records: HashMap<Offset, Record>,
}

impl QueueScan<'_> {
    /// Reads the records of the acquired messages that are due again.
    pub(super) fn read_due(&mut self, queue: &mut Queue, log_start: Offset) {
        let Self { reader, request, popped, acquisition, records, .. } = self;
        // In order, so that any excess stays behind the delivered messages.
        let acquired = acquisition.exhausted().chain(acquisition.taken().map(|taken| taken.offset));
        let due_again: Vec<Offset> = acquired.filter(|offset| !records.contains_key(offset)).collect();
        let mut has_miss = false;
        for offset in due_again {
            if offset < log_start {
                // The record was deleted, although its batch may still exist.
                queue.pop.drop_taken(acquisition, offset);
                popped.has_more = true;
                continue;
            }
            if has_miss || !popped.has_memory() {
                acquisition.release_message(offset);
                continue;
            }
            match reader.record_at(offset, self.stable_end) {
                Ok(Some(record)) if request.filter.matches(&reader.topic.row.config, &record) => {
                    popped.held_bytes += records::size_bytes(&record);
                    records.insert(offset, record);
                }
                // The record was deleted, or the filter has changed since its delivery.
                Ok(_) => {
                    queue.pop.drop_taken(acquisition, offset);
                    popped.has_more = true;
                }
                // It stays due and keeps its attempts. So do the later ones, which must not overtake it.
                Err(ReadError::Miss(miss)) if miss.failure().is_none() => {
                    acquisition.release_message(offset);
                    popped.misses.push(miss);
                    has_miss = true;
                }
                // It may be repaired from another node, or the bucket may recover.
                Err(_) => {
                    acquisition.miss(offset);
                    popped.has_more = true;
                }
            }
        }
    }

    /// Offers records from the cursor until the delivery is full. Sets `has_more` if a byte limit stops the scan.
    pub(super) fn read_new(&mut self, queue: &mut Queue) -> ReadResult<()> {
        let Self { reader, request, popped, acquisition, records, .. } = self;
        if queue.is_full() {
            // Redeliveries free capacity.
            return Ok(());
        }
        if request.order == ConsumptionOrder::Fifo && queue.pop.waits(acquisition, Some(QUEUE_ORDER)) {
            // Every record would only be held.
            return Ok(());
        }
        let mut scan = RecordScan::new(reader, request.filter, self.stable_end);
        while acquisition.has_capacity() && queue.pop.cursor() < self.stable_end {
            if !popped.has_memory() || !scan.has_budget(popped.held_bytes) {
                popped.has_more = true;
                return Ok(());
            }
            let from = queue.pop.cursor();
            scan.limit_page(popped.bytes_max - popped.held_bytes);
            let (reached, page) = scan.read(from, acquisition.room())?;
            queue.pop.skip_to(reached);
            for record in page {
                let offset = record.offset;
                let is_match = request.filter.matches(&reader.topic.row.config, &record);
                let order = ordering_key(&reader.topic.row.config, request, &record);
                if queue.pop.offer(acquisition, offset, order, is_match) == Offer::Full {
                    return Ok(());
                }
                if is_match {
                    popped.held_bytes += records::size_bytes(&record);
                    records.insert(offset, record);
                }
            }
            if queue.pop.cursor() == from {
                // The remaining range is deleted or has no records.
                break;
            }
        }
        Ok(())
    }
}

/// The ordering key of a record; `None` if it is unordered.
fn ordering_key(config: &TopicConfig, request: &PopRequest<'_>, record: &Record) -> Option<u64> {
    if request.binding == Binding::Wildcard {
        return text(record, LITE_TOPIC_HEADER).map(|name| order_of(name.as_bytes()));
    }
    match request.order {
        ConsumptionOrder::Fifo => Some(QUEUE_ORDER),
        ConsumptionOrder::Concurrent => None,
        ConsumptionOrder::Topic => match config.message_type() {
            MessageType::Fifo => Some(message_group(record, true).map_or(QUEUE_ORDER, order_of)),
            MessageType::Mixed => message_group(record, false).map(order_of),
            MessageType::Normal
            | MessageType::Delay
            | MessageType::Transaction
            | MessageType::Priority
            | MessageType::Lite => None,
        },
    }
}
