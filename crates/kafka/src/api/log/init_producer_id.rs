//! InitProducerId (22), versions 0–5: the identity of an idempotent producer. KIP-98, KIP-360.

use duolog_broker::api::BrokerApi;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{InitProducerIdRequest, InitProducerIdResponse};

use crate::handler::{Handler, Versions};
use crate::protocol::error_codes::{TRANSACTIONS_UNSUPPORTED, TRANSACTIONS_UNSUPPORTED_MESSAGE, init_producer_error};
use crate::protocol::schema::{INT16, INT32, INT64, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::server_state::ServerState;

impl Handler for InitProducerIdRequest {
    const SUPPORTED: Versions = 0..=5;
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 2,
        fields: &[field(Kind::String), field(INT32), field(INT64).from(3), field(INT16).from(3)],
    };
    type Output = InitProducerIdResponse;

    async fn handle(server: ServerState<impl BrokerApi>, _: &mut RequestContext, request: Self) -> Self::Output {
        let rejected = |code: i16| {
            InitProducerIdResponse::default()
                .with_error_code(code)
                .with_producer_id((-1).into())
                .with_producer_epoch(-1)
        };
        match request.transactional_id.as_ref().map(|id| id.is_empty()) {
            Some(true) => {
                return rejected(server.rejection(ResponseError::InvalidRequest, "the transactional id is empty").0);
            }
            Some(false) => {
                return rejected(server.rejection(TRANSACTIONS_UNSUPPORTED, TRANSACTIONS_UNSUPPORTED_MESSAGE).0);
            }
            None => {}
        }
        let (id, epoch) = (request.producer_id.0, request.producer_epoch);
        if (id == -1) != (epoch == -1) {
            let message = format!("producer id {id} with epoch {epoch}: both or neither must be given");
            return rejected(server.rejection(ResponseError::InvalidRequest, message).0);
        }
        match server.broker.init_producer_id().await {
            Ok(identity) => InitProducerIdResponse::default()
                .with_producer_id(identity.id.0.into())
                .with_producer_epoch(identity.epoch.0),
            Err(error) => rejected(server.rejection(init_producer_error(&error), error.to_string()).0),
        }
    }
}
