//! DescribeShareGroupOffsets (90), versions 0–1: the start offsets of share groups, and from version 1 their lag (KIP-1226).

use std::collections::BTreeMap;

use duolog_broker::BrokerError;
use duolog_broker::api::share::ShareProgress;
use duolog_broker::api::{ItemResult, Partitions, TopicRef};
use duolog_types::{AclOperation, AclResourceType, Action, TopicId, TopicPartition};
use kafka_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup as RequestGroup, DescribeShareGroupOffsetsRequestTopic as RequestTopic,
};
use kafka_protocol::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup as ResponseGroup,
    DescribeShareGroupOffsetsResponsePartition as ResponsePartition,
    DescribeShareGroupOffsetsResponseTopic as ResponseTopic,
};
use kafka_protocol::messages::{DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse};

use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::api::OrderingClass;
use crate::protocol::convert::{group_id, partitions_by_topic, topic_name, uuid};
use crate::protocol::schema::{INT32, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::response_limits::{ResponseSizeLimit, dedup_by_key, map_in_chunks};
use crate::server_state::{Failure, ServerState};

const TOPICS: Kind = Kind::Structs(&[field("topic_name", Kind::String), field("partitions", Kind::Array(&INT32))]);

impl Handler for DescribeShareGroupOffsetsRequest {
    const SUPPORTED: Versions = 0..=1;
    const PERMISSIONS: Permissions = Permissions::Checks(&[
        (AclResourceType::Group, AclOperation::Describe),
        (AclResourceType::Topic, AclOperation::Describe),
    ]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 0,
        fields: &[field("groups", Kind::Structs(&[field("group_id", Kind::String), field("topics", TOPICS)]))],
    };
    const ORDERING: OrderingClass = OrderingClass::Large;
    type Output = DescribeShareGroupOffsetsResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, mut request: Self) -> Self::Output {
        dedup_by_key(&mut request.groups, |group| group.group_id.clone());
        let capacity = ResponseSizeLimit::default();
        let groups = map_in_chunks(request.groups, |group| describe(&server, context, &capacity, group)).await;
        DescribeShareGroupOffsetsResponse::default().with_groups(groups)
    }
}

struct Topic {
    name: String,
    id: ItemResult<TopicId>,
    partitions: Vec<i32>,
}

type Progress = BTreeMap<TopicPartition, ItemResult<Option<ShareProgress>>>;

async fn describe(
    server: &ServerState,
    context: &RequestContext,
    capacity: &ResponseSizeLimit,
    group: RequestGroup,
) -> ResponseGroup {
    let response = ResponseGroup::default().with_group_id(group.group_id.clone());
    let found = match capacity.rejection(server) {
        Some(rejection) => Err(rejection),
        None => find(server, context, group).await.map_err(|error| server.failure(&error)),
    };
    let response = match found {
        Ok((topics, progress)) => {
            response.with_topics(topics.iter().map(|topic| topic_result(server, topic, &progress)).collect())
        }
        Err(failure) => response.with_error_code(failure.code).with_error_message(failure.message),
    };
    capacity.count(context.header.version, &response);
    response
}

async fn find(
    server: &ServerState,
    context: &RequestContext,
    request: RequestGroup,
) -> ItemResult<(Vec<Topic>, Progress)> {
    server.authorize(context, Action::on_group(AclOperation::Describe, &request.group_id))?;
    let group = group_id(&request.group_id);
    let of_group = server.broker.groups().share_partitions(group.clone()).await?.unwrap_or_default();
    let topics = match request.topics {
        Some(named) => named.into_iter().map(|topic| named_topic(server, context, topic)).collect(),
        None => visible_topics(server, context, of_group),
    };
    let mut partitions = Vec::new();
    for topic in &topics {
        if let Ok(id) = topic.id {
            partitions.extend(topic.partitions.iter().map(|index| partition(id, *index)));
        }
    }
    let progress = server.broker.partitions().share_progress(&group, &partitions).await;
    Ok((topics, partitions.into_iter().zip(progress).collect()))
}

fn named_topic(server: &ServerState, context: &RequestContext, topic: RequestTopic) -> Topic {
    let name = topic.topic_name.to_string();
    let head = server
        .authorize(context, Action::on_topic(AclOperation::Describe, &name))
        .and_then(|()| server.broker.metadata().topic_head(&TopicRef::Name(name.clone())));
    Topic { name, id: head.map(|head| head.id), partitions: topic.partitions }
}

fn visible_topics(server: &ServerState, context: &RequestContext, partitions: Partitions) -> Vec<Topic> {
    let topics = partitions_by_topic(partitions).into_iter().filter_map(|(id, partitions)| {
        Some(Topic { name: server.broker.metadata().topic_name(id).ok()?, id: Ok(id), partitions })
    });
    topics.filter(|topic| server.is_visible(context, AclResourceType::Topic, &topic.name)).collect()
}

/// A negative index becomes one that no topic has.
fn partition(topic: TopicId, index: i32) -> TopicPartition {
    TopicPartition { topic, partition: index.cast_unsigned() }
}

fn topic_result(server: &ServerState, topic: &Topic, progress: &Progress) -> ResponseTopic {
    let partitions = topic.partitions.iter().map(|&index| {
        let (found, failure) = match topic.id.as_ref().and_then(|id| progress[&partition(*id, index)].as_ref()) {
            Ok(found) => (*found, Failure::NONE),
            // As in Kafka, what does not exist has no start offset.
            Err(
                BrokerError::UnknownTopic(_) | BrokerError::UnknownTopicId(_) | BrokerError::UnknownPartition { .. },
            ) => (None, Failure::NONE),
            Err(error) => (None, server.failure(error)),
        };
        ResponsePartition::default()
            .with_partition_index(index)
            .with_start_offset(found.map_or(-1, |found| found.start_offset.0))
            // The state of a share group records no leader epoch.
            .with_leader_epoch(-1)
            .with_lag(found.map_or(-1, |found| found.lag.cast_signed()))
            .with_error_code(failure.code)
            .with_error_message(failure.message)
    });
    ResponseTopic::default()
        .with_topic_name(topic_name(&topic.name))
        .with_topic_id(topic.id.as_ref().map(|id| uuid(*id)).unwrap_or_default())
        .with_partitions(partitions.collect())
}
