//! OffsetDelete (47), version 0: deletes committed offsets of topics that no group member subscribes to. KIP-496.

use duolog_broker::api::TopicRef;
use duolog_types::{AclOperation, AclResourceType, Action};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_delete_response::{OffsetDeleteResponsePartition, OffsetDeleteResponseTopic};
use kafka_protocol::messages::{OffsetDeleteRequest, OffsetDeleteResponse};

use crate::authorization::take_denied;
use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::convert::group_id;
use crate::protocol::schema::{INT32, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::server_state::ServerState;

impl Handler for OffsetDeleteRequest {
    const SUPPORTED: Versions = 0..=0;
    const PERMISSIONS: Permissions = Permissions::Checks(&[
        (AclResourceType::Group, AclOperation::Delete),
        (AclResourceType::Topic, AclOperation::Read),
    ]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: i16::MAX,
        fields: &[
            field("group_id", Kind::String),
            field(
                "topics",
                Kind::Structs(&[
                    field("name", Kind::String),
                    field("partitions", Kind::Structs(&[field("partition_index", INT32)])),
                ]),
            ),
        ],
    };
    type Output = OffsetDeleteResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, mut request: Self) -> Self::Output {
        if let Err(error) = server.authorize(context, Action::on_group(AclOperation::Delete, &request.group_id)) {
            return OffsetDeleteResponse::default().with_error_code(server.failure(&error).code);
        }
        let denied = take_denied(&mut request.topics, |topic| {
            server.authorize(context, Action::on_topic(AclOperation::Read, &topic.name))
        });
        let partitions = request.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|p| (TopicRef::Name(topic.name.to_string()), p.partition_index))
        });
        let deleted =
            server.broker.operations().delete_unused_offsets(group_id(&request.group_id), partitions.collect()).await;
        let results = match deleted {
            Ok(results) => results,
            Err(error) => return OffsetDeleteResponse::default().with_error_code(server.failure(&error).code),
        };
        let mut codes =
            results.into_iter().map(|result| result.map_or_else(|error| server.failure(&error).code, |()| 0));
        let topics = request.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.into_iter().map(|partition| {
                OffsetDeleteResponsePartition::default()
                    .with_partition_index(partition.partition_index)
                    .with_error_code(codes.next().unwrap_or(ResponseError::UnknownServerError.code()))
            });
            OffsetDeleteResponseTopic::default().with_name(topic.name).with_partitions(partitions.collect())
        });
        let mut topics: Vec<_> = topics.collect();
        for (topic, error) in denied {
            let failed = OffsetDeleteResponsePartition::default().with_error_code(server.failure(&error).code);
            let partitions = topic.partitions.iter().map(|p| failed.clone().with_partition_index(p.partition_index));
            let partitions = partitions.collect();
            topics.push(OffsetDeleteResponseTopic::default().with_name(topic.name).with_partitions(partitions));
        }
        OffsetDeleteResponse::default().with_topics(topics)
    }
}
