//! The three races that bucket epochs must decide. Each holds one response of the store while other work overtakes it.
//!
//! Random faults almost never produce them: several backups or collections must succeed within the timeout of that request.

use std::time::Duration;

use duolog_broker::Broker;
use duolog_broker::api::TopicRef;
use duolog_checker::history::Value;
use duolog_types::BrokerGroupId;
use tokio::time::{Instant, sleep};

use super::{Request, send};
use crate::bucket::Hold;
use crate::cluster::{PAUSE, SimCluster, new_topic};
use crate::workload::{Clients, batch};

/// A tiered topic with one record, in an object of its own.
const TOPIC: &str = "raced";
const VALUE: Value = Value::Sent { producer: 4_000_000_000, sequence: 0 };
const TIMEOUT: Duration = Duration::from_secs(2);
/// How long a race waits for the request to hold.
const HOLD_LIMIT: Duration = Duration::from_secs(8);
/// A broker group follows the catalog within this time.
const RECONCILING: Duration = Duration::from_millis(500);

/// Runs the races in turn. Returns whether the last one has written its backup. A leader change may spoil any of them.
pub async fn run(clients: &Clients) -> bool {
    let cluster = &clients.cluster;
    // The collector of the last race needs a manifest to read, which must not name the topic's object.
    if !cluster.bucket().objects.keys().any(|key| key.starts_with("backups/")) {
        request(clients, Request::BackUp).await;
    }
    // Two collections fence and delete an object that its writer has just verified. The writer then tries to name it.
    let collect_twice = || async { collect(clients).await && collect(clients).await };
    race(cluster, "uploads overtaken", Hold::Upload(VALUE.payload()), write_record(cluster), collect_twice()).await;
    race(cluster, "backups overtaken", Hold::NewManifest, request(clients, Request::BackUp), collect_twice()).await;

    // The name of the topic's object moves from its broker group to a backup that the collector does not know.
    let move_name = async { request(clients, Request::BackUp).await && delete_topic(cluster).await };
    let hold = Hold::ManifestAt(cluster.nodes[cluster.after(system_leader(cluster))].id);
    race(cluster, "collections overtaken", hold, request(clients, Request::Collect), move_name).await
}

/// Runs `overtaking` while a response to `victim` is held. Returns whether `overtaking` has succeeded.
async fn race(
    cluster: &SimCluster,
    name: &'static str,
    hold: Hold,
    victim: impl Future,
    overtaking: impl Future<Output = bool>,
) -> bool {
    cluster.bucket().hold = Some(hold);
    let overtake = async {
        let (end, is_held) = (Instant::now() + HOLD_LIMIT, || cluster.bucket().hold == Some(Hold::Held));
        while !is_held() && Instant::now() < end {
            sleep(PAUSE).await;
        }
        let is_overtaken = is_held() && overtaking.await;
        cluster.bucket().hold = None;
        if is_overtaken {
            cluster.bucket().count(name);
        }
        is_overtaken
    };
    tokio::join!(victim, overtake).1
}

/// Tries twice, because the leader's own collection may depose this one.
async fn collect(clients: &Clients) -> bool {
    request(clients, Request::Collect).await || request(clients, Request::Collect).await
}

/// Sends a request to the node after the system group's leader. Backups run on the leader, where a collection would wait for them.
async fn request(clients: &Clients, request: Request) -> bool {
    send(clients.clone(), system_leader(&clients.cluster) as u64, request).await.is_ok()
}

fn system_leader(cluster: &SimCluster) -> usize {
    let mut replicas = cluster.nodes.iter().map(|node| node.replica(BrokerGroupId::SYSTEM));
    replicas.position(|replica| replica.is_some_and(|replica| replica.current_leadership().is_self)).unwrap_or(0)
}

async fn write_record(cluster: &SimCluster) {
    let mut topic = new_topic(TOPIC, 1, "sync/sync".to_owned(), None);
    let configs = [("remote.storage.enable", "true"), ("local.retention.ms", "1"), ("retention.ms", "-1")];
    topic.configs.extend(configs.map(|(key, value)| (key.to_owned(), Some(value.to_owned()))));
    if cluster.create_topic(topic).await {
        // Without the record, the first and the last race have no effect.
        let _ = cluster.retry_produce(&mut 0, TOPIC, 0, batch(VALUE)).await;
    }
}

async fn delete_topic(cluster: &SimCluster) -> bool {
    let delete = |broker: Broker| async move {
        broker.controller().delete_topics(vec![TopicRef::Name(TOPIC.to_owned())], TIMEOUT).await.remove(0)
    };
    let is_deleted = cluster.retry(&mut 0, delete).await.is_ok();
    sleep(RECONCILING).await;
    is_deleted
}
