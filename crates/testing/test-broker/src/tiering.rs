//! Moves records to the bucket. The node needs a short `retention_check_interval`.

use duolog_broker::Broker;
use duolog_broker::api::{ConfigChange, ConfigEdit, EpochCheck, OffsetQuery};
use duolog_simulator::poll_interval;
use tokio::time::{Instant, sleep};

use crate::{TIMEOUT, topic_ref};

/// Tiers a topic down to `local_bytes`, until the local start of partition 0 reaches `offset`. Later records stay local.
pub async fn tier(leader: &Broker, topic: &str, local_bytes: usize, offset: i64) {
    keep_local(leader, topic, &local_bytes.to_string()).await;
    let find =
        || leader.partitions().list_offset(topic_ref(topic), 0, OffsetQuery::EarliestLocal, EpochCheck::default());
    let started_at = Instant::now();
    while !find().await.is_ok_and(|found| found.offset.0 >= offset) {
        assert!(started_at.elapsed() < TIMEOUT, "the local start did not reach {offset}");
        sleep(poll_interval(started_at.into())).await;
    }
    keep_local(leader, topic, "-2").await;
}

async fn keep_local(broker: &Broker, topic: &str, bytes: &str) {
    let configs = [("remote.storage.enable", "true"), ("local.retention.bytes", bytes)];
    let changes = configs.map(|(key, value)| ConfigChange::Set(key.to_owned(), value.to_owned())).into();
    let altered = broker.controller().alter_topic_config(topic.to_owned(), ConfigEdit::Changes(changes), false).await;
    altered.expect("the configs are valid");
}
