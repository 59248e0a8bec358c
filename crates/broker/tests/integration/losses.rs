//! Loss reports. Node 0 leads the data group at first.

use std::time::Duration;

use duolog_broker::api::loss::LossReport;
use duolog_broker::api::{Acks, ConfigChange, ConfigEdit, ProducePartition};
use duolog_cluster::admin::TopologyChange;
use duolog_simulator::{pass, scenario};
use duolog_test_broker::{DATA_GROUP, TestNode, batch, move_group, topic_ref, until};
use duolog_types::loss::{Coverage, LossStatus};
use duolog_types::{LogIndex, NodeId, Offset, TopicPartition};

const ASYNC: &[(&str, &str)] = &[("duolog.replication", "async"), ("duolog.flush", "async")];

/// Each topic has one committed record.
fn cluster<const N: usize>() -> [TestNode; N] {
    let nodes: [TestNode; N] = TestNode::cluster(&|_, _| {});
    for (name, configs) in [("clicks", ASYNC), ("metrics", &ASYNC[1..]), ("payments", &[])] {
        nodes[0].create_topic(name, 2, configs);
        nodes[0].produce(name, 0, batch("kept"));
    }
    nodes
}

fn isolate(nodes: &[TestNode], is_cut: bool) {
    nodes[1..].iter().for_each(|other| nodes[0].set_cut(other, is_cut));
}

fn successor(nodes: &[TestNode]) -> &TestNode {
    let find = || nodes[1..].iter().find(|node| node.probe_term(DATA_GROUP).is_some());
    until("another node serves", || find().is_some());
    find().unwrap()
}

fn reports(node: &TestNode) -> Vec<LossReport> {
    let listed = node.run(node.operations().losses().list());
    assert_eq!(listed.unknown, []);
    listed.reports
}

fn wait_for_report(node: &TestNode, condition: impl Fn(&LossReport) -> bool) -> LossReport {
    until("the report is as expected", || reports(node).last().is_some_and(&condition));
    node.run(node.operations().losses().describe(reports(node).last().unwrap().id)).unwrap().unwrap()
}

/// Loses two records of "clicks", and reuses the offset of the first.
fn lose_records(nodes: &[TestNode]) {
    isolate(nodes, true);
    nodes[0].produce("clicks", 0, batch("lost-1"));
    nodes[0].produce("clicks", 0, batch("lost-2"));
    successor(nodes).produce("clicks", 0, batch("later"));
}

fn assert_saved(node: &TestNode) -> LossReport {
    let report = wait_for_report(node, |report| report.status == LossStatus::Discarded);
    let [topic] = &report.topics[..] else { panic!("{report:?}") };
    assert_eq!((&*topic.name, topic.is_complete, topic.records, topic.partitions.len()), ("clicks", true, 2, 1));
    let page = node.run(node.operations().losses().read(&report, LogIndex(0))).unwrap();
    let saved =
        page.batches.iter().map(|batch| (batch.base_offset.0, batch.bytes.windows(5).any(|part| part == b"lost-")));
    assert_eq!(Vec::from_iter(saved), [(1, true), (2, true)]);
    report
}

#[scenario]
fn returning_leader_gives_back_what_the_fail_over_lost() {
    let nodes = cluster::<3>();
    let node = &nodes[1];
    let before = node.clock().now();
    lose_records(&nodes);
    // The two survivors prove that the topic with synchronous replication has lost nothing.
    let report = wait_for_report(node, |report| report.topics.len() == 1);
    let first_offsets = Vec::from_iter(report.topics[0].partitions.iter().map(|partition| partition.first_offset));
    assert_eq!((report.status, first_offsets), (LossStatus::Possible, vec![Offset(1), Offset(0)]));
    assert!(report.from <= before && Some(before) < report.until, "{report:?}");
    assert_eq!(node.run(node.operations().losses().dismiss(report.id)), Ok(true));
    assert!(reports(node)[0].is_dismissed);

    isolate(&nodes, false);
    assert!(!assert_saved(node).is_dismissed);
}

#[scenario]
fn report_keeps_a_replay_without_its_node_and_refuses_a_second_one() {
    let nodes = cluster::<3>();
    lose_records(&nodes);
    isolate(&nodes, false);
    let report = assert_saved(&nodes[1]);
    let replay = |node: &TestNode, may_repeat| {
        node.run(node.operations().losses().replay(&report, report.topics[0].id, may_repeat, &mut Default::default()))
    };
    replay(&nodes[2], false).unwrap();
    let [first, second, third] = nodes;
    drop(third);
    pass(Duration::from_secs(10));
    let replays = || {
        let report = second.run(second.operations().losses().describe(report.id)).unwrap().unwrap();
        Vec::from_iter(report.topics[0].replays.iter().flatten().map(|replay| (replay.is_original, replay.records)))
    };
    assert!(replay(&first, false).unwrap_err().to_string().contains("--again"));
    assert_eq!(replays(), [(true, Some(2))]);
    replay(&first, true).unwrap();
    assert_eq!(replays(), [(true, Some(2)); 2]);
}

#[scenario]
fn replica_that_has_moved_away_still_gives_its_records_back() {
    let nodes = cluster::<4>();
    lose_records(&nodes);
    nodes[1].change_topology(TopologyChange::Move { group: DATA_GROUP, nodes: [1, 2, 3].map(NodeId).into() });
    until("the move is complete", || nodes[1].replication().topology().groups[&DATA_GROUP].moving.is_none());
    isolate(&nodes, false);
    assert_saved(&nodes[1]);
}

#[scenario]
fn returning_leader_clears_a_fail_over_without_a_loss() {
    let nodes = cluster::<3>();
    isolate(&nodes, true);
    wait_for_report(successor(&nodes), |report| report.status == LossStatus::Possible);
    isolate(&nodes, false);
    assert_eq!(wait_for_report(&nodes[1], |report| report.status == LossStatus::None).topics, []);
}

#[scenario]
fn failed_save_leaves_the_loss_possible() {
    let nodes = cluster::<3>();
    lose_records(&nodes);
    std::fs::create_dir(nodes[0].data_dir().join("lost/1")).unwrap();
    isolate(&nodes, false);
    let report = wait_for_report(&nodes[1], |report| report.leader_coverage.is_some());
    assert_eq!((report.status, report.leader_coverage), (LossStatus::Possible, Some(Coverage::Partial)));
}

#[scenario]
fn topic_that_became_synchronous_is_not_reported() {
    let nodes = cluster::<3>();
    for topic in ["clicks", "metrics"] {
        let changes = ASYNC.iter().map(|(key, _)| ConfigChange::Set((*key).to_owned(), "sync".to_owned())).collect();
        nodes[0]
            .run(nodes[0].controller().alter_topic_config(topic.to_owned(), ConfigEdit::Changes(changes), false))
            .unwrap();
    }
    isolate(&nodes, true);
    assert_eq!(reports(successor(&nodes)), []);
}

#[scenario]
fn moves_splits_and_planned_stops_leave_no_report() {
    let nodes = cluster::<4>();
    move_group(&nodes, DATA_GROUP.0, &[3, 2, 1]);
    nodes[3].produce("clicks", 0, batch("a"));
    nodes[3].split(DATA_GROUP, vec![TopicPartition { topic: nodes[3].topic_id("clicks"), partition: 1 }]);
    nodes[3].run(nodes[3].stop_here()).unwrap();
    pass(Duration::from_secs(2));
    assert_eq!(reports(&nodes[1]), []);
}

#[scenario]
fn leader_acknowledges_nothing_after_a_planned_stop_has_ended_its_quorum() {
    let nodes = cluster::<3>();
    let is_acknowledged = || {
        let request = vec![ProducePartition {
            topic: topic_ref("clicks"),
            partition: 0,
            records: batch("a"),
            is_pipelined: false,
        }];
        nodes[0].run(nodes[0].partitions().produce(request, Acks::Leader, Default::default()))[0].is_ok()
    };
    nodes[2].run(nodes[2].stop_here()).unwrap();
    assert!(is_acknowledged());
    nodes[1].run(nodes[1].stop_here()).unwrap();
    assert!(!is_acknowledged());
}
