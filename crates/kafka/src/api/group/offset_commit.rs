//! OffsetCommit (8), versions 2–9. Up to version 4 a retention time other than −1 replaces the broker's, as in Kafka 4.4.0.

use duolog_broker::BrokerError;
use duolog_broker::api::{GroupError, OffsetCommits, PartitionOffset, TopicRef};
use duolog_types::{AclOperation, AclResourceType, Action, Offset};
use kafka_protocol::messages::offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic};
use kafka_protocol::messages::{OffsetCommitRequest, OffsetCommitResponse};

use crate::authorization::take_denied;
use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::api::OrderingClass;
use crate::protocol::convert::{instance_id, leader_epoch, member_id};
use crate::protocol::schema::{INT32, INT64, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::server_state::ServerState;

impl Handler for OffsetCommitRequest {
    // Version 10 names topics by id, and is not implemented.
    const SUPPORTED: Versions = 2..=9;
    const PERMISSIONS: Permissions = Permissions::Checks(&[
        (AclResourceType::Group, AclOperation::Read),
        (AclResourceType::Topic, AclOperation::Read),
    ]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 8,
        fields: &[
            field("group_id", Kind::String),
            field("generation_id_or_member_epoch", INT32),
            field("member_id", Kind::String),
            field("group_instance_id", Kind::String).from(7),
            field("retention_time_ms", INT64).until(4),
            field(
                "topics",
                Kind::Structs(&[
                    field("name", Kind::String),
                    field(
                        "partitions",
                        Kind::Structs(&[
                            field("partition_index", INT32),
                            field("committed_offset", INT64),
                            field("committed_leader_epoch", INT32).from(6),
                            field("committed_metadata", Kind::String),
                        ]),
                    ),
                ]),
            ),
        ],
    };
    const ORDERING: OrderingClass = OrderingClass::Commit;
    type Output = OffsetCommitResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, mut request: Self) -> Self::Output {
        let version = context.header.version;
        let permitted = server.authorize(context, Action::on_group(AclOperation::Read, &request.group_id));
        let denied = take_denied(&mut request.topics, |topic| {
            permitted
                .clone()
                .and_then(|()| server.authorize(context, Action::on_topic(AclOperation::Read, &topic.name)))
        });
        let partitions = request.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|partition| PartitionOffset {
                topic: TopicRef::Name(topic.name.to_string()),
                partition: partition.partition_index,
                offset: Offset(partition.committed_offset),
                leader_epoch: leader_epoch(partition.committed_leader_epoch),
                metadata: partition.committed_metadata.as_ref().map_or_else(String::new, ToString::to_string),
            })
        });
        let commits = OffsetCommits {
            group: server.member_group(&request.group_id, context),
            member_id: member_id(&request.member_id),
            instance_id: instance_id(request.group_instance_id.as_ref()),
            generation: request.generation_id_or_member_epoch,
            supports_member_epochs: version >= 9,
            retention_ms: Some(request.retention_time_ms).filter(|ms| *ms != -1),
            partitions: partitions.collect(),
        };
        let results =
            if request.topics.is_empty() { Vec::new() } else { server.broker.groups().commit_offsets(commits).await };
        let mut results = results.into_iter();
        let topics = request.topics.into_iter().map(|topic| {
            // One result per partition, in the order of the request.
            let partitions = topic.partitions.iter().zip(results.by_ref()).map(|(partition, result)| {
                let code = match result {
                    Ok(()) => 0,
                    // Clients before version 9 do not expect GROUP_ID_NOT_FOUND here.
                    Err(BrokerError::Group(GroupError::GroupIdNotFound)) if version < 9 => {
                        server.failure(&GroupError::IllegalGeneration.into()).code
                    }
                    Err(error) => server.failure(&error).code,
                };
                OffsetCommitResponsePartition::default()
                    .with_partition_index(partition.partition_index)
                    .with_error_code(code)
            });
            let partitions = partitions.collect();
            OffsetCommitResponseTopic::default().with_name(topic.name).with_partitions(partitions)
        });
        let mut topics: Vec<_> = topics.collect();
        for (topic, error) in denied {
            let failed = OffsetCommitResponsePartition::default().with_error_code(server.failure(&error).code);
            let partitions = topic.partitions.iter().map(|p| failed.clone().with_partition_index(p.partition_index));
            let partitions = partitions.collect();
            topics.push(OffsetCommitResponseTopic::default().with_name(topic.name).with_partitions(partitions));
        }
        OffsetCommitResponse::default().with_topics(topics)
    }
}
