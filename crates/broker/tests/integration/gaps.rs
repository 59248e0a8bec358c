//! Goal: every reader passes over the offsets without records that a mirror has, wherever its batches are stored.
//! Method: the gaps are too long for a reader that visits each offset, and their timestamps are later than all records.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use duolog_broker::admin::scan::{Goal, Position, ScanRequest};
use duolog_broker::api::bucket::{JobRequest, RestoreTopic};
use duolog_broker::api::lite::{LITE_TOPIC_HEADER, LightPull, LightQueue};
use duolog_broker::api::messages::Filter;
use duolog_broker::api::search::{Criterion, Search};
use duolog_broker::api::share::AcknowledgeType;
use duolog_broker::api::{EpochCheck, OffsetQuery};
use duolog_record::{BATCH_HEADER_BYTES, BatchBuilder, Compression, RecordBatch, RecordHeader, Retained, gap_batches};
use duolog_simulator::scenario;
use duolog_test_broker::{DATA_GROUP, LINK, append_to_mirror, create_mirror, mirror_term, tier, topic_ref};
use duolog_types::{Offset, TimestampMs, TopicPartition};

use crate::bucket::MemoryStore;
use crate::common::{Node, TIMEOUT, fetch_request, pull_request, topic, until};
use crate::pop::node::{HOUR_MS, group};
use crate::pop::share::Member;

const FAR: i64 = 1 << 32;
const END: i64 = 2 * FAR;
const RECORDS: [i64; 3] = [41, 43, FAR];

fn gap(offsets: Range<i64>) -> impl Iterator<Item = RecordBatch> {
    gap_batches(Offset(offsets.start)..Offset(offsets.end), TimestampMs(2 * END))
}

/// A batch with those of [`RECORDS`] that are in `offsets`. They have the same key, and their offset as the timestamp.
fn sparse(offsets: Range<i64>) -> RecordBatch {
    let mut builder = BatchBuilder::new().compression(Compression::Zstd).base_offset(Offset(offsets.start));
    let headers = [RecordHeader::text(LITE_TOPIC_HEADER, "a")];
    for offset in offsets {
        builder.push_with_headers(TimestampMs(offset), Some(b"k"), Some(b"v"), &headers).unwrap();
    }
    let retained = builder.build().unwrap().retain(1 << 20, |record| RECORDS.contains(&record.offset.0));
    let Ok(Retained::Part(part)) = retained else { panic!("{retained:?}") };
    part.mirrored().unwrap()
}

/// A node with the empty mirror "t".
fn start(configs: &[(&str, &str)]) -> (Node, TopicPartition) {
    let node = Node::start_with(|settings, options| {
        settings.retention_check_interval = Duration::from_millis(100);
        settings.compaction_check_interval = Duration::from_millis(100);
        (options.broker_groups, options.bucket) = (2, Arc::new(MemoryStore::default()).bucket());
    });
    let partition = node.runtime.block_on(create_mirror(&node.broker, "t", configs));
    (node, partition)
}

fn fill(node: &Node, partition: TopicPartition) {
    let run = (0..40).flat_map(|offset| gap(offset..offset + 1));
    let batches =
        run.chain([sparse(40..45)]).chain(gap(45..FAR)).chain([sparse(FAR..FAR + 2)]).chain(gap(FAR + 2..END));
    node.runtime.block_on(append_to_mirror(&node.broker, partition, batches.collect()));
    node.until_applied();
}

/// The end offset and the record count of each fetched batch.
fn fetch(node: &Node, from: i64) -> Vec<(i64, i32)> {
    let fetched =
        node.runtime.block_on(node.broker.partitions().fetch(fetch_request(0, from, 1 << 20, 30_000))).remove(0);
    let batches = fetched.unwrap().records.into_iter().map(|bytes| RecordBatch::parse(bytes).unwrap());
    batches.map(|batch| (batch.end_offset().0, batch.view().record_count())).collect()
}

fn check_readers(node: &Node, partition: TopicPartition) {
    let partitions = node.broker.partitions();
    assert_eq!(fetch(node, 0), [(45, 2), (FAR + 2, 1), (END, 0)]);
    assert_eq!(fetch(node, FAR + 9), [(END, 1)], "a marker replaces a lone empty batch");

    let at = |time| OffsetQuery::AtOrAfter(TimestampMs(time));
    let find = |query| node.runtime.block_on(partitions.list_offset(topic(), 0, query, EpochCheck::default()));
    let queries = [at(0), at(42), at(44), at(FAR + 1), OffsetQuery::MaxTimestamp, OffsetQuery::Latest];
    assert_eq!(queries.map(|query| find(query).unwrap().offset.0), [41, 43, FAR, -1, FAR, END]);

    for (from, expected) in [(0, &RECORDS[..]), (42, &RECORDS[1..]), (99, &RECORDS[2..]), (FAR + 1, &RECORDS[3..])] {
        let pulled = node.runtime.block_on(partitions.pull(pull_request(Offset(from)))).unwrap();
        let offsets: Vec<i64> = pulled.records.iter().map(|record| record.offset.0).collect();
        assert_eq!((&offsets[..], pulled.next_offset.0), (expected, END), "from {from}");
    }
    assert_eq!(node.runtime.block_on(partitions.message_at(partition, Offset(42))), Ok(None));
    assert!(node.runtime.block_on(partitions.arrival_at(partition, Offset(END - 1))).unwrap().is_some());

    let search = Search {
        partitions: vec![partition],
        criterion: Criterion::Key("k".to_owned()),
        times: None,
        count_max: 32,
        bytes_max: 1 << 20,
        time_max: TIMEOUT,
    };
    let found = node.runtime.block_on(partitions.search(&search)).unwrap().records;
    assert_eq!(found.iter().rev().map(|(_, record)| record.offset.0).collect::<Vec<_>>(), RECORDS);

    let scan = ScanRequest {
        topic: partition.topic,
        from: vec![(0, Position::Latest)],
        read_committed: false,
        is_tiered: false,
        time_max: TIMEOUT,
        goal: Goal::Newest { count: 2 },
    };
    let scanned = node.runtime.block_on(node.broker.replication().calls().call_leader(DATA_GROUP, scan)).unwrap();
    assert_eq!(scanned.newest, [(43, 0, 43), (FAR, 0, FAR)]);
}

#[scenario]
fn readers_pass_over_gaps_on_the_disk_and_in_the_bucket() {
    let (node, partition) = start(&[("retention.ms", "-1")]);
    fill(&node, partition);
    check_readers(&node, partition);
    assert_eq!(node.receive(16, HOUR_MS).iter().map(|message| message.record.offset.0).collect::<Vec<_>>(), RECORDS);
    node.runtime.block_on(tier(&node.broker, "t", 0, END));
    check_readers(&node, partition);
}

#[scenario]
fn a_share_group_acquires_no_empty_batch() {
    let (node, partition) = start(&[]);
    let mut member = Member::new(&node, "a");
    assert_eq!(member.fetch(1, Duration::ZERO), []);
    fill(&node, partition);
    for offsets in [40..45, FAR..FAR + 2] {
        assert_eq!(member.fetch(100, TIMEOUT), offsets.clone().map(|offset| (offset, 1)).collect::<Vec<_>>());
        member.acknowledge(offsets, AcknowledgeType::Accept).unwrap();
    }
    assert_eq!(member.fetch(100, Duration::from_secs(1)), []);
}

#[scenario]
fn a_lite_topic_has_the_records_of_sparse_batches() {
    let (node, partition) = start(&[("message.type", "LITE")]);
    fill(&node, partition);
    let pull = LightPull {
        group: group(),
        broadcasting_client: None,
        broker_group: DATA_GROUP,
        queue: LightQueue::lite(partition, "a"),
        offset: Offset(0),
        count_max: 9,
        bytes_max: usize::MAX,
        filter: Filter::All,
        wait_max: TIMEOUT,
        client: Default::default(),
    };
    let messages = node.runtime.block_on(node.broker.pop().pull_light(pull)).unwrap().messages;
    assert_eq!(messages.iter().map(|message| message.record.offset.0).collect::<Vec<_>>(), RECORDS);
}

#[scenario]
fn the_log_start_moves_into_batches_and_retention_passes_an_empty_end() {
    let (node, partition) = start(&[("retention.ms", "1000")]);
    fill(&node, partition);
    let find = |query| {
        let found = node.broker.partitions().list_offset(topic(), 0, query, EpochCheck::default());
        node.runtime.block_on(found).unwrap().offset.0
    };
    for (start, first, greatest) in [(42, 43, FAR), (99, FAR, FAR), (FAR + 9, -1, -1)] {
        node.runtime.block_on(mirror_term(&node.broker).advance_log_starts(vec![(partition, Offset(start))]));
        let queries = [OffsetQuery::Earliest, OffsetQuery::AtOrAfter(TimestampMs(0)), OffsetQuery::MaxTimestamp];
        assert_eq!(queries.map(find), [start, first, greatest]);
    }
    let mirrors = node.broker.mirrors();
    node.runtime.block_on(mirrors.fence(vec![(partition.topic, None)], None)).unwrap();
    assert!(node.runtime.block_on(mirrors.promote_fenced(LINK)).is_empty());
    until("retention empties the partition", || find(OffsetQuery::Earliest) == END);
}

#[scenario]
fn compaction_deletes_all_empty_batches_but_the_last() {
    let (node, partition) = start(&[("cleanup.policy", "compact"), ("max.compaction.lag.ms", "1")]);
    fill(&node, partition);
    let kept_bytes = (sparse(FAR..FAR + 2).size_bytes() + BATCH_HEADER_BYTES) as u64;
    until("two batches remain", || node.broker.partitions().log_dir().unwrap().partitions[0].size_bytes == kept_bytes);
    assert_eq!(fetch(&node.restart(), 0), [(FAR + 2, 1), (END, 0)]);
}

#[scenario]
fn a_restored_mirror_is_an_ordinary_topic_with_the_same_offsets() {
    let (node, partition) = start(&[("retention.ms", "-1")]);
    fill(&node, partition);
    let run = |job| node.runtime.block_on(node.broker.operations().bucket().run_job(job)).unwrap();
    let backup_id = run(JobRequest::Backup { with_uncommitted: false }).backup.id;
    let (topic, new_name) = ("t".to_owned(), "new".to_owned());
    run(JobRequest::RestoreTopic(RestoreTopic { backup_id, topic, new_name, accept_loss: false, with_commits: false }));
    let end = node.broker.partitions().list_offset(topic_ref("new"), 0, OffsetQuery::Latest, EpochCheck::default());
    assert_eq!(node.runtime.block_on(end).unwrap().offset, Offset(END));
    assert_eq!(node.broker.metadata().topic(&topic_ref("new")).unwrap().config.mirror(), None);
}
