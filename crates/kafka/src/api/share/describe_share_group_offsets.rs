//! DescribeShareGroupOffsets (90), versions 0–1: the start offsets of share groups, and from version 1 their lag (KIP-1226).
//!
//! kafka-protocol lacks version 1, so the response is handwritten. Lengths are compact, and structures end with tagged fields.
//!
//! ```text
//! throttle i32,
//! [ group id,
//!   [ topic name, topic id uuid, [ partition i32, start offset i64, leader epoch i32, (1: lag i64), error i16, message ] ],
//!   error i16, message ]
//! ```

use std::collections::BTreeMap;

use bytes::{BufMut, BytesMut};
use duolog_broker::BrokerError;
use duolog_broker::api::share::ShareProgress;
use duolog_broker::api::{ItemResult, Partitions, TopicRef};
use duolog_types::{AclOperation, AclResourceType, Action, TopicId, TopicPartition};
use kafka_protocol::messages::DescribeShareGroupOffsetsRequest;
use kafka_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup as RequestGroup, DescribeShareGroupOffsetsRequestTopic as RequestTopic,
};

use crate::handler::{Encoded, Handler, Permissions, Versions};
use crate::protocol::api::OrderingClass;
use crate::protocol::convert::{group_id, partitions_by_topic};
use crate::protocol::output::Output;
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
    type Output = Encoded;

    async fn handle(server: ServerState, context: &mut RequestContext, mut request: Self) -> Self::Output {
        dedup_by_key(&mut request.groups, |group| group.group_id.clone());
        let capacity = ResponseSizeLimit::default();
        let groups = map_in_chunks(request.groups, |group| describe(&server, context, &capacity, group)).await;
        let mut out = Output::response(context.header, true);
        out.buffer.put_i32(context.throttle_ms);
        out.array(groups.len());
        for group in groups {
            out.buffer.put_slice(&group);
        }
        out.no_tagged_fields();
        Encoded(out.finish())
    }
}

struct Topic {
    name: String,
    id: ItemResult<TopicId>,
    partitions: Vec<i32>,
}

type Progress = BTreeMap<TopicPartition, ItemResult<Option<ShareProgress>>>;

/// Returns the encoded result of a group.
async fn describe(
    server: &ServerState,
    context: &RequestContext,
    capacity: &ResponseSizeLimit,
    group: RequestGroup,
) -> BytesMut {
    let mut out = Output::new(BytesMut::new(), true);
    out.string(&group.group_id);
    let found = match capacity.rejection(server) {
        Some(rejection) => Err(rejection),
        None => find(server, context, group).await.map_err(|error| server.failure(&error)),
    };
    let failure = found.as_ref().err().cloned().unwrap_or(Failure::NONE);
    let (topics, progress) = found.unwrap_or_default();
    out.array(topics.len());
    for topic in &topics {
        write_topic(server, &mut out, context.header.version, topic, &progress);
    }
    out.error(failure.code, failure.message.as_deref());
    out.no_tagged_fields();
    capacity.count_bytes(out.buffer.len());
    out.buffer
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

fn write_topic(server: &ServerState, out: &mut Output, version: i16, topic: &Topic, progress: &Progress) {
    out.string(&topic.name);
    out.buffer.put_slice(&topic.id.as_ref().map_or([0; 16], |id| id.0));
    out.array(topic.partitions.len());
    for &index in &topic.partitions {
        let (found, failure) = match topic.id.as_ref().and_then(|id| progress[&partition(*id, index)].as_ref()) {
            Ok(found) => (*found, Failure::NONE),
            // As in Kafka, what does not exist has no start offset.
            Err(
                BrokerError::UnknownTopic(_) | BrokerError::UnknownTopicId(_) | BrokerError::UnknownPartition { .. },
            ) => (None, Failure::NONE),
            Err(error) => (None, server.failure(error)),
        };
        out.buffer.put_i32(index);
        out.buffer.put_i64(found.map_or(-1, |found| found.start_offset.0));
        // The state of a share group records no leader epoch.
        out.buffer.put_i32(-1);
        if version >= 1 {
            out.buffer.put_i64(found.map_or(-1, |found| found.lag.cast_signed()));
        }
        out.error(failure.code, failure.message.as_deref());
        out.no_tagged_fields();
    }
    out.no_tagged_fields();
}
