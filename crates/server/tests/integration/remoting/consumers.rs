//! Queue locks, offset commits and offset resets.

use serde_json::{Value, json};

use super::client::{Client, Frame, LIMIT, SUCCESS};
use super::setup::{broker, send_first, start};
use crate::common::{Cluster, wait_for};

const LOCK: i32 = 41;
const UNLOCK: i32 = 42;
const PULL_OFFSET_MOVED: i32 = 21;

/// A node with the offsets 0 to 2 in topic `t`, for which group `g` has committed offset 0.
fn start_with_messages() -> (Cluster, Client) {
    let cluster = start(1);
    let mut client = broker(&cluster, 0);
    send_first(&mut client);
    for body in ["second", "third"] {
        assert_eq!(client.call(Frame::send("t", body)).code, SUCCESS);
    }
    wait_for("the first commit", LIMIT, || client.call(commit(0)).code == SUCCESS);
    (cluster, client)
}

fn commit(offset: i64) -> Frame {
    Frame::new(15, &[("consumerGroup", "g"), ("topic", "t"), ("queueId", "0")]).with("commitOffset", offset)
}

fn committed(client: &mut Client) -> String {
    client.call(Frame::query_offset("g", "t")).fields["offset"].clone()
}

/// A request to lock or unlock these queues of topic `t`.
fn locks(code: i32, client_id: &str, queue_ids: &[i32]) -> Frame {
    let queues: Vec<Value> =
        queue_ids.iter().map(|id| json!({ "brokerName": "broker-1", "topic": "t", "queueId": id })).collect();
    let body = json!({ "consumerGroup": "g", "clientId": client_id, "mqSet": queues });
    Frame { body: body.to_string().into(), ..Frame::new(code, &[]) }
}

fn gets_lock(client: &mut Client, client_id: &str) -> bool {
    client.call(locks(LOCK, client_id, &[0])).json()["lockOKMQSet"] != json!([])
}

/// Sends requests without waiting. Panics unless they succeed in the same order.
#[track_caller]
fn assert_served_in_order(client: &mut Client, requests: Vec<Frame>) {
    let opaques: Vec<i32> = requests.into_iter().map(|request| client.write(request)).collect();
    for opaque in opaques {
        let response = client.response();
        assert_eq!((response.opaque, response.code), (opaque, SUCCESS), "{response:?}");
    }
}

#[test]
fn unlock_waits_for_the_earlier_commits_of_its_connection() {
    let (cluster, mut owner) = start_with_messages();
    let mut successor = broker(&cluster, 0);
    for offset in [1, 2, 3].repeat(5) {
        assert!(gets_lock(&mut owner, "owner"));
        // An unlock of no queues needs no replication, so it would overtake the commit.
        let requests = vec![commit(offset), locks(UNLOCK, "owner", &[]), locks(UNLOCK, "owner", &[0])];
        assert_served_in_order(&mut owner, requests);
        assert!(gets_lock(&mut successor, "successor"));
        assert_eq!(committed(&mut successor), offset.to_string());
        assert_eq!(successor.call(locks(UNLOCK, "successor", &[0])).code, SUCCESS);
    }
}

#[test]
fn lock_waits_for_the_earlier_unlocks_of_its_connection() {
    let (cluster, mut owner) = start_with_messages();
    let mut rival = broker(&cluster, 0);
    assert!(gets_lock(&mut owner, "owner"));
    for offset in [1, 2, 3].repeat(5) {
        // The commit delays the unlock. If the lock overtook it, the unlock would release that lock.
        let requests = vec![commit(offset), locks(UNLOCK, "owner", &[0]), locks(LOCK, "owner", &[0])];
        assert_served_in_order(&mut owner, requests);
        assert!(!gets_lock(&mut rival, "rival"));
    }
}

#[test]
fn reset_moves_pulls_until_one_arrives_at_its_offset() {
    let (cluster, mut consumer) = start_with_messages();
    assert_eq!(consumer.call(Frame::heartbeat("c", "g")).code, SUCCESS);
    let held = consumer.write(Frame::pull("g", "t", 3));
    let mut other = broker(&cluster, 0);
    let reset = Frame::new(222, &[("group", "g"), ("topic", "t"), ("queueId", "0"), ("timestamp", "0")]);
    assert_eq!(other.call(reset.with("offset", 1)).code, SUCCESS);
    assert_eq!(committed(&mut other), "1");

    let first = consumer.response();
    assert_eq!(first.opaque, held);
    // That response may be lost, or the queue may have a new owner.
    for response in [first, consumer.call(Frame::pull("g", "t", 3)), other.call(Frame::pull("g", "t", 2))] {
        assert_eq!((response.code, response.fields["nextBeginOffset"].as_str()), (PULL_OFFSET_MOVED, "1"));
    }
    assert!(other.call(Frame::pull("other-group", "t", 2)).body_contains("third"));

    assert!(consumer.call(Frame::pull("g", "t", 1)).body_contains("second"));
    assert!(consumer.call(Frame::pull("g", "t", 2)).body_contains("third"), "the reset has ended");
}
