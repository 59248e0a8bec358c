//! The progress of a group in a topic: who owns it, its lag, its expiry and its deletion.

use std::time::Duration;

use duolog_broker::BrokerError;
use duolog_broker::api::messages::Puller;
use duolog_broker::api::progress::{Backlog, Detail, KnownGroup, MessageStatus};
use duolog_broker::api::{ConfigEdit, GroupError, GroupId, RunningConsumers, TopicRef};
use duolog_events::Selection;
use duolog_record::consumer_protocol::encode_assignment;
use duolog_simulator::{DiskTiming, pass, scenario};
use duolog_types::events::Category;
use duolog_types::{Offset, TimestampMs, TopicPartition};

use crate::common::{Node, pull_request, until};
use crate::pop::node::{HOUR_MS, group, values};
use crate::resets::{CLUSTERING, partition, pull, reset};

const SYNC: Duration = Duration::from_secs(6);

fn at(node: &Node, topic: &str, partition: u32) -> TopicPartition {
    TopicPartition {
        topic: node.broker.metadata().topic_head(&TopicRef::Name(topic.to_owned())).unwrap().id,
        partition,
    }
}

fn backlogs(node: &Node, detail: Detail) -> Vec<Backlog> {
    let stored = node.runtime.block_on(node.broker.operations().group_overview(&group())).unwrap().unwrap().progress;
    let known = [KnownGroup { id: &group(), stored: &stored, clients: &[] }];
    let (mut groups, warnings) = node.runtime.block_on(node.broker.operations().progress(&known, &|_| true, detail));
    assert_eq!(warnings, [""; 0]);
    groups.remove(0).into_values().map(|progress| progress.unwrap().backlog.unwrap()).collect()
}

/// The lag in each partition. The metrics must agree.
fn lags(node: &Node) -> Vec<u64> {
    let lags: Vec<u64> = backlogs(node, Detail::None).iter().map(|backlog| backlog.lag).collect();
    assert_eq!(metric(node, "lag"), lags);
    lags
}

fn metric(node: &Node, name: &str) -> Vec<u64> {
    node.runtime.block_on(node.broker.operations().prepare_metrics());
    let prefix = format!("duolog_consumer_group_{name}{{group=\"g\"");
    let metrics = node.broker.operations().render_metrics();
    let lines = metrics.lines().filter(|line| line.starts_with(&prefix));
    lines.map(|line| line.rsplit(' ').next().unwrap().parse().unwrap()).collect()
}

fn commit_as_puller(node: &Node, name: &str, at: TopicPartition, offset: i64) -> Result<(), BrokerError> {
    node.runtime
        .block_on(node.broker.groups().commit_at_coordinator(&GroupId(name.to_owned()), vec![(at, Offset(offset))]))
}

/// Makes a Kafka consumer of this topic's partition 0 a member of group "g".
fn join(node: &Node, topic: &str) -> duolog_broker::api::JoinReply {
    let joined = node.join("g");
    node.sync("g", &joined, encode_assignment(&[(topic, vec![0])].into()).to_vec().leak());
    joined
}

/// Pops six messages, and acknowledges all but those at the offsets 0 and 3.
fn pop_with_two_failures(node: &Node) {
    node.send_each(&["0", "1", "2", "3", "4", "5"]);
    for message in node.receive(6, HOUR_MS).iter().filter(|message| message.record.offset.0 % 3 != 0) {
        node.acknowledge(message.receipt).unwrap();
    }
    pass(SYNC);
}

/// The offsets of a pull of at most two messages, and its next offset.
fn pull_two(node: &Node, offset: i64, carried: Option<i64>) -> (Vec<i64>, i64) {
    let request = duolog_broker::api::messages::Pull { count_max: 2, ..pull_request(Offset(offset)) };
    let pulled = node.runtime.block_on(node.broker.pop().pull(request, Puller::Member(carried.map(Offset)))).unwrap();
    (pulled.records.iter().map(|record| record.offset.0).collect(), pulled.next_offset.0)
}

#[scenario]
fn lag_counts_single_acknowledgements_and_partitions_that_were_never_polled() {
    let node = Node::with_topic(&[]);
    node.send_each(&["a", "b", "c", "d"]);
    node.send_to(1, TimestampMs(1), "e", None, &[]);
    let received = node.receive_with(|request| (request.partition, request.count_max) = (Some(0), 3)).unwrap();
    received[1..].iter().for_each(|message| node.acknowledge(message.receipt).unwrap());
    pass(SYNC);
    assert_eq!((node.committed("g"), lags(&node)), (Some(Offset(0)), vec![2, 1]));
    let status = |offset| backlogs(&node, Detail::Message(Offset(offset)))[0].status.unwrap();
    assert_eq!([0, 2, 3].map(status), [MessageStatus::Pending, MessageStatus::Settled, MessageStatus::Unread]);
    assert_eq!(backlogs(&node, Detail::None)[0].settled_end, Offset(3));
}

#[scenario]
fn lag_omits_filtered_messages_behind_a_failed_one() {
    let node = Node::with_topic(&[]);
    let tag = duolog_record::TAG_HEADER;
    let receive = || {
        node.receive_with(|request| request.filter = duolog_broker::api::messages::Filter::Tags(vec!["a".to_owned()]))
    };
    node.send("wanted", None, &[(tag, "a")]);
    assert_eq!(values(&receive().unwrap()), ["wanted"]);
    pass(SYNC);
    node.send("other", None, &[(tag, "b")]);
    assert!(receive().unwrap().is_empty());
    pass(SYNC);
    assert_eq!(lags(&node), [1, 0]);
}

#[scenario]
fn stopped_kafka_group_lags_in_its_whole_subscription_unless_it_never_subscribed() {
    let node = Node::with_topic(&[]);
    node.send_each(&["a", "b"]);
    node.send_to(1, TimestampMs(1), "c", None, &[]);
    node.commit(1);
    assert_eq!(lags(&node), [1]);
    let joined = join(&node, "t");
    node.leave("g", &joined.member_id);
    pass(SYNC);
    assert_eq!(lags(&node), [1, 1]);
}

#[scenario]
fn kafka_member_owns_only_its_own_topics() {
    let node = Node::with_topic(&[]);
    node.create_topic("clicks", &[]);
    node.create_topic("pulled", &[]);
    join(&node, "clicks");
    assert_eq!(commit_as_puller(&node, "g", at(&node, "pulled", 0), 40), Ok(()));
    assert_eq!(commit_as_puller(&node, "g", at(&node, "clicks", 1), 1), Err(GroupError::UnknownMemberId.into()));
    let resumed = node.runtime.block_on(node.broker.groups().resume_at(&group(), at(&node, "pulled", 0)));
    assert_eq!(resumed, Ok(Some(Offset(40))));

    node.send_each(&["a", "b"]);
    node.receive(2, HOUR_MS).iter().for_each(|message| node.acknowledge(message.receipt).unwrap());
    until("pop commits", || node.committed("g") == Some(Offset(2)));
    node.runtime.block_on(reset(&node.broker, 1, RunningConsumers::default()));
    until("pop follows a reset", || values(&node.receive(2, HOUR_MS)) == ["b"]);
}

#[scenario]
fn commits_of_rocketmq_do_not_expire_except_those_of_one_consumer() {
    let node = Node::start_with(|settings, _| {
        settings.offsets_retention = Duration::from_secs(5);
        settings.offsets_retention_check_interval = Duration::from_secs(1);
    });
    node.create_topic("t", &[]);
    node.send_each(&["a"]);
    node.commit(1);
    node.receive_with(|request| request.consumer.group = GroupId("popped".to_owned())).unwrap();
    for name in ["pulled", "all@one"] {
        commit_as_puller(&node, name, partition(&node.broker), 1).unwrap();
    }
    pass(Duration::from_secs(30));
    let committed = ["g", "all@one", "pulled", "popped"].map(|name| node.committed(name));
    assert_eq!(committed, [None, None, Some(Offset(1)), Some(Offset(0))]);
}

#[scenario]
fn full_coordinator_rejects_only_new_groups_of_rocketmq() {
    let node = Node::start_with(|settings, options| (settings.groups.groups_max, options.broker_groups) = (1, 2));
    node.create_topic("t", &[]);
    let (first, second) = (at(&node, "t", 0), at(&node, "t", 1));
    assert_eq!([first, second].map(|at| commit_as_puller(&node, "old", at, 0)), [Ok(()), Ok(())]);
    let rejections = [
        commit_as_puller(&node, "g", first, 0),
        node.runtime.block_on(node.broker.groups().resume_at(&group(), first)).map(drop),
        node.receive_with(|_| {}).map(drop),
    ];
    assert!(rejections.iter().all(|result| matches!(result, Err(BrokerError::PolicyViolation(_)))), "{rejections:?}");
    node.runtime.block_on(node.broker.groups().delete_group(GroupId("old".to_owned()))).unwrap();
    assert_eq!(commit_as_puller(&node, "g", first, 0), Ok(()));
}

#[scenario]
fn deleted_group_and_deleted_offsets_start_over() {
    for is_whole in [true, false] {
        let node = Node::with_topic(&[]);
        pop_with_two_failures(&node);
        let node = node.restart();
        let groups = node.broker.groups();
        match is_whole {
            true => node.runtime.block_on(groups.delete_group(group())).unwrap(),
            false => node
                .runtime
                .block_on(groups.delete_offsets(group(), vec![(crate::common::topic(), 0)]))
                .unwrap()
                .remove(0)
                .unwrap(),
        }
        pass(SYNC);
        assert_eq!((node.committed("g"), node.receive(16, HOUR_MS).len()), (None, 6), "{is_whole}");
    }
}

#[scenario]
fn pulls_after_pop_omit_what_it_has_settled_until_a_reset() {
    let node = Node::with_topic(&[]);
    pop_with_two_failures(&node);
    node.send_each(&["6"]);
    assert_eq!(pull_two(&node, 0, None), (vec![0], 3));
    // The queue follows this commit, and forgets its acknowledgements.
    commit_as_puller(&node, "g", partition(&node.broker), 1).unwrap();
    pass(SYNC);
    assert_eq!(pull_two(&node, 3, None), (vec![3], 6));
    assert_eq!(pull_two(&node, 6, None), (vec![6], 7));

    let node = Node::with_topic(&[]);
    pop_with_two_failures(&node);
    // No queue is loaded that would follow the reset.
    let node = node.restart();
    node.runtime.block_on(reset(&node.broker, 0, RunningConsumers::default()));
    assert_eq!(node.runtime.block_on(pull(&node.broker, 0)), None);
    assert_eq!([0, 2].map(|offset| pull_two(&node, offset, None).0), [[0, 1], [2, 3]]);
}

#[scenario]
fn carried_offset_is_stored_but_undoes_no_commit_and_no_reset() {
    let node = Node::start_with(|settings, _| settings.consumer_offset_interval = Duration::from_secs(5));
    node.create_topic("t", &[]);
    node.send_each(&["0", "1", "2", "3", "4", "5"]);
    let first = partition(&node.broker);
    let resumed = || node.runtime.block_on(node.broker.groups().resume_at(&group(), first)).unwrap().unwrap().0;
    pull_two(&node, 2, Some(1));
    assert_eq!(resumed(), 1, "the next owner reads it at once");
    pull_two(&node, 2, Some(5));
    pass(SYNC);
    assert_eq!(node.committed("g"), Some(Offset(2)), "it is committed without a reader, and not beyond its pull");

    for (carried, committed) in [(3, 4), (5, 1)] {
        pull_two(&node, carried, Some(carried));
        pass(Duration::from_millis(1));
        commit_as_puller(&node, "g", first, committed).unwrap();
        assert_eq!(resumed(), committed);
    }
    node.runtime.block_on(reset(&node.broker, 0, CLUSTERING));
    pull_two(&node, 6, Some(6));
    assert_eq!(resumed(), 0);
}

#[scenario]
fn carried_offset_undoes_no_deletion() {
    let node = Node::start_with(|settings, _| settings.consumer_offset_interval = Duration::from_secs(5));
    node.create_topic("t", &[]);
    node.send_each(&["0", "1", "2"]);
    let (groups, first) = (node.broker.groups(), partition(&node.broker));
    let host = node.broker.metadata().host_of(first).unwrap();
    for deleted in ["group", "offset", "group on a broker"] {
        commit_as_puller(&node, "g", first, 1).unwrap();
        pull_two(&node, 2, Some(2));
        node.runtime.block_on(async {
            match deleted {
                "group" => groups.delete_group(group()).await.unwrap(),
                "offset" => {
                    groups.delete_offsets(group(), vec![(TopicRef::Id(first.topic), 0)]).await.unwrap();
                }
                _ => {
                    node.broker.pop().delete_progress(&group(), host, host).await.unwrap();
                    groups.delete_on_broker(&group(), host).await.unwrap();
                }
            }
        });
        pass(SYNC);
        assert_eq!(node.committed("g"), None, "after the deletion of the {deleted}");
    }
}

#[scenario]
fn commit_of_a_carried_offset_outlasts_the_consumer_that_caused_it() {
    const STEP: Duration = Duration::from_millis(50);
    let disk = DiskTiming::default();
    let node = Node::start_with(|settings, options| {
        settings.consumer_offset_interval = Duration::from_secs(60);
        options.log.driver = disk.driver();
    });
    node.create_topic("t", &[]);
    node.send_each(&["0", "1", "2"]);
    let (groups, first, id) = (node.broker.groups(), partition(&node.broker), group());
    commit_as_puller(&node, "g", first, 0).unwrap();
    pull_two(&node, 2, Some(2));
    disk.slow_down(6 * STEP);
    // The carried offset loses against this commit, and the consumer leaves before the next attempt.
    let commit = groups.commit_at_coordinator(&id, vec![(first, Offset(1))]);
    let start = async {
        tokio::time::sleep(STEP).await;
        tokio::time::timeout(STEP, groups.resume_at(&id, first)).await.is_ok()
    };
    assert_eq!(node.runtime.block_on(async { tokio::join!(commit, start) }), (Ok(()), false));
    pass(40 * STEP);
    assert_eq!(node.committed("g"), Some(Offset(2)));
}

#[scenario]
fn commit_of_a_carried_offset_in_flight_undoes_no_deletion() {
    const STEP: Duration = Duration::from_millis(50);
    // The commit is periodic, or a consumer that starts causes it.
    for (interval, has_consumer) in [(STEP, false), (Duration::from_secs(5), true)] {
        let disk = DiskTiming::default();
        let node = Node::start_with(|settings, options| {
            settings.consumer_offset_interval = interval;
            options.log.driver = disk.driver();
        });
        node.create_topic("t", &[]);
        node.send_each(&["0", "1", "2"]);
        let (groups, first) = (node.broker.groups(), partition(&node.broker));
        commit_as_puller(&node, "g", first, 0).unwrap();
        pull_two(&node, 2, Some(2));
        disk.slow_down(6 * STEP);
        // The carried offset loses against this commit, and its next attempt follows the deletion.
        let id = group();
        let commit = groups.commit_at_coordinator(&id, vec![(first, Offset(1))]);
        let start = async {
            tokio::time::sleep(STEP).await;
            if has_consumer {
                groups.resume_at(&id, first).await.unwrap();
            }
        };
        let delete = async {
            tokio::time::sleep(2 * STEP).await;
            groups.delete_group(group()).await
        };
        assert_eq!(node.runtime.block_on(async { tokio::join!(commit, start, delete) }), (Ok(()), (), Ok(())));
        pass(SYNC);
        assert_eq!(node.committed("g"), None, "with a consumer: {has_consumer}");
    }
}

#[scenario]
fn retention_reports_the_unread_records_that_it_deletes() {
    let node = Node::start_with(|settings, _| settings.retention_check_interval = Duration::from_secs(1));
    node.create_topic("t", &[("retention.ms", "-1")]);
    pop_with_two_failures(&node);
    node.send_each(&["6"]);
    commit_as_puller(&node, "behind", partition(&node.broker), 2).unwrap();
    commit_as_puller(&node, "done", partition(&node.broker), 7).unwrap();
    let edit = ConfigEdit::Replacement(vec![("retention.ms".to_owned(), "1000".to_owned())]);
    node.runtime.block_on(node.broker.controller().alter_topic_config("t".to_owned(), edit, false)).unwrap();
    pass(SYNC);
    let events = || {
        let selection = Selection { category: Some(Category::Consumer), ..Selection::ALL };
        let (timeline, _) = node.runtime.block_on(node.broker.cluster_events(selection));
        timeline.events.into_iter().map(|event| event.description.message).collect::<Vec<_>>()
    };
    let expected = [("behind", 5), ("g", 3)].map(|(name, count)| {
        format!("retention deleted records of topic t that consumer group {name:?} had not read: {count}")
    });
    assert_eq!(events(), expected);
    assert_eq!((lags(&node), backlogs(&node, Detail::None)[0].deleted), (vec![0, 0], 3));

    node.runtime.block_on(node.broker.groups().delete_group(GroupId("done".to_owned()))).unwrap();
    node.send_each(&["7"]);
    pass(SYNC);
    assert_eq!((events().len(), metric(&node, "unread_deleted_records")), (2, vec![4]), "one event per hour");
}

#[scenario]
fn group_that_stops_before_its_first_sync_has_a_lag_in_every_partition() {
    let node = Node::start_with(|settings, _| settings.consumer_offset_interval = Duration::from_millis(HOUR_MS));
    node.create_topic("t", &[]);
    node.send_each(&["a", "b"]);
    node.send_to(1, TimestampMs(1), "c", None, &[]);
    let received = node.receive_with(|request| (request.partition, request.count_max) = (Some(0), 1)).unwrap();
    node.acknowledge(received[0].receipt).unwrap();
    let node = node.restart();
    assert_eq!(lags(&node), [1, 1]);
    let committed = node.runtime.block_on(node.broker.groups().fetch_at_coordinator(&group(), None)).unwrap();
    assert_eq!(committed.len(), 2, "Kafka's tools see both partitions too");
}
