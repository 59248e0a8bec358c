//! A topic's permission, queue counts and deletion in one broker group.

use duolog_broker::BrokerError;
use duolog_broker::api::messages::Delivery;
use duolog_broker::api::{Acks, ConfigEdit, ItemResult, ProducePartition};
use duolog_simulator::scenario;
use duolog_test_broker::batch;
use duolog_types::{BrokerGroupId, QueueSettings};
use futures_util::future::join_all;

use crate::common::{Node, TIMEOUT, fetch_request, topic};
use crate::pop::node::group;

const GROUPS: [BrokerGroupId; 2] = [BrokerGroupId(1), BrokerGroupId(2)];

fn configure(node: &Node, configs: &[(&str, &str)]) {
    let edit =
        ConfigEdit::Replacement(configs.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect());
    node.runtime.block_on(node.broker.controller().alter_topic_config("t".to_owned(), edit, false)).unwrap();
}

/// The broker group of each partition.
fn hosts(node: &Node) -> Vec<BrokerGroupId> {
    node.broker.metadata().topic(&topic()).unwrap().partitions.iter().map(|partition| partition.broker_group).collect()
}

fn is_allowed<T>(result: ItemResult<T>) -> bool {
    match result {
        Ok(_) => true,
        Err(BrokerError::PolicyViolation(_)) => false,
        Err(error) => panic!("{error}"),
    }
}

fn produce(node: &Node, partition: i32) -> ItemResult<i64> {
    let request = vec![ProducePartition { topic: topic(), partition, records: batch("a"), is_pipelined: false }];
    let mut results = node.runtime.block_on(node.broker.partitions().produce(
        request,
        Acks::All { timeout: TIMEOUT },
        Default::default(),
    ));
    results.remove(0).and_then(|result| node.broker.partitions().confirm(result)).map(|produced| produced.base_offset.0)
}

fn has_first_record(node: &Node, partition: i32) -> ItemResult<bool> {
    let fetched = node.runtime.block_on(node.broker.partitions().fetch(fetch_request(partition, 0, 1, 0))).remove(0)?;
    Ok(!fetched.records.is_empty())
}

#[scenario]
fn switches_apply_to_each_kind_of_client() {
    let node = Node::with_topic(&[]);
    produce(&node, 0).unwrap();
    let host = hosts(&node)[0].0;
    let (none_here, read_only_here) = (format!("{host}:0"), format!("{host}:read-only"));
    let (unread, unwritten) = (("duolog.read.queues", none_here.as_str()), ("duolog.write.queues", none_here.as_str()));
    // Kafka's produce and fetch, then RocketMQ's send and receive, all in partition 0.
    for (configs, expected) in [
        (vec![("duolog.permission", "read-only")], [false, true, false, true]),
        (vec![("duolog.permission", read_only_here.as_str())], [false, true, true, true]),
        (vec![("duolog.permission", "write-only")], [true, false, true, false]),
        (vec![("duolog.permission", "none")], [false; 4]),
        (vec![unwritten], [true; 4]),
        (vec![unread], [true, true, true, false]),
        (vec![unread, unwritten], [false, true, false, false]),
        (vec![], [true; 4]),
    ] {
        configure(&node, &configs);
        let found = [
            is_allowed(produce(&node, 0)),
            has_first_record(&node, 0).unwrap(),
            is_allowed(node.send_batch(batch("a"), Delivery::Now)),
            is_allowed(node.receive_with(|request| request.partition = Some(0))),
        ];
        assert_eq!(found, expected, "{configs:?}");
        let mut inspected = node.runtime.block_on(node.broker.partitions().inspect(fetch_request(0, 0, 1, 0)));
        assert!(!inspected.remove(0).unwrap().records.is_empty(), "{configs:?}");
    }
}

#[scenario]
fn deletion_in_one_broker_group_keeps_the_other_records_and_all_numbers() {
    let node = Node::with_topic(&[("duolog.deletion.protection", "true")]);
    let (before, controller) = (hosts(&node), node.broker.controller());
    assert_eq!([produce(&node, 0), produce(&node, 1)], [Ok(0), Ok(0)]);
    let delete = || node.runtime.block_on(controller.delete_queues("t", before[0], TIMEOUT));
    assert!(matches!(delete(), Err(BrokerError::TopicProtected(_))));
    configure(&node, &[]);
    assert_eq!([delete(), delete()], [Ok(()), Ok(())], "a repeated request is not one for the last broker group");
    for host in GROUPS {
        node.runtime.block_on(node.broker.partitions().purge_deleted_queues("t", host, TIMEOUT)).unwrap();
    }

    let node = node.restart();
    node.until_applied();
    node.runtime.block_on(node.broker.controller().catch_up(TIMEOUT)).unwrap();
    assert_eq!(node.broker.metadata().queue_counts("t"), Ok(vec![(before[1], 1)]));
    assert!(matches!(has_first_record(&node, 0), Err(BrokerError::OffsetOutOfRange { start: 1, .. })));
    assert_eq!((has_first_record(&node, 1), is_allowed(produce(&node, 0))), (Ok(true), false));

    let reopened = node.broker.controller().set_queues("t", before[0], QueueSettings::unrestricted(2), TIMEOUT);
    node.runtime.block_on(reopened).unwrap();
    assert_eq!((hosts(&node), produce(&node, 0)), (vec![before[0], before[1], before[0]], Ok(1)));
}

#[scenario]
fn concurrent_requests_for_all_broker_groups_add_up() {
    let node = Node::with_topic(&[]);
    let (controller, settings) =
        (node.broker.controller(), QueueSettings { write_count: 2, ..QueueSettings::unrestricted(3) });
    let set = GROUPS.map(|host| controller.set_queues("t", host, settings, TIMEOUT));
    assert_eq!(node.runtime.block_on(join_all(set)), [Ok(()), Ok(())]);
    assert_eq!(node.broker.metadata().queue_settings("t").unwrap(), GROUPS.map(|host| (host, settings)));
    assert_eq!(hosts(&node).len(), 6);
    let deleted = GROUPS.map(|host| controller.delete_queues("t", host, TIMEOUT));
    assert_eq!(node.runtime.block_on(join_all(deleted)), [Ok(()), Ok(())]);
    assert!(node.broker.metadata().topic_names().is_empty());
}

#[scenario]
fn deleted_retry_queue_returns_when_it_is_needed() {
    let node = Node::start();
    let ensure = || node.runtime.block_on(node.broker.pop().ensure_retry_topic(&group())).unwrap();
    let count = || node.broker.metadata().queues("%RETRY%g").unwrap().len();
    ensure();
    node.runtime.block_on(node.broker.controller().delete_queues("%RETRY%g", GROUPS[0], TIMEOUT)).unwrap();
    assert_eq!(count(), 1);
    ensure();
    assert_eq!(count(), 2);
}
