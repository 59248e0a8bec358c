//! EndTxn (26), versions 0–5: commits or aborts a transaction. Version 5 returns the producer's next epoch (KIP-890).

use duolog_types::{AclOperation, AclResourceType, Action, TransactionOutcome};
use kafka_protocol::messages::{EndTxnRequest, EndTxnResponse, ProducerId};

use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::convert::{transaction_version, transactional_producer};
use crate::protocol::error_codes::transaction_coordinator_error;
use crate::protocol::schema::{BOOL, INT16, INT64, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::server_state::ServerState;

const TRANSACTION_V2_FROM: i16 = 5;

impl Handler for EndTxnRequest {
    const SUPPORTED: Versions = 0..=5;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::TransactionalId, AclOperation::Write)]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 3,
        fields: &[
            field("transactional_id", Kind::String),
            field("producer_id", INT64),
            field("producer_epoch", INT16),
            field("committed", BOOL),
        ],
    };
    type Output = EndTxnResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, request: Self) -> Self::Output {
        let version = context.header.version;
        let producer = transactional_producer(&request.transactional_id, request.producer_id, request.producer_epoch);
        let outcome = if request.committed { TransactionOutcome::Commit } else { TransactionOutcome::Abort };
        let result = match server
            .authorize(context, Action::on_transactional_id(AclOperation::Write, &request.transactional_id))
        {
            Ok(()) => {
                server
                    .broker
                    .transactions()
                    .end_txn(producer, outcome, transaction_version(version, TRANSACTION_V2_FROM))
                    .await
            }
            Err(error) => Err(error),
        };
        let code = server.error_code(&result, |error| transaction_coordinator_error(error, version));
        let (id, epoch) = result.map_or((-1, -1), |next| (next.id.0, next.epoch.0));
        EndTxnResponse::default().with_error_code(code).with_producer_id(ProducerId(id)).with_producer_epoch(epoch)
    }
}
