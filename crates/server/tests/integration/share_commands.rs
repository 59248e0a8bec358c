//! Share groups in the command line, the admin API and the metrics.

use kafka_protocol::messages::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic};
use kafka_protocol::messages::{GroupId, ShareFetchRequest, ShareGroupHeartbeatRequest};
use serde_json::json;

use crate::cli::Commands;
use crate::common::{Client, Cluster, Layout, text, topic_name, wait_for};

pub const ACCEPT: i8 = 1;
const REJECT: i8 = 3;

pub fn heartbeat(client: &mut Client, epoch: i32) {
    let request = ShareGroupHeartbeatRequest::default()
        .with_group_id(GroupId(text("workers")))
        .with_member_id(text("m"))
        .with_member_epoch(epoch)
        .with_subscribed_topic_names(Some(vec![topic_name("t")]));
    wait_for("the coordinator responds", || client.call(1, &request).unwrap().error_code == 0);
}

/// Fetches from topic "t" for the share group "workers", without a wait.
pub fn share_fetch(client: &mut Client, epoch: i32, acknowledgements: Vec<AcknowledgementBatch>) {
    let partitions = vec![FetchPartition::default().with_acknowledgement_batches(acknowledgements)];
    let topic = FetchTopic::default().with_topic_id(client.metadata("t").unwrap().topics[0].topic_id);
    let request = ShareFetchRequest::default()
        .with_group_id(Some(GroupId(text("workers"))))
        .with_member_id(Some(text("m")))
        .with_share_session_epoch(epoch)
        .with_max_records(100)
        .with_topics(vec![topic.with_partitions(partitions)]);
    let response = client.call(1, &request).unwrap();
    let partition = &response.responses[0].partitions[0];
    assert_eq!((partition.error_code, partition.acknowledge_error_code), (0, 0), "{response:?}");
}

#[test]
fn share_group_is_shown_reset_and_deleted() {
    let layout = Layout { nodes: 1, broker_groups: 2, tables: "" };
    let cluster = Cluster::with_records(layout, "t", ["a", "b", "c", "d", "e"].map(str::to_owned).into_iter());
    let (commands, node) = (Commands::of(&cluster), cluster.node(0));
    let run = |line: &str| commands.run(&Vec::from_iter(line.split(' ')));
    run("topic create letters -p 1 -c errors.deadletterqueue.group.enable=true");
    run("group alter workers -c share.auto.offset.reset=earliest -c errors.deadletterqueue.topic.name=letters \
         -c share.record.lock.duration.ms=600000 -c share.session.timeout.ms=600000");
    let mut client = node.client();
    heartbeat(&mut client, 0);
    share_fetch(&mut client, 0, Vec::new());
    let acknowledge = |offset, kind| {
        AcknowledgementBatch::default()
            .with_first_offset(offset)
            .with_last_offset(offset)
            .with_acknowledge_types(vec![kind])
    };
    share_fetch(&mut client, 1, vec![acknowledge(0, ACCEPT), acknowledge(3, REJECT)]);
    assert_eq!(cluster.produce("t", "f").error_code, 0);

    let progress = || {
        let details = commands.json(&["group", "describe", "workers"]);
        json!(["committed", "lag", "in_flight"].map(|field| &details["offsets"][0][field]))
    };
    wait_for("the rejected record is settled", || progress() == json!([1, 4, 3]));
    let group = &commands.json(&["group", "list"])[0];
    assert_eq!(
        json!(["protocol", "members", "lag", "in_flight"].map(|field| &group[field])),
        json!(["share", 1, 4, 3])
    );
    assert!(group["lag_ms"].is_u64() && group["last_commit_ms"].is_null(), "{group}");
    let described = run("group describe workers");
    assert!(described.contains("IN FLIGHT") && described.contains("dead letters in letters: 1"), "{described}");
    assert!(node.get("/api/v1/groups/workers/dead-letters").unwrap().1.contains("__dlq.errors.offset"));
    let lag = || node.metric("duolog_consumer_group_lag{group=\"workers\"");
    assert_eq!((lag(), node.metric("duolog_share_group_in_flight_records{")), (4, 3));
    assert_eq!(node.metric("duolog_share_records_total{event=\"rejected\"}"), 1);
    // The dead letter has no copy, so the original is read.
    run("message resend letters --partition 0 --offset 0");
    assert_eq!(run("consume t --from-beginning --until-end"), "a\nb\nc\nd\ne\nf\nd\n");

    let seek = ["group", "seek", "workers", "--by", "1", "--execute"];
    assert!(commands.fails(&seek).contains("1 member"));
    heartbeat(&mut client, -1);
    commands.run(&seek);
    assert_eq!(progress(), json!([2, 5, 0]));
    run("group delete workers --yes");
    assert_eq!((commands.json(&["group", "list"]), lag()), (json!([]), 0));
}

#[test]
fn record_that_fits_only_compressed_is_resent() {
    let cluster = Cluster::start(Layout { nodes: 1, broker_groups: 2, tables: "" });
    let commands = Commands::of(&cluster);
    let run = |line: &str| commands.run(&Vec::from_iter(line.split(' ')));
    run("topic create t -p 1 -c max.message.bytes=1000");
    let line = "v".repeat(5_000) + "\n";
    let produced = commands.produce(&["t", "--compression", "lz4"], &line);
    assert!(produced.status.success(), "{produced:?}");
    run("message resend t --partition 0 --offset 0");
    assert_eq!(run("consume t --from-beginning --until-end"), line.repeat(2));
}
