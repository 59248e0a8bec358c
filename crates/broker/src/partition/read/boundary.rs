//! The offset lookup that any node offers. It calls the partition's leader, and retries while there is none.

use duolog_cluster::{Call, CallResult, CallService};
use duolog_node::Backoff;
use duolog_types::{Offset, TimestampMs, TopicPartition};
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::clock::deadline;
use crate::error::{BrokerError, ItemResult};
use crate::metadata::queues::Queue;
use crate::partition::PartitionService;
use crate::partition::read::list_offsets::OffsetQuery;

/// An offset of a queue.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub enum Boundary {
    /// The first retained offset.
    First,
    /// The end, before any open Kafka transaction.
    End,
    /// The first message that arrived at or after a time, or else the end.
    AtOrAfter(TimestampMs),
    /// The last message that arrived at or before a time, or else the first offset.
    AtOrBefore(TimestampMs),
}

impl PartitionService {
    /// Finds an offset at the queue's leader.
    pub fn boundary(&self, queue: &Queue, boundary: Boundary) -> BoxFuture<'_, ItemResult<Offset>> {
        self.call_host(queue.partition, FindBoundary(queue.partition, boundary))
    }

    /// Calls the leader of a partition, and retries after transient errors. The retries follow a split.
    pub(crate) fn call_host<C: Call<Service = Self> + Clone + Sync>(
        &self,
        partition: TopicPartition,
        call: C,
    ) -> BoxFuture<'_, ItemResult<C::Response>> {
        let attempt = move || {
            let calls = self.replicas.cluster.calls();
            let sent = self.metadata.host_of(partition).map(|host| calls.call_leader_once(host, call.clone()));
            async move { sent?.await }
        };
        Box::pin(Backoff::until(deadline(Self::RETRY_TIME)).retry(attempt, BrokerError::is_transient))
    }
}

impl CallService for PartitionService {
    type Error = BrokerError;

    fn is_transient(error: &BrokerError) -> bool {
        error.is_transient()
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct FindBoundary(TopicPartition, Boundary);

impl Call for FindBoundary {
    const NAME: &'static str = "partitions.find_boundary";
    type Service = PartitionService;
    type Response = Offset;

    async fn serve(self, service: &PartitionService) -> CallResult<Self> {
        let reader = service.reader_by_id(self.0)?;
        let at_or_after = |time: i64| reader.stable_offset(OffsetQuery::ArrivedSince(TimestampMs(time.max(0))));
        match self.1 {
            Boundary::First => reader.stable_offset(OffsetQuery::Earliest).await,
            Boundary::End => reader.stable_offset(OffsetQuery::LastStable).await,
            Boundary::AtOrAfter(time) => at_or_after(time.0).await,
            Boundary::AtOrBefore(time) => {
                let next = at_or_after(time.0.saturating_add(1)).await?;
                Ok(Offset(next.0 - 1).max(reader.log_start()?))
            }
        }
    }
}
