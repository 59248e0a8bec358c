//! Produce (0), versions 3–13. Records that fill most of the request frame are passed on as a slice of it.
//!
//! `docs/concepts/durability.md` describes each value of `acks`. With acks = 0 there is no response. As in Kafka, an
//! error then closes the connection, so that the client refreshes its metadata.

use std::collections::BTreeSet;
use std::fmt;

use bytes::Bytes;
use duolog_broker::api::{Acks, ItemResult, ProducePartition, Produced, TopicRef, Unconfirmed};
use duolog_broker::{BrokerError, ProduceMemory};
use duolog_record::{BatchView, Compression};
use duolog_types::{AclOperation, AclResourceType, Action, NodeId, QuotaKind};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::produce_request::ProduceRequest;
use kafka_protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse, ProduceResponse,
    TopicProduceResponse,
};
use kafka_protocol::protocol::StrBytes;
use smallvec::SmallVec;
use uuid::Uuid;

use super::produce_legacy;
use crate::handler::{Encoded, Handler, Permissions, Versions};
use crate::protocol::convert::{
    broker_id, current_leader, duration, endpoints, optional_broker_id, string, topic_id, topic_ref,
    transaction_version, transactional_id,
};
use crate::protocol::error_codes::produce_error;
use crate::protocol::header::RequestHeader;
use crate::protocol::rejections;
use crate::protocol::response::{self, CloseReason, Response};
use crate::protocol::schema::{INT16, INT32, Kind, Schema, UUID, field};
use crate::request_context::RequestContext;
use crate::server_state::{Failure, ServerState};

const ACKS_NONE: i16 = 0;
const ACKS_ALL: i16 = -1;
/// The first version that may carry zstd (KIP-110).
const ZSTD_FROM: i16 = 7;
/// The first version that adds its partitions to the transaction (KIP-890).
const TRANSACTION_V2_FROM: i16 = 12;

/// Result for one partition.
enum Outcome {
    Produced(Produced),
    Failed(BrokerError),
    Rejected(ResponseError, &'static str),
}

impl Handler for ProduceRequest {
    // librdkafka's feature detection needs version 0. Versions 0 to 2 return an error.
    const SUPPORTED: Versions = 0..=13;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::Topic, AclOperation::Write)]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 9,
        fields: &[
            field("transactional_id", Kind::String).from(3),
            field("acks", INT16),
            field("timeout_ms", INT32),
            field(
                "topic_data",
                Kind::Structs(&[
                    field("name", Kind::String).until(12),
                    field("topic_id", UUID).from(13),
                    field("partition_data", Kind::Structs(&[field("index", INT32), field("records", Kind::Bytes)])),
                ]),
            ),
        ],
    };
    type Output = Encoded;

    /// Enqueues during the first poll, unless it waits for a codec.
    async fn handle(server: ServerState, context: &mut RequestContext, request: Self) -> Self::Output {
        let header = context.header;
        let frame_bytes = context.body_bytes;
        let limiter = server.broker.metadata().quota_limiter();
        let quota = context.quota(limiter, QuotaKind::Produce);
        let throttle_ms =
            quota.map_or(0, |quota| context.throttle().charge(limiter, quota, frame_bytes)).max(context.throttle_ms);
        let may_use_id = match request.transactional_id.as_ref().filter(|id| !id.is_empty()) {
            Some(id) => server.authorize(context, Action::on_transactional_id(AclOperation::Write, id)),
            None => Ok(()),
        };
        let acks = request.acks;
        let has_id = request.transactional_id.is_some();
        let rejection = validate_request(&request);
        let mut topics = RequestedTopics::with_capacity(request.topic_data.len());
        let mut partitions = Vec::new();
        let names_several = request.topic_data.iter().map(|topic| topic.partition_data.len()).sum::<usize>() > 1;
        let mut named = BTreeSet::new();
        for topic in request.topic_data {
            let mut indexes = RequestedPartitions::with_capacity(topic.partition_data.len());
            let permitted = may_use_id.clone().and_then(|()| match header.version {
                13.. => server.authorize_topic(context, AclOperation::Write, &TopicRef::Id(topic_id(topic.topic_id))),
                _ => server.authorize(context, Action::on_topic(AclOperation::Write, &topic.name)),
            });
            for partition in topic.partition_data {
                if let Err(error) = &permitted {
                    indexes.push((partition.index, Some(Outcome::Failed(error.clone()))));
                    continue;
                }
                let rejection =
                    rejection.or_else(|| validate_batch(header.version, has_id, partition.records.as_deref()?));
                let outcome = match (rejection, partition.records) {
                    (Some((code, message)), _) => Some(Outcome::Rejected(code, message)),
                    (None, None) => Some(Outcome::Rejected(ResponseError::InvalidRecord, "records are null")),
                    (None, Some(_))
                        if names_several && !named.insert((partition.index, topic.topic_id, topic.name.clone())) =>
                    {
                        Some(Outcome::Rejected(ResponseError::InvalidRequest, "the partition is named more than once"))
                    }
                    (None, Some(records)) => {
                        let topic = topic_ref(header.version >= 13, &topic.name, topic.topic_id);
                        let is_pipelined = context.sent_sequences().note(&topic, partition.index, &records);
                        let records = detach_if_small(records, frame_bytes);
                        partitions.push(ProducePartition { topic, partition: partition.index, records, is_pipelined });
                        None
                    }
                };
                indexes.push((partition.index, outcome));
            }
            topics.push((TopicName(StrBytes::from_string(topic.name.as_str().to_owned())), topic.topic_id, indexes));
        }
        // Only the records may keep the frame alive, because its reservation ends at their ack point.
        drop((named, request.unknown_tagged_fields));
        let mut memory = ProduceMemory { request: context.take_permit(), codecs: None };
        if let Some(bytes) = server.broker.partitions().codec_bytes(&partitions) {
            context.throttle().hold_during(memory.reserve_codecs(&context.client, bytes)).await;
        }
        let required_acks = match acks {
            ACKS_ALL => Acks::All { timeout: duration(request.timeout_ms) },
            ACKS_NONE => Acks::None,
            _ => Acks::Leader,
        };
        let mut results = match request.transactional_id.filter(|id| !id.is_empty()).map(|id| transactional_id(&id)) {
            _ if partitions.is_empty() => Vec::new(),
            Some(id) => {
                let version = transaction_version(header.version, TRANSACTION_V2_FROM);
                // Boxed, so that this large future is not part of every produce.
                Box::pin(server.broker.transactions().produce_in_txn(id, version, partitions, required_acks, memory))
                    .await
            }
            None => server.broker.partitions().produce(partitions, required_acks, memory).await,
        };
        if acks != ACKS_NONE && results.iter().any(lacks_leader) {
            Box::pin(follow_split(&server, header.version, &topics, &mut results)).await;
        }
        note_rejections(&server, header.version, &topics, &results);
        let depends_on_lease = results.iter().flatten().any(Unconfirmed::depends_on_lease);
        if !depends_on_lease || acks == ACKS_NONE {
            return Encoded(reply(&server, context.listener(), header, acks, topics, results, throttle_ms));
        }
        // The response may queue behind others, so the lease is checked again at write time.
        let listener = context.session.listener.clone();
        let build = move || reply(&server, &listener, header, acks, topics, results, throttle_ms);
        Encoded(Ok(Response::Late(Box::new(build))))
    }

    fn handle_undecodable(
        server: &ServerState,
        context: &RequestContext,
        body: &Bytes,
    ) -> Result<Option<Response>, CloseReason> {
        (context.header.version < produce_legacy::VERSIONS_END)
            .then(|| produce_legacy::reject(server, context, body))
            .transpose()
    }
}

/// Notes the rejected partitions for the request log, with their topics.
fn note_rejections(
    server: &ServerState,
    version: i16,
    topics: &RequestedTopics,
    results: &[ItemResult<Unconfirmed<Produced>>],
) {
    let mut results = results.iter();
    for (name, id, indexes) in topics {
        let topic = fmt::from_fn(|f| match version {
            13.. => f.write_str(&server.broker.metadata().topic_name(topic_id(*id)).unwrap_or_else(|_| id.to_string())),
            _ => f.write_str(name),
        });
        for (_, decided) in indexes {
            if let Some(Outcome::Rejected(code, reason)) = decided {
                rejections::note(*code, format_args!("topic {topic}: {reason}"));
            } else if decided.is_none()
                && let Some(Err(error)) = results.next()
            {
                rejections::note(produce_error(error, version), format_args!("topic {topic}: {error}"));
            }
        }
    }
}

fn lacks_leader(result: &ItemResult<Unconfirmed<Produced>>) -> bool {
    matches!(result, Err(BrokerError::NotLeader { .. } | BrokerError::LeaderNotAvailable))
}

/// Holds the response while a split moves a rejected partition, and then names the new leader. So the client retries once.
async fn follow_split(
    server: &ServerState,
    version: i16,
    topics: &RequestedTopics,
    results: &mut [ItemResult<Unconfirmed<Produced>>],
) {
    let held_since = tokio::time::Instant::now();
    let mut results = results.iter_mut();
    for (name, id, indexes) in topics {
        let topic = topic_ref(version >= 13, name, *id);
        for (index, decided) in indexes {
            if decided.is_none()
                && let Some(result) = results.next()
                && lacks_leader(result)
                && let Some(error) = server.broker.metadata().split_redirect(&topic, *index, held_since).await
            {
                *result = Err(error);
            }
        }
    }
}

/// Copies records that are less than half of their frame. The request's permit covers the frame only until the request
/// is cancelled. Its records may then keep waiting in a broker group without a quorum, where only their own size is
/// accounted. Copying keeps the retained memory within twice the accounted size.
fn detach_if_small(records: Bytes, frame_bytes: usize) -> Bytes {
    if records.len() < frame_bytes / 2 { Bytes::copy_from_slice(&records) } else { records }
}

/// A topic's partitions, each with its outcome if the front end has already decided it.
type RequestedPartitions = SmallVec<(i32, Option<Outcome>), 1>;
type RequestedTopics = SmallVec<(TopicName, Uuid, RequestedPartitions), 1>;

fn reply(
    server: &ServerState,
    listener: &str,
    header: RequestHeader,
    acks: i16,
    topics: RequestedTopics,
    results: Vec<ItemResult<Unconfirmed<Produced>>>,
    throttle_ms: i32,
) -> Result<Response, CloseReason> {
    let confirm = |produced| server.broker.partitions().confirm(produced);
    let mut results = results.into_iter().map(|result| outcome(result.and_then(confirm)));
    let mut reply = ResponseBuilder { server, version: header.version, leaders: BTreeSet::new(), first_failure: None };
    let mut responses = Vec::with_capacity(topics.len());
    for (name, topic_id, indexes) in topics {
        let partitions = indexes
            .into_iter()
            .map(|(index, decided)| {
                let outcome = decided.or_else(|| results.next()).unwrap_or_else(missing_result);
                reply.partition(index, outcome)
            })
            .collect();
        responses.push(
            TopicProduceResponse::default()
                .with_name(name)
                .with_topic_id(topic_id)
                .with_partition_responses(partitions),
        );
    }
    match (acks, reply.first_failure.take()) {
        (ACKS_NONE, None) => Ok(Response::Omitted),
        (ACKS_NONE, Some(failure)) => Err(CloseReason(format!("Produce with acks = 0 failed: {failure}"))),
        _ => {
            let endpoints = reply.endpoints(listener);
            let response = ProduceResponse::default().with_responses(responses).with_node_endpoints(endpoints);
            response::encode(header, header.version, &response.with_throttle_time_ms(throttle_ms))
        }
    }
}

/// Validates the request-level fields.
fn validate_request(request: &ProduceRequest) -> Option<(ResponseError, &'static str)> {
    match request.acks {
        -1..=1 => None,
        _ => Some((ResponseError::InvalidRequiredAcks, "acks must be 0, 1 or -1 (all)")),
    }
}

/// Validates a batch against the request's version and transactional id. The broker validates the rest.
fn validate_batch(version: i16, has_transactional_id: bool, records: &[u8]) -> Option<(ResponseError, &'static str)> {
    let header = BatchView::parse(records).ok().filter(|header| header.magic() == 2)?;
    if header.is_transactional() && !has_transactional_id {
        let message = "a transactional batch needs a transactional id in its request";
        return Some((ResponseError::TransactionalIdAuthorizationFailed, message));
    }
    let is_too_early = version < ZSTD_FROM && header.compression() == Ok(Compression::Zstd);
    is_too_early
        .then_some((ResponseError::UnsupportedCompressionType, "zstd needs version 7 of Produce: upgrade the client"))
}

/// The records that caused an error (KIP-467).
fn record_errors(error: &BrokerError) -> Vec<BatchIndexAndErrorMessage> {
    let record_error = |index: u32, message: &str| {
        BatchIndexAndErrorMessage::default()
            .with_batch_index(index.cast_signed())
            .with_batch_index_error_message(Some(string(message)))
    };
    match error {
        BrokerError::InvalidTimestamp { records, .. } => {
            records.iter().map(|(index, message)| record_error(*index, message)).collect()
        }
        BrokerError::MissingKeys { records } => {
            records.iter().map(|index| record_error(*index, "a record of a compacted topic needs a key")).collect()
        }
        _ => Vec::new(),
    }
}

fn outcome(result: ItemResult<Produced>) -> Outcome {
    match result {
        Ok(produced) => Outcome::Produced(produced),
        Err(error) => Outcome::Failed(error),
    }
}

fn missing_result() -> Outcome {
    Outcome::Rejected(ResponseError::UnknownServerError, "the broker returned fewer results than partitions")
}

/// Collects the response-level data.
struct ResponseBuilder<'a> {
    server: &'a ServerState,
    version: i16,
    leaders: BTreeSet<NodeId>,
    first_failure: Option<String>,
}

impl ResponseBuilder<'_> {
    fn partition(&mut self, index: i32, outcome: Outcome) -> PartitionProduceResponse {
        let reply = PartitionProduceResponse::default().with_index(index);
        match outcome {
            Outcome::Produced(produced) => reply
                .with_base_offset(produced.base_offset.0)
                .with_log_append_time_ms(produced.log_append_time.map_or(-1, |time| time.0))
                .with_log_start_offset(if self.version >= 5 { produced.log_start_offset.0 } else { -1 }),
            Outcome::Failed(error) => {
                let failure = self.server.rejection(produce_error(&error, self.version), error.to_string());
                let leader = self.leader(&error);
                let records = if self.version >= 8 { record_errors(&error) } else { Vec::new() };
                self.failed(reply, failure).with_current_leader(leader).with_record_errors(records)
            }
            Outcome::Rejected(code, message) => {
                let failure = self.server.rejection(code, message);
                self.failed(reply, failure)
            }
        }
    }

    fn failed(
        &mut self,
        reply: PartitionProduceResponse,
        Failure { code, message }: Failure,
    ) -> PartitionProduceResponse {
        self.first_failure.get_or_insert_with(|| message.as_ref().map(ToString::to_string).unwrap_or_default());
        reply
            .with_error_code(code)
            .with_base_offset(-1)
            .with_log_append_time_ms(-1)
            .with_log_start_offset(-1)
            .with_error_message(message.filter(|_| self.version >= 8))
    }

    /// From version 10 on the response names the leader (KIP-951).
    fn leader(&mut self, error: &BrokerError) -> LeaderIdAndEpoch {
        let Some((leader, epoch)) = current_leader(self.server.broker.node_id(), error).filter(|_| self.version >= 10)
        else {
            return LeaderIdAndEpoch::default();
        };
        self.leaders.extend(leader);
        LeaderIdAndEpoch::default().with_leader_id(optional_broker_id(leader)).with_leader_epoch(epoch)
    }

    fn endpoints(&self, listener: &str) -> Vec<NodeEndpoint> {
        endpoints(&self.server.broker, listener, &self.leaders)
            .into_iter()
            .map(|node| {
                NodeEndpoint::default()
                    .with_node_id(broker_id(node.id))
                    .with_host(string(node.host))
                    .with_port(i32::from(node.kafka_port))
                    .with_rack(node.rack)
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_slice_does_not_retain_frame() {
        let frame = Bytes::from(vec![7_u8; 100]);
        let small = detach_if_small(frame.slice(10..59), frame.len());
        assert_eq!(small, frame.slice(10..59));
        assert!(frame.is_unique(), "the records keep the frame");
        let large = detach_if_small(frame.slice(10..60), frame.len());
        assert_eq!(large.as_ptr(), frame[10..].as_ptr(), "the records were copied");
    }
}
