//! Goal: every reader gets from the bucket what it got from the disk, and a failing bucket delays no other reader.
//! Method: a node whose cache holds one run at a time, and a store whose range reads can be blocked.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use duolog_broker::BrokerError;
use duolog_broker::api::lite::{LITE_TOPIC_HEADER, LightPull, LightQueue, LiteAction, LiteSync};
use duolog_broker::api::messages::{DeliveredMessage, Filter, Pull, Receive};
use duolog_broker::api::search::{Criterion, Search};
use duolog_broker::api::share::AcknowledgeType;
use duolog_broker::api::{EpochCheck, ItemResult, OffsetQuery};
use duolog_bucket::{Bucket, BucketError, Store};
use duolog_record::{BatchBuilder, RecordBatch, RecordHeader};
use duolog_simulator::{directory_bucket, scenario};
use duolog_test_broker::{DATA_GROUP, tier};
use duolog_types::{Offset, TimestampMs, TopicPartition};
use futures_util::future::{BoxFuture, join_all, join3};
use tempfile::TempDir;
use tokio::sync::RwLock;

use crate::common::{Node, TIMEOUT, batch_at, fetch_request, pull_request, topic, until};
use crate::pop::node::{consumer, group, request, values};
use crate::pop::share::Member;

#[derive(Debug)]
struct GatedStore {
    inner: Bucket,
    /// Range reads wait while it is locked for writing.
    gate: RwLock<()>,
    dir: TempDir,
}

impl Store for GatedStore {
    fn put(&self, key: String, parts: Vec<Bytes>) -> BoxFuture<'_, Result<(), BucketError>> {
        Box::pin(async move { self.inner.put(&key, parts).await })
    }
    fn get(&self, key: String, range: Option<Range<u64>>) -> BoxFuture<'_, Result<Bytes, BucketError>> {
        Box::pin(async move {
            if range.is_some() {
                drop(self.gate.read().await);
            }
            self.inner.get(&key, range).await
        })
    }
    fn list(&self, dir: String) -> BoxFuture<'_, Result<Vec<(String, u64)>, BucketError>> {
        Box::pin(async move { self.inner.list(&dir).await })
    }
    fn delete(&self, key: String) -> BoxFuture<'_, Result<(), BucketError>> {
        Box::pin(async move { self.inner.delete(&key).await })
    }
    fn copy(&self, from: String, to: String) -> BoxFuture<'_, Result<(), BucketError>> {
        Box::pin(async move { self.inner.copy(&from, &to).await })
    }
}

fn start(cache_bytes: usize, message_type: &str) -> (Node, Arc<GatedStore>) {
    let dir = tempfile::tempdir().unwrap();
    let store = Arc::new(GatedStore { inner: directory_bucket(dir.path()), gate: RwLock::default(), dir });
    let node = Node::start_with(|settings, options| {
        (settings.retention_check_interval, settings.bucket_cache_bytes) = (Duration::from_millis(100), cache_bytes);
        (options.broker_groups, options.bucket) = (2, Some(Bucket::new("test://".to_owned(), store.clone())));
    });
    node.create_topic("t", &[("retention.ms", "-1"), ("message.type", message_type)]);
    (node, store)
}

fn tier_to(node: &Node, offset: i64) {
    node.runtime.block_on(tier(&node.broker, "t", 0, offset));
}

fn first_partition(node: &Node) -> TopicPartition {
    TopicPartition { topic: node.broker.metadata().topic_head(&topic()).unwrap().id, partition: 0 }
}

fn metric(node: &Node, name: &str) -> usize {
    let (metrics, prefix) = (node.broker.operations().render_metrics(), format!("duolog_tiered_{name} "));
    metrics.lines().find_map(|line| line.strip_prefix(&prefix)).unwrap().parse::<f64>().unwrap() as usize
}

async fn fetch(node: &Node, from: i64) -> ItemResult<Vec<Bytes>> {
    Ok(node.broker.partitions().fetch(fetch_request(0, from, 1 << 20, 30_000)).await.remove(0)?.records)
}

fn end_of(batches: &[Bytes]) -> i64 {
    RecordBatch::parse(batches.last().unwrap().clone()).unwrap().end_offset().0
}

fn receive(node: &Node, count: usize) -> Vec<DeliveredMessage> {
    let mut received = Vec::new();
    until("the messages are received", || {
        match node.receive_with(|request| request.wait_max = TIMEOUT) {
            // The start position of a new group has a short deadline. Clients retry too.
            Err(BrokerError::LeaderNotAvailable | BrokerError::Call(_)) => {}
            result => received.extend(result.unwrap()),
        }
        received.len() >= count
    });
    received
}

/// Three runs and a local batch. Each batch has two records, whose tag and key are their timestamp.
const TIMES: [i64; 14] = [90, 10, 30, 20, 40, 80, 50, 80, 60, 80, 20, 30, 80, 70];

/// Returns the batches as they were fetched from the disk, and a time before the arrival of each.
fn fill(node: &Node) -> (Vec<Bytes>, Vec<TimestampMs>) {
    let (mut batches, mut arrivals) = (Vec::new(), Vec::new());
    for (number, times) in (0..).zip(TIMES.chunks(2)) {
        let mut builder = BatchBuilder::new();
        for time in times {
            let headers = ["TAGS", "KEYS"].map(|name| RecordHeader::text(name, time.to_string()));
            builder.push_with_headers(TimestampMs(*time), None, Some(b"v".as_slice()), &headers).unwrap();
        }
        arrivals.push(node.next_millisecond());
        node.produce_to_first_partition(builder.build().unwrap().into_bytes());
        batches.extend(node.runtime.block_on(fetch(node, 2 * number)).unwrap());
        if number % 2 == 1 {
            tier_to(node, 2 * number + 2);
        }
    }
    (batches, arrivals)
}

#[scenario]
fn fetch_and_pull_cross_runs_and_the_local_start() {
    let (node, _store) = start(1, "NORMAL");
    let ((batches, _), partitions) = (fill(&node), node.broker.partitions());
    let mut fetched = node.runtime.block_on(fetch(&node, 1)).unwrap();
    while end_of(&fetched) < 14 {
        fetched.extend(node.runtime.block_on(fetch(&node, end_of(&fetched))).unwrap());
    }
    assert_eq!(fetched, batches);
    for (filter, expected) in [
        (Filter::All, Vec::from_iter(0..14)),
        (Filter::Tags(vec!["20".to_owned(), "70".to_owned()]), vec![3, 10, 13]),
        (Filter::Sql("TAGS = '80'".to_owned()), vec![5, 7, 9, 12]),
    ] {
        let (mut next, mut offsets) = (Offset(0), Vec::new());
        while next < Offset(14) {
            let pulled =
                node.runtime.block_on(partitions.pull(Pull { filter: filter.clone(), ..pull_request(next) })).unwrap();
            assert!(pulled.next_offset > next, "a pull without a wait still waits for the bucket");
            offsets.extend(pulled.records.iter().map(|record| record.offset.0));
            next = pulled.next_offset;
        }
        assert_eq!(offsets, expected, "{filter:?}");
    }
}

#[scenario]
fn lookups_find_tiered_records_and_no_deleted_ones() {
    let (node, _store) = start(1 << 20, "NORMAL");
    let ((_, arrivals), partitions, partition) = (fill(&node), node.broker.partitions(), first_partition(&node));
    let find = |query| node.runtime.block_on(partitions.list_offset(topic(), 0, query, EpochCheck::default())).unwrap();
    for start in 0..14 {
        node.runtime.block_on(partitions.delete_records(topic(), 0, Some(Offset(start)), TIMEOUT)).unwrap();
        let first_at = |time| (start..14).find(|offset| TIMES[*offset as usize] >= time).unwrap_or(-1);
        for time in (0..=100).step_by(10) {
            assert_eq!(find(OffsetQuery::AtOrAfter(TimestampMs(time))).offset.0, first_at(time), "{time} from {start}");
        }
        let greatest = *TIMES[start as usize..].iter().max().unwrap();
        assert_eq!(find(OffsetQuery::MaxTimestamp).offset.0, first_at(greatest), "from {start}");
        for (number, time) in (0..).zip(&arrivals) {
            assert_eq!(find(OffsetQuery::ArrivedSince(*time)).offset.0, start.max(2 * number));
        }
        let record = node.runtime.block_on(partitions.message_at(partition, Offset(start))).unwrap().unwrap();
        let arrival = find(OffsetQuery::ArrivedSince(TimestampMs(0))).timestamp;
        assert_eq!((record.timestamp.0, record.arrival), (TIMES[start as usize], arrival));
        let (criterion, time_max) = (Criterion::Key("80".to_owned()), TIMEOUT);
        let search =
            Search { partitions: vec![partition], criterion, times: None, count_max: 9, bytes_max: 1 << 20, time_max };
        let found = node.runtime.block_on(partitions.search(&search)).unwrap().records;
        let expected = Vec::from_iter([12, 9, 7, 5].into_iter().filter(|offset| *offset >= start));
        assert_eq!(Vec::from_iter(found.iter().map(|(_, record)| record.offset.0)), expected);
        assert_eq!(node.runtime.block_on(partitions.arrival_at(partition, Offset(start))), Ok(Some(arrival)));
    }
}

#[scenario]
fn pop_starts_redelivers_in_order_and_dead_letters_from_the_bucket() {
    let (node, _store) = start(1, "FIFO");
    let (_, arrivals) = fill(&node);
    node.configure(&[("consumption.start", &arrivals[1].0.to_string())]).unwrap();
    let mut next = 2;
    while next < 14 {
        let first = receive(&node, 1);
        // This evicts the run of the messages.
        node.runtime.block_on(fetch(&node, if next < 4 { 4 } else { 0 })).unwrap();
        for message in &first {
            node.runtime.block_on(node.broker.pop().change_invisible(consumer(), message.receipt, 0)).unwrap();
        }
        // An eviction between two reads splits the redelivery. Its second part waits until the first is settled.
        let released_end = next + first.len() as i64;
        while next < released_end {
            for message in receive(&node, 1) {
                assert_eq!((message.record.offset.0, message.attempt), (next, if next < released_end { 2 } else { 1 }));
                node.runtime.block_on(node.broker.pop().dead_letter(consumer(), message.receipt)).unwrap();
                next += 1;
            }
        }
    }
}

#[scenario]
fn lite_topics_are_received_and_pulled_from_the_bucket() {
    let (node, _store) = start(1, "LITE");
    node.configure(&[("lite.bind.topic", "t")]).unwrap();
    for (end, value) in (1..).zip(["a0", "b0", "a1"]) {
        node.send(value, None, &[(LITE_TOPIC_HEADER, &value[..1])]);
        tier_to(&node, end);
    }
    let (action, names) = (LiteAction::Add(None), ["a".to_owned()].into());
    let sync = LiteSync { group: group(), client_id: consumer().client_id, topic: "t".to_owned(), action, names };
    node.runtime.block_on(node.broker.pop().sync_lite(sync)).unwrap();
    for expected in ["a0", "a1"] {
        let received = node.receive_with(|request| (request.count_max, request.wait_max) = (1, TIMEOUT)).unwrap();
        assert_eq!(values(&received), [expected]);
        node.acknowledge(received[0].receipt).unwrap();
    }
    let pull = LightPull {
        group: group(),
        broadcasting_client: None,
        broker_group: DATA_GROUP,
        queue: LightQueue::lite(first_partition(&node), "b"),
        offset: Offset(0),
        count_max: 9,
        bytes_max: usize::MAX,
        filter: Filter::All,
        wait_max: TIMEOUT,
        client: Default::default(),
    };
    assert_eq!(node.runtime.block_on(node.broker.pop().pull_light(pull)).unwrap().messages[0].record.offset, Offset(1));
}

#[scenario]
fn hanging_bucket_delays_only_the_partitions_that_need_it() {
    let (node, store) = start(1 << 20, "NORMAL");
    node.send_each(&["acknowledged", "tiered"]);
    let in_flight = node.receive_with(|request| request.count_max = 1).unwrap();
    tier_to(&node, 2);
    node.send_to(1, TimestampMs(1), "local", None, &[]);
    node.runtime.block_on(async {
        let (gate, partitions, pop) = (store.gate.write().await, node.broker.partitions(), node.broker.pop());
        let mut both = fetch_request(0, 0, 1 << 20, i32::MAX);
        both.partitions.extend(fetch_request(1, 0, 1 << 20, 0).partitions);
        let counts =
            Vec::from_iter(partitions.fetch(both.clone()).await.into_iter().map(|read| read.unwrap().records.len()));
        assert_eq!(counts, [0, 1]);
        let receive = || pop.receive(Receive { wait_max: TIMEOUT, ..request() });
        assert_eq!(values(&receive().await.unwrap()), ["local"]);
        assert!(partitions.arrival_at(first_partition(&node), Offset(0)).await.unwrap().is_some());

        // The waiting receive holds no lock.
        let acknowledge = async {
            assert_eq!(pop.acknowledge(consumer(), vec![in_flight[0].receipt]).await, [Ok(())]);
            drop(gate);
        };
        let (received, mut inspected, ()) = join3(receive(), partitions.inspect(both), acknowledge).await;
        assert_eq!(values(&received.unwrap()), ["tiered"]);
        assert_eq!(inspected.remove(0).unwrap().records.len(), 2);
    });
}

#[scenario]
fn corrupt_or_missing_object_is_named_and_skips_no_record() {
    let (node, store) = start(1 << 20, "NORMAL");
    let value = "v".repeat(2_000);
    node.send(&value, None, &[]);
    tier_to(&node, 1);
    node.send("local", None, &[]);
    let objects = node.broker.replication().objects().unwrap();
    let (id, _) = node.runtime.block_on(objects.list()).unwrap().into_iter().max_by_key(|(_, size)| *size).unwrap();
    let path = store.dir.path().join(objects.key(id));
    let intact = std::fs::read(&path).unwrap();
    let assert_all_fail = |cause: &str| {
        until("all readers name the cause", || {
            let partitions = node.broker.partitions();
            let errors = [
                node.runtime
                    .block_on(partitions.pull(Pull { wait_max: TIMEOUT, ..pull_request(Offset(0)) }))
                    .unwrap_err(),
                node.runtime.block_on(partitions.fetch(fetch_request(0, 0, 1 << 20, 0))).remove(0).unwrap_err(),
                node.runtime.block_on(partitions.message_at(first_partition(&node), Offset(0))).unwrap_err(),
                node.receive_with(|_| {}).unwrap_err(),
            ];
            let names = |text: &str| text.contains(&objects.key(id)) && text.contains(cause);
            errors.iter().all(|error| matches!(error, BrokerError::Storage(cause) if names(&cause.to_string())))
        });
    };
    let mut corrupt = intact.clone();
    corrupt[1_000] ^= 1;
    std::fs::write(&path, corrupt).unwrap();
    assert_all_fail("is corrupt");
    std::fs::remove_file(&path).unwrap();
    assert_all_fail("nothing else deletes");
    until("the operator is told", || {
        assert_all_fail("nothing else deletes");
        node.broker.operations().render_metrics().contains("\nduolog_partitions_unreadable 1")
    });
    assert!(
        node.runtime.block_on(node.broker.operations().bucket().status()).unwrap().outages[0]
            .contains(&objects.key(id))
    );
    std::fs::write(&path, intact).unwrap();
    until("the object is read again", || node.runtime.block_on(fetch(&node, 0)).is_ok());
    assert_eq!(values(&receive(&node, 2)), [&value, "local"]);
}

#[scenario]
fn unread_responses_count_against_the_cache_and_block_no_consumer() {
    const CACHE_BYTES: usize = 4 << 20;
    let (node, _store) = start(CACHE_BYTES, "NORMAL");
    let batch = batch_at(TimestampMs(1), &[7; 60_000]);
    for run in 1..=8 {
        (0..16).for_each(|_| node.produce_to_first_partition(batch.clone()));
        tier_to(&node, 16 * run);
    }
    let unread = node.runtime.block_on(join_all((0..10).map(|_| fetch(&node, 0))));
    let unread_bytes: usize = unread.iter().flat_map(|read| read.as_ref().unwrap()).map(Bytes::len).sum();
    assert!((CACHE_BYTES / 4..=CACHE_BYTES / 4 + 10 * batch.len()).contains(&unread_bytes), "{unread_bytes}");
    let consume = async |mut next: i64| {
        while next < 128 {
            let batches = fetch(&node, next).await.unwrap();
            next += batches.len() as i64;
            assert_eq!(end_of(&batches), next);
        }
        assert!((unread_bytes..=CACHE_BYTES / 4 * 3 + unread_bytes).contains(&metric(&node, "cache_bytes")));
    };
    node.runtime.block_on(join_all((0..50).map(|consumer| consume(2 * consumer))));
    drop(unread);
    assert!(node.runtime.block_on(fetch(&node, 0)).unwrap().len() > 1, "the responses have released their share");
}

#[scenario]
fn share_group_skips_nothing_while_the_bucket_hangs() {
    let (node, store) = start(1 << 20, "NORMAL");
    node.configure(&[("share.auto.offset.reset", "earliest")]).unwrap();
    node.send_each(&["a", "b"]);
    tier_to(&node, 2);
    node.send_each(&["local"]);
    let (mut member, closed) = (Member::new(&node, "a"), store.gate.blocking_write());
    assert_eq!(member.fetch(9, Duration::ZERO), []);
    drop(closed);
    assert_eq!(member.fetch(2, TIMEOUT), [(0, 1), (1, 1)]);
    member.acknowledge(0..1, AcknowledgeType::Release).unwrap();
    assert_eq!(member.fetch(1, TIMEOUT), [(0, 2)]);
    assert_eq!(member.fetch(9, TIMEOUT), [(2, 1)]);
}
