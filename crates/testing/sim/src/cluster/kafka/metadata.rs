//! Metadata requests.

use kafka_protocol::messages::MetadataRequest;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use uuid::Uuid;

use super::text;
use crate::cluster::SimCluster;

const VERSION: i16 = 13;

/// A partition that a node claims to lead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LedPartition {
    /// The position of its topic among the requested ones.
    pub topic: u16,
    pub topic_id: Uuid,
    pub partition: i32,
    pub leader_epoch: i32,
}

impl SimCluster {
    /// The partitions of these topics that a node leads, by its own metadata. Empty if it does not respond.
    pub async fn led_by(&self, node: usize, topics: &[&str]) -> Vec<LedPartition> {
        let named = topics.iter().map(|name| MetadataRequestTopic::default().with_name(Some(text(name))));
        let request =
            MetadataRequest::default().with_topics(Some(named.collect())).with_allow_auto_topic_creation(false);
        let mut led = Vec::new();
        for found in self.call(node, VERSION, &request).await.unwrap_or_default().topics {
            let topic =
                topics.iter().position(|name| found.name == Some(text(name))).expect("a requested topic") as u16;
            let own = found.partitions.iter().filter(|of| of.leader_id.0 == self.nodes[node].id.cast_signed());
            led.extend(own.map(|of| LedPartition {
                topic,
                topic_id: found.topic_id,
                partition: of.partition_index,
                leader_epoch: of.leader_epoch,
            }));
        }
        led
    }
}
