//! Light message queues: locks, assignments, resets and the deletion of a group.

use serde_json::{Value, json};

use super::client::{Client, Frame, SUCCESS};
use super::setup::{broker, send_first, start};
use crate::cli::Commands;
use crate::common::Cluster;

const QUEUE: &str = "%LMQ%a";
const LOCK: i32 = 41;
const UNLOCK: i32 = 42;
const PULL_OFFSET_MOVED: i32 = 21;
const QUERY_NOT_FOUND: i32 = 22;

/// A node with the offsets 0 and 1 in [`QUEUE`].
fn start_with_messages() -> (Cluster, Client) {
    let cluster = start(1);
    let mut client = broker(&cluster, 0);
    send_first(&mut client);
    for offset in 0..2 {
        let send = Frame::send("t", "hello").with("i", format!("INNER_MULTI_DISPATCH\u{1}{QUEUE}\u{2}"));
        assert_eq!(client.call(send).code, SUCCESS);
        assert_eq!(client.call(Frame::pull("g", QUEUE, offset)).code, SUCCESS);
    }
    (cluster, client)
}

fn with_body(code: i32, body: &Value) -> Frame {
    Frame { body: body.to_string().into(), ..Frame::new(code, &[]) }
}

fn queue(topic: &str) -> Value {
    json!({ "brokerName": "broker-1", "topic": topic, "queueId": 0 })
}

fn subscribe(client: &mut Client, model: &str) {
    let consumer = json!({ "groupName": "g", "messageModel": model, "subscriptionDataSet": [{ "topic": QUEUE }] });
    assert_eq!(client.call(with_body(34, &json!({ "clientID": "c", "consumerDataSet": [consumer] }))).code, SUCCESS);
}

/// Commits offset 2, and returns the group's offset.
fn commit_end(client: &mut Client, group: &str) -> String {
    let commit = Frame::new(15, &[("consumerGroup", group), ("topic", QUEUE), ("commitOffset", "2")]);
    assert_eq!(client.call(commit).code, SUCCESS);
    client.call(Frame::query_offset(group, QUEUE)).fields["offset"].clone()
}

#[test]
fn each_queue_has_its_own_lock_even_before_its_first_message() {
    let (_cluster, mut client) = start_with_messages();
    let mut call = |code: i32, id: &str, topic: &str| {
        client.call(with_body(code, &json!({ "consumerGroup": "g", "clientId": id, "mqSet": [queue(topic)] })))
    };
    assert_eq!(call(LOCK, "owner", QUEUE).json()["lockOKMQSet"], json!([queue(QUEUE)]));
    assert_eq!(call(LOCK, "rival", QUEUE).json()["lockOKMQSet"], json!([]));
    assert_eq!(call(LOCK, "rival", "%LMQ%b").json()["lockOKMQSet"], json!([queue("%LMQ%b")]));
    assert_eq!(call(UNLOCK, "owner", QUEUE).code, SUCCESS);
    assert_eq!(call(LOCK, "rival", QUEUE).json()["lockOKMQSet"], json!([queue(QUEUE)]));
}

#[test]
fn subscriber_in_a_pop_group_is_told_to_pull() {
    let (cluster, mut client) = start_with_messages();
    let mut other = broker(&cluster, 0);
    assert_eq!(other.call(Frame::heartbeat("a", "g")).code, SUCCESS);
    subscribe(&mut client, "CLUSTERING");
    let body = json!({ "topic": QUEUE, "consumerGroup": "g", "clientId": "c", "mode": "POP" });
    assert_eq!(client.call(with_body(401, &body)).code, SUCCESS);
    let assigned = client.call(with_body(400, &body)).json();
    assert_eq!(assigned["messageQueueAssignments"], json!([{ "messageQueue": queue(QUEUE), "mode": "PULL" }]));
}

#[test]
fn reset_is_pending_until_a_pull_follows_it() {
    for (model, while_pending) in [("CLUSTERING", "0"), ("BROADCASTING", "2")] {
        let (cluster, mut client) = start_with_messages();
        subscribe(&mut client, model);
        client.write(Frame::pull("g", QUEUE, 2));
        let reset = Frame::new(222, &[("group", "g"), ("topic", QUEUE), ("timestamp", "0")]);
        assert_eq!(broker(&cluster, 0).call(reset).code, SUCCESS);
        let moved = client.response();
        assert_eq!((moved.code, moved.fields["nextBeginOffset"].as_str()), (PULL_OFFSET_MOVED, "0"), "{model}");
        assert_eq!(commit_end(&mut client, "g"), while_pending);
        assert_eq!(client.call(Frame::pull("g", QUEUE, 2)).fields["nextBeginOffset"], "0", "{model}");
        for offset in 0..2 {
            assert_eq!(client.call(Frame::pull("g", QUEUE, offset)).code, SUCCESS, "{model}");
        }
        assert_eq!(commit_end(&mut client, "g"), "2");
    }
}

#[test]
fn only_a_deleted_group_loses_its_offsets() {
    let (cluster, mut client) = start_with_messages();
    let groups = ["by-mqadmin", "by-duolog", "kept"];
    assert_eq!(groups.map(|group| commit_end(&mut client, group)), ["2"; 3]);
    assert_eq!(client.call(Frame::new(207, &[("groupName", "by-mqadmin"), ("cleanOffset", "true")])).code, SUCCESS);
    Commands::of(&cluster).run(&["group", "delete", "by-duolog", "--yes"]);
    let codes = groups.map(|group| client.call(Frame::query_offset(group, QUEUE)).code);
    assert_eq!(codes, [QUERY_NOT_FOUND, QUERY_NOT_FOUND, SUCCESS]);
}
