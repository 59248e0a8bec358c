//! What the golden cluster holds: the requests that write it, and the checks that read it.
//!
//! The checks hold at any time after the writing. Nothing expires, and each timer leads to the result that they wait for.

use std::time::UNIX_EPOCH;

use duolog_record::BatchBuilder;
use duolog_rocketmq::testing::{Frame, SUCCESS};
use duolog_types::{ProducerEpoch, ProducerId, TimestampMs};
use kafka_protocol::messages::share_fetch_request::AcknowledgementBatch;
use serde_json::{Value, json};

use super::TABLES;
use crate::cli::Commands;
use crate::common::{Cluster, wait_for, wait_for_some};
use crate::kafka_transactions::Producer;
use crate::remoting;
use crate::share_commands::{ACCEPT, heartbeat, share_fetch};

const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];
const PASSWORD: &str = "golden-password";
const SECRET: &str = "golden-secret";
/// Longer than the rest of the writing, and shorter than the limit of a wait.
const DELAY_MS: u128 = 40_000;

pub fn run(cluster: &Cluster, line: &str) -> String {
    Commands::of(cluster).run(&Vec::from_iter(line.split(' ')))
}

pub fn query(cluster: &Cluster, line: &str) -> Value {
    Commands::of(cluster).json(&Vec::from_iter(line.split(' ')))
}

pub fn produce(cluster: &Cluster, arguments: &str, lines: &str) {
    let output = Commands::of(cluster).produce(&Vec::from_iter(arguments.split(' ')), lines);
    assert!(output.status.success(), "{arguments}: {output:?}");
}

/// The committed records of a topic.
pub fn read(cluster: &Cluster, topic: &str, format: &str) -> String {
    run(cluster, &format!("consume {topic} --from-beginning --until-end --isolation-level read_committed -f {format};"))
}

/// Sends the same idempotent batch each time, and returns its offset.
fn produce_once(cluster: &Cluster) -> i64 {
    let mut batch = BatchBuilder::new().producer(ProducerId(999), ProducerEpoch(0), 0);
    batch.push(TimestampMs(1_000), None, Some(b"once")).unwrap();
    let batch = batch.build().unwrap().into_bytes();
    let send = || {
        cluster
            .node(0)
            .client()
            .produce_records("idempotent", 0, batch.clone())
            .ok()
            .filter(|result| result.error_code == 0)
    };
    wait_for_some("the batch is acknowledged", send).offset
}

/// Writes the records that end up in packs and tiered objects, and the catalog.
pub fn write_older(cluster: &Cluster) {
    for line in [
        "topic defaults --config retention.ms=-1",
        "topic create t -p 1",
        "topic create tiered -p 1 -c remote.storage.enable=true -c local.retention.ms=1ms",
        "topic create compacted -p 1 -c cleanup.policy=compact -c max.compaction.lag.ms=1",
        "topic create transfers -p 1",
        "topic create idempotent -p 1",
        "topic create checks -p 1",
        "topic create prepared -p 1 -c duolog.check.topic=checks",
        "topic create delayed -p 1 -c message.type=DELAY",
        "topic create chats -p 1 -c message.type=LITE",
        "topic create tail -p 1",
        &format!("user create shop --new-password {PASSWORD} --secret {SECRET}"),
        "acl create --user shop --operation read --topic t --group readers",
        "quota set --for-user shop --produce 1048576",
        "group alter workers -c share.auto.offset.reset=earliest",
    ] {
        run(cluster, line);
    }
    for codec in CODECS {
        produce(cluster, &format!("t -k key-{codec} -H codec={codec} -z {codec}"), codec);
    }
    produce(cluster, "tiered", "a\nb\nc\n");
    produce(cluster, "compacted -K :", "a:old\nb:kept\na:new\n");
    wait_for("the records are only in the bucket", || {
        query(cluster, "topic describe tiered")["partitions"][0]["local_start_offset"] == 3
    });
    wait_for("compaction", || read(cluster, "compacted", "%v") == "kept;new;");
    cluster.pack_through("key-none");
}

/// Writes the records that stay in segments, and the progress of consumers.
pub fn write_newer(cluster: &Cluster) {
    for value in ["committed", "aborted", "open"] {
        // A new producer aborts the open transaction of its predecessor.
        let mut producer = Producer::init(cluster, "bank");
        producer.write(cluster, &["transfers"], value);
        assert!(value != "committed" || producer.commit(cluster) == 0);
    }
    produce_once(cluster);
    produce(cluster, "chats -H duolog.lite-topic=room-7", "hello");
    produce(cluster, "prepared -H duolog.prepare=order-7", "paid");
    run(cluster, "consume t --group billing --from-beginning --max-records 2");
    let mut client = cluster.node(0).client();
    heartbeat(&mut client, 0);
    share_fetch(&mut client, 0, Vec::new());
    let accepted = AcknowledgementBatch::default().with_last_offset(2).with_acknowledge_types(vec![ACCEPT]);
    share_fetch(&mut client, 1, vec![accepted]);
    heartbeat(&mut client, -1);
    let due = UNIX_EPOCH.elapsed().unwrap().as_millis() + DELAY_MS;
    produce(cluster, &format!("delayed -H duolog.deliver-at={due}"), "later");
}

/// Checks everything, and ends what was pending.
pub fn check(cluster: &mut Cluster) {
    check_records(cluster);
    for (group, offset) in [("billing", 2), ("workers", 3)] {
        wait_for(&format!("group {group} is at offset {offset}"), || {
            query(cluster, &format!("group describe {group}"))["offsets"][0]["committed"] == json!(offset)
        });
    }
    assert!(query(cluster, "quota list").to_string().contains("1048576"));
    check_pending(cluster);
    check_logins(cluster);
}

fn check_records(cluster: &Cluster) {
    let expected = CODECS.iter().zip(0..).map(|(codec, offset)| format!("{offset},key-{codec},codec={codec},{codec};"));
    assert_eq!(read(cluster, "t", "%o,%k,%h,%v"), expected.collect::<Vec<_>>().concat());
    assert_eq!(read(cluster, "tiered", "%o,%v"), "0,a;1,b;2,c;");
    assert_eq!(read(cluster, "compacted", "%o,%v"), "1,kept;2,new;");
    assert_eq!(read(cluster, "idempotent", "%T,%v"), "1000,once;");
    assert_eq!(produce_once(cluster), 0, "the duplicate was stored");
    // The search fails if the stored filter hides the batch.
    run(cluster, "message query t --key key-none");
    assert!(run(cluster, "topic lite chats").contains("room-7"));
}

fn check_pending(cluster: &Cluster) {
    let mut producer = Producer::init(cluster, "bank");
    producer.write(cluster, &["transfers"], "next");
    assert_eq!(producer.commit(cluster), 0);
    wait_for("the transactions have ended", || read(cluster, "transfers", "%v").ends_with("next;"));
    assert_eq!(read(cluster, "transfers", "%o,%v"), "0,committed;6,next;");

    assert_eq!(read(cluster, "prepared", "%v"), "");
    produce(cluster, "prepared -H duolog.commit=order-7", "verdict");
    wait_for("the prepared record is visible", || read(cluster, "prepared", "%v") == "paid;");
    wait_for("the delayed record is visible", || read(cluster, "delayed", "%v") == "later;");
}

/// Restarts the node with authentication and authorization.
fn check_logins(cluster: &mut Cluster) {
    let node = cluster.node_mut(0);
    assert!(node.terminate().success());
    node.extend_config(json!({"auth": {"authentication_enabled": true, "authorization_enabled": true}}));
    node.configure(TABLES);
    node.start();
    cluster.wait_ready();
    let shop = Commands::of(cluster).with_login("shop", PASSWORD);
    assert_eq!(shop.run(&["consume", "t", "--from-beginning", "--max-records", "1"]), "none\n");
    shop.fails(&["consume", "tiered", "--from-beginning", "--max-records", "1"]);
    let mut client = remoting::Client::connect(&cluster.node(0).vip_address(0));
    wait_for("the signature is accepted", || client.call(Frame::route("t").signed("shop", SECRET)).code == SUCCESS);
}
