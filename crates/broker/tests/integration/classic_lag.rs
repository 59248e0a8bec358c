//! The lag metric and the deletion of a group whose RocketMQ consumer has not committed yet.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;
use duolog_broker::api::queues::Queue;
use duolog_broker::api::{ConfigEdit, GroupError, GroupId};
use duolog_broker::clients::{
    self, ConnectedClient, DirectDelivery, Expression, ListenerResult, LocalClients, Role, Selection,
};
use duolog_record::Record;
use duolog_simulator::{pass, scenario};
use duolog_test_broker::{TestNode, batch, topic_ref};
use duolog_types::{Principal, Protocol, Session};
use futures_util::future::BoxFuture;

/// A front end with one consumer, which subscribes to topic "t" in group "g".
struct OneConsumer(Protocol);

impl LocalClients for OneConsumer {
    fn protocol(&self) -> Protocol {
        self.0
    }

    fn list(&self, _: &Selection) -> Vec<ConnectedClient> {
        vec![ConnectedClient {
            protocol: self.0,
            client_id: "c".to_owned(),
            group: Some("g".to_owned()),
            role: Role::PushConsumer,
            session: Session::new(Principal::Anonymous, Ipv4Addr::LOCALHOST.into(), "remoting".into()),
            language: "JAVA".to_owned(),
            version: "5.5.0".to_owned(),
            is_broadcasting: false,
            topics: [("t".to_owned(), Expression::default())].into(),
            started_at: None,
            nodes: Vec::new(),
        }]
    }

    fn encode(&self, _: &Record, _: &Queue, _: SocketAddr) -> Bytes {
        unreachable!("a scrape encodes no message")
    }

    fn deliver(&self, _: DirectDelivery) -> BoxFuture<'_, Result<ListenerResult, String>> {
        unreachable!("a scrape delivers no message")
    }
}

#[scenario]
fn leader_reports_a_consumer_that_is_connected_to_another_node() {
    let [leader, other, _third] = TestNode::cluster(&|_, _| {});
    leader.create_topic("t", 1, &[]);
    leader.produce("t", 0, batch("waiting"));
    clients::register_calls(other.broker.operations(), vec![Box::new(OneConsumer(Protocol::Remoting))]);
    pass(Duration::from_secs(1));
    leader.run(leader.operations().prepare_metrics());
    let metrics = leader.operations().render_metrics();
    assert!(metrics.contains("\nduolog_consumer_group_lag{group=\"g\",topic=\"t\",partition=\"0\"} 1\n"), "{metrics}");
}

#[scenario]
fn grpc_consumer_that_has_not_received_lags_from_its_start() {
    let node = TestNode::start().with_topic("t", 1);
    node.produce("t", 0, batch("old"));
    pass(Duration::from_secs(1));
    let between = node.clock().now().0.to_string();
    node.produce("t", 0, batch("new"));
    clients::register_calls(node.broker.operations(), vec![Box::new(OneConsumer(Protocol::Rocketmq))]);
    for (start, lag) in [("first", 2), (&between, 1), ("last", 0)] {
        let edit = ConfigEdit::Replacement(vec![("consumption.start".to_owned(), start.to_owned())]);
        node.run(node.controller().alter_group_config(GroupId("g".to_owned()), edit, false)).unwrap();
        node.run(node.operations().prepare_metrics());
        let line = format!("\nduolog_consumer_group_lag{{group=\"g\",topic=\"t\",partition=\"0\"}} {lag}\n");
        assert!(node.operations().render_metrics().contains(&line), "{start}");
    }
}

#[scenario]
fn kafka_tools_do_not_delete_the_progress_of_a_running_consumer() {
    let node = TestNode::start().with_topic("t", 1);
    clients::register_calls(node.broker.operations(), vec![Box::new(OneConsumer(Protocol::Rocketmq))]);
    let group = GroupId("g".to_owned());
    let partition = crate::resets::partition(&node.broker);
    node.run(node.groups().commit_at_coordinator(&group, vec![(partition, duolog_types::Offset(0))])).unwrap();
    assert_eq!(node.run(node.operations().delete_unused_group(group.clone())), Err(GroupError::NonEmptyGroup.into()));
    let deleted = node.run(node.operations().delete_unused_offsets(group, vec![(topic_ref("t"), 0)]));
    assert_eq!(deleted, Ok(vec![Err(GroupError::GroupSubscribedToTopic.into())]));
}

#[scenario]
fn leader_without_a_quorum_reports_no_lag() {
    let [leader, second, third] = TestNode::cluster(&|_, _| {});
    leader.create_topic("t", 1, &[]);
    let commit = vec![(crate::resets::partition(&leader.broker), duolog_types::Offset(0))];
    leader.run(leader.groups().commit_at_coordinator(&GroupId("g".to_owned()), commit)).unwrap();
    let reported = || {
        ["lag{", "lag_cut 1"]
            .map(|name| leader.operations().render_metrics().contains(&format!("\nduolog_consumer_group_{name}")))
    };
    assert_eq!(reported(), [true, false]);
    drop((second, third));
    pass(Duration::from_secs(30));
    assert_eq!(reported(), [false, true]);
}
