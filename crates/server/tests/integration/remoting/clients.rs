//! The command line's view of classic clients, and a resend to one group.

use std::io::Write;

use serde_json::json;

use super::client::{Frame, SUCCESS};
use super::setup::{broker, send_first, start};
use crate::cli::Commands;

#[test]
fn clients_of_other_nodes_are_listed_once_and_get_a_resent_message() {
    let cluster = start(3);
    let commands = Commands::of(&cluster);
    let consumer = |group: &str, consume_type: &str, topic: &str| json!({ "groupName": group, "consumeType": consume_type, "subscriptionDataSet": [{ "topic": topic }] });
    let body = json!({
        "clientID": "c",
        "producerDataSet": [{ "groupName": "shop" }, { "groupName": "CLIENT_INNER_PRODUCER" }],
        "consumerDataSet": [
            consumer("g", "CONSUME_PASSIVELY", "t"),
            consumer("pulls", "CONSUME_ACTIVELY", "t"),
            consumer("elsewhere", "CONSUME_PASSIVELY", "u"),
        ],
    });
    let mut connections = [1, 2].map(|node| broker(&cluster, node));
    for connection in &mut connections {
        send_first(connection);
        assert_eq!(connection.call(Frame { body: body.to_string().into(), ..Frame::new(34, &[]) }).code, SUCCESS);
    }
    let client = json!({ "protocol": "remoting", "language": "JAVA", "version": "5.5.0", "nodes": [1, 2] });
    assert_eq!(
        commands.json(&["cluster", "producers"]),
        json!([{ "client_id": "c", "host": "127.0.0.1", "client": client, "group": "shop", "topics": [] }])
    );
    let details = commands.json(&["group", "describe", "g"]);
    let summary = ["protocol", "state", "members"].map(|field| details["group"][field].clone());
    assert_eq!(summary, [json!("remoting"), json!("Stable"), json!(1)]);
    assert_eq!(details["members"][0]["rocketmq"]["subscriptions"], json!({ "t": "*" }));
    assert!(details["offsets"][0]["committed"].is_null() && details["group"]["lag"].as_u64() > Some(0), "{details}");

    let resend = |group| ["message", "resend", "t", "--partition", "0", "--offset", "0", "--group", group];
    for group in ["pulls", "elsewhere", "unknown"] {
        assert!(commands.fails(&resend(group)).contains("no running RocketMQ push consumer"), "{group}");
    }
    let [mut listener, _other] = connections;
    let listening = std::thread::spawn(move || {
        // Go gives the result by its position.
        for result in [json!("CR_LATER"), json!(0)] {
            let request = std::iter::repeat_with(|| listener.read()).find(|frame| frame.code == 309).unwrap();
            assert!(request.body_contains("first") && request.fields["consumerGroup"] == "g", "{request:?}");
            let body = json!({ "consumeResult": result }).to_string().into();
            let response = Frame { opaque: request.opaque, flag: 1, body, ..Frame::new(SUCCESS, &[]) };
            listener.socket.write_all(&response.encode()).unwrap();
        }
        listener
    });
    assert!(commands.fails(&resend("g")).contains("CR_LATER"));
    assert_eq!(commands.json(&resend("g")), json!({ "client_id": "c", "failure": null }));
    listening.join().unwrap();
}

#[test]
fn the_connections_of_a_client_are_one_row_of_the_heaviest_clients() {
    let cluster = start(1);
    let commands = Commands::of(&cluster);
    let mut connections = [0, 0].map(|node| broker(&cluster, node));
    for connection in &mut connections {
        let body = json!({ "clientID": "c", "producerDataSet": [{ "groupName": "shop" }] }).to_string().into();
        assert_eq!(connection.call(Frame { body, ..Frame::new(34, &[]) }).code, SUCCESS);
    }
    let list = commands.json(&["cluster", "clients", "--sort", "connections", "--limit", "1"]);
    let row = ["user", "host", "protocol", "client_id", "connections"].map(|field| &list["clients"][0][field]);
    assert_eq!(json!(row), json!(["ANONYMOUS", "127.0.0.1", "remoting", "c", 2]), "{list}");
    assert_eq!(list["pools"][0]["name"], "requests");
    assert!(commands.fails(&["cluster", "clients", "--limit", "1001"]).contains("at most 1000"));
}
