//! DeleteRecords: an administrator moves a partition's log start offset.

use std::time::Duration;

use duolog_raft::group::proposals::ProposeError;
use duolog_state::Response;
use duolog_types::{BrokerGroupId, Offset, TopicPartition};
use futures_util::future::try_join_all;

use crate::error::{BrokerError, ItemResult};
use crate::log_start;
use crate::metadata::image::TopicRef;
use crate::partition::PartitionService;
use crate::partition::read::reader::PartitionReader;

/// Partitions whose log start offsets advance at the same time.
const PURGED_AT_ONCE: usize = 64;

impl PartitionService {
    /// Deletes a partition's records before an offset; `None` means the high watermark. Returns the committed log start
    /// offset.
    ///
    /// # Errors
    /// `OffsetOutOfRange` beyond the high watermark.
    pub async fn delete_records(
        &self,
        topic: TopicRef,
        partition: i32,
        before: Option<Offset>,
        timeout: Duration,
    ) -> ItemResult<Offset> {
        let reader = self.reader(&topic, partition)?;
        let high_watermark = reader.check_leader().await?.high_watermark;
        reader.topic.check_no_mirror()?;
        let name = &reader.topic.row.name;
        let config = &reader.topic.row.config;
        if config.compacts() && !config.deletes() {
            return Err(BrokerError::PolicyViolation(format!(
                "records of topic {name} cannot be deleted by offset: set its cleanup.policy to compact,delete"
            )));
        }
        let offset = before.unwrap_or(high_watermark);
        if !(Offset(0)..=high_watermark).contains(&offset) {
            let start = reader.log_start()?.0;
            return Err(BrokerError::OffsetOutOfRange { found: offset.0, start, end_inclusive: high_watermark.0 });
        }
        advance(&reader, offset, log_start::LATE_MAX, timeout).await
    }

    /// Deletes all records of a topic in a broker group that this node leads, if the topic is deleted on its broker.
    ///
    /// # Errors
    /// `UnknownTopic` or `UnknownTopicId`, `NotLeader`, `RequestTimedOut`.
    pub async fn purge_deleted_queues(&self, topic: &str, group: BrokerGroupId, timeout: Duration) -> ItemResult<()> {
        self.metadata.catch_up_catalog(crate::clock::deadline(timeout)).await?;
        let topic = self.metadata.topic_named(topic)?;
        topic.check_no_mirror()?;
        for partitions in topic.hosted_by(group).unwrap_or_default().chunks(PURGED_AT_ONCE) {
            let mut purges = Vec::new();
            for &partition in partitions {
                let partition = TopicPartition { topic: topic.id, partition };
                purges.push(self.purge(partition, log_start::LATE_MAX / partitions.len(), timeout));
            }
            try_join_all(purges).await?;
        }
        Ok(())
    }

    async fn purge(&self, partition: TopicPartition, late_max: usize, timeout: Duration) -> ItemResult<()> {
        let end = self.reader_by_id(partition)?.check_leader().await?.high_watermark;
        // The configs are read after the end, so a record that follows a new creation of the queue is kept.
        let reader = self.reader_by_id(partition)?;
        if reader.topic.row.config.is_deleted_in(reader.topic.broker_of(partition.partition))
            && reader.log_start()? < end
        {
            advance(&reader, end, late_max, timeout).await?;
        }
        Ok(())
    }
}

async fn advance(reader: &PartitionReader, offset: Offset, late_max: usize, timeout: Duration) -> ItemResult<Offset> {
    let term = reader.replica.term().ok_or_else(|| reader.replica.not_leader())?;
    // All records below the high watermark precede this command in the log, so apply does not clamp the offset.
    let advanced = log_start::advance(&term, reader.partition, log_start::Start::Log, offset, late_max);
    let timeout = timeout.max(crate::clock::TIMEOUT_MIN);
    match tokio::time::timeout(timeout, advanced).await {
        Ok(Ok(Response::LogStart { offset })) => Ok(offset),
        Ok(Ok(Response::NoSuchTopic)) => Err(BrokerError::UnknownTopic(reader.topic.row.name.clone())),
        Ok(Ok(other)) => {
            Err(BrokerError::storage_failed(format!("unexpected response from the broker group: {other}")))
        }
        Ok(Err(ProposeError::NotLeader { .. })) => Err(reader.replica.not_leader()),
        Ok(Err(ProposeError::Unknown(reason))) => Err(BrokerError::RequestTimedOut(reason)),
        Err(_) => Err(BrokerError::RequestTimedOut("the deletion is incomplete: retry the request".to_owned())),
    }
}
