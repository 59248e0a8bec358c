//! A broker's statistics across changes of its leader.

use super::client::{Frame, SUCCESS};
use super::setup::{broker, send_first, start};
use crate::cli::Commands;
use crate::common::wait_for;

#[test]
fn statistics_include_what_former_leaders_served() {
    let cluster = start(3);
    let mut client = broker(&cluster, 0);
    send_first(&mut client);
    let mut status = |key: &str| {
        let response = client.call(Frame::new(28, &[]));
        (response.code == SUCCESS).then(|| response.json()["table"][key].as_str().unwrap().to_owned())
    };
    let mut consumer = broker(&cluster, 1);
    assert!(consumer.call(Frame::pull("g", "t", 0).with("maxMsgNums", 1)).body_contains("first"));
    let former = status("leaderNodeId").unwrap();
    Commands::of(&cluster).run(&["cluster", "drain", "--id", &former, "--force", "--no-wait"]);
    wait_for("another leader", || status("leaderNodeId").is_some_and(|leader| leader != former));
    assert!(consumer.call(Frame::pull("g", "t", 0).with("maxMsgNums", 1)).body_contains("first"));

    wait_for("both reads", || status("msgGetTotalTodayNow").as_deref() == Some("2"));
    let response = consumer.call(Frame::new(315, &[("statsName", "GROUP_GET_NUMS"), ("statsKey", "t@g")]));
    assert_eq!(response.json()["statsDay"]["sum"], 2, "{response:?}");
}
