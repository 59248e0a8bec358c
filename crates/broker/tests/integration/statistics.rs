//! The statistics and the status of a broker group.

use duolog_broker::activity::{Subject, Window};
use duolog_broker::api::GroupId;
use duolog_broker::api::messages::Pull;
use duolog_broker::api::queues::SendBack;
use duolog_simulator::scenario;
use duolog_types::{Offset, TimestampMs};

use crate::common::{Node, pull_request, until};
use crate::pop::node::{HOUR_MS, group};

#[scenario]
fn traffic_counts_for_its_broker_group_topic_and_consumer_group() {
    let node = Node::with_topic(&[]);
    let mut queues = node.broker.metadata().queues("t").unwrap();
    queues.sort_by_key(|queue| queue.partition);
    let (partition, puller) = (queues[0].partition, GroupId("puller".to_owned()));
    let (topic, first, second) = (partition.topic, queues[0].broker, queues[1].broker);
    node.send_each(&["a", "b", "c"]);
    node.send_to(1, TimestampMs(1), "d", None, &[]);
    assert_eq!(node.receive(16, HOUR_MS).len(), 4);
    let failed = SendBack { group: group(), partition, offset: Offset(0), delay_level: 9, retries_max: None };
    node.runtime.block_on(node.broker.pop().send_back(failed)).unwrap();
    for offset in [1, 3] {
        let pull = Pull { group: puller.clone(), ..pull_request(Offset(offset)) };
        node.runtime.block_on(node.broker.partitions().pull(pull)).unwrap();
    }
    let pulled = Subject::ConsumedBy(topic, puller);
    assert!(node.broker.operations().statistic(first, &pulled).is_some(), "a group is known before the next sample");

    for (subject, expected) in [
        (Subject::EmptyReads, [Some((1, 0)), None]),
        (Subject::Produced, [Some((4, 4)), Some((1, 1))]),
        (Subject::ProducedTo(topic), [Some((3, 3)), Some((1, 1))]),
        (Subject::Consumed, [Some((2, 5)), Some((1, 1))]),
        (Subject::ConsumedBy(topic, group()), [Some((1, 3)), Some((1, 1))]),
        (pulled, [Some((1, 2)), None]),
        (Subject::SentBackBy(topic, group()), [Some((1, 1)), None]),
    ] {
        let counts = |broker_group| {
            let tally = node.broker.operations().statistic(broker_group, &subject)?.within(Window::Hour);
            Some((tally.requests, tally.records))
        };
        until(&format!("{subject:?} is {expected:?}"), || [counts(first), counts(second)] == expected);
    }
    let status = node.runtime.block_on(node.broker.operations().log_status(first)).unwrap();
    assert!(status.oldest >= Some(status.started_at) && status.first_index + 3 <= status.end_index, "{status:?}");
}
