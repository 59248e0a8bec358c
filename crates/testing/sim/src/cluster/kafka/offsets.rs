//! Queries for the offsets of a log and of a consumer group.

use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use kafka_protocol::messages::{BrokerId, ListOffsetsRequest, OffsetFetchRequest};

use super::failure::{Failure, check};
use super::text;
use crate::cluster::SimCluster;

const LIST_OFFSETS_VERSION: i16 = 9;
const OFFSET_FETCH_VERSION: i16 = 9;
const CONSUMER: BrokerId = BrokerId(-1);
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;

impl SimCluster {
    pub async fn log_start_offset(&self, node: usize, topic: &str, partition: i32) -> Result<i64, Failure> {
        self.list_offset(node, topic, partition, EARLIEST).await
    }

    pub async fn high_watermark(&self, node: usize, topic: &str, partition: i32) -> Result<i64, Failure> {
        self.list_offset(node, topic, partition, LATEST).await
    }

    async fn list_offset(&self, node: usize, topic: &str, partition: i32, timestamp: i64) -> Result<i64, Failure> {
        let partition = ListOffsetsPartition::default().with_partition_index(partition).with_timestamp(timestamp);
        let topic = ListOffsetsTopic::default().with_name(text(topic)).with_partitions(vec![partition]);
        let request = ListOffsetsRequest::default().with_replica_id(CONSUMER).with_topics(vec![topic]);
        let response = self.call(node, LIST_OFFSETS_VERSION, &request).await?;
        let found = &response.topics[0].partitions[0];
        check(found.error_code).map(|()| found.offset)
    }

    /// A group's committed offsets, in the order of `partitions`. It fails while a transaction may change one.
    pub async fn committed_offsets(
        &self,
        node: usize,
        group: &str,
        topic: &str,
        partitions: &[i32],
    ) -> Result<Vec<Option<i64>>, Failure> {
        let topic =
            OffsetFetchRequestTopics::default().with_name(text(topic)).with_partition_indexes(partitions.to_vec());
        let group = OffsetFetchRequestGroup::default().with_group_id(text(group)).with_topics(Some(vec![topic]));
        let request = OffsetFetchRequest::default().with_groups(vec![group]).with_require_stable(true);
        let group = self.call(node, OFFSET_FETCH_VERSION, &request).await?.groups.remove(0);
        check(group.error_code)?;
        let offset = |partition: &i32| {
            let found = group.topics[0].partitions.iter().find(|found| found.partition_index == *partition);
            let found = found.expect("a response has the partitions of its request");
            check(found.error_code).map(|()| Some(found.committed_offset).filter(|offset| *offset >= 0))
        };
        partitions.iter().map(offset).collect()
    }
}
