//! ShareFetch and ShareAcknowledge in version 2. kafka-protocol knows only version 1, so the fields of version 2 are spliced in and out.

use bytes::Buf;
use kafka_protocol::messages::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
};
use kafka_protocol::messages::share_fetch_request::FetchTopic;
use kafka_protocol::messages::{
    ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest, ShareFetchResponse,
};

use super::connection::{Connection, decode, encode};
use super::failure::{Failure, check};

const VERSION: i16 = 2;
const KNOWN_VERSION: i16 = 1;
/// The position of a response's error code, after the throttle time.
const ERROR_AT: usize = 4;
/// The position of the lock timeout in a response without an error message.
const LOCK_TIMEOUT_AT: usize = 7;

impl Connection {
    /// `limits_records` selects the acquire mode `record_limit`.
    pub async fn share_fetch(
        &self,
        request: ShareFetchRequest,
        limits_records: bool,
    ) -> Result<ShareFetchResponse, Failure> {
        let body = encode(&request, KNOWN_VERSION);
        // Without topics, the request ends with two empty arrays and its tagged fields.
        let (head, tail) = body.split_at(encode(&request.with_topics(Vec::new()), KNOWN_VERSION).len() - 3);
        let body = [head, &[limits_records.into(), 0], tail].concat();
        let response: ShareFetchResponse =
            decode(self.call_encoded::<ShareFetchRequest>(VERSION, body).await?, KNOWN_VERSION);
        check(response.error_code).map(|()| response)
    }

    /// Sends only the acknowledgements of a fetch. Also returns the lock timeout in milliseconds.
    pub async fn share_acknowledge(
        &self,
        fetch: ShareFetchRequest,
        is_renewal: bool,
    ) -> Result<(ShareAcknowledgeResponse, i32), Failure> {
        let request = ShareAcknowledgeRequest::default()
            .with_group_id(fetch.group_id)
            .with_member_id(fetch.member_id)
            .with_share_session_epoch(fetch.share_session_epoch);
        // Without topics, the request ends with an empty array and its tagged fields.
        let topics_at = encode(&request, KNOWN_VERSION).len() - 2;
        let mut body =
            encode(&request.with_topics(fetch.topics.into_iter().map(acknowledged).collect()), KNOWN_VERSION);
        body.insert(topics_at, is_renewal.into());
        let body = self.call_encoded::<ShareAcknowledgeRequest>(VERSION, body).await?;
        check((&body[ERROR_AT..]).get_i16())?;
        let (head, mut tail) = body.split_at(LOCK_TIMEOUT_AT);
        let lock_timeout_ms = tail.get_i32();
        Ok((decode([head, tail].concat().into(), KNOWN_VERSION), lock_timeout_ms))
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
