//! An at-least-once pipeline, which shows whether a backup is from one instant.
//!
//! Step n writes record n to each partition in turn, and then commits offset n + 1. Each request follows the acknowledgement of the
//! previous one, and the partitions are in different broker groups. So a restored cluster must hold a prefix of the requests.

use duolog_broker::Broker;
use duolog_broker::api::{GroupId, TopicRef};
use duolog_checker::history::Value;
use duolog_types::{Offset, TopicPartition};
use tokio::time::sleep;

use crate::cluster::{PAUSE, new_topic};
use crate::workload::replicas;
use crate::workload::{Clients, batch};

const TOPIC: &str = "pipeline";
const PARTITIONS: i32 = 2;

fn group() -> GroupId {
    GroupId(TOPIC.to_owned())
}

/// Runs until the last backup is written.
pub async fn run(clients: Clients) {
    let (cluster, mut nodes) = (&clients.cluster, [0; PARTITIONS as usize + 1]);
    while !cluster.create_topic(new_topic(TOPIC, PARTITIONS, "sync/sync".to_owned(), None)).await {}
    let mut request = 0;
    while clients.is_backing_up.get() {
        let (step, partition) = (request / (PARTITIONS + 1), request % (PARTITIONS + 1));
        let node = &mut nodes[partition as usize];
        let commit = move |broker: Broker| async move {
            let topic = broker.metadata().topic_head(&TopicRef::Name(TOPIC.to_owned()))?.id;
            let offsets = vec![(TopicPartition { topic, partition: 0 }, Offset(i64::from(step) + 1))];
            broker.groups().commit_at_coordinator(&group(), offsets).await
        };
        let is_acknowledged = if partition < PARTITIONS {
            let records = batch(Value::Sent { producer: 0, sequence: step as u64 });
            cluster.retry_produce(node, TOPIC, partition, records).await.is_ok()
        } else {
            cluster.retry(node, commit).await.is_ok()
        };
        if is_acknowledged { request += 1 } else { sleep(PAUSE).await }
    }
}

/// Checks a restored cluster.
pub async fn check(restored: &Clients) -> Result<(), String> {
    let has_topic = |broker: &Broker| broker.metadata().topic_names().iter().any(|name| name == TOPIC);
    if restored.cluster.nodes[0].inspect(has_topic) == Some(false) {
        return Ok(());
    }
    let mut steps = [0; PARTITIONS as usize];
    for (partition, count) in (0..).zip(&mut steps) {
        for (_, value) in replicas::read_partition(restored, 0, TOPIC, partition).await? {
            let Value::Sent { sequence, .. } = value else { return Err(format!("{TOPIC} has the record {value:?}")) };
            *count = (sequence.cast_signed() + 1).max(*count);
        }
    }
    let fetch = |broker: Broker| async move { broker.groups().fetch_at_coordinator(&group(), None).await };
    let offsets = restored.cluster.retry(&mut 0, fetch).await.map_err(|failure| format!("{failure:?}"))?;
    let committed = offsets.first().map_or(0, |(_, offset)| offset.0);
    // A late attempt of a commit may have lowered the offset, so it has no lower bound.
    let [first, second] = steps;
    if committed <= second && (second..=second + 1).contains(&first) {
        return Ok(());
    }
    Err(format!("the backup is not from one instant: {TOPIC} has the steps {steps:?}, and {committed} are committed"))
}
