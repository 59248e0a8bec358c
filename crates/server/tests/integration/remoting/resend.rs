//! The origin of dead letters, and where `duolog message resend` stores them.

use duolog_rocketmq::testing::PulledMessage;
use duolog_types::partition_of_key;
use serde_json::{Value, json};

use super::client::{Frame, SUCCESS};
use super::setup::{broker, send_first, start};
use crate::cli::{Commands, words};
use crate::common::Cluster;

/// A cluster with one Kafka record in the last of six partitions of `inbox`. Its key belongs elsewhere.
fn with_record(message_type: &str, header: &str) -> (Cluster, PulledMessage) {
    assert!(partition_of_key(b"abc", 6) < 5);
    let cluster = start(1);
    let (commands, mut client) = (Commands::of(&cluster), broker(&cluster, 0));
    send_first(&mut client);
    commands.run(&words(&format!("topic create inbox -p 6 -c message.type={message_type}")));
    let produced = commands.produce(&words(&format!("inbox --partition 5 --key abc --header {header}")), "order\n");
    assert!(produced.status.success(), "{produced:?}");
    let message = client.call(Frame::pull("g", "inbox", 0).with("queueId", 5)).messages().remove(0);
    (cluster, message)
}

fn give_up(cluster: &Cluster, message: &PulledMessage) {
    let request = Frame::new(36, &[("group", "g"), ("delayLevel", "-1")]).with("offset", message.commit_log_offset);
    assert_eq!(broker(cluster, 0).call(request).code, SUCCESS);
}

/// The topic and the partition of the copy.
fn resend(cluster: &Cluster, options: &str) -> Value {
    let sent = Commands::of(cluster).json(&words(&format!("message resend %DLQ%g --partition 0 {options}")));
    json!([sent["topic"], sent["partition"]])
}

#[test]
fn dead_letter_returns_to_its_partition_whatever_its_producer_states() {
    let (cluster, message) = with_record("FIFO", "DLQ_ORIGIN_TOPIC=t");
    let commands = Commands::of(&cluster);
    give_up(&cluster, &message);
    assert_eq!(resend(&cluster, "--offset 0"), json!(["inbox", 5]));
    let found = commands.json(&["message", "query", "%DLQ%g", "--id", &message.properties["UNIQ_KEY"]]);
    assert!(found.to_string().contains("order"), "{found}");

    commands.run(&words("topic create other -p 6"));
    assert_eq!(resend(&cluster, "--offset 0 --to other"), json!(["other", partition_of_key(b"abc", 6)]));
    let direct = commands.produce(&words("%DLQ%g --header DLQ_ORIGIN_TOPIC=t --compression lz4"), "order\n");
    assert!(String::from_utf8_lossy(&direct.stderr).contains("only the broker"), "{direct:?}");
}

#[test]
fn dead_letter_of_a_closed_partition_is_placed_like_a_send() {
    let (cluster, message) = with_record("PRIORITY", "__PRIORITY=5");
    give_up(&cluster, &message);
    Commands::of(&cluster).run(&words("topic alter inbox -c duolog.read.queues=5 -c duolog.write.queues=5"));
    assert_eq!(resend(&cluster, "--offset 0"), json!(["inbox", 4]));
}

/// An orderly consumer writes its dead letters itself.
#[test]
fn origin_that_a_consumer_states_must_hold_the_message() {
    let (cluster, message) = with_record("FIFO", "colour=red");
    let (id, mut client) = (&message.properties["UNIQ_KEY"], broker(&cluster, 0));
    for origin in ["inbox", "t"] {
        let properties = format!("UNIQ_KEY={id};__SHARDINGKEY=abc;RETRY_TOPIC={origin};DLQ_ORIGIN_PARTITION=0");
        let letter =
            Frame::send("%RETRY%g", "changed").with("i", properties.replace('=', "\u{1}").replace(';', "\u{2}"));
        assert_eq!(client.call(letter.with("j", 17)).code, SUCCESS);
    }
    assert_eq!(resend(&cluster, "--offset 0"), json!(["inbox", 5]));
    let copy = client.call(Frame::pull("g", "inbox", 1).with("queueId", 5)).messages().remove(0);
    assert_eq!((&copy.body, &copy.properties), (&message.body, &message.properties));

    let error = Commands::of(&cluster).fails(&words("message resend %DLQ%g --partition 0 --offset 1"));
    assert!(error.contains("its original was not found"), "{error}");
    assert_eq!(resend(&cluster, "--offset 1 --to t"), json!(["t", 0]));
}
