//! SaslHandshake (17), versions 0–1: selects a SASL mechanism. KIP-43.
//!
//! `server::login` serves it during a login. This handler serves it at any other time.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{SaslHandshakeRequest, SaslHandshakeResponse};

use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::schema::{Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::server_state::ServerState;

impl Handler for SaslHandshakeRequest {
    const SUPPORTED: Versions = 0..=1;
    const PERMISSIONS: Permissions = Permissions::Open;
    const SCHEMA: &'static Schema = &Schema { flexible_from: i16::MAX, fields: &[field("mechanism", Kind::String)] };
    type Output = SaslHandshakeResponse;

    async fn handle(server: ServerState, _: &mut RequestContext, _: Self) -> Self::Output {
        SaslHandshakeResponse::default().with_error_code(server.rejection(ResponseError::IllegalSaslState, "").code)
    }
}
