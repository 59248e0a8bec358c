//! SyncGroup (14), versions 0–5: takes the leader's assignments, returns the member's. KIP-345 (3), KIP-559 (5).

use bytes::Bytes;
use duolog_broker::api::{GroupError, SyncRequest};
use duolog_types::{AclOperation, AclResourceType, Action};
use kafka_protocol::messages::{SyncGroupRequest, SyncGroupResponse};

use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::convert::{instance_id, member_id, string};
use crate::protocol::error_codes::sync_error;
use crate::protocol::schema::{INT32, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::server_state::ServerState;

impl Handler for SyncGroupRequest {
    const SUPPORTED: Versions = 0..=5;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::Group, AclOperation::Read)]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 4,
        fields: &[
            field("group_id", Kind::String),
            field("generation_id", INT32),
            field("member_id", Kind::String),
            field("group_instance_id", Kind::String).from(3),
            field("protocol_type", Kind::String).from(5),
            field("protocol_name", Kind::String).from(5),
            field("assignments", Kind::Structs(&[field("member_id", Kind::String), field("assignment", Kind::Bytes)])),
        ],
    };
    type Output = SyncGroupResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, request: Self) -> Self::Output {
        if let Err(error) = server.authorize(context, Action::on_group(AclOperation::Read, &request.group_id)) {
            return SyncGroupResponse::default().with_error_code(server.failure(&error).code);
        }
        let version = context.header.version;
        let synced = match translated(&server, version, context, request) {
            Ok(request) => server.broker.groups().sync_group(request, context.take_permit()).await,
            Err(error) => Err(error.into()),
        };
        match synced {
            Ok(reply) => SyncGroupResponse::default()
                .with_protocol_type(reply.protocol_type.map(string))
                .with_protocol_name(reply.protocol_name.map(string))
                .with_assignment(reply.assignment),
            Err(error) => {
                let code = server.rejection(sync_error(&error), error.to_string()).code;
                SyncGroupResponse::default().with_error_code(code)
            }
        }
    }
}

/// Consumes everything that references the frame, so that the frame is freed while the member waits. Assignments are
/// copied because the coordinator keeps them for the whole generation.
fn translated(
    server: &ServerState,
    version: i16,
    context: &RequestContext,
    request: SyncGroupRequest,
) -> Result<SyncRequest, GroupError> {
    // Nullable on the wire, but required (KIP-559).
    if version >= 5 && (request.protocol_type.is_none() || request.protocol_name.is_none()) {
        return Err(GroupError::InconsistentGroupProtocol);
    }
    let assignments = request
        .assignments
        .into_iter()
        .map(|a| (member_id(&a.member_id).unwrap_or_default(), Bytes::copy_from_slice(&a.assignment)));
    Ok(SyncRequest {
        group: server.member_group(&request.group_id, context),
        member_id: member_id(&request.member_id).unwrap_or_default(),
        instance_id: instance_id(request.group_instance_id.as_ref()),
        generation: request.generation_id,
        protocol_type: request.protocol_type.map(|text| text.to_string()),
        protocol_name: request.protocol_name.map(|text| text.to_string()),
        assignments: assignments.collect(),
    })
}
