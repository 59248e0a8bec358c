//! AlterPartitionReassignments (45), versions 0 and 1. KIP-455, KIP-860.
//!
//! A partition has the replicas of its broker group, which moves as a unit. The replication factor is the cluster's, so
//! `allow_replication_factor_change` has no effect.

use duolog_broker::api::{Reassigned, Reassignment, TopicRef};
use duolog_types::{AclOperation, AclResourceType, Action};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kafka_protocol::messages::{AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse};

use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::convert::{duration, node_ids};
use crate::protocol::schema::{BOOL, INT32, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::response_limits::each_partition_once;
use crate::server_state::{Failure, ServerState};

impl Handler for AlterPartitionReassignmentsRequest {
    const SUPPORTED: Versions = 0..=1;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::Cluster, AclOperation::Alter)]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 0,
        fields: &[
            field("timeout_ms", INT32),
            field("allow_replication_factor_change", BOOL).from(1),
            field(
                "topics",
                Kind::Structs(&[
                    field("name", Kind::String),
                    field(
                        "partitions",
                        Kind::Structs(&[field("partition_index", INT32), field("replicas", Kind::Array(&INT32))]),
                    ),
                ]),
            ),
        ],
    };
    type Output = AlterPartitionReassignmentsResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, mut request: Self) -> Self::Output {
        each_partition_once(request.topics.iter_mut().map(|t| (&t.name, &mut t.partitions)), |p| p.partition_index);
        let denial = server.authorize(context, Action::on_cluster(AclOperation::Alter)).err();
        let requests = request.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|partition| Reassignment {
                topic: TopicRef::Name(topic.name.to_string()),
                partition: partition.partition_index,
                replicas: partition.replicas.clone().map(node_ids),
            })
        });
        let requests: Vec<_> = requests.collect();
        let outcomes = match &denial {
            Some(error) => vec![Err(error.clone()); requests.len()],
            None => server.broker.controller().reassign(requests, duration(request.timeout_ms)).await,
        };
        let mut outcomes = outcomes.into_iter();
        let results = request.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.into_iter().zip(&mut outcomes).map(|(reassignment, outcome)| {
                let Failure { code, message } = match outcome {
                    Ok(Reassigned::Accepted) => Failure::NONE,
                    Ok(Reassigned::NotMoving) => {
                        server.rejection(ResponseError::NoReassignmentInProgress, "no reassignment is in progress")
                    }
                    Err(error) => server.failure(&error),
                };
                ReassignablePartitionResponse::default()
                    .with_partition_index(reassignment.partition_index)
                    .with_error_code(code)
                    .with_error_message(message)
            });
            let partitions = partitions.collect();
            ReassignableTopicResponse::default().with_name(topic.name).with_partitions(partitions)
        });
        let results = results.collect();
        let Failure { code, message } = denial.map_or(Failure::NONE, |error| server.failure(&error));
        AlterPartitionReassignmentsResponse::default()
            .with_allow_replication_factor_change(request.allow_replication_factor_change)
            .with_error_code(code)
            .with_error_message(message)
            .with_responses(results)
    }
}
