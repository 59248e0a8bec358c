//! The lag metric of a classic RocketMQ consumer that has not committed yet.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;
use duolog_broker::api::queues::Queue;
use duolog_broker::clients::{
    self, ConnectedClient, DirectDelivery, Expression, ListenerResult, LocalClients, Role, Selection,
};
use duolog_record::Record;
use duolog_simulator::{pass, scenario};
use duolog_test_broker::{TestNode, batch};
use duolog_types::{Principal, Protocol, Session};
use futures_util::future::BoxFuture;

/// A front end with one consumer, which subscribes to topic "t" in group "g".
struct OneConsumer;

impl LocalClients for OneConsumer {
    fn protocol(&self) -> Protocol {
        Protocol::Remoting
    }

    fn list(&self, _: &Selection) -> Vec<ConnectedClient> {
        vec![ConnectedClient {
            protocol: Protocol::Remoting,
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
    clients::register_calls(&other.broker, vec![Box::new(OneConsumer)]);
    pass(Duration::from_secs(1));
    leader.run(leader.prepare_metrics());
    let metrics = leader.render_metrics();
    assert!(metrics.contains("\nduolog_consumer_group_lag{group=\"g\",topic=\"t\",partition=\"0\"} 1\n"), "{metrics}");
}
