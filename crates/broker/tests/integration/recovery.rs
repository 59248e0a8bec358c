//! Goal: a recovery refuses when it is not sure, and deletes nothing that a survivor has.
//! Method: node 2 misses some changes behind a cut, and then nodes 0 and 1 are lost.

use std::time::Duration;

use bytes::Bytes;
use duolog_broker::OverdueKind;
use duolog_broker::admin::recovery::Recovery;
use duolog_broker::api::{
    Acks, ConfigEdit, Fetch, GroupId, MemberId, NewPartitions, ProducePartition, ShareHeartbeatRequest,
    TransactionalProducer,
};
use duolog_record::BatchBuilder;
use duolog_simulator::{links, pass, scenario};
use duolog_test_broker::admin::{AdminError, Rebuild};
use duolog_test_broker::{DATA_GROUP, TIMEOUT, TestNode, batch_at, move_group, topic_ref, until};
use duolog_types::TransactionOutcome::{self, Abort, Commit};
use duolog_types::TransactionVersion::V1;
use duolog_types::split::SplitReason;
use duolog_types::{IsolationLevel, NodeId, Offset, TimestampMs, TopicPartition, TransactionalId};

use crate::common::fetch_request;
use crate::transactions::retry;

/// Longer than a replication, an upload or a check of the retention.
const SETTLE: Duration = Duration::from_secs(5);

/// A batch without a timestamp. Its age counts from its arrival.
fn batch(value: impl AsRef<[u8]>) -> Bytes {
    batch_at(TimestampMs(-1), value.as_ref())
}

/// Starts a cluster with these voters in each broker group.
fn cluster<const N: usize>(groups: &[[u64; 3]]) -> [TestNode; N] {
    let nodes = TestNode::cluster(&|settings, options| {
        options.broker_groups = groups.len() as u32;
        settings.retention_check_interval = Duration::from_secs(1);
    });
    (0..).zip(groups).for_each(|(group, voters)| move_group(&nodes, group, voters));
    nodes
}

/// Node 0 leads topic "t". Node 3 leads the catalog and another data group, which both keep their quorum.
fn five_nodes(configs: &[(&str, &str)]) -> [TestNode; 5] {
    let nodes = cluster(&[[3, 4, 2], [0, 1, 2], [3, 4, 2]]);
    nodes[0].create_topic_on("t", &[0], configs);
    nodes
}

fn cut_off_node_2(nodes: &[TestNode]) {
    pass(SETTLE);
    nodes[..2].iter().for_each(|other| nodes[2].set_cut(other, true));
}

/// Returns the survivors, from node 2 on.
fn lose_two<const N: usize>(nodes: [TestNode; N]) -> Vec<TestNode> {
    nodes.into_iter().skip(2).collect()
}

fn recover(node: &TestNode) -> Result<Recovery, AdminError> {
    node.run(node.operations().recover(Rebuild { lost: [NodeId(0), NodeId(1)].into(), accept_loss: true }))
}

fn release(node: &TestNode) {
    node.run(node.operations().set_expiry_paused(false)).unwrap();
    pass(SETTLE);
}

fn set_config(node: &TestNode, key: &str, value: &str) {
    let edit = ConfigEdit::Replacement(vec![(key.to_owned(), value.to_owned())]);
    node.run(node.controller().alter_topic_config("t".to_owned(), edit, false)).unwrap();
}

fn has_first_record(nodes: &[TestNode], topic: &str, partition: i32) -> bool {
    nodes.iter().any(|node| {
        let mut request = fetch_request(partition, 0, 1 << 20, 0);
        request.partitions[0].topic = topic_ref(topic);
        node.run(node.partitions().fetch(request)).remove(0).is_ok_and(|fetched| !fetched.records.is_empty())
    })
}

#[scenario]
fn recovery_is_rejected_while_the_lost_nodes_are_heard() {
    let nodes = cluster::<3>(&[[0, 1, 2], [0, 1, 2]]);
    let host = |id: usize| nodes[id].runtime().process().host();
    [0, 1].into_iter().for_each(|id| links().cut(host(2), host(id)));
    pass(SETTLE);
    let error = recover(&nodes[2]).unwrap_err().to_string();
    assert!(error.contains("node 0 cannot be asked, but it runs") && error.ends_with("Nothing was changed"), "{error}");
    assert_eq!(recover(&lose_two(nodes)[0]).unwrap().plan.groups.len(), 2);
}

#[scenario]
fn split_that_has_just_begun_is_completed() {
    let nodes = cluster::<3>(&[[2, 0, 1], [0, 1, 2]]);
    nodes[0].create_topic("t", 2, &[]);
    (0..2).for_each(|partition| nodes[0].produce("t", partition, batch("kept")));
    pass(SETTLE);
    let moved = vec![TopicPartition { topic: nodes[2].topic_id("t"), partition: 1 }];
    nodes[2].run(nodes[2].replication().begin_split(DATA_GROUP, moved, SplitReason::Manual, None)).unwrap();
    let survivors = lose_two(nodes);
    assert!(survivors[0].replication().topology().splits.intent.is_some());
    recover(&survivors[0]).unwrap();
    until("the lost nodes are removed", || survivors[0].replication().topology().nodes.len() == 1);
    until("both sides serve", || (0..2).all(|partition| has_first_record(&survivors, "t", partition)));
}

#[scenario]
fn limits_that_return_apply_only_after_the_release() {
    for limit in [("retention.ms", "8000"), ("retention.bytes", "2000")] {
        let nodes = cluster::<3>(&[[0, 1, 2], [0, 1, 2]]);
        nodes[0].create_topic("t", 1, &[limit]);
        nodes[0].produce("t", 0, batch("kept"));
        cut_off_node_2(&nodes);
        set_config(&nodes[0], limit.0, "-1");
        let survivors = lose_two(nodes);
        let node = &survivors[0];
        recover(node).unwrap();
        (0..4).for_each(|_| node.produce("t", 0, batch([0; 1_000])));
        pass(SETTLE);
        assert!(has_first_record(&survivors, "t", 0), "{limit:?}");
        assert!(
            node.run(node.operations().overdue()).unwrap().counts.contains_key(&(OverdueKind::Records, "t".to_owned()))
        );
        release(node);
        until("the limit applies", || !has_first_record(&survivors, "t", 0));
    }
}

#[scenario]
fn upload_that_the_survivor_has_missed_is_listed_and_kept() {
    let nodes = five_nodes(&[("remote.storage.enable", "true"), ("local.retention.ms", "100")]);
    cut_off_node_2(&nodes);
    nodes[0].produce("t", 0, batch("tiered"));
    pass(SETTLE);
    let survivors = lose_two(nodes);
    let node = &survivors[1];
    recover(node).unwrap();
    let ((kind, key), _) = node.run(node.operations().overdue()).unwrap().counts.pop_last().unwrap();
    assert_eq!(kind, OverdueKind::Object);
    let survives_collections = || {
        (0..3).for_each(|_| drop(node.run(node.operations().bucket().collect_garbage())));
        node.bucket_dir().join(&key).exists()
    };
    assert!(survives_collections());
    release(node);
    assert!(!survives_collections());
}

#[scenario]
fn catalog_takes_the_topics_that_only_a_data_group_knows() {
    let nodes = cluster::<4>(&[[0, 1, 3], [1, 0, 2]]);
    let leader = &nodes[1];
    leader.create_topic("t", 1, &[]);
    leader.create_topic("deleted", 1, &[]);
    pass(SETTLE);
    nodes[2..].iter().for_each(|other| nodes[0].set_cut(other, true));
    leader.create_topic("new", 2, &[]);
    let more = NewPartitions { topic: "t".to_owned(), count: 2, assignments: Vec::new() };
    leader.run(leader.controller().create_partitions(vec![more], TIMEOUT, false)).remove(0).unwrap();
    set_config(leader, "retention.ms", "-1");
    leader.run(leader.controller().delete_topics(vec![topic_ref("deleted")], TIMEOUT)).remove(0).unwrap();
    ["t", "new"].into_iter().for_each(|topic| leader.produce(topic, 1, batch("kept")));
    let recovered = format!("recovered-{}", leader.topic_id("new"));
    pass(Duration::from_millis(100));

    let survivors = lose_two(nodes);
    let mut notes = Vec::from_iter(recover(&survivors[0]).unwrap().topics.iter().map(ToString::to_string));
    notes.sort();
    let expected = [
        ("deleted", "repeated its deletion"),
        (&recovered, "repeated its creation, under this name because its own is lost"),
        ("t", "repeated a change of its configs"),
        ("t", "repeated the addition of partitions"),
    ];
    assert_eq!(notes, expected.map(|(topic, change)| format!("topic {topic}: {change}")));
    release(&survivors[0]);
    until("the records are served", || {
        has_first_record(&survivors, "t", 1) && has_first_record(&survivors, &recovered, 1)
    });
}

/// An id that node 3 coordinates, as a group and as a transactional id.
fn id_at_node_3(node: &TestNode) -> String {
    (0..)
        .map(|n| format!("id-{n}"))
        .find(|id| node.metadata().find_group_coordinator(id).unwrap().id == NodeId(3))
        .unwrap()
}

#[scenario]
fn share_group_gets_its_start_before_the_release() {
    let nodes = five_nodes(&[]);
    nodes[0].produce("t", 0, batch("before"));
    cut_off_node_2(&nodes);
    let group = GroupId(id_at_node_3(&nodes[3]));
    let topics = Some(["t".to_owned()].into());
    let join = ShareHeartbeatRequest {
        group: group.clone(),
        member_id: MemberId("a".to_owned()),
        topics,
        ..Default::default()
    };
    retry(|| nodes[3].run(nodes[3].groups().share_heartbeat(join.clone()))).unwrap();
    let survivors = lose_two(nodes);
    let node = &survivors[0];
    recover(node).unwrap();
    let partition = TopicPartition { topic: node.topic_id("t"), partition: 0 };
    let progress = node.run(node.partitions().share_progress(&group, &[partition])).remove(0).unwrap();
    assert_eq!(progress.map(|progress| progress.start_offset), Some(Offset(1)));
}

/// The survivor has the record of a first transaction, but neither its outcome nor a second transaction. That one is committed
/// before or after the recovery. Returns whether the commit succeeds, and whether the first record is visible.
fn commit_after_lost_marker(first: TransactionOutcome, is_before_recovery: bool) -> (bool, bool) {
    let nodes = five_nodes(&[]);
    let id = TransactionalId(id_at_node_3(&nodes[3]));
    let identity =
        retry(|| nodes[3].run(nodes[3].transactions().init_txn_producer(id.clone(), 600_000, None))).unwrap();
    let producer = TransactionalProducer { id: id.clone(), identity };
    let write = |sequence| {
        let add = || nodes[3].transactions().add_partitions_to_txn(producer.clone(), vec![(topic_ref("t"), 0)]);
        retry(|| nodes[3].run(add()).remove(0)).unwrap();
        let mut records = BatchBuilder::new().producer(identity.id, identity.epoch, sequence).transactional();
        records.push(TimestampMs(-1), None, Some(b"a")).unwrap();
        let batches = vec![ProducePartition {
            topic: topic_ref("t"),
            partition: 0,
            records: records.build().unwrap().into_bytes(),
            is_pipelined: false,
        }];
        let produce = nodes[0].transactions().produce_in_txn(
            id.clone(),
            V1,
            batches,
            Acks::All { timeout: TIMEOUT },
            Default::default(),
        );
        let _ = nodes[0].run(produce).remove(0).unwrap();
    };
    let end = |node: &TestNode, outcome| {
        retry(|| node.run(node.transactions().end_txn(producer.clone(), outcome, V1))).is_ok()
    };
    write(0);
    cut_off_node_2(&nodes);
    assert!(end(&nodes[3], first));
    write(1);

    let survivors = lose_two(nodes);
    let early = is_before_recovery.then(|| end(&survivors[1], Commit));
    recover(&survivors[0]).unwrap();
    let is_committed = early.unwrap_or_else(|| end(&survivors[1], Commit));
    pass(SETTLE);
    let request = Fetch { isolation: IsolationLevel::ReadCommitted, ..fetch_request(0, 0, 1 << 20, 0) };
    let fetched = survivors[0].run(survivors[0].partitions().fetch(request)).remove(0).unwrap();
    assert!(!fetched.records.is_empty(), "the transaction is still open");
    (is_committed, fetched.aborted.is_empty())
}

#[scenario]
fn commit_after_the_recovery_is_rejected() {
    assert_eq!(commit_after_lost_marker(Abort, false), (false, false));
}

#[scenario]
fn commit_from_the_outage_publishes_no_aborted_record() {
    assert_eq!(commit_after_lost_marker(Abort, true), (true, false));
    assert_eq!(commit_after_lost_marker(Commit, true), (true, true));
}
