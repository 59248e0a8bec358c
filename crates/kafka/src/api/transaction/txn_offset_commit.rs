//! TxnOffsetCommit (28), versions 0–5: offsets that take effect when their transaction commits. Names the group member
//! from version 3 (KIP-447). Version 5 adds the group to the transaction (KIP-890).

use duolog_broker::api::{OffsetCommits, PartitionOffset, TopicRef};
use duolog_types::{AclOperation, AclResourceType, Action, Offset};
use kafka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kafka_protocol::messages::{TxnOffsetCommitRequest, TxnOffsetCommitResponse};

use crate::authorization::take_denied;
use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::api::OrderingClass;
use crate::protocol::convert::{instance_id, leader_epoch, member_id, transaction_version, transactional_producer};
use crate::protocol::error_codes::txn_offset_commit_error;
use crate::protocol::schema::{INT16, INT32, INT64, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::server_state::ServerState;

const TRANSACTION_V2_FROM: i16 = 5;

impl Handler for TxnOffsetCommitRequest {
    // Version 6 names topics by id, and is not implemented.
    const SUPPORTED: Versions = 0..=5;
    const PERMISSIONS: Permissions = Permissions::Checks(&[
        (AclResourceType::TransactionalId, AclOperation::Write),
        (AclResourceType::Group, AclOperation::Read),
        (AclResourceType::Topic, AclOperation::Read),
    ]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 3,
        fields: &[
            field("transactional_id", Kind::String),
            field("group_id", Kind::String),
            field("producer_id", INT64),
            field("producer_epoch", INT16),
            field("generation_id", INT32).from(3),
            field("member_id", Kind::String).from(3),
            field("group_instance_id", Kind::String).from(3),
            field(
                "topics",
                Kind::Structs(&[
                    field("name", Kind::String),
                    field(
                        "partitions",
                        Kind::Structs(&[
                            field("partition_index", INT32),
                            field("committed_offset", INT64),
                            field("committed_leader_epoch", INT32).from(2),
                            field("committed_metadata", Kind::String),
                        ]),
                    ),
                ]),
            ),
        ],
    };
    const ORDERING: OrderingClass = OrderingClass::Commit;
    type Output = TxnOffsetCommitResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, mut request: Self) -> Self::Output {
        let version = context.header.version;
        let permitted = server
            .authorize(context, Action::on_transactional_id(AclOperation::Write, &request.transactional_id))
            .and_then(|()| server.authorize(context, Action::on_group(AclOperation::Read, &request.group_id)));
        let denied = take_denied(&mut request.topics, |topic| {
            permitted
                .clone()
                .and_then(|()| server.authorize(context, Action::on_topic(AclOperation::Read, &topic.name)))
        });
        let producer = transactional_producer(&request.transactional_id, request.producer_id, request.producer_epoch);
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
            supports_member_epochs: true,
            group: server.member_group(&request.group_id, context),
            member_id: member_id(&request.member_id),
            instance_id: instance_id(request.group_instance_id.as_ref()),
            generation: request.generation_id_or_member_epoch,
            retention_ms: None,
            partitions: partitions.collect(),
        };
        let protocol = transaction_version(version, TRANSACTION_V2_FROM);
        let results = match request.topics.is_empty() {
            true => Vec::new(),
            false => server.broker.transactions().commit_offsets_in_txn(producer, protocol, commits).await,
        };
        let mut results = results.into_iter();
        let topics = request.topics.into_iter().map(|topic| {
            // One result per partition, in the order of the request.
            let partitions = topic.partitions.iter().zip(results.by_ref()).map(|(partition, result)| {
                TxnOffsetCommitResponsePartition::default()
                    .with_partition_index(partition.partition_index)
                    .with_error_code(server.error_code(&result, |error| txn_offset_commit_error(error, version)))
            });
            let partitions = partitions.collect();
            TxnOffsetCommitResponseTopic::default().with_name(topic.name).with_partitions(partitions)
        });
        let mut topics: Vec<_> = topics.collect();
        for (topic, error) in denied {
            let code = server.rejection(txn_offset_commit_error(&error, version), "").code;
            let failed = TxnOffsetCommitResponsePartition::default().with_error_code(code);
            let partitions = topic.partitions.iter().map(|p| failed.clone().with_partition_index(p.partition_index));
            let partitions = partitions.collect();
            topics.push(TxnOffsetCommitResponseTopic::default().with_name(topic.name).with_partitions(partitions));
        }
        TxnOffsetCommitResponse::default().with_topics(topics)
    }
}
