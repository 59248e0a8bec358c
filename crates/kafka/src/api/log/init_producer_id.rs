//! InitProducerId (22), versions 0–5: the identity of an idempotent or transactional producer. KIP-98, KIP-360.

use duolog_types::{AclOperation, AclResourceType, Action};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{InitProducerIdRequest, InitProducerIdResponse};

use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::convert::{producer_identity, transactional_id};
use crate::protocol::error_codes::init_producer_error;
use crate::protocol::schema::{INT16, INT32, INT64, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::server_state::ServerState;

impl Handler for InitProducerIdRequest {
    const SUPPORTED: Versions = 0..=5;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::TransactionalId, AclOperation::Write)]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 2,
        fields: &[
            field("transactional_id", Kind::String),
            field("transaction_timeout_ms", INT32),
            field("producer_id", INT64).from(3),
            field("producer_epoch", INT16).from(3),
        ],
    };
    type Output = InitProducerIdResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, request: Self) -> Self::Output {
        let rejected = |code: i16| {
            InitProducerIdResponse::default()
                .with_error_code(code)
                .with_producer_id((-1).into())
                .with_producer_epoch(-1)
        };
        let permitted = match &request.transactional_id {
            Some(name) => server.authorize(context, Action::on_transactional_id(AclOperation::Write, name)),
            None => {
                let idempotent_write = Action::on_cluster(AclOperation::IdempotentWrite);
                server.authorize_or_any(context, idempotent_write, AclOperation::Write, AclResourceType::Topic)
            }
        };
        if let Err(error) = permitted {
            return rejected(server.failure(&error).code);
        }
        let id = request.producer_id.0;
        let epoch = request.producer_epoch;
        if (id == -1) != (epoch == -1) {
            let message = format!("producer id {id} with epoch {epoch}: both or neither must be given");
            return rejected(server.rejection(ResponseError::InvalidRequest, message).code);
        }
        let result = match &request.transactional_id {
            Some(name) => {
                let current = (id != -1).then(|| producer_identity(request.producer_id, epoch));
                server
                    .broker
                    .transactions()
                    .init_txn_producer(transactional_id(name), request.transaction_timeout_ms, current)
                    .await
            }
            None => server.broker.controller().init_producer_id().await,
        };
        match result {
            Ok(identity) => InitProducerIdResponse::default()
                .with_producer_id(identity.id.0.into())
                .with_producer_epoch(identity.epoch.0),
            Err(error) => {
                rejected(server.rejection(init_producer_error(&error, context.header.version), error.to_string()).code)
            }
        }
    }
}
