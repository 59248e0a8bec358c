//! The offset lookup that any node offers. It calls the partition's leader, and retries while there is none.

use duolog_replication::{Call, CallResult, CallService};
use duolog_types::{Offset, TimestampMs, TopicPartition};
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::api::queues::Queue;
use crate::api::{EpochCheck, ItemResult, OffsetQuery, TopicRef};
use crate::error::BrokerError;
use crate::partition::PartitionService;

/// An offset of a queue.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub enum Boundary {
    /// The first retained offset.
    First,
    /// The end, before any open Kafka transaction.
    End,
    /// The first message at or after a time, or else the end.
    AtOrAfter(TimestampMs),
    /// The last message at or before a time, or else the first offset.
    AtOrBefore(TimestampMs),
}

impl PartitionService {
    /// Finds an offset at the queue's leader.
    pub fn boundary(&self, queue: &Queue, boundary: Boundary) -> BoxFuture<'_, ItemResult<Offset>> {
        self.replicas.cluster.calls().call_leader(queue.broker_group, FindBoundary(queue.partition, boundary))
    }
}

impl CallService for PartitionService {
    type Error = BrokerError;

    fn is_transient(error: &BrokerError) -> bool {
        error.is_transient()
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct FindBoundary(TopicPartition, Boundary);

impl Call for FindBoundary {
    const NAME: &'static str = "partitions.find_boundary";
    type Service = PartitionService;
    type Response = Offset;

    async fn serve(self, service: &PartitionService) -> CallResult<Self> {
        let Self(partition, boundary) = self;
        match boundary {
            Boundary::First => find(service, partition, OffsetQuery::Earliest).await,
            Boundary::End => find(service, partition, OffsetQuery::LastStable).await,
            Boundary::AtOrAfter(time) => at_or_after(service, partition, time).await,
            Boundary::AtOrBefore(time) => {
                let next = at_or_after(service, partition, TimestampMs(time.0.saturating_add(1))).await?;
                Ok(Offset(next.0 - 1).max(find(service, partition, OffsetQuery::Earliest).await?))
            }
        }
    }
}

async fn at_or_after(service: &PartitionService, partition: TopicPartition, time: TimestampMs) -> ItemResult<Offset> {
    // The end is read first, so that a message that arrives in between is not skipped.
    let end = find(service, partition, OffsetQuery::LastStable).await?;
    let offset = find(service, partition, OffsetQuery::AtOrAfter(time.max(TimestampMs(0)))).await?;
    Ok(if offset.0 < 0 { end } else { offset.min(end) })
}

async fn find(service: &PartitionService, partition: TopicPartition, query: OffsetQuery) -> ItemResult<Offset> {
    let (topic, number) = (TopicRef::Id(partition.topic), partition.partition.cast_signed());
    Ok(service.list_offset(topic, number, query, EpochCheck::default()).await?.offset)
}
