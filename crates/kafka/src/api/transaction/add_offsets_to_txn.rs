//! AddOffsetsToTxn (25), versions 0–4: adds a consumer group's offsets to a transaction. KIP-98.

use duolog_types::{AclOperation, AclResourceType, Action};
use kafka_protocol::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};

use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::convert::transactional_producer;
use crate::protocol::error_codes::transaction_coordinator_error;
use crate::protocol::schema::{INT16, INT64, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::server_state::ServerState;

impl Handler for AddOffsetsToTxnRequest {
    const SUPPORTED: Versions = 0..=4;
    const PERMISSIONS: Permissions = Permissions::Checks(&[
        (AclResourceType::TransactionalId, AclOperation::Write),
        (AclResourceType::Group, AclOperation::Read),
    ]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 3,
        fields: &[
            field("transactional_id", Kind::String),
            field("producer_id", INT64),
            field("producer_epoch", INT16),
            field("group_id", Kind::String),
        ],
    };
    type Output = AddOffsetsToTxnResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, request: Self) -> Self::Output {
        let version = context.header.version;
        let permitted = server
            .authorize(context, Action::on_transactional_id(AclOperation::Write, &request.transactional_id))
            .and_then(|()| server.authorize(context, Action::on_group(AclOperation::Read, &request.group_id)));
        if let Err(error) = permitted {
            return AddOffsetsToTxnResponse::default().with_error_code(server.failure(&error).code);
        }
        let producer = transactional_producer(&request.transactional_id, request.producer_id, request.producer_epoch);
        let group = server.member_group(&request.group_id, context);
        let result = server.broker.transactions().add_offsets_to_txn(producer, group).await;
        let code = server.error_code(&result, |error| transaction_coordinator_error(error, version));
        AddOffsetsToTxnResponse::default().with_error_code(code)
    }
}
