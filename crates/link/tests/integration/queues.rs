//! Promotions of topics with the state of queues. Group "g" consumes partition 0 of topic "t".

use std::time::Duration;

use duolog_admin_api::AlterLink;
use duolog_broker::api::messages::{Consumer, DeliveredMessage, Delivery, Filter, Receive, SendMessage};
use duolog_broker::api::queues::SendBack;
use duolog_broker::api::{ConfigEdit, GroupId, NewPartitions, NewTopic};
use duolog_leader::groups::ShareHeartbeatRequest;
use duolog_record::BatchBuilder;
use duolog_record::group::MemberId;
use duolog_simulator::{pass, scenario};
use duolog_test_broker::{TIMEOUT, topic_ref, until};
use duolog_types::link::StateKind;
use duolog_types::{BrokerGroupId, Offset, TopicPartition};

use crate::fixture::{Cluster, Pair, SOURCE_PORT, TARGET_PORT, batch, commit, committed, settle};

const HOUR: Duration = Duration::from_secs(3_600);

fn group() -> GroupId {
    GroupId("g".to_owned())
}

fn consumer() -> Consumer {
    Consumer { group: group(), client_id: "c".to_owned() }
}

fn partition(cluster: &Cluster) -> TopicPartition {
    TopicPartition { topic: cluster.topic_id("t"), partition: 0 }
}

fn send(cluster: &Cluster, delivery: Delivery) {
    let batch = batch(BatchBuilder::new(), "w").into_bytes();
    let message = SendMessage { topic: topic_ref("t"), partition: 0, batch, delivery, has_light_queues: false };
    let _ = cluster.run(cluster.partitions().send_messages(vec![message], TIMEOUT)).remove(0).unwrap();
}

fn receive(cluster: &Cluster) -> Vec<DeliveredMessage> {
    let request = Receive {
        consumer: consumer(),
        topic: topic_ref("t"),
        partition: None,
        count_max: 16,
        filter: Filter::All,
        invisible_ms: HOUR.as_millis() as u64,
        auto_renew: false,
        connection: None,
        attempt_id: None,
        attempts_max: 17,
        wait_max: Duration::ZERO,
        client: Default::default(),
    };
    cluster.run(cluster.pop().receive(request)).unwrap()
}

fn acknowledge(cluster: &Cluster, messages: &[DeliveredMessage]) {
    let receipts = messages.iter().map(|message| message.receipt).collect();
    cluster.run(cluster.pop().acknowledge(consumer(), receipts)).into_iter().for_each(Result::unwrap);
}

/// Sends the first message back, and commits past it.
fn send_back(cluster: &Cluster, delay_level: i32) {
    let request =
        SendBack { group: group(), partition: partition(cluster), offset: Offset(0), delay_level, retries_max: None };
    cluster.run(cluster.pop().send_back(request)).unwrap();
    commit(cluster, "g", 1);
}

fn set_share_start(cluster: &Cluster, offset: i64) {
    let offsets = vec![(partition(cluster), Offset(offset))];
    cluster.run(cluster.groups().alter_share_offsets_at_coordinator(&group(), offsets)).unwrap();
}

fn share_start(cluster: &Cluster) -> Option<i64> {
    let progress = cluster.run(cluster.partitions().share_progress(&group(), &[partition(cluster)])).remove(0);
    Some(progress.unwrap()?.start_offset.0)
}

#[scenario]
fn a_delayed_message_prevents_the_promotion_until_it_is_copied() {
    let pair = Pair::start().mirroring("a");
    let delay = Duration::from_secs(10);
    send(&pair.source, Delivery::At(pair.source.clock().now() + delay));
    pair.assert_not_promotable(r#"delayed messages at the source: 1 of topic "t""#);
    pass(delay);
    pair.promote("t");
    assert_eq!(pair.target.read("t", 0), "0:a 1:w");
}

#[scenario]
fn half_messages_prevent_the_promotion() {
    let pair = Pair::start().mirroring("a");
    for _ in 0..2 {
        send(&pair.source, Delivery::OnCommit { check_at: pair.source.clock().now() + HOUR });
    }
    pair.abandon(StateKind::HalfMessages, r#"2 of topic "t""#);
}

#[scenario]
fn due_and_delayed_retries_prevent_only_the_promotion_of_their_groups_topics() {
    let pair = Pair::start().mirroring("a");
    pair.source.create_topic("u", 1, &[]);
    send_back(&pair.source, 1);
    send_back(&pair.source, 18);
    pair.promote("u");
    pair.abandon(StateKind::Retries, r#"2 of group "g""#);
}

#[scenario]
fn a_consumed_retry_is_no_obstacle_and_a_dead_letter_is() {
    let pair = Pair::start().mirroring("a");
    send_back(&pair.source, 1);
    settle();
    let retries = TopicPartition { topic: pair.source.topic_id("%RETRY%g"), partition: 0 };
    pair.source.run(pair.source.groups().commit_at_coordinator(&group(), vec![(retries, Offset(1))])).unwrap();
    send_back(&pair.source, -1);
    pair.abandon(StateKind::DeadLetters, r#"1 of group "g""#);
}

#[scenario]
fn acknowledgements_beyond_the_commit_prevent_the_promotion() {
    let pair = Pair::start().mirroring("a b c d");
    let messages = receive(&pair.source);
    acknowledge(&pair.source, &messages[1..3]);
    pair.assert_not_promotable(r#"commits: 2 of group "g""#);
    acknowledge(&pair.source, &messages[..1]);
    until("the progress is committed", || committed(&pair.source, "g").starts_with('3'));
    pair.promote("t");
    assert_eq!(receive(&pair.target).len(), 1);
}

#[scenario]
fn a_deleted_trial_group_follows_the_source_again() {
    let pair = Pair::start().mirroring("a b c");
    acknowledge(&pair.source, &receive(&pair.source)[..1]);
    until("the progress is copied", || committed(&pair.target, "g").starts_with('1'));
    acknowledge(&pair.target, &receive(&pair.target));
    until("the trial has committed", || committed(&pair.target, "g").starts_with('3'));
    pair.assert_not_promotable("duolog group delete");
    pair.target.run(pair.target.groups().delete_group(group())).unwrap();
    pair.promote("t");
    assert_eq!(receive(&pair.target).len(), 2);
}

#[scenario]
fn a_share_group_keeps_its_backlog_if_its_progress_is_abandoned() {
    let pair = Pair::start().mirroring("a b c");
    set_share_start(&pair.source, 1);
    pair.abandon(StateKind::ShareProgress, r#"2 of group "g""#);
    assert_eq!(share_start(&pair.target), Some(1));
}

#[scenario]
fn a_drained_share_group_gets_its_start_once_its_members_have_left() {
    let pair = Pair::start().mirroring("a b c");
    set_share_start(&pair.source, 3);
    let heartbeat = |member_epoch| {
        let member_id = MemberId("a".to_owned());
        let topics = Some(["t".to_owned()].into());
        let request = ShareHeartbeatRequest { group: group(), member_id, member_epoch, topics, ..Default::default() };
        pair.source.run(pair.source.groups().share_heartbeat(request)).unwrap();
    };
    heartbeat(0);
    pair.assert_not_promotable("--abandon members");
    assert_eq!(share_start(&pair.target), None);
    heartbeat(-1);
    pair.promote("t");
    assert_eq!(share_start(&pair.target), Some(3));
}

/// The source has three brokers. Topic "t" has three queues on the last, of which producers use two.
fn with_layout(target_groups: u32) -> Pair {
    let source = Cluster::start::<1>(SOURCE_PORT, &|_, options| options.broker_groups = 4);
    let topic = NewTopic { name: "t".to_owned(), partitions: Some(3), ..NewTopic::default() };
    source.run(source.controller().create_topic_in(BrokerGroupId(3), topic, TIMEOUT)).unwrap();
    let edit = ConfigEdit::Replacement(vec![("duolog.write.queues".to_owned(), "3:2".to_owned())]);
    source.run(source.controller().alter_topic_config("t".to_owned(), edit, false)).unwrap();
    let pair = Pair::new(source, Cluster::start::<1>(TARGET_PORT, &|_, options| options.broker_groups = target_groups));
    pair.create(AlterLink::default());
    pair.catch_up("t", 0);
    pair
}

#[scenario]
fn old_and_added_partitions_keep_their_queues() {
    let pair = with_layout(6);
    let growth = NewPartitions { topic: "t".to_owned(), count: 7, assignments: Vec::new() };
    pair.source.run(pair.source.controller().create_partitions(vec![growth], TIMEOUT, false)).remove(0).unwrap();
    pair.promote("t");
    assert_eq!(pair.target.mirrors().layout("t"), pair.source.mirrors().layout("t"));
    assert_eq!(pair.target.metadata().queue_settings("t"), pair.source.metadata().queue_settings("t"));
}

#[scenario]
fn a_layout_that_does_not_fit_prevents_the_promotion() {
    with_layout(2).abandon(StateKind::QueueLayout, r#"3 of topic "t""#);
}
