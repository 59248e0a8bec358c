//! ShareFetch and ShareAcknowledge in version 2.

use kafka_protocol::messages::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
};
use kafka_protocol::messages::share_fetch_request::FetchTopic;
use kafka_protocol::messages::{
    ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest, ShareFetchResponse,
};

use super::connection::Connection;
use super::failure::{Failure, check};

const VERSION: i16 = 2;

impl Connection {
    /// `limits_records` selects the acquire mode `record_limit`.
    pub async fn share_fetch(
        &self,
        request: ShareFetchRequest,
        limits_records: bool,
    ) -> Result<ShareFetchResponse, Failure> {
        let response = self.call(VERSION, &request.with_share_acquire_mode(limits_records.into())).await?;
        check(response.error_code).map(|()| response)
    }

    /// Sends only the acknowledgements of a fetch.
    pub async fn share_acknowledge(
        &self,
        fetch: ShareFetchRequest,
        is_renewal: bool,
    ) -> Result<ShareAcknowledgeResponse, Failure> {
        let request = ShareAcknowledgeRequest::default()
            .with_group_id(fetch.group_id)
            .with_member_id(fetch.member_id)
            .with_share_session_epoch(fetch.share_session_epoch)
            .with_is_renew_ack(is_renewal)
            .with_topics(fetch.topics.into_iter().map(acknowledged).collect());
        let response = self.call(VERSION, &request).await?;
        check(response.error_code).map(|()| response)
    }
}

fn acknowledged(topic: FetchTopic) -> AcknowledgeTopic {
    let partitions = topic.partitions.into_iter().map(|partition| {
        let batches = partition.acknowledgement_batches.into_iter().map(|batch| {
            AcknowledgementBatch::default()
                .with_first_offset(batch.first_offset)
                .with_last_offset(batch.last_offset)
                .with_acknowledge_types(batch.acknowledge_types)
        });
        AcknowledgePartition::default()
            .with_partition_index(partition.partition_index)
            .with_acknowledgement_batches(batches.collect())
    });
    AcknowledgeTopic::default().with_topic_id(topic.topic_id).with_partitions(partitions.collect())
}
