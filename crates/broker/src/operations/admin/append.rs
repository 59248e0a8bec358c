//! The append of records that an administrator has sent to any node.

use std::time::Duration;

use bytes::Bytes;
use duolog_cluster::{Call, CallOptions, CallResult};
use duolog_raft::transport::dialer::Traffic;
use duolog_types::{Offset, TopicId};
use serde::{Deserialize, Serialize};

use super::{Admin, wait_for_partition};
use crate::error::ItemResult;
use crate::metadata::image::TopicRef;
use crate::partition::produce::{Acks, ProduceMemory, ProducePartition};

const ACK_TIMEOUT: Duration = Duration::from_secs(10);

/// Makes a leader append batches at the topic's ack point. It is sent once, because the batches have no producer id.
///
/// It returns the base offset of each batch. If the node does not lead all the partitions, it fails and stores nothing.
#[derive(Serialize, Deserialize)]
pub struct Append {
    /// The topic.
    pub topic: TopicId,
    /// The batches, each with its partition.
    pub batches: Vec<(u32, Bytes)>,
}

impl Call for Append {
    const NAME: &'static str = "admin.append_batches";
    type Service = Admin;
    type Response = Vec<ItemResult<Offset>>;

    fn options(&self) -> CallOptions {
        Admin::CHANGE.with_traffic(Traffic::Messages)
    }

    async fn serve(self, Admin(operations): &Admin) -> CallResult<Self> {
        let topic = TopicRef::Id(self.topic);
        let mut partitions = Vec::new();
        for (partition, records) in self.batches {
            wait_for_partition(operations, topic.clone(), partition).await?;
            partitions.push(ProducePartition {
                topic: topic.clone(),
                partition: partition.cast_signed(),
                records,
                is_pipelined: false,
            });
        }
        let codecs = operations.partitions().codecs.reserve(operations.partitions().codec_bytes(&partitions)).await;
        let memory = ProduceMemory { request: None, codecs };
        let results = operations.partitions().produce(partitions, Acks::All { timeout: ACK_TIMEOUT }, memory).await;
        Ok(results.into_iter().map(|result| Ok(operations.partitions().confirm(result?)?.base_offset)).collect())
    }
}
