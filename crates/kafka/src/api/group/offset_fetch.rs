//! OffsetFetch (9), versions 1–9: committed offsets of one group, or of several from version 8 (KIP-709). From version
//! 2, null topics mean all topics. From version 7 a client can request an error in place of an offset that an open
//! transaction may replace (KIP-447).

use duolog_broker::BrokerError;
use duolog_broker::api::{GroupOffset, ItemResult, TopicRef};
use duolog_types::{AclOperation, AclResourceType, Action};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions, OffsetFetchResponseTopic,
    OffsetFetchResponseTopics,
};
use kafka_protocol::messages::{GroupId, OffsetFetchRequest, OffsetFetchResponse, TopicName};

use crate::authorization::take_denied;
use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::api::OrderingClass;
use crate::protocol::convert::{member_id, string, topic_name};
use crate::protocol::error_codes::offset_fetch_error;
use crate::protocol::schema::{BOOL, INT32, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::response_limits::{ResponseSizeLimit, dedup_by_key, each_partition_once, map_in_chunks};
use crate::server_state::{Failure, ServerState};

/// A topic's name and its partitions.
const TOPIC: Kind = Kind::Struct(&[field("name", Kind::String), field("partition_indexes", Kind::Array(&INT32))]);

/// Requested partitions, by topic.
type Selection = Vec<(TopicName, Vec<i32>)>;
/// Committed offsets, by topic.
type Committed = Vec<(TopicName, Vec<OffsetFetchResponsePartitions>)>;

impl Handler for OffsetFetchRequest {
    // Version 10 names topics by id, and is not implemented.
    const SUPPORTED: Versions = 1..=9;
    const PERMISSIONS: Permissions = Permissions::Checks(&[
        (AclResourceType::Group, AclOperation::Describe),
        (AclResourceType::Topic, AclOperation::Describe),
    ]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 6,
        fields: &[
            field("group_id", Kind::String).until(7),
            field("topics", Kind::Array(&TOPIC)).until(7),
            field(
                "groups",
                Kind::Structs(&[
                    field("group_id", Kind::String),
                    field("member_id", Kind::String).from(9),
                    field("member_epoch", INT32).from(9),
                    field("topics", Kind::Array(&TOPIC)),
                ]),
            )
            .from(8),
            field("require_stable", BOOL).from(7),
        ],
    };
    const ORDERING: OrderingClass = OrderingClass::ReadOffsets;
    type Output = OffsetFetchResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, mut request: Self) -> Self::Output {
        let version = context.header.version;
        let require_stable = request.require_stable;
        if version < 8 {
            let permitted = server.authorize(context, Action::on_group(AclOperation::Describe, &request.group_id));
            let selection = request.topics.map(|t| t.into_iter().map(|t| (t.name, t.partition_indexes)).collect());
            let (code, topics) = match permitted {
                Ok(()) => committed(&server, context, &request.group_id, selection, require_stable).await,
                Err(error) => failed(&server, &error, selection.unwrap_or_default()),
            };
            return single(version, for_client(context, require_stable, code), topics);
        }
        dedup_by_key(&mut request.groups, |group| group.group_id.clone());
        let capacity = ResponseSizeLimit::default();
        let mut groups = map_in_chunks(request.groups, |group| {
            of_group(&server, version, context, &capacity, group, require_stable)
        })
        .await;
        groups.iter_mut().for_each(|group| group.error_code = for_client(context, require_stable, group.error_code));
        OffsetFetchResponse::default().with_groups(groups)
    }
}

/// Replaces NOT_COORDINATOR for librdkafka's consumer, which would not start its partitions until the next rebalance (2.12, 2.16).
/// KAFKA_STORAGE_ERROR is the only code after which it both finds the coordinator and retries. By default its consumer requires
/// stable offsets, and its admin client, which shows the code, does not.
fn for_client(context: &RequestContext, require_stable: bool, code: i16) -> i16 {
    let would_stall = code == ResponseError::NotCoordinator.code() && require_stable && context.is_librdkafka();
    if would_stall { ResponseError::KafkaStorageError.code() } else { code }
}

/// Handles one group of a batched request.
async fn of_group(
    server: &ServerState,
    version: i16,
    context: &RequestContext,
    capacity: &ResponseSizeLimit,
    group: OffsetFetchRequestGroup,
    require_stable: bool,
) -> OffsetFetchResponseGroup {
    let response = OffsetFetchResponseGroup::default().with_group_id(group.group_id.clone());
    if let Some(Failure { code, .. }) = capacity.rejection(server) {
        return response.with_error_code(code);
    }
    if let Err(error) = server.authorize(context, Action::on_group(AclOperation::Describe, &group.group_id)) {
        return response.with_error_code(server.failure(&error).code);
    }
    // From version 9 a member of a KIP-848 group names itself.
    let member = group.member_id.as_ref().and_then(member_id);
    if member.is_some() || group.member_epoch >= 0 {
        let id = server.member_group(&group.group_id, context);
        if let Err(error) =
            server.broker.groups().check_member_epoch(id, member.unwrap_or_default(), group.member_epoch).await
        {
            return response.with_error_code(server.rejection(offset_fetch_error(&error), error.to_string()).code);
        }
    }
    let selection = group.topics.map(|t| t.into_iter().map(|t| (t.name, t.partition_indexes)).collect());
    let (code, topics) = committed(server, context, &group.group_id, selection, require_stable).await;
    let topics = if code == 0 { topics } else { Vec::new() };
    let topics = topics
        .into_iter()
        .map(|(name, partitions)| OffsetFetchResponseTopics::default().with_name(name).with_partitions(partitions));
    let response = response.with_topics(topics.collect()).with_error_code(code);
    capacity.count(version, &response);
    response
}

/// Builds the response up to version 7. Version 1 has only per-partition errors.
fn single(version: i16, code: i16, topics: Committed) -> OffsetFetchResponse {
    let topics = topics.into_iter().map(|(name, partitions)| {
        let partitions = partitions.into_iter().map(|partition| {
            OffsetFetchResponsePartition::default()
                .with_partition_index(partition.partition_index)
                .with_committed_offset(partition.committed_offset)
                .with_committed_leader_epoch(partition.committed_leader_epoch)
                .with_metadata(partition.metadata)
                .with_error_code(partition.error_code)
        });
        OffsetFetchResponseTopic::default().with_name(name).with_partitions(partitions.collect())
    });
    let topics = if code == 0 || version < 2 { topics.collect() } else { Vec::new() };
    OffsetFetchResponse::default().with_topics(topics).with_error_code(code)
}

/// Returns the group's error code and offsets. On error, every requested partition carries the code.
async fn committed(
    server: &ServerState,
    context: &RequestContext,
    group: &GroupId,
    mut selection: Option<Selection>,
    require_stable: bool,
) -> (i16, Committed) {
    let mut denied = Vec::new();
    if let Some(topics) = &mut selection {
        each_partition_once(topics.iter_mut().map(|(name, partitions)| (&*name, partitions)), |index| *index);
        denied =
            take_denied(topics, |(name, _)| server.authorize(context, Action::on_topic(AclOperation::Describe, name)));
    }
    let partitions = selection.as_ref().map(|topics| {
        let named = |name: &TopicName, partition: &i32| (TopicRef::Name(name.to_string()), *partition);
        topics.iter().flat_map(|(name, partitions)| partitions.iter().map(move |p| named(name, p))).collect()
    });
    let found: ItemResult<Vec<GroupOffset>> =
        server.broker.groups().fetch_offsets(server.member_group(group, context), partitions).await;
    let result = |offset: GroupOffset| {
        if require_stable && offset.is_unstable {
            return none(offset.partition)
                .with_error_code(server.rejection(ResponseError::UnstableOffsetCommit, "").code);
        }
        partition_result(offset)
    };
    let (code, mut topics): (i16, Committed) = match (found, selection) {
        (Ok(found), Some(selection)) => {
            // One result per partition, in request order.
            let mut found = found.into_iter();
            let response = |(name, partitions): (TopicName, Vec<i32>)| {
                (name, found.by_ref().take(partitions.len()).map(result).collect())
            };
            (0, selection.into_iter().map(response).collect())
        }
        (Ok(found), None) => {
            let mut topics = by_topic(found, result);
            topics.retain(|(name, _)| server.is_visible(context, AclResourceType::Topic, name));
            (0, topics)
        }
        (Err(error), selection) => failed(server, &error, selection.unwrap_or_default()),
    };
    for (topic, error) in denied {
        topics.extend(failed(server, &error, vec![topic]).1);
    }
    (code, topics)
}

/// Returns an error's code, and the partitions with that code.
fn failed(server: &ServerState, error: &BrokerError, topics: Selection) -> (i16, Committed) {
    let code = server.rejection(offset_fetch_error(error), error.to_string()).code;
    let with_code = |partition: i32| none(partition).with_error_code(code);
    (
        code,
        topics.into_iter().map(|(name, partitions)| (name, partitions.into_iter().map(with_code).collect())).collect(),
    )
}

/// Offsets come ordered by topic.
fn by_topic(found: Vec<GroupOffset>, result: impl Fn(GroupOffset) -> OffsetFetchResponsePartitions) -> Committed {
    let mut topics: Committed = Vec::new();
    for offset in found {
        // A query for all offsets returns topics by name.
        let TopicRef::Name(name) = &offset.topic else { continue };
        if topics.last().is_none_or(|(last, _)| **last != **name) {
            topics.push((topic_name(name.clone()), Vec::new()));
        }
        if let Some((_, partitions)) = topics.last_mut() {
            partitions.push(result(offset));
        }
    }
    topics
}

fn partition_result(offset: GroupOffset) -> OffsetFetchResponsePartitions {
    let response = none(offset.partition);
    match offset.committed {
        Some(committed) => response
            .with_committed_offset(committed.offset.0)
            .with_committed_leader_epoch(committed.leader_epoch.map_or(-1, |epoch| epoch.0))
            .with_metadata(Some(string(committed.metadata))),
        None => response,
    }
}

/// Result for a partition without a committed offset.
fn none(partition: i32) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions::default().with_partition_index(partition).with_committed_offset(-1)
}
