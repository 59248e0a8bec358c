//! DeleteRecords: an administrator moves a partition's log start offset.

use std::time::Duration;

use duolog_replication::ProposeError;
use duolog_state::Response;
use duolog_types::Offset;

use crate::api::{ItemResult, TopicRef};
use crate::error::BrokerError;
use crate::partition::{PartitionService, log_start};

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
        let (name, config) = (&reader.topic.row.name, &reader.topic.row.config);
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
        // All records below the high watermark precede this command in the log, so apply does not clamp the offset.
        let advanced = log_start::advance(&reader.replica, reader.partition, offset, log_start::LATE_MAX);
        let timeout = timeout.max(crate::clock::TIMEOUT_MIN);
        match tokio::time::timeout(timeout, advanced).await {
            Ok(Ok(Response::LogStart { offset })) => Ok(offset),
            Ok(Ok(Response::NoSuchTopic)) => Err(BrokerError::UnknownTopic(reader.topic.row.name.clone())),
            Ok(Ok(other)) => Err(BrokerError::Storage(format!("unexpected response from the broker group: {other}"))),
            Ok(Err(ProposeError::NotLeader { .. })) => Err(reader.replica.not_leader()),
            Ok(Err(ProposeError::Unknown(reason))) => Err(BrokerError::RequestTimedOut(reason)),
            Err(_) => Err(BrokerError::RequestTimedOut("the deletion is incomplete: retry the request".to_owned())),
        }
    }
}
