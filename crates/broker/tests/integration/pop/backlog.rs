//! The memory and the background work of queues whose consumers fail or have left.

use std::time::Duration;

use duolog_broker::api::GroupId;
use duolog_broker::api::messages::DeliveredMessage;
use duolog_simulator::{pass, scenario};
use duolog_test_broker::DATA_GROUP;

use crate::common::{Node, until};
use crate::pop::node::{HOUR_MS, values};

/// Several runs of the periodic tasks.
const PAUSE: Duration = Duration::from_millis(500);

fn receive_one(node: &Node, group: &str, invisible_ms: u64) -> Vec<DeliveredMessage> {
    let received = node.receive_with(|request| {
        request.consumer.group = GroupId(group.to_owned());
        (request.count_max, request.invisible_ms) = (1, invisible_ms);
    });
    received.unwrap()
}

#[scenario]
fn abandoned_queues_are_unloaded_and_keep_their_progress() {
    let node = Node::start_with(|settings, options| {
        (settings.offsets_retention, options.broker_groups) = (Duration::from_secs(12), 2);
    });
    node.create_topic_of("t", 1, &[]);
    node.send_each(&["a", "b"]);
    for group in 0..30 {
        assert_eq!(values(&receive_one(&node, &group.to_string(), 1)), ["a"]);
    }
    assert_eq!(values(&receive_one(&node, "slow", HOUR_MS)), ["a"]);
    node.acknowledge(node.receive(1, HOUR_MS)[0].receipt).unwrap();
    let term = node.broker.probe_term(DATA_GROUP).unwrap();
    let background_rows = || {
        let before = term.rows_read().unwrap();
        pass(PAUSE);
        term.rows_read().unwrap() - before
    };
    let loaded = background_rows();
    until("only the queue with an invisible message is loaded", || term.queue_count() == Some(1));
    let unloaded = background_rows();
    assert!(3 * unloaded < loaded, "read {loaded} rows before, and {unloaded} after");
    assert_eq!(term.queue_count(), Some(1));

    let again = receive_one(&node, "0", HOUR_MS);
    assert_eq!((values(&again), again[0].attempt), (vec!["a"], 2));
    node.commit(0);
    assert_eq!(values(&node.receive(16, HOUR_MS)), ["a", "b"], "the load follows a reset");
}

#[scenario]
fn node_with_too_many_deliveries_stops_only_the_largest_queue() {
    let node = Node::start_with(|settings, _| settings.deliveries_max = 4);
    node.create_topic_of("t", 1, &[]);
    node.send_each(&["a", "b", "c", "d"]);
    let receipts = [(); 3].map(|()| node.receive(1, HOUR_MS)[0].receipt);
    assert_eq!(values(&receive_one(&node, "other", HOUR_MS)), ["a"]);
    pass(PAUSE);
    assert!(node.receive(1, HOUR_MS).is_empty());
    assert_eq!(values(&receive_one(&node, "other", HOUR_MS)), ["b"]);

    for receipt in receipts {
        node.acknowledge(receipt).unwrap();
    }
    pass(PAUSE);
    assert_eq!(values(&receive_one(&node, "other", HOUR_MS)), ["c"]);
    assert_eq!(values(&node.receive(1, HOUR_MS)), ["d"]);
}
