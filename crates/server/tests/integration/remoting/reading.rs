//! Requests in the forms of other languages' clients, and requests that cannot be read.

use serde_json::json;

use super::client::{Frame, SUCCESS};
use super::setup::{broker, start};
use crate::common::wait_for;

#[test]
fn heartbeat_of_the_cpp_client_is_read_and_unreadable_requests_are_reported() {
    let cluster = start(1);
    let (node, mut client) = (cluster.node(0), broker(&cluster, 0));
    let heartbeat = |version| {
        let consumer = json!({
            "groupName": "g", "consumeType": 1, "messageModel": 0, "consumeFromWhere": 4,
            "subscriptionDataSet": [{ "topic": "t", "subString": "*", "subVersion": version }],
        });
        Frame {
            body: json!({ "clientID": "c", "consumerDataSet": [consumer] }).to_string().into(),
            ..Frame::new(34, &[])
        }
    };
    assert_eq!(client.call(heartbeat("17")).code, SUCCESS);
    let group = client.call(Frame::new(203, &[("consumerGroup", "g")])).json();
    assert_eq!(
        ["consumeType", "messageModel", "consumeFromWhere"].map(|name| &group[name]),
        ["CONSUME_PASSIVELY", "BROADCASTING", "CONSUME_FROM_FIRST_OFFSET"]
    );
    assert_eq!(group["subscriptionTable"]["t"]["subVersion"], 17);

    for request in [Frame::route("unknown"), heartbeat("soon"), Frame::new(203, &[]), Frame::new(9_999, &[])] {
        assert_ne!(client.call(request).code, SUCCESS);
    }
    assert_eq!(node.metric("duolog_remoting_unreadable_requests_total"), 3);
    broker(&cluster, 0).write(Frame::new(9_998, &[]).one_way());
    wait_for("the second client's warning", || node.output().contains("code 9998"));
    assert_eq!(node.output().matches("cannot read a request").count(), 2);
}
