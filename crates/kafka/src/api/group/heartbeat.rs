//! Heartbeat (12), versions 0–4: keeps a member's session alive. Static members from version 3 on (KIP-345).

use duolog_broker::api::HeartbeatRequest as Beat;
use duolog_types::{AclOperation, AclResourceType, Action};
use kafka_protocol::messages::{HeartbeatRequest, HeartbeatResponse};

use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::convert::{instance_id, member_id};
use crate::protocol::error_codes::heartbeat_error;
use crate::protocol::schema::{INT32, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::server_state::ServerState;

impl Handler for HeartbeatRequest {
    const SUPPORTED: Versions = 0..=4;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::Group, AclOperation::Read)]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 4,
        fields: &[
            field("group_id", Kind::String),
            field("generation_id", INT32),
            field("member_id", Kind::String),
            field("group_instance_id", Kind::String).from(3),
        ],
    };
    type Output = HeartbeatResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, request: Self) -> Self::Output {
        if let Err(error) = server.authorize(context, Action::on_group(AclOperation::Read, &request.group_id)) {
            return HeartbeatResponse::default().with_error_code(server.failure(&error).code);
        }
        let beat = Beat {
            group: server.member_group(&request.group_id, context),
            member_id: member_id(&request.member_id).unwrap_or_default(),
            instance_id: instance_id(request.group_instance_id.as_ref()),
            generation: request.generation_id,
        };
        let error = server.broker.groups().heartbeat(beat).await.err().as_ref().and_then(heartbeat_error);
        HeartbeatResponse::default().with_error_code(error.map_or(0, |code| server.rejection(code, "").code))
    }
}
