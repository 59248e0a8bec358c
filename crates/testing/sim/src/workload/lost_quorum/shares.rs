//! Share consumers that start at the end, and acknowledge nothing.

use duolog_broker::Broker;
use duolog_broker::api::GroupId;
use duolog_checker::history::PartitionKey;
use duolog_types::{Offset, TopicId, TopicPartition};
use kafka_protocol::messages::ShareFetchRequest;
use kafka_protocol::messages::share_fetch_request::{FetchPartition, FetchTopic};

use crate::cluster::kafka::text;
use crate::cluster::links::Reader;
use crate::workload::Clients;

/// Fetches once, and returns the committed start of the group. `None` if no node serves the partition.
pub(super) async fn start_offset(clients: &Clients, group: &str, key: PartitionKey) -> Option<Offset> {
    let cluster = &clients.cluster;
    for node in cluster.present() {
        let led = cluster.led_by(node, &[cluster.topic_name(key)]).await;
        let Some(led) = led.into_iter().find(|led| led.partition == key.partition) else { continue };
        let partitions = vec![FetchPartition::default().with_partition_index(key.partition)];
        let request = ShareFetchRequest::default()
            .with_group_id(Some(text(group)))
            .with_member_id(Some(text(&format!("consumer-{}", clients.number()))))
            .with_max_wait_ms(100)
            .with_min_bytes(1)
            .with_max_records(1)
            .with_batch_size(1)
            .with_topics(vec![FetchTopic::default().with_topic_id(led.topic_id).with_partitions(partitions)]);
        cluster.connect(node, Reader::MayStop).share_fetch(request, true).await.ok()?;
        let partition = TopicPartition { topic: TopicId(led.topic_id.into_bytes()), partition: key.partition as u32 };
        let group = GroupId(group.to_owned());
        let describe = move |broker: Broker| async move {
            broker.partitions().share_progress(&group, &[partition]).await.remove(0)
        };
        return Some(cluster.attempt(node, describe).await.ok()??.start_offset);
    }
    None
}
