//! ListOffsets by time on a real node, after records were deleted.

use crate::common::{Node, TIMEOUT, topic};
use duolog_broker::api::{EpochCheck, OffsetQuery};
use duolog_record::patch::set_timestamp;
use duolog_record::{BatchBuilder, RecordBatch, TimestampKind};
use duolog_simulator::scenario;
use duolog_types::{Offset, TimestampMs};

const NOT_FOUND: (i64, i64) = (-1, -1);

fn batch(times: &[i64]) -> RecordBatch {
    let mut builder = BatchBuilder::new();
    for time in times {
        builder.push(TimestampMs(*time), None, Some(b"value")).unwrap();
    }
    builder.build().unwrap()
}

impl Node {
    fn produce_batch(&self, batch: RecordBatch) {
        self.produce_to_first_partition(batch.into_bytes());
    }

    /// Returns the new log start.
    fn delete_before(&self, offset: Option<i64>) -> i64 {
        let deleted = self.broker.partitions().delete_records(topic(), 0, offset.map(Offset), TIMEOUT);
        self.runtime.block_on(deleted).unwrap().0
    }

    /// Offset and timestamp.
    fn lookup(&self, query: OffsetQuery) -> (i64, i64) {
        let found = self
            .runtime
            .block_on(self.broker.partitions().list_offset(topic(), 0, query, EpochCheck::default()))
            .unwrap();
        (found.offset.0, found.timestamp.0)
    }

    fn at_or_after(&self, time: i64) -> (i64, i64) {
        self.lookup(OffsetQuery::AtOrAfter(TimestampMs(time)))
    }
}

#[scenario]
fn timestamp_lookup_finds_only_retained_records() {
    let node = Node::start();
    node.create_topic_of("t", 1, &[("retention.ms", "-1")]);
    node.produce_batch(batch(&[30, 10, 20]));
    assert_eq!((node.at_or_after(15), node.lookup(OffsetQuery::MaxTimestamp)), ((0, 30), (0, 30)));

    // The batch remains, but its first record is deleted.
    assert_eq!(node.delete_before(Some(1)), 1);
    assert_eq!((node.at_or_after(15), node.at_or_after(25)), ((2, 20), NOT_FOUND));
    assert_eq!(node.lookup(OffsetQuery::MaxTimestamp), (2, 20));

    // Neither deleted records nor an overstated header timestamp hide later records.
    node.produce_batch(set_timestamp(batch(&[5]), TimestampKind::CreateTime, TimestampMs(50)));
    node.produce_batch(batch(&[25]));
    assert_eq!((node.at_or_after(25), node.at_or_after(40)), ((4, 25), NOT_FOUND));

    assert_eq!(node.delete_before(None), 5);
    assert_eq!((node.at_or_after(0), node.lookup(OffsetQuery::MaxTimestamp)), (NOT_FOUND, NOT_FOUND));
    node.produce_batch(batch(&[7]));
    assert_eq!((node.at_or_after(0), node.lookup(OffsetQuery::MaxTimestamp)), ((5, 7), (5, 7)));
}
