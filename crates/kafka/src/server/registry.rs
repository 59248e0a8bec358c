//! The registry of APIs, and the dispatch of a request to its [`Handler`].
//!
//! The tests compare every schema with what kafka-protocol encodes.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::LazyLock;

use bytes::Bytes;
use kafka_protocol::messages::{self, ApiKey};
use kafka_protocol::protocol::Request;

use crate::api::api_versions;
use crate::handler::{Handler, IntoResponse};
use crate::protocol::api::SupportedApi;
use crate::protocol::frame::Frame;
use crate::protocol::header::RequestHeader;
use crate::protocol::response::{self, CloseReason, Response};
use crate::protocol::schema;
use crate::request_context::{Peer, RequestContext};
use crate::server::audit::Hook;
use crate::server::request_time::RequestTime;
use crate::server_state::ServerState;

/// Sets `throttle_time_ms` in a response. One that is marked `as_is` lacks the field, or its handler encodes it.
/// The mark `or_close` is for an output of the type `OrClose`.
macro_rules! set_throttle {
    () => {
        |response, throttle_ms| response.throttle_time_ms = throttle_ms
    };
    (or_close) => {
        |output, throttle_ms| {
            if let Ok(response) = &mut output.0 {
                response.throttle_time_ms = throttle_ms;
            }
        }
    };
    (as_is) => {
        |_, _| {}
    };
}

/// The audit hook of an API.
macro_rules! hook {
    () => {
        None
    };
    (audited) => {
        Some(Hook::new())
    };
}

/// Defines `TABLE` and `route` for a list of request types that implement [`Handler`].
macro_rules! registry {
    ($($request:ident $(: $mark:ident)? $(+ $audit:ident)?,)*) => {
        static TABLE: LazyLock<Vec<SupportedApi>> = LazyLock::new(|| vec![$(describe::<messages::$request>(stringify!($request))),*]);

        fn route(
            server: &ServerState,
            context: RequestContext,
            body: Bytes,
        ) -> Result<Pending, CloseReason> {
            match context.header.api_key {
                $(messages::$request::KEY => {
                    start::<messages::$request>(server, context, body, set_throttle!($($mark)?), hook!($($audit)?))
                })*
                key => Err(unsupported(key)),
            }
        }
    };
}

registry! {
    ProduceRequest: as_is,
    FetchRequest: as_is,
    ListOffsetsRequest,
    MetadataRequest: or_close,
    OffsetCommitRequest + audited,
    OffsetFetchRequest,
    FindCoordinatorRequest,
    JoinGroupRequest,
    HeartbeatRequest,
    LeaveGroupRequest + audited,
    SyncGroupRequest,
    DescribeGroupsRequest,
    ListGroupsRequest,
    SaslHandshakeRequest: as_is,
    ApiVersionsRequest,
    CreateTopicsRequest + audited,
    DeleteTopicsRequest + audited,
    DeleteRecordsRequest + audited,
    InitProducerIdRequest,
    OffsetForLeaderEpochRequest,
    AddPartitionsToTxnRequest,
    AddOffsetsToTxnRequest,
    EndTxnRequest,
    WriteTxnMarkersRequest: as_is + audited,
    TxnOffsetCommitRequest,
    DescribeAclsRequest,
    CreateAclsRequest + audited,
    DeleteAclsRequest + audited,
    DescribeConfigsRequest,
    AlterConfigsRequest + audited,
    DescribeLogDirsRequest,
    SaslAuthenticateRequest: as_is,
    DeleteGroupsRequest + audited,
    CreatePartitionsRequest + audited,
    ElectLeadersRequest + audited,
    IncrementalAlterConfigsRequest + audited,
    AlterPartitionReassignmentsRequest + audited,
    ListPartitionReassignmentsRequest,
    OffsetDeleteRequest + audited,
    DescribeClientQuotasRequest,
    AlterClientQuotasRequest + audited,
    DescribeUserScramCredentialsRequest,
    AlterUserScramCredentialsRequest + audited,
    DescribeQuorumRequest: as_is,
    DescribeClusterRequest: or_close,
    DescribeProducersRequest,
    DescribeTransactionsRequest,
    ListTransactionsRequest,
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupDescribeRequest,
    ListConfigResourcesRequest,
    DescribeTopicPartitionsRequest,
    ShareGroupHeartbeatRequest,
    ShareGroupDescribeRequest,
    ShareFetchRequest: as_is,
    ShareAcknowledgeRequest: as_is,
    DescribeShareGroupOffsetsRequest,
    AlterShareGroupOffsetsRequest + audited,
    DeleteShareGroupOffsetsRequest + audited,
}

fn describe<H: Handler>(type_name: &'static str) -> SupportedApi {
    let key = ApiKey::try_from(H::KEY).expect("kafka-protocol knows the key of each of its requests");
    let (version_min, version_max_inclusive) = H::SUPPORTED.into_inner();
    SupportedApi {
        key,
        version_min,
        version_max_inclusive,
        permissions: H::PERMISSIONS,
        name: type_name.trim_end_matches("Request"),
        schema: H::SCHEMA,
        ordering: H::ORDERING,
    }
}

/// Returns the advertised APIs.
#[must_use]
pub fn supported_apis() -> &'static [SupportedApi] {
    &TABLE
}

/// A pending response.
pub(crate) type Pending = Pin<Box<dyn Future<Output = Result<Response, CloseReason>> + Send>>;

/// Returns the header and the API of a request.
///
/// # Errors
/// A truncated header or an unknown API.
pub(crate) fn find(frame: &[u8]) -> Result<(RequestHeader, &'static SupportedApi), CloseReason> {
    let header =
        RequestHeader::read(frame).ok_or_else(|| CloseReason("request is shorter than a request header".to_owned()))?;
    let api = supported_apis().iter().find(|api| api.key as i16 == header.api_key);
    Ok((header, api.ok_or_else(|| unsupported(header.api_key))?))
}

fn unsupported(key: i16) -> CloseReason {
    CloseReason(format!("API key {key} is not supported"))
}

/// Decodes a request and returns its response future. Processing starts at the future's first poll, in which Produce
/// is enqueued.
///
/// # Errors
/// An unsupported version or a malformed request. Like Kafka, the server closes the connection without a response,
/// since the client could not know the response's version.
pub(crate) fn dispatch(
    server: &ServerState,
    peer: &Peer,
    header: RequestHeader,
    api: &SupportedApi,
    frame: Frame,
) -> Result<Pending, CloseReason> {
    server.metrics.count_request(api.key as usize);
    if !(api.version_min..=api.version_max_inclusive).contains(&header.version) {
        return reject_version(server, header, api);
    }
    let body = checked_body(header, api, &frame.bytes)?;
    let mut context = RequestContext::new(peer, header, frame, body.len());
    let time = RequestTime::start(server, &mut context);
    let response = catch_unwind(AssertUnwindSafe(|| route(server, context, body))).unwrap_or_else(|panic| {
        tracing::error!(api = ?api.key, version = header.version, panic = panic_text(&*panic), "request decoder panicked");
        Err(CloseReason(format!("decoding {:?} version {} panicked", api.key, header.version)))
    })?;
    match time {
        Some(time) => Ok(Box::pin(time.measure(response))),
        None => Ok(response),
    }
}

/// Decodes a request that the connection serves itself.
///
/// # Errors
/// As [`dispatch`].
pub(crate) fn read<R: Handler>(
    server: &ServerState,
    header: RequestHeader,
    api: &SupportedApi,
    frame: &Bytes,
) -> Result<R, CloseReason> {
    server.metrics.count_request(api.key as usize);
    if !(api.version_min..=api.version_max_inclusive).contains(&header.version) {
        return Err(CloseReason(format!("{} is not supported", described(header))));
    }
    decode(header, &checked_body(header, api, frame)?)
}

fn start<H: Handler>(
    server: &ServerState,
    mut context: RequestContext,
    body: Bytes,
    set_throttle: fn(&mut H::Output, i32),
    audit: Option<Hook<H>>,
) -> Result<Pending, CloseReason> {
    let header = context.header;
    if let Some(response) = H::handle_undecodable(server, &context, &body)? {
        return Ok(Box::pin(std::future::ready(Ok(response))));
    }
    let server = server.clone();
    let request = decode::<H>(header, &body)?;
    Ok(Box::pin(async move {
        let change = audit.as_ref().and_then(|hook| (hook.begin)(&request, &context)).map(Box::new);
        let mut response = H::handle(server, &mut context, request).await;
        if let (Some(hook), Some(change)) = (audit, change) {
            (hook.finish)(*change, &response);
        }
        set_throttle(&mut response, context.throttle_ms);
        response.into_response(header)
    }))
}

fn decode<R: Handler>(header: RequestHeader, body: &Bytes) -> Result<R, CloseReason> {
    let version = header.version;
    R::decode(&mut body.clone(), version)
        .or_else(|error| R::decode(&mut schema::replace_invalid_utf8(R::SCHEMA, version, body).ok_or(error)?, version))
        .map_err(|error| CloseReason(format!("{}: {error}", described(header))))
}

fn checked_body(header: RequestHeader, api: &SupportedApi, frame: &Bytes) -> Result<Bytes, CloseReason> {
    let reason = |error: &dyn std::fmt::Display| CloseReason(format!("{}: {error}", described(header)));
    let body = frame.slice(header.body_position(api.key, frame).map_err(|error| reason(&error))?..);
    schema::check(api.schema, header.version, &body).map_err(|error| reason(&error))?;
    Ok(body)
}

fn reject_version(server: &ServerState, header: RequestHeader, api: &SupportedApi) -> Result<Pending, CloseReason> {
    match api.key {
        ApiKey::ApiVersions => {
            let response = api_versions::unsupported_version(server);
            Ok(Box::pin(std::future::ready(response::encode(header, 0, &response))))
        }
        _ => Err(CloseReason(format!(
            "{} is not supported (supported: {} to {})",
            described(header),
            api.version_min,
            api.version_max_inclusive
        ))),
    }
}

fn described(header: RequestHeader) -> String {
    match ApiKey::try_from(header.api_key) {
        Ok(api) => format!("{api:?} version {}", header.version),
        Err(()) => format!("API key {} version {}", header.api_key, header.version),
    }
}

fn panic_text(panic: &(dyn Any + Send)) -> &str {
    panic
        .downcast_ref::<String>()
        .map(String::as_str)
        .or_else(|| panic.downcast_ref::<&str>().copied())
        .unwrap_or("no message")
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use kafka_protocol::messages::create_acls_request::AclCreation;
    use kafka_protocol::messages::create_topics_request::{
        CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
    };
    use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
    use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
    use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
    use kafka_protocol::messages::describe_topic_partitions_request::{Cursor, TopicRequest};
    use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic, ReplicaState};
    use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
    use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
    use kafka_protocol::messages::leave_group_request::MemberIdentity;
    use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
    use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
    use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
    use kafka_protocol::messages::offset_fetch_request::{
        OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
    };
    use kafka_protocol::messages::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
    use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
    use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
    use kafka_protocol::messages::*;
    use kafka_protocol::protocol::Encodable;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::protocol::header::RequestHeader;

    /// Random changes per sample and version.
    const MUTATIONS: usize = 400;

    #[test]
    fn documented_apis_match_advertised() {
        let documented = include_str!("../../../../docs/reference/kafka.md").lines().filter_map(|line| {
            let (name, versions) = line.strip_prefix("| ")?.strip_suffix(" |")?.split_once(" | ")?;
            versions
                .chars()
                .all(|c| c.is_ascii_digit() || " to".contains(c))
                .then_some((name.to_owned(), versions.to_owned()))
        });
        let versions = |api: &SupportedApi| match (api.version_min, api.version_max_inclusive) {
            (min, max) if min == max => min.to_string(),
            (min, max) => format!("{min} to {max}"),
        };
        let advertised = TABLE.iter().map(|api| (format!("{:?}", api.key), versions(api)));
        assert_eq!(documented.collect::<Vec<_>>(), advertised.collect::<Vec<_>>());
    }

    /// The schema accepts exactly what kafka-protocol encodes and rejects a truncated body. Corrupt requests that it
    /// accepts never make the decoder panic, and never fail because of invalid UTF-8.
    fn check<R: Handler>(sample: impl Fn(i16) -> R) {
        let api = TABLE.iter().find(|api| api.key as i16 == R::KEY).expect("an API of the table");
        assert!((api.key as usize) < crate::protocol::api::API_COUNT);
        let seed = rand::random();
        let mut random = StdRng::seed_from_u64(seed);
        for version in api.version_min.max(R::VERSIONS.min)..=api.version_max_inclusive {
            let mut body = BytesMut::new();
            sample(version)
                .encode(&mut body, version)
                .unwrap_or_else(|e| panic!("{:?} version {version}: {e}", api.key));
            assert_eq!(schema::check(api.schema, version, &body), Ok(()), "{:?} version {version}", api.key);
            if let Some((_, shorter)) = body.split_last() {
                assert!(
                    schema::check(api.schema, version, shorter).is_err(),
                    "{:?} version {version}: schema is too short",
                    api.key
                );
            }
            for _ in 0..MUTATIONS {
                let mut corrupt = body.to_vec();
                for _ in 0..random.random_range(1..4) {
                    let length = corrupt.len();
                    if length > 0 {
                        corrupt[random.random_range(0..length)] =
                            *[0, 1, 2, 0x7f, 0x80, 0xff].get(random.random_range(0..6)).unwrap();
                    }
                }
                if schema::check(api.schema, version, &corrupt).is_ok() {
                    let header = RequestHeader { api_key: R::KEY, version, correlation_id: 0 };
                    let decoded = catch_unwind(|| decode::<R>(header, &corrupt.clone().into()).err());
                    if let Ok(Some(CloseReason(reason))) = &decoded {
                        assert!(!reason.contains("utf-8"), "seed {seed}: {corrupt:?}: {reason}");
                    }
                    assert!(
                        decoded.is_ok(),
                        "{:?} version {version}, seed {seed}: {corrupt:?} makes the decoder panic",
                        api.key
                    );
                }
            }
        }
    }

    #[test]
    fn schemas_match_kafka_protocol_encoding() {
        check(|version| {
            let partition =
                PartitionProduceData::default().with_index(3).with_records(Some(Bytes::from_static(b"records")));
            let topic = TopicProduceData::default().with_partition_data(vec![partition]);
            let topic = if version < 13 { topic.with_name(TopicName("topic".into())) } else { topic };
            ProduceRequest::default().with_topic_data(vec![topic.clone(), topic])
        });
        check(fetch_sample);
        check(|_| {
            let topic = ListOffsetsTopic::default().with_partitions(vec![ListOffsetsPartition::default(); 2]);
            ListOffsetsRequest::default().with_topics(vec![topic; 2])
        });
        check(|_| {
            let topic = MetadataRequestTopic::default().with_name(Some(TopicName("topic".into())));
            MetadataRequest::default().with_topics(Some(vec![topic; 2]))
        });
        check(|version| match version {
            4.. => FindCoordinatorRequest::default().with_coordinator_keys(vec!["a".into(), "b".into()]),
            _ => FindCoordinatorRequest::default().with_key("a".into()),
        });
        check(|_| ApiVersionsRequest::default());
        check(|_| {
            let topic = CreatableTopic::default()
                .with_name(TopicName("topic".into()))
                .with_assignments(vec![CreatableReplicaAssignment::default().with_broker_ids(vec![BrokerId(1); 3]); 2])
                .with_configs(vec![CreatableTopicConfig::default().with_name("a".into()).with_value(None)]);
            CreateTopicsRequest::default().with_topics(vec![topic; 2])
        });
        check(|version| match version {
            6.. => DeleteTopicsRequest::default().with_topics(vec![DeleteTopicState::default(); 2]),
            _ => DeleteTopicsRequest::default().with_topic_names(vec![TopicName("topic".into()); 2]),
        });
        check(|_| InitProducerIdRequest::default().with_transactional_id(None));
        check_groups();
        check_share_groups();
        check(|_| {
            let topic = OffsetForLeaderTopic::default().with_partitions(vec![OffsetForLeaderPartition::default(); 2]);
            OffsetForLeaderEpochRequest::default().with_topics(vec![topic; 2])
        });
        check(|_| {
            let keys = Some(vec!["a".into(), "b".into()]);
            let resource = DescribeConfigsResource::default().with_configuration_keys(keys);
            DescribeConfigsRequest::default().with_resources(vec![resource; 2])
        });
        check(|_| {
            let resource = AlterConfigsResource::default().with_configs(vec![AlterableConfig::default(); 2]);
            IncrementalAlterConfigsRequest::default().with_resources(vec![resource; 2])
        });
        check(|_| DescribeClusterRequest::default());
        check_administration();
        check_transactions();
        check_logins();
        check(|_| {
            DescribeTopicPartitionsRequest::default()
                .with_topics(vec![TopicRequest::default(); 2])
                .with_cursor(Some(Cursor::default().with_topic_name(TopicName("topic".into()))))
        });
    }

    fn check_administration() {
        check(|_| {
            let component = describe_client_quotas_request::ComponentData::default();
            DescribeClientQuotasRequest::default().with_components(vec![component; 2])
        });
        check(|_| {
            let entry = alter_client_quotas_request::EntryData::default()
                .with_entity(vec![alter_client_quotas_request::EntityData::default(); 2])
                .with_ops(vec![alter_client_quotas_request::OpData::default(); 2]);
            AlterClientQuotasRequest::default().with_entries(vec![entry; 2])
        });
        check(|_| {
            let partition = delete_records_request::DeleteRecordsPartition::default();
            let topic = delete_records_request::DeleteRecordsTopic::default()
                .with_partitions(vec![partition.clone(), partition]);
            DeleteRecordsRequest::default().with_topics(vec![topic.clone(), topic])
        });
        check(|_| {
            let config = alter_configs_request::AlterableConfig::default().with_value(None);
            let resource = alter_configs_request::AlterConfigsResource::default().with_configs(vec![config]);
            AlterConfigsRequest::default().with_resources(vec![resource.clone(), resource])
        });
        check(|_| {
            let topic = describe_log_dirs_request::DescribableLogDirTopic::default().with_partitions(vec![1, 2]);
            DescribeLogDirsRequest::default().with_topics(Some(vec![topic.clone(), topic]))
        });
        check(|_| {
            let assignment = create_partitions_request::CreatePartitionsAssignment::default();
            let assignment = assignment.with_broker_ids(vec![BrokerId(1); 3]);
            let topic = create_partitions_request::CreatePartitionsTopic::default();
            let manual = topic.clone().with_assignments(Some(vec![assignment.clone(), assignment]));
            CreatePartitionsRequest::default().with_topics(vec![manual, topic.with_assignments(None)])
        });
        check(|_| {
            let topic = elect_leaders_request::TopicPartitions::default().with_partitions(vec![1, 2]);
            ElectLeadersRequest::default().with_topic_partitions(Some(vec![topic.clone(), topic]))
        });
        check(|_| {
            let partition = alter_partition_reassignments_request::ReassignablePartition::default();
            let kept = partition.clone().with_replicas(Some(vec![BrokerId(1); 3]));
            let topic = alter_partition_reassignments_request::ReassignableTopic::default();
            let topic = topic.with_partitions(vec![kept, partition.with_replicas(None)]);
            AlterPartitionReassignmentsRequest::default().with_topics(vec![topic.clone(), topic])
        });
        check(|_| {
            let topic = list_partition_reassignments_request::ListPartitionReassignmentsTopics::default();
            let topic = topic.with_partition_indexes(vec![1, 2]);
            ListPartitionReassignmentsRequest::default().with_topics(Some(vec![topic.clone(), topic]))
        });
        check(|_| {
            let partition = describe_quorum_request::PartitionData::default();
            let topic = describe_quorum_request::TopicData::default().with_partitions(vec![partition]);
            DescribeQuorumRequest::default().with_topics(vec![topic.clone(), topic])
        });
        check(|_| {
            let topic = describe_producers_request::TopicRequest::default().with_partition_indexes(vec![1, 2]);
            DescribeProducersRequest::default().with_topics(vec![topic.clone(), topic])
        });
        check(|version| {
            let request = ListConfigResourcesRequest::default();
            if version >= 1 { request.with_resource_types(vec![2, 4]) } else { request }
        });
    }

    fn check_logins() {
        check(|_| SaslHandshakeRequest::default().with_mechanism("PLAIN".into()));
        check(|_| SaslAuthenticateRequest::default().with_auth_bytes("message".into()));
        check(|_| {
            let user = describe_user_scram_credentials_request::UserName::default().with_name("ann".into());
            DescribeUserScramCredentialsRequest::default().with_users(Some(vec![user; 2]))
        });
        check(|_| {
            use alter_user_scram_credentials_request::{ScramCredentialDeletion, ScramCredentialUpsertion};
            let upsertion =
                ScramCredentialUpsertion::default().with_salt("salt".into()).with_salted_password("p".into());
            let request = AlterUserScramCredentialsRequest::default().with_upsertions(vec![upsertion; 2]);
            request.with_deletions(vec![ScramCredentialDeletion::default().with_name("ann".into()); 2])
        });
    }

    fn check_transactions() {
        check(|_| {
            let topic = add_partitions_to_txn_request::AddPartitionsToTxnTopic::default().with_partitions(vec![1, 2]);
            AddPartitionsToTxnRequest::default().with_v3_and_below_topics(vec![topic; 2])
        });
        check(|_| AddOffsetsToTxnRequest::default().with_group_id(GroupId("g".into())));
        check(|_| EndTxnRequest::default().with_transactional_id(TransactionalId("x".into())));
        check(|_| {
            let topic = write_txn_markers_request::WritableTxnMarkerTopic::default().with_partition_indexes(vec![1, 2]);
            let marker = write_txn_markers_request::WritableTxnMarker::default().with_topics(vec![topic; 2]);
            WriteTxnMarkersRequest::default().with_markers(vec![marker; 2])
        });
        check(|_| {
            let partition = txn_offset_commit_request::TxnOffsetCommitRequestPartition::default();
            let topic = txn_offset_commit_request::TxnOffsetCommitRequestTopic::default();
            TxnOffsetCommitRequest::default().with_topics(vec![topic.with_partitions(vec![partition; 2]); 2])
        });
        check(|_| DescribeTransactionsRequest::default().with_transactional_ids(vec![TransactionalId("x".into()); 2]));
        check(|_| {
            let request = ListTransactionsRequest::default().with_state_filters(vec!["Empty".into()]);
            request.with_producer_id_filters(vec![ProducerId(1); 2])
        });
    }

    fn check_share_groups() {
        check(|_| {
            ShareGroupHeartbeatRequest::default().with_subscribed_topic_names(Some(vec![TopicName("t".into()); 2]))
        });
        check(|_| ShareGroupDescribeRequest::default().with_group_ids(vec![GroupId("a".into()); 2]));
        check(|_| {
            use share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic, ForgottenTopic};
            let batch = AcknowledgementBatch::default().with_acknowledge_types(vec![1, 2]);
            let partition = FetchPartition::default().with_acknowledgement_batches(vec![batch; 2]);
            ShareFetchRequest::default()
                .with_topics(vec![FetchTopic::default().with_partitions(vec![partition; 2])])
                .with_forgotten_topics_data(vec![ForgottenTopic::default().with_partitions(vec![1, 2])])
        });
        check(|_| {
            use share_acknowledge_request::{AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch};
            let batch = AcknowledgementBatch::default().with_acknowledge_types(vec![1, 2]);
            let partition = AcknowledgePartition::default().with_acknowledgement_batches(vec![batch; 2]);
            let topic = AcknowledgeTopic::default().with_partitions(vec![partition; 2]);
            ShareAcknowledgeRequest::default().with_topics(vec![topic])
        });
        check(|_| {
            let topic = describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestTopic::default();
            let group = describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup::default();
            let named = group.clone().with_topics(Some(vec![topic.with_partitions(vec![1, 2])]));
            DescribeShareGroupOffsetsRequest::default().with_groups(vec![named, group.with_topics(None)])
        });
        check(|_| {
            let topic = alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic::default();
            AlterShareGroupOffsetsRequest::default()
                .with_topics(vec![topic.with_partitions(vec![Default::default(); 2])])
        });
        check(|_| DeleteShareGroupOffsetsRequest::default().with_topics(vec![Default::default(); 2]));
    }

    fn check_groups() {
        check(|version| {
            let request = ListGroupsRequest::default();
            let request = if version >= 4 { request.with_states_filter(vec!["Empty".into()]) } else { request };
            if version >= 5 { request.with_types_filter(vec!["classic".into(), "consumer".into()]) } else { request }
        });
        check(|_| DescribeGroupsRequest::default().with_groups(vec![GroupId("a".into()), GroupId("b".into())]));
        check(|_| {
            ConsumerGroupDescribeRequest::default().with_group_ids(vec![GroupId("a".into()), GroupId("b".into())])
        });
        check(|version| {
            let owned = consumer_group_heartbeat_request::TopicPartitions::default().with_partitions(vec![1, 2]);
            ConsumerGroupHeartbeatRequest::default()
                .with_rack_id(Some("east".into()))
                .with_subscribed_topic_names(Some(vec![TopicName("t".into()); 2]))
                .with_subscribed_topic_regex((version >= 1).then(|| "t.*".into()))
                .with_topic_partitions(Some(vec![owned; 2]))
        });
        check(|_| DeleteGroupsRequest::default().with_groups_names(vec![GroupId("a".into()), GroupId("b".into())]));
        check(|_| {
            let partition = offset_delete_request::OffsetDeleteRequestPartition::default();
            let topic = offset_delete_request::OffsetDeleteRequestTopic::default();
            let topic = topic.with_partitions(vec![partition.clone(), partition]);
            OffsetDeleteRequest::default().with_topics(vec![topic.clone(), topic])
        });
        check(|version| {
            let protocol = JoinGroupRequestProtocol::default().with_name("range".into()).with_metadata("m".into());
            let request =
                JoinGroupRequest::default().with_group_id(GroupId("g".into())).with_protocols(vec![protocol; 2]);
            let request = if version >= 5 { request.with_group_instance_id(Some("i".into())) } else { request };
            if version >= 8 { request.with_reason(Some("why".into())) } else { request }
        });
        check(|version| {
            let assignment =
                SyncGroupRequestAssignment::default().with_member_id("m".into()).with_assignment("a".into());
            let request = SyncGroupRequest::default().with_assignments(vec![assignment; 2]);
            if version >= 5 { request.with_protocol_name(Some("range".into())) } else { request }
        });
        check(|_| HeartbeatRequest::default().with_member_id("m".into()));
        check(|_| DescribeAclsRequest::default().with_resource_name_filter(Some("t".into())));
        check(|_| CreateAclsRequest::default().with_creations(vec![AclCreation::default(); 2]));
        check(|_| DeleteAclsRequest::default().with_filters(vec![DeleteAclsFilter::default(); 2]));
        check(|version| match version {
            3.. => LeaveGroupRequest::default().with_members(vec![MemberIdentity::default(); 2]),
            _ => LeaveGroupRequest::default().with_member_id("m".into()),
        });
        check(|_| {
            let partition = OffsetCommitRequestPartition::default().with_committed_metadata(None);
            let topic = OffsetCommitRequestTopic::default().with_partitions(vec![partition; 2]);
            OffsetCommitRequest::default().with_topics(vec![topic; 2])
        });
        check(|version| match version {
            8.. => {
                let topic = OffsetFetchRequestTopics::default().with_partition_indexes(vec![1, 2]);
                let group = OffsetFetchRequestGroup::default().with_topics(Some(vec![topic; 2]));
                OffsetFetchRequest::default().with_groups(vec![group.clone(), group.with_topics(None)])
            }
            _ => {
                let topic = OffsetFetchRequestTopic::default().with_partition_indexes(vec![1, 2]);
                OffsetFetchRequest::default().with_topics(Some(vec![topic; 2]))
            }
        });
    }

    /// Includes every tagged field of the version.
    fn fetch_sample(version: i16) -> FetchRequest {
        let mut partition = FetchPartition::default();
        if version >= 17 {
            partition.replica_directory_id = uuid::Uuid::from_bytes([5; 16]);
        }
        if version >= 18 {
            partition.high_watermark = 77;
        }
        let mut request =
            FetchRequest::default().with_topics(vec![FetchTopic::default().with_partitions(vec![partition; 2]); 2]);
        if version >= 7 {
            request.forgotten_topics_data = vec![ForgottenTopic::default().with_partitions(vec![1, 2])];
        }
        if version >= 12 {
            request.cluster_id = Some("cluster".into());
        }
        if version >= 15 {
            request.replica_state = ReplicaState::default().with_replica_epoch(9);
        }
        request
    }

    #[test]
    fn records_of_a_produce_request_are_slices_of_its_frame() {
        let records = PartitionProduceData::default().with_records(Some(Bytes::from_static(b"records")));
        let topic = TopicProduceData::default().with_partition_data(vec![records]);
        let mut body = BytesMut::new();
        ProduceRequest::default().with_topic_data(vec![topic]).encode(&mut body, 9).unwrap();
        let body = body.freeze();
        let header = RequestHeader { api_key: 0, version: 9, correlation_id: 0 };
        let request: ProduceRequest = decode(header, &body).unwrap();
        let records = request.topic_data[0].partition_data[0].records.as_ref().unwrap();
        assert!(body.as_ptr_range().contains(&records.as_ptr()), "the records were copied");
    }
}
