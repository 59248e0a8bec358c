//! Topic "t" of a backup is restored as "new", and read back.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use duolog_broker::api::bucket::{BackupError, JobRequest, RestoreTopic};
use duolog_broker::api::messages::{Delivery, Resolution, SendMessage};
use duolog_broker::api::{Acks, EpochCheck, GroupId, OffsetQuery, ProducePartition};
use duolog_broker::{Broker, BrokerError};
use duolog_bucket::ErrorKind;
use duolog_cluster::backup;
use duolog_record::check_back::{COMMIT_HEADER, PREPARE_HEADER};
use duolog_record::{BatchBuilder, Compression, Record, RecordBatch, RecordHeader};
use duolog_simulator::{pass, scenario};
use duolog_state::command::{Command, TransactionAction, TransactionCommand, TransactionUpdate};
use duolog_state::rows::Participant;
use duolog_test_broker::{DATA_GROUP, TIMEOUT, TestNode, batch, tier, topic_ref, until};
use duolog_types::TransactionOutcome::{Abort, Commit};
use duolog_types::TransactionVersion::V2;
use duolog_types::bucket::BackupSummary;
use duolog_types::{
    BrokerGroupId, FeatureLevel, FlushPolicy, Offset, ProducerIdentity, TimestampMs, TopicPartition, TransactionalId,
};

use crate::bucket::MemoryStore;
use crate::common::{Node, fetch_request, topic};
use crate::growth::split;
use crate::transactions::Producer;

async fn back_up(broker: &Broker) -> BackupSummary {
    broker.operations().bucket().run_job(JobRequest::Backup { with_uncommitted: false }).await.unwrap().backup
}

fn request(backup: &BackupSummary, topic: &str, new_name: &str) -> JobRequest {
    JobRequest::RestoreTopic(RestoreTopic {
        backup_id: backup.id.clone(),
        topic: topic.to_owned(),
        new_name: new_name.to_owned(),
        accept_loss: false,
        with_commits: true,
    })
}

/// Returns the notes.
async fn back_up_and_restore(broker: &Broker) -> Vec<String> {
    broker.operations().bucket().run_job(request(&back_up(broker).await, "t", "new")).await.unwrap().notes
}

fn check_notes(notes: &[String], starts: &[&str]) {
    for start in starts {
        assert!(notes.iter().any(|note| note.starts_with(start)), "{start:?} is not in {notes:#?}");
    }
}

async fn range(broker: &Broker, topic: &str, partition: i32) -> Result<Range<Offset>, BrokerError> {
    let find = |query| broker.partitions().list_offset(topic_ref(topic), partition, query, EpochCheck::default());
    Ok(find(OffsetQuery::Earliest).await?.offset..find(OffsetQuery::Latest).await?.offset)
}

async fn read(broker: &Broker, topic: &str, partition: i32) -> Result<Vec<Record>, BrokerError> {
    let (mut records, mut next) = (Vec::new(), range(broker, topic, partition).await?.start);
    loop {
        let mut fetch = fetch_request(partition, next.0, 1 << 20, 0);
        fetch.partitions[0].topic = topic_ref(topic);
        let fetched = broker.partitions().fetch(fetch).await.remove(0)?;
        for batch in fetched.records.into_iter().map(|bytes| RecordBatch::parse(bytes).unwrap()) {
            // A gap at the end of a response is a marker.
            records.extend(batch.records(1 << 20).unwrap().map(Result::unwrap).filter(|_| !batch.view().is_control()));
            next = batch.end_offset();
        }
        if next == fetched.high_watermark {
            return Ok(records);
        }
    }
}

fn values(records: &[Record]) -> Vec<&str> {
    records.iter().map(|record| std::str::from_utf8(record.value.as_deref().unwrap_or(b"null")).unwrap()).collect()
}

/// A compressed batch of keys and values, with a header.
fn keyed(records: &[(&str, Option<&str>)], header: (&'static str, i64)) -> Bytes {
    let mut builder = BatchBuilder::new().compression(Compression::Zstd);
    let headers = [RecordHeader::text(header.0, header.1.to_string())];
    for ((key, value), time) in records.iter().zip(100..) {
        builder.push_with_headers(TimestampMs(time), Some(key.as_bytes()), value.map(str::as_bytes), &headers).unwrap();
    }
    builder.build().unwrap().into_bytes()
}

fn key_of_pack(node: &TestNode, summary: &BackupSummary) -> String {
    let bucket = node.replication().bucket().unwrap();
    let manifest = node.run(backup::read_manifest(bucket, summary)).unwrap();
    bucket.objects(&summary.prefix).key(manifest.group(DATA_GROUP).unwrap().packs[0].object.id)
}

#[scenario]
fn a_compacted_topic_keeps_its_records_and_offsets_and_configs() {
    let node = TestNode::start_with(&|settings, _| settings.compaction_check_interval = Duration::from_millis(100));
    let configs = [
        ("cleanup.policy", "compact"),
        ("duolog.deletion.protection", "true"),
        ("duolog.flush", "async"),
        ("max.compaction.lag.ms", "1"),
        ("message.timestamp.type", "LogAppendTime"),
    ];
    node.create_topic("t", 3, &configs);
    node.produce("t", 0, keyed(&[("a", Some("1")), ("b", Some("2")), ("c", None)], ("h", 1)));
    // More than one page of rows.
    (0..40).for_each(|key| node.produce("t", 1, keyed(&[(&key.to_string(), Some("v"))], ("h", key))));
    node.produce("t", 0, keyed(&[("b", Some("3"))], ("h", 2)));
    until("the first batch is rewritten", || values(&node.run(read(&node, "t", 0)).unwrap()) == ["1", "null", "3"]);

    let notes = node.run(back_up_and_restore(&node));
    check_notes(&notes, &["records copied to topic new: 43"]);
    for partition in 0..3 {
        let expected = node.run(read(&node, "t", partition)).unwrap();
        assert_eq!(node.run(read(&node, "new", partition)).unwrap(), expected);
    }
    let restored = node.metadata().topic(&topic_ref("new")).unwrap();
    assert_eq!((restored.partitions.len(), Vec::from_iter(restored.config.explicit())), (3, configs.to_vec()));
}

#[scenario]
fn tiered_and_local_records_are_joined_from_the_log_start() {
    let node = TestNode::start_with(&|settings, _| settings.retention_check_interval = Duration::from_millis(100));
    node.create_topic("t", 1, &[("retention.ms", "-1")]);
    node.produce("t", 0, keyed(&[("k", Some("deleted")), ("k", Some("tiered"))], ("h", 0)));
    node.produce("t", 0, batch("in both"));
    node.run(tier(&node, "t", 1, 2));
    node.produce("t", 0, batch("local"));
    node.run(node.partitions().delete_records(topic(), 0, Some(Offset(1)), TIMEOUT)).unwrap();

    node.run(back_up_and_restore(&node));
    assert_eq!(node.run(range(&node, "new", 0)).unwrap(), Offset(1)..Offset(4));
    assert_eq!(values(&node.run(read(&node, "new", 0)).unwrap()), ["tiered", "in both", "local"]);
}

#[scenario]
fn an_accepted_loss_restores_every_record_that_has_a_copy_and_lists_the_others() {
    let node = TestNode::start_with(&|settings, _| settings.retention_check_interval = Duration::from_millis(100));
    node.create_topic("t", 1, &[("retention.ms", "-1")]);
    // The runs hold the offsets 0 to 1, 2, and 3 to 4. The pack holds 4 to 5.
    for (values, local_bytes, local_start) in [(&["0", "1"][..], 0, 2), (&["2"], 0, 3), (&["3", "4"], 1, 4)] {
        values.iter().for_each(|value| node.produce("t", 0, batch(format!("value {value}"))));
        node.run(tier(&node, "t", local_bytes, local_start));
    }
    node.produce("t", 0, batch("value 5"));
    let backup = node.run(back_up(&node));
    let manifest = node.run(backup::read_manifest(node.replication().bucket().unwrap(), &backup)).unwrap();
    let (group, objects) = (manifest.group(DATA_GROUP).unwrap(), node.replication().objects().unwrap());
    let path = |id| node.bucket_dir().join(objects.key(id));
    let run_with = |value| {
        let mut paths = group.tiered.iter().map(|object| path(object.id));
        paths.find(|path| String::from_utf8_lossy(&std::fs::read(path).unwrap()).contains(value)).unwrap()
    };
    let state = group.state.iter().flat_map(|file| &file.parts).next().unwrap().object;
    for (name, lost, expected, note) in [
        ("a", run_with("value 0"), "2345", "partition 0: offsets 0 to 1 are MISSING"),
        ("b", run_with("value 3"), "01245", "partition 0: offsets 3 to 3 are MISSING"),
        ("c", path(group.packs[0].object.id), "01234", "partition 0: offsets 5 to 5 are MISSING"),
        ("d", path(state.id), "", "partitions that are MISSING"),
    ] {
        let intact = std::fs::read(&lost).unwrap();
        std::fs::remove_file(&lost).unwrap();
        let error =
            node.run(node.operations().bucket().run_job(request(&backup, "t", "rejected"))).unwrap_err().to_string();
        assert!(error.contains("--accept-loss"), "{error}");
        std::fs::write(&lost, vec![0; intact.len()]).unwrap();
        let (backup_id, topic, new_name) = (backup.id.clone(), "t".to_owned(), name.to_owned());
        let accepting = JobRequest::RestoreTopic(RestoreTopic {
            backup_id,
            topic,
            new_name,
            accept_loss: true,
            with_commits: false,
        });
        check_notes(&node.run(node.operations().bucket().run_job(accepting)).unwrap().notes, &[note, "the first loss"]);
        assert_eq!(values(&node.run(read(&node, name, 0)).unwrap()).concat().replace("value ", ""), expected);
        std::fs::write(&lost, intact).unwrap();
    }
}

/// Commits a transaction in partition 0 whose marker never arrives, because the coordinator sends it to no existing broker group.
fn commit_without_marker(node: &Node, producer: ProducerIdentity) {
    let partition = TopicPartition { topic: node.broker.metadata().topic(&topic()).unwrap().id, partition: 0 };
    let actions = [
        TransactionAction::Init { timeout_ms: 900_000, current: None },
        TransactionAction::Add {
            producer,
            participants: [(BrokerGroupId(9), Participant::Partition(partition))].into(),
        },
        TransactionAction::End { producer, outcome: Commit, version: V2 },
    ];
    let updates = actions.map(|action| TransactionUpdate {
        id: TransactionalId("stuck".to_owned()),
        now: node.broker.clock().now(),
        written: None,
        new_producer_id: Some(producer.id),
        action,
    });
    let command = Command::Transactions(TransactionCommand::Update(updates.into())).encode(FeatureLevel::LATEST);
    let group = node.broker.replication().group(DATA_GROUP).unwrap();
    node.runtime.block_on(group.propose_command(command, FlushPolicy::Now)).unwrap();
}

#[scenario]
fn only_committed_and_delivered_records_are_restored() {
    let node = Node::start_with(|_, options| options.bucket = Arc::new(MemoryStore::default()).bucket());
    node.create_topic("t", &[("message.type", "MIXED")]);
    let records = |topic, partition| node.runtime.block_on(read(&node.broker, topic, partition)).unwrap();
    for (value, delay_ms) in [("pending", 3_600_000), ("delivered", 200)] {
        let header = ("duolog.deliver-at", node.broker.clock().now().0 + delay_ms);
        node.produce_to_first_partition(keyed(&[("k", Some(value))], header));
    }
    until("the message is delivered", || records("t", 0).len() == 1);
    let [mut first, second] = ["first", "second"].map(|id| Producer::new(&node, id, V2, 900_000));
    second.write(&node, "unmarked", 0);
    for (value, outcome) in [("aborted", Abort), ("committed", Commit)] {
        first.write(&node, value, 0);
        first.end(&node, outcome);
    }
    first.write(&node, "open", 0);
    node.produce_to_first_partition(batch("plain"));
    commit_without_marker(&node, second.of.identity);

    let notes = node.runtime.block_on(back_up_and_restore(&node.broker));
    assert_eq!(values(&records("new", 0)), ["delivered", "unmarked", "committed", "plain"]);
    assert_eq!(values(&records("new", 1)), ["committed"]);
    for partition in 0..2 {
        let old = records("t", partition);
        let is_kept = |new: &Record| old.iter().any(|old| (old.offset, &old.value) == (new.offset, &new.value));
        assert!(records("new", partition).iter().all(is_kept));
        let range = |topic| node.runtime.block_on(range(&node.broker, topic, partition)).unwrap();
        assert_eq!(range("new"), range("t"));
    }
    check_notes(
        &notes,
        &["records of aborted or open transactions, left out: 5", "pending half and delayed messages, copied: 1"],
    );
    check_notes(&notes, &["retention.ms is -1 instead of 604800000"]);
    assert_eq!(node.broker.metadata().topic(&topic_ref("new")).unwrap().config.retention_ms(), None);
    assert_eq!(std::fs::read_dir(node.dir.path().join("topic-restore")).unwrap().count(), 0);
}

fn deliver_after(node: &TestNode, value: &str, delay_ms: i64) {
    node.produce("t", 0, keyed(&[("k", Some(value))], ("duolog.deliver-at", node.clock().now().0 + delay_ms)));
}

#[scenario]
fn pending_messages_return_with_their_times_and_await_their_verdicts() {
    let node = TestNode::start_with(&|_, _| {});
    node.create_topic("checks", 1, &[]);
    node.create_topic("t", 1, &[("message.type", "MIXED"), ("duolog.check.topic", "checks")]);
    node.produce("t", 0, batch("plain"));
    deliver_after(&node, "later", 60_000);
    deliver_after(&node, "overdue", 10_000);
    node.produce("t", 0, keyed(&[("k", Some("prepared"))], (PREPARE_HEADER, 7)));
    let delivery = Delivery::OnCommit { check_at: node.clock().now() + Duration::from_secs(3_600) };
    let half = SendMessage { topic: topic(), partition: 0, batch: batch("half"), delivery, has_light_queues: false };
    let _ = node.run(node.partitions().send_messages(vec![half], TIMEOUT)).remove(0).unwrap();
    let backup = node.run(back_up(&node));
    node.run(node.controller().delete_topics(vec![topic()], TIMEOUT)).remove(0).unwrap();
    pass(Duration::from_secs(20));

    let notes = node.run(node.operations().bucket().run_job(request(&backup, "t", "t"))).unwrap().notes;
    check_notes(&notes, &["pending half and delayed messages, copied: 4"]);
    let assert_after = |seconds, expected: &str| {
        pass(Duration::from_secs(seconds));
        assert_eq!(values(&node.run(read(&node, "t", 0)).unwrap()).join(" "), expected);
    };
    assert_after(30, "plain overdue");
    node.produce("t", 0, keyed(&[("k", None)], (COMMIT_HEADER, 7)));
    assert_after(1, "plain overdue prepared");
    let half = node.deferred().transactions(Some("t"), 1, |half| half.handle).unwrap()[0];
    node.run(node.deferred().decide(half, Resolution::Commit)).unwrap();
    assert_after(15, "plain overdue prepared half later");
}

#[scenario]
fn a_repeated_restore_stores_each_pending_message_once() {
    let store = Arc::new(MemoryStore::default());
    let node = TestNode::start_with(&|_, options| options.bucket = store.bucket());
    node.create_topic("t", 1, &[("message.type", "DELAY")]);
    // They need several calls.
    let expected = Vec::from_iter((0..1_200).map(|number: u32| number.to_string()));
    let records = Vec::from_iter(expected.iter().map(|value| ("k", Some(value.as_str()))));
    node.produce("t", 0, keyed(&records, ("duolog.deliver-at", node.clock().now().0 + 20_000)));
    let backup = node.run(back_up(&node));
    let manifest = node.run(backup::read_manifest(&store.bucket().unwrap(), &backup)).unwrap();
    let state = manifest.group(DATA_GROUP).unwrap().state.iter().flat_map(|file| &file.parts).next().unwrap();
    let state = node.replication().objects().unwrap().key(state.object.id);
    let [get_pack, get_state] = [key_of_pack(&node, &backup), state].map(|key| &*format!("get {key}").leak());
    let restore = || node.operations().bucket().run_job(request(&backup, "t", "new"));

    // The state is read again for the commits, after the last message. The journal is then set back.
    let mut first_version = None;
    let failed = store.interrupt(get_pack, restore(), || {
        let path =
            std::fs::read_dir(node.data_dir().join("topic-restore-progress")).unwrap().next().unwrap().unwrap().path();
        first_version = Some((std::fs::read(&path).unwrap(), path));
        *store.refused.lock() = Some(get_state);
    });
    assert!(failed.unwrap_err().to_string().contains("to continue"));
    let (bytes, path) = first_version.unwrap();
    std::fs::write(path, bytes).unwrap();
    *store.refused.lock() = None;
    check_notes(&node.run(restore()).unwrap().notes, &["pending half and delayed messages, copied: 1200"]);
    pass(Duration::from_secs(25));
    assert_eq!(values(&node.run(read(&node, "new", 0)).unwrap()), expected);
}

#[scenario]
fn a_passing_fault_of_the_store_is_no_loss() {
    let store = Arc::new(MemoryStore::default());
    let node = TestNode::start_with(&|_, options| options.bucket = store.bucket());
    node.create_topic("t", 1, &[]);
    node.produce("t", 0, batch("v"));
    let backup = node.run(back_up(&node));
    for (name, kind, seconds) in [("a", ErrorKind::NotFound, 2), ("b", ErrorKind::Unavailable, 20)] {
        let job = node.run(node.operations().bucket().start_job(request(&backup, "t", name))).unwrap();
        (*store.refused.lock(), *store.refusal.lock()) = (Some(&*format!("get {}", backup.prefix).leak()), Some(kind));
        pass(Duration::from_secs(seconds));
        let result = || node.run(node.operations().bucket().job(&job.id)).unwrap().result;
        assert_eq!(result(), None);
        *store.refused.lock() = None;
        until("the job has ended", || result().is_some());
        assert_eq!(values(&node.run(read(&node, name, 0)).unwrap()), ["v"]);
    }
}

#[scenario]
fn groups_get_the_commits_of_the_backup_in_the_new_topic() {
    let node = TestNode::start_with(&|_, _| {});
    node.create_topic("t", 2, &[]);
    (0..3).for_each(|_| node.produce("t", 1, batch("v")));
    let group = GroupId("g".to_owned());
    let partition = TopicPartition { topic: node.metadata().topic(&topic()).unwrap().id, partition: 1 };
    let commit =
        |offset| node.run(node.groups().reset_at_coordinator(&group, vec![(partition, Offset(offset))])).unwrap();
    commit(2);
    let backup = node.run(back_up(&node));
    commit(3);

    let notes = node.run(node.operations().bucket().run_job(request(&backup, "t", "new"))).unwrap().notes;
    check_notes(&notes, &["consumer groups whose committed offsets were restored: 1"]);
    let partitions = vec![(topic(), 1), (topic_ref("new"), 0), (topic_ref("new"), 1)];
    let found = node.run(node.groups().fetch_offsets(group.clone(), Some(partitions))).unwrap();
    let offsets = Vec::from_iter(found.into_iter().map(|found| found.committed.map(|commit| commit.offset.0)));
    assert_eq!(offsets, [Some(3), None, Some(2)]);
}

#[scenario]
fn a_failed_restore_leaves_no_topic() {
    let node = TestNode::start_with(&|settings, _| settings.delete_topics = false);
    node.create_topic("t", 1, &[("duolog.deletion.protection", "true")]);
    node.produce("t", 0, batch("v"));
    let backup = node.run(back_up(&node));
    let error =
        |topic, new_name| node.run(node.operations().bucket().run_job(request(&backup, topic, new_name))).unwrap_err();
    assert_eq!(error("t", "t"), BackupError::Broker(BrokerError::TopicExists("t".to_owned())));
    assert!(error("other", "new").to_string().contains("has no topic other"));

    let key = key_of_pack(&node, &backup);
    std::fs::write(node.bucket_dir().join(&key), "corrupt").unwrap();
    let message = error("t", "new").to_string();
    assert!(message.contains(&key) && message.ends_with("the incomplete topic new was deleted"), "{message}");
    assert_eq!(node.metadata().topic(&topic_ref("new")), Err(BrokerError::UnknownTopic("new".to_owned())));
}

#[scenario]
fn a_batch_whose_leader_dies_before_the_response_is_restored_once_in_another_cluster() {
    let store = Arc::new(MemoryStore::default());
    let source = TestNode::start_with(&|_, options| options.bucket = store.bucket());
    source.create_topic("t", 1, &[("duolog.replication", "async"), ("duolog.flush", "async")]);
    // Each fills a new batch.
    (0..3).for_each(|byte| source.produce("t", 0, batch(vec![byte; 100 << 10])));
    let (backup, expected) = (source.run(back_up(&source)), source.run(read(&source, "t", 0)).unwrap());
    let pack_request = format!("get {}", key_of_pack(&source, &backup)).leak();
    drop(source);

    let [leader, followers @ ..] = TestNode::cluster::<3>(&|_, options| options.bucket = store.bucket());
    let log_end =
        |node: &TestNode| node.replication().group(DATA_GROUP).unwrap().log().last().map(|(_, index)| index.0);
    let start =
        || followers[0].run(followers[0].operations().bucket().start_job(request(&backup, "t", "new"))).unwrap();
    let mut before = None;
    let job = store.interrupt(pack_request, async { start() }, || {
        until("the incomplete topic rejects clients", || {
            let request = vec![ProducePartition {
                topic: topic_ref("new"),
                partition: 0,
                records: batch("intruder"),
                is_pipelined: false,
            }];
            matches!(
                leader.run(leader.partitions().produce(request, Acks::Leader, Default::default()))[0],
                Err(BrokerError::PolicyViolation(_))
            )
        });
        let early = leader.run(read(&leader, "new", 0)).unwrap_err().to_string();
        assert!(early.contains("topic new is being restored"), "{early}");
        let applied =
            |node: &TestNode| node.replication().group(DATA_GROUP).unwrap().applied().borrow().map(|mark| mark.index);
        until("the followers have caught up", || followers.iter().all(|node| applied(node) == log_end(&leader)));
        followers.iter().for_each(|node| node.disk.hold_flushes());
        before = log_end(&leader);
    });
    until("the followers have the first batch", || followers.iter().all(|node| log_end(node) > before));
    drop(leader);
    followers.iter().for_each(|node| node.disk.release_flushes());

    let result = || followers[1].run(followers[1].operations().bucket().job(&job.id)).ok()?.result;
    until("the job has ended", || result().is_some());
    check_notes(&result().unwrap().unwrap().notes, &["records copied to topic new: 3"]);
    until("the new leader has each record once", || {
        followers.iter().any(|node| node.run(read(node, "new", 0)).is_ok_and(|found| found == expected))
    });
}

#[scenario]
fn an_interrupted_restore_continues_also_from_an_older_position() {
    let data_dir = std::cell::OnceCell::new();
    let store = Arc::new(MemoryStore::default());
    let node = TestNode::start_with(&|settings, options| {
        settings.retention_check_interval = Duration::from_millis(100);
        options.bucket = store.bucket();
        data_dir.set(options.data_dir.clone()).unwrap();
    });
    node.create_topic("t", 1, &[("retention.ms", "-1")]);
    node.produce("t", 0, batch("tiered"));
    node.produce("t", 0, batch("in both"));
    node.run(tier(&node, "t", 1, 1));
    node.produce("t", 0, batch("local"));
    let backup = node.run(back_up(&node));
    let manifest = node.run(backup::read_manifest(node.replication().bucket().unwrap(), &backup)).unwrap();
    let run = node.replication().objects().unwrap().key(manifest.group(DATA_GROUP).unwrap().tiered[0].id);
    let [get_run, get_pack] = [run, key_of_pack(&node, &backup)].map(|key| &*format!("get {key}").leak());
    let restore = |topic, name| node.operations().bucket().run_job(request(&backup, topic, name));

    for (name, is_older) in [("a", false), ("b", true)] {
        *store.refused.lock() = Some(get_pack);
        let mut first_version = None;
        let failed = store.interrupt(get_run, restore("t", name), || {
            let mut files = std::fs::read_dir(data_dir.get().unwrap().join("topic-restore-progress")).unwrap();
            let path = files.next().unwrap().unwrap().path();
            first_version = Some((std::fs::read(&path).unwrap(), path));
        });
        assert!(failed.unwrap_err().to_string().contains("to continue"));
        let other = node.run(restore("other", name)).unwrap_err();
        assert_eq!(other, BackupError::Broker(BrokerError::TopicExists(name.to_owned())));

        if let Some((bytes, path)) = first_version.filter(|_| is_older) {
            std::fs::write(path, bytes).unwrap();
        }
        *store.refused.lock() = (!is_older).then_some(get_run);
        node.run(restore("t", name)).unwrap();
        assert_eq!(values(&node.run(read(&node, name, 0)).unwrap()), ["tiered", "in both", "local"]);
    }
}

#[scenario]
fn backups_from_before_and_after_a_split_restore_a_topic_and_a_cluster() {
    let store = Arc::<MemoryStore>::default();
    let node = TestNode::start_with(&|settings, options| {
        (settings.retention_check_interval, options.bucket) = (Duration::from_millis(100), store.bucket());
    });
    node.create_topic("t", 2, &[("retention.ms", "-1")]);
    let produce = |value: &str| (0..2).for_each(|partition| node.produce("t", partition, batch(value)));
    produce("tiered");
    produce("before");
    node.run(tier(&node, "t", 1, 1));
    let before = node.run(back_up(&node));
    split(&node);
    produce("after");
    let after = node.run(back_up(&node));
    for _ in 0..2 {
        assert_eq!(node.run(node.operations().bucket().collect_garbage()).unwrap().missing_objects, 0);
    }

    let (bucket, all) = (store.bucket().unwrap(), ["tiered", "before", "after"]);
    let nodes = duolog_test_broker::cluster_options(node.bucket_dir()).nodes;
    let target = backup::RestoreOptions { nodes, replication_factor: 3, accept_loss: false };
    for (summary, name, splits) in [(before, "old", 0_usize), (after, "new", 1)] {
        node.run(node.operations().bucket().run_job(request(&summary, "t", name))).unwrap();
        let plan = node.run(backup::plan_restore(&bucket, &summary, &target, &Default::default())).unwrap();
        let restored = TestNode::start_with(&|_, options| {
            (options.restore, options.bucket) = (Some(plan.cluster_id.clone()), store.bucket());
        });
        assert_eq!(restored.replication().topology().splits.children.len(), splits);
        for partition in 0..2 {
            assert_eq!(values(&node.run(read(&node, name, partition)).unwrap()), all[..2 + splits]);
            assert_eq!(values(&restored.run(read(&restored, "t", partition)).unwrap()), all[..2 + splits]);
        }
    }
}
