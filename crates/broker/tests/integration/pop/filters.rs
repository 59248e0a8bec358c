//! Tag and SQL filters of consumer groups.

use std::time::Duration;

use duolog_broker::BrokerError;
use duolog_broker::api::GroupId;
use duolog_broker::api::messages::{Filter, TAG_HEADER};
use duolog_simulator::scenario;

use crate::common::Node;
use crate::pop::node::{HOUR_MS, consumer, values};

#[scenario]
fn filter_skips_non_matching_messages() {
    let node = Node::with_topic(&[]);
    for (value, tag, price) in [("a", "x", "1"), ("b", "y", "20"), ("c", "z", "30")] {
        node.send(value, None, &[(TAG_HEADER, tag), ("price", price)]);
    }
    let by = |name: &str, filter: Filter| {
        let name = name.to_owned();
        node.receive_with(|request| (request.consumer.group, request.filter) = (GroupId(name), filter))
    };
    let tags = by("tags", Filter::Tags(vec!["x".to_owned(), "z".to_owned()])).unwrap();
    assert_eq!(values(&tags), ["a", "c"]);
    let prices = by("sql", Filter::Sql("price > 5 AND TAGS <> 'z'".to_owned())).unwrap();
    assert_eq!(values(&prices), ["b"]);
    let wrong = by("wrong", Filter::Sql("price >".to_owned()));
    assert!(matches!(&wrong, Err(BrokerError::InvalidRequest(text)) if text.contains("found the end")), "{wrong:?}");
    assert!(by("tags", Filter::All).unwrap().is_empty(), "skipped messages count as consumed");
}

/// As in RocketMQ 5.5.0.
#[scenario]
fn redelivery_uses_filter_of_current_request() {
    let tags = |last: &str| (0..200).map(|number| format!("shop{number}")).chain([last.to_owned()]).collect();
    for filter in [Filter::Tags(tags("new")), Filter::Sql("TAGS = 'new'".to_owned())] {
        let node = Node::with_topic(&[("message.type", "FIFO")]);
        for tag in ["old", "new"] {
            node.send(tag, Some("group"), &[(TAG_HEADER, tag)]);
        }
        for message in node.receive(2, HOUR_MS) {
            node.runtime.block_on(node.broker.pop().change_invisible(consumer(), message.receipt, 0)).unwrap();
        }
        let again = node
            .receive_with(|request| (request.filter, request.wait_max) = (filter, Duration::from_secs(30)))
            .unwrap();
        assert_eq!((values(&again), again[0].attempt), (vec!["new"], 2));
        node.acknowledge(again[0].receipt).unwrap();
        assert!(node.receive(2, HOUR_MS).is_empty(), "filtered messages count as consumed");
    }
}
