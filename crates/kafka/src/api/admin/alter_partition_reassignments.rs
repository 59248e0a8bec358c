//! AlterPartitionReassignments (45), versions 0 and 1. KIP-455, KIP-860.
//!
//! A partition has the replicas of its broker group, which moves as a unit. A request for the current replicas
//! succeeds. Any other request gets an error that names the commands for moving replicas.

use duolog_broker::api::PartitionView;
use duolog_types::{AclOperation, AclResourceType, Action};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_partition_reassignments_request::ReassignablePartition;
use kafka_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, BrokerId, TopicName,
};

use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::convert::broker_ids;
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
        let denial = denial.map(|error| server.failure(&error));
        let known = if denial.is_none() { server.broker.metadata().topics().await } else { Vec::new() };
        let results = request.topics.into_iter().map(|topic| {
            let view = known.iter().find(|view| view.name == topic.name.as_str());
            let partitions = topic.partitions.into_iter().map(|reassignment| {
                let present = view.and_then(|view| {
                    view.partitions
                        .iter()
                        .find(|present| i64::from(present.partition) == i64::from(reassignment.partition_index))
                });
                let Failure { code, message } =
                    denial.clone().unwrap_or_else(|| outcome(&server, &topic.name, present, &reassignment));
                ReassignablePartitionResponse::default()
                    .with_partition_index(reassignment.partition_index)
                    .with_error_code(code)
                    .with_error_message(message)
            });
            let partitions = partitions.collect();
            ReassignableTopicResponse::default().with_name(topic.name).with_partitions(partitions)
        });
        let results = results.collect();
        let Failure { code, message } = denial.unwrap_or(Failure::NONE);
        AlterPartitionReassignmentsResponse::default()
            .with_allow_replication_factor_change(request.allow_replication_factor_change)
            .with_error_code(code)
            .with_error_message(message)
            .with_responses(results)
    }
}

fn outcome(
    server: &ServerState,
    topic: &TopicName,
    present: Option<&PartitionView>,
    reassignment: &ReassignablePartition,
) -> Failure {
    let index = reassignment.partition_index;
    let Some(present) = present else {
        let message = format!("partition {index} of topic {} does not exist", topic.0);
        return server.rejection(ResponseError::UnknownTopicOrPartition, message);
    };
    match &reassignment.replicas {
        // Null cancels a reassignment.
        None => server.rejection(ResponseError::NoReassignmentInProgress, "no reassignment is in progress"),
        Some(replicas) if *replicas == broker_ids(&present.replicas) => Failure::NONE,
        Some(replicas) => {
            let message = format!(
                "partition {index} has the replicas {} of its broker group and cannot be reassigned to {}; partitions are not moved one by \
                 one: `duolog cluster replace`, `add-node` and `remove-node` move the replicas of a node",
                listed(&broker_ids(&present.replicas)),
                listed(replicas)
            );
            server.rejection(ResponseError::InvalidReplicaAssignment, message)
        }
    }
}

fn listed(replicas: &[BrokerId]) -> String {
    format!("{:?}", replicas.iter().map(|replica| replica.0).collect::<Vec<_>>())
}
