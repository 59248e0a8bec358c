//! WriteTxnMarkers (27), version 1: the forced abort of `kafka-transactions abort` (KIP-664).
//!
//! Nodes do not use this API among themselves. A commit marker is rejected, because only the coordinator decides a commit.

use duolog_broker::BrokerError;
use duolog_broker::api::{ItemResult, TopicRef};
use duolog_types::{AclOperation, AclResourceType, Action};
use kafka_protocol::messages::write_txn_markers_request::WritableTxnMarker;
use kafka_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use kafka_protocol::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};

use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::convert::producer_identity;
use crate::protocol::error_codes::write_txn_markers_error;
use crate::protocol::schema::{BOOL, INT16, INT32, INT64, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::server_state::ServerState;

impl Handler for WriteTxnMarkersRequest {
    // Version 2 adds the transaction version, and is not implemented.
    const SUPPORTED: Versions = 1..=1;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::Cluster, AclOperation::Alter)]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 1,
        fields: &[field(
            "markers",
            Kind::Structs(&[
                field("producer_id", INT64),
                field("producer_epoch", INT16),
                field("transaction_result", BOOL),
                field(
                    "topics",
                    Kind::Structs(&[field("name", Kind::String), field("partition_indexes", Kind::Array(&INT32))]),
                ),
                field("coordinator_epoch", INT32),
            ]),
        )],
    };
    type Output = WriteTxnMarkersResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, request: Self) -> Self::Output {
        let alter = Action::on_cluster(AclOperation::Alter);
        let permitted = server.authorize_or(context, alter, Action::on_cluster(AclOperation::ClusterAction));
        let mut markers = Vec::new();
        for marker in request.markers {
            markers.push(write(&server, &permitted, marker).await);
        }
        WriteTxnMarkersResponse::default().with_markers(markers)
    }
}

async fn write(server: &ServerState, permitted: &ItemResult<()>, marker: WritableTxnMarker) -> WritableTxnMarkerResult {
    let producer = producer_identity(marker.producer_id, marker.producer_epoch);
    let mut topics = Vec::new();
    for topic in marker.topics {
        let mut partitions = Vec::new();
        for index in topic.partition_indexes {
            let result = if permitted.is_err() {
                permitted.clone()
            } else if marker.transaction_result {
                Err(BrokerError::InvalidRequest("only its producer can commit a transaction".to_owned()))
            } else {
                server.broker.transactions().abort_txn(TopicRef::Name(topic.name.to_string()), index, producer).await
            };
            let code = server.error_code(&result, write_txn_markers_error);
            partitions
                .push(WritableTxnMarkerPartitionResult::default().with_partition_index(index).with_error_code(code));
        }
        topics.push(WritableTxnMarkerTopicResult::default().with_name(topic.name).with_partitions(partitions));
    }
    WritableTxnMarkerResult::default().with_producer_id(marker.producer_id).with_topics(topics)
}
