//! SaslAuthenticate (36), versions 0–2: carries one SASL message. KIP-152, KIP-368.
//!
//! `server::login` serves it during a login. This handler serves it at any other time.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse};

use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::schema::{Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::server_state::{Failure, ServerState};

impl Handler for SaslAuthenticateRequest {
    const SUPPORTED: Versions = 0..=2;
    const PERMISSIONS: Permissions = Permissions::Open;
    const SCHEMA: &'static Schema = &Schema { flexible_from: 2, fields: &[field("auth_bytes", Kind::Bytes)] };
    type Output = SaslAuthenticateResponse;

    async fn handle(server: ServerState, _: &mut RequestContext, _: Self) -> Self::Output {
        let reason = "the connection is already authenticated, or the listener does not use SASL";
        let Failure { code, message } = server.rejection(ResponseError::IllegalSaslState, reason);
        SaslAuthenticateResponse::default().with_error_code(code).with_error_message(message)
    }
}
