//! ListPartitionReassignments (46), version 0: the partitions of the broker groups that move. KIP-455.

use std::collections::BTreeSet;

use duolog_types::{AclOperation, AclResourceType, Action};
use kafka_protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use kafka_protocol::messages::{ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse};

use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::api::OrderingClass;
use crate::protocol::convert::{broker_ids, topic_name};
use crate::protocol::schema::{INT32, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::server_state::{Failure, ServerState};

impl Handler for ListPartitionReassignmentsRequest {
    const SUPPORTED: Versions = 0..=0;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::Cluster, AclOperation::Describe)]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 0,
        fields: &[
            field("timeout_ms", INT32),
            field(
                "topics",
                Kind::Structs(&[field("name", Kind::String), field("partition_indexes", Kind::Array(&INT32))]),
            ),
        ],
    };
    const ORDERING: OrderingClass = OrderingClass::Large;
    type Output = ListPartitionReassignmentsResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, request: Self) -> Self::Output {
        let response = ListPartitionReassignmentsResponse::default().with_error_message(None);
        if let Err(error) = server.authorize(context, Action::on_cluster(AclOperation::Describe)) {
            let Failure { code, message } = server.failure(&error);
            return response.with_error_code(code).with_error_message(message);
        }
        let moves = server.broker.controller().moves();
        let topics = if moves.is_empty() { Vec::new() } else { server.broker.metadata().topics().await };
        // Null means all topics.
        let requested: Option<BTreeSet<(&str, i32)>> = request.topics.as_ref().map(|topics| {
            topics.iter().flat_map(|t| t.partition_indexes.iter().map(|index| (t.name.as_str(), *index))).collect()
        });
        let topics = topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().filter_map(|partition| {
                let moving = moves.get(&partition.broker_group)?;
                let index = partition.partition.cast_signed();
                requested.as_ref().is_none_or(|named| named.contains(&(topic.name.as_str(), index))).then(|| {
                    OngoingPartitionReassignment::default()
                        .with_partition_index(index)
                        .with_replicas(broker_ids(&moving.replicas))
                        .with_adding_replicas(broker_ids(&moving.adding))
                        .with_removing_replicas(broker_ids(&moving.removing))
                })
            });
            OngoingTopicReassignment::default().with_name(topic_name(&topic.name)).with_partitions(partitions.collect())
        });
        response.with_topics(topics.filter(|topic| !topic.partitions.is_empty()).collect())
    }
}
