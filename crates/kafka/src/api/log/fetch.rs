//! Fetch (1), versions 4–18: by name up to version 12, by topic id from 13 on.
//!
//! Sessions (KIP-227) are in `fetch_sessions`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use duolog_broker::BrokerError;
use duolog_broker::api::{EpochCheck, Fetch, FetchPartition, FetchResults, FetchSet, Fetched, ItemResult, TopicRef};
use duolog_types::{AclOperation, AclResourceType, Action, Offset, Principal, QuotaKind};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::FetchRequest;

use super::fetch_response::{FetchResult, PartitionResult, TopicResult};
use crate::api::WAIT_MS_MAX;
use crate::fetch_sessions::{Kind as SessionKind, NO_SESSION, SessionFetch, SessionRequest};
use crate::handler::{Encoded, Handler, Permissions, Versions};
use crate::protocol::api::OrderingClass;
use crate::protocol::convert::{DEBUGGING_REPLICA_ID, isolation_level, leader_epoch, topic_ref};
use crate::protocol::response::Response;
use crate::protocol::schema::{INT8, INT32, INT64, Kind, Schema, UUID, field};
use crate::request_context::RequestContext;
use crate::response_limits::each_partition_once;
use crate::server_state::ServerState;

impl Handler for FetchRequest {
    const SUPPORTED: Versions = 4..=18;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::Topic, AclOperation::Read)]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 12,
        fields: &[
            field("replica_id", INT32).until(14),
            field("max_wait_ms", INT32),
            field("min_bytes", INT32),
            field("max_bytes", INT32),
            field("isolation_level", INT8),
            field("session_id", INT32).from(7),
            field("session_epoch", INT32).from(7),
            field(
                "topics",
                Kind::Structs(&[
                    field("topic", Kind::String).until(12),
                    field("topic_id", UUID).from(13),
                    field(
                        "partitions",
                        Kind::Structs(&[
                            field("partition", INT32),
                            field("current_leader_epoch", INT32).from(9),
                            field("fetch_offset", INT64),
                            field("last_fetched_epoch", INT32).from(12),
                            field("log_start_offset", INT64).from(5),
                            field("partition_max_bytes", INT32),
                            field("replica_directory_id", UUID).from(17).tagged(0),
                            field("high_watermark", INT64).from(18).tagged(1),
                        ]),
                    ),
                ]),
            ),
            field(
                "forgotten_topics_data",
                Kind::Structs(&[
                    field("topic", Kind::String).until(12),
                    field("topic_id", UUID).from(13),
                    field("partitions", Kind::Array(&INT32)),
                ]),
            )
            .from(7),
            field("rack_id", Kind::String).from(11),
            field("cluster_id", Kind::String).from(12).tagged(0),
            field("replica_state", Kind::Struct(&[field("replica_id", INT32), field("replica_epoch", INT64)]))
                .from(15)
                .tagged(1),
        ],
    };
    const ORDERING: OrderingClass = OrderingClass::LongPoll;
    type Output = Encoded;

    async fn handle(server: ServerState, context: &mut RequestContext, request: Self) -> Self::Output {
        let header = context.header;
        let isolation = isolation_level(request.isolation_level);
        let limiter = server.broker.metadata().quota_limiter();
        let quota = context.quota(limiter, QuotaKind::Consume);
        let bytes_max = request.max_bytes.clamp(0, server.fetch_bytes_max(quota));
        let bytes_min = request.min_bytes.clamp(0, bytes_max);
        let wait_max = Duration::from_millis(request.max_wait_ms.clamp(0, WAIT_MS_MAX).cast_unsigned().into());
        let reject = |listener: &str, error: ResponseError| {
            let error_code = server.rejection(error, "").code;
            let result = FetchResult { throttle_ms: 0, error_code, session_id: NO_SESSION, topics: Vec::new() };
            Encoded(result.encode(&server, listener, header, isolation))
        };
        let is_replica = request.replica_id.0 >= 0 || request.replica_state.replica_id.0 >= 0;
        let nearby = server.broker.metadata().nodes_in_rack(&request.rack_id, context.listener());
        // librdkafka returns to the leader on the error alone, and pauses if its preferred replica changes often.
        let needs_way_back = !request.rack_id.is_empty() && !context.is_librdkafka();
        let principal = context.session.principal.clone();
        let session = server.sessions.begin(session_request(header.version, principal, request), Instant::now());
        // The remaining state is small and does not reference the frame, so a waiting fetch needs no permit.
        drop(context.take_permit());
        let SessionFetch { partitions, kind } = match session {
            Ok(turn) => turn,
            Err(error) => return reject(context.listener(), error),
        };
        let throttle_ms = quota.map_or(0, |quota| context.throttle().charge(limiter, quota, 0));
        if throttle_ms > 0 {
            // An open session advances its epoch and records nothing as sent. A full fetch opens no session, as in Kafka.
            let session_id = if let SessionKind::Incremental { id, .. } = kind { id } else { NO_SESSION };
            let throttle_ms = throttle_ms.max(context.throttle_ms);
            let result = FetchResult { throttle_ms, error_code: 0, session_id, topics: Vec::new() };
            return Encoded(result.encode(&server, context.listener(), header, isolation));
        }
        let mut fetch = Fetch { partitions, bytes_min, bytes_max, wait_max, isolation, client: context.client.clone() };
        let mut results = FetchResults::new();
        reject_denied(&server, context, is_replica, &mut fetch.partitions, &mut results);
        if !fetch.partitions.is_empty() {
            let mut fetched = server.broker.partitions().fetch_changes(&nearby, &mut fetch).await;
            // A permission may be revoked during the wait.
            reject_denied(&server, context, is_replica, &mut fetch.partitions, &mut fetched);
            results.append(&mut fetched);
        }
        let session_id = match server.sessions.end(kind, fetch.partitions, &mut results, Instant::now()) {
            Ok(session_id) => session_id,
            Err(error) => return reject(context.listener(), error),
        };
        let topics = by_topic(results.into_values(), needs_way_back);
        let result = FetchResult { throttle_ms: context.throttle_ms, error_code: 0, session_id, topics };
        let response = result.encode(&server, context.listener(), header, isolation);
        if let (Some(quota), Ok(Response::Frame(pieces))) = (quota, &response) {
            limiter.charge(quota, pieces.bytes());
        }
        Encoded(response)
    }
}

/// Gives each partition of a denied topic an error as its result, and removes it from the set. That includes idle partitions.
fn reject_denied(
    server: &ServerState,
    context: &RequestContext,
    is_replica: bool,
    partitions: &mut FetchSet,
    results: &mut FetchResults,
) {
    let topics = partitions.topics().chain(results.values().map(|(request, _)| &request.topic));
    let denied = denied_topics(server, context, is_replica, topics);
    if denied.is_empty() {
        return;
    }
    for (request, result) in results.values_mut() {
        if let Some(error) = denied.get(&request.topic) {
            *result = Err(error.clone());
        }
    }
    for (position, request) in partitions.remove_topics(|topic| denied.contains_key(topic)) {
        let error = denied[&request.topic].clone();
        results.insert(position, (request, Err(error)));
    }
}

/// Checks each topic once. As in Kafka, a request with a replica id needs CLUSTER_ACTION in place of READ.
fn denied_topics<'a>(
    server: &ServerState,
    context: &RequestContext,
    is_replica: bool,
    topics: impl Iterator<Item = &'a TopicRef>,
) -> BTreeMap<TopicRef, BrokerError> {
    let replicate = Action::on_cluster(AclOperation::ClusterAction);
    // The silent check keeps each permitted fetch out of the audit log.
    if !server.broker.authorizer().is_restricted(&context.session)
        || (is_replica && server.is_allowed(context, replicate) == Ok(true))
    {
        return BTreeMap::new();
    }
    let of_replica = is_replica.then(|| {
        server.authorize(context, replicate).map_err(|error| match error {
            BrokerError::Unauthorized(_) => BrokerError::Unauthorized(AclResourceType::Topic),
            loading => loading,
        })
    });
    let topics: BTreeSet<&TopicRef> = topics.collect();
    let denied = topics.into_iter().filter_map(|topic| {
        let permitted =
            of_replica.clone().unwrap_or_else(|| server.authorize_topic(context, AclOperation::Read, topic));
        permitted.err().map(|error| (topic.clone(), error))
    });
    denied.collect()
}

fn session_request(version: i16, principal: Principal, mut request: FetchRequest) -> SessionRequest {
    let by_id = version >= 13;
    let replica_id = if version >= 15 { request.replica_state.replica_id.0 } else { request.replica_id.0 };
    // Without deduplication, a waiting request could hold as many partitions as fit in a frame.
    let topics = request.topics.iter_mut();
    each_partition_once(topics.map(|t| ((t.topic.clone(), t.topic_id), &mut t.partitions)), |p| p.partition);
    let partitions = request.topics.into_iter().flat_map(|topic| {
        let name = topic_ref(by_id, &topic.topic, topic.topic_id);
        topic.partitions.into_iter().map(move |partition| FetchPartition {
            topic: name.clone(),
            partition: partition.partition,
            fetch_offset: Offset(partition.fetch_offset),
            bytes_max: partition.partition_max_bytes.max(0),
            epoch: epoch_check(version, replica_id, partition.current_leader_epoch),
            last_fetched_epoch: leader_epoch(partition.last_fetched_epoch),
        })
    });
    let forgotten = request.forgotten_topics_data.iter().flat_map(|topic| {
        let name = topic_ref(by_id, &topic.topic, topic.topic_id);
        topic.partitions.iter().map(move |partition| (name.clone(), *partition))
    });
    SessionRequest {
        principal,
        id: request.session_id,
        epoch: request.session_epoch,
        uses_topic_ids: by_id,
        forgotten: forgotten.collect(),
        partitions: partitions.collect(),
    }
}

/// Followers serve fetches from version 11 on (KIP-392). Unlike in Kafka, a consumer must name the leader epoch.
/// Otherwise it would not notice a leader change, and stay at a node that is drained or unfit.
fn epoch_check(version: i16, replica_id: i32, epoch: i32) -> EpochCheck {
    let allows_follower = version >= 11 && (replica_id == DEBUGGING_REPLICA_ID || (replica_id < 0 && epoch >= 0));
    EpochCheck { current_leader_epoch: leader_epoch(epoch), allows_follower }
}

/// Groups adjacent partitions by topic. A topic may appear more than once.
fn by_topic(
    results: impl Iterator<Item = (FetchPartition, ItemResult<Fetched>)>,
    needs_way_back: bool,
) -> Vec<TopicResult> {
    let mut topics: Vec<TopicResult> = Vec::new();
    for (partition, fetched) in results {
        let way_back = match &fetched {
            Err(BrokerError::NotLeader { leader, epoch, .. })
                if needs_way_back && *epoch == partition.epoch.current_leader_epoch =>
            {
                *leader
            }
            _ => None,
        };
        let result = PartitionResult { index: partition.partition, fetched, way_back };
        match topics.last_mut() {
            Some(last) if last.topic == partition.topic => last.partitions.push(result),
            _ => topics.push(TopicResult { topic: partition.topic, partitions: vec![result] }),
        }
    }
    topics
}
