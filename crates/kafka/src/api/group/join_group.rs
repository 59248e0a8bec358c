//! JoinGroup (11), versions 0–9: KIP-62, KIP-345 (5), KIP-394 (4), KIP-559 (7), KIP-814 (9).

use bytes::Bytes;
use duolog_broker::api::{JoinError, JoinReply, JoinRequest, MemberId, MemberProtocol};
use duolog_types::{AclOperation, AclResourceType, Action};
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::join_group_response::JoinGroupResponseMember;
use kafka_protocol::messages::{JoinGroupRequest, JoinGroupResponse};
use kafka_protocol::protocol::StrBytes;

use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::api::OrderingClass;
use crate::protocol::convert::{instance_id, member_id, string};
use crate::protocol::schema::{INT32, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::server_state::ServerState;

impl Handler for JoinGroupRequest {
    const SUPPORTED: Versions = 0..=9;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::Group, AclOperation::Read)]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 6,
        fields: &[
            field("group_id", Kind::String),
            field("session_timeout_ms", INT32),
            field("rebalance_timeout_ms", INT32).from(1),
            field("member_id", Kind::String),
            field("group_instance_id", Kind::String).from(5),
            field("protocol_type", Kind::String),
            field("protocols", Kind::Structs(&[field("name", Kind::String), field("metadata", Kind::Bytes)])),
            field("reason", Kind::String).from(8),
        ],
    };
    const ORDERING: OrderingClass = OrderingClass::Join;
    type Output = JoinGroupResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, request: Self) -> Self::Output {
        let version = context.header.version;
        let permitted = server.authorize(context, Action::on_group(AclOperation::Read, &request.group_id));
        let request = translated(&server, version, context, request);
        let result = match permitted {
            Ok(()) => server.broker.groups().join_group(request, context.take_permit()).await,
            Err(error) => Err(JoinError { error, member_id: None }),
        };
        match result {
            Ok(reply) => joined(version, reply),
            Err(rejection) => JoinGroupResponse::default()
                .with_error_code(server.failure(&rejection.error).code)
                .with_protocol_name(protocol_name(version, None))
                .with_member_id(text(rejection.member_id)),
        }
    }
}

/// Consumes everything that references the frame, so that the frame is freed while the member waits.
fn translated(server: &ServerState, version: i16, context: &RequestContext, request: JoinGroupRequest) -> JoinRequest {
    let (session_timeout_ms, rebalance_timeout_ms) = timeouts_ms(version, &request);
    JoinRequest {
        group: server.member_group(&request.group_id, context),
        member_id: member_id(&request.member_id),
        instance_id: instance_id(request.group_instance_id.as_ref()),
        client_id: context.client_id(),
        client_host: context.host(),
        session_timeout_ms,
        rebalance_timeout_ms,
        protocol_type: request.protocol_type.to_string(),
        protocols: owned_protocols(request.protocols),
        uuid: String::new(),
        requires_member_id: version >= 4,
        supports_skipping_assignment: version >= 9,
    }
}

/// The session timeout and the rebalance timeout. Version 0 has one value for both. A negative timeout counts as 0.
fn timeouts_ms(version: i16, request: &JoinGroupRequest) -> (u32, u32) {
    let rebalance_ms = if version >= 1 { request.rebalance_timeout_ms } else { request.session_timeout_ms };
    (u32::try_from(request.session_timeout_ms).unwrap_or(0), u32::try_from(rebalance_ms).unwrap_or(0))
}

/// Copies the metadata. The coordinator keeps it for the member's lifetime, and a slice would pin the frame.
fn owned_protocols(protocols: Vec<JoinGroupRequestProtocol>) -> Vec<MemberProtocol> {
    let copied = protocols
        .into_iter()
        .map(|p| MemberProtocol { name: p.name.to_string(), metadata: Bytes::copy_from_slice(&p.metadata) });
    copied.collect()
}

fn joined(version: i16, reply: JoinReply) -> JoinGroupResponse {
    let members = reply.members.into_iter().map(|member| {
        JoinGroupResponseMember::default()
            .with_member_id(string(member.member_id.0))
            .with_group_instance_id(member.instance_id.map(|id| string(id.0)))
            .with_metadata(member.metadata)
    });
    JoinGroupResponse::default()
        .with_generation_id(reply.generation)
        .with_protocol_type(reply.protocol_type.map(string))
        .with_protocol_name(protocol_name(version, reply.protocol_name))
        .with_leader(string(reply.leader.0))
        .with_skip_assignment(reply.skip_assignment)
        .with_member_id(string(reply.member_id.0))
        .with_members(members.collect())
}

/// A missing protocol is null from version 7, and empty before.
fn protocol_name(version: i16, name: Option<String>) -> Option<StrBytes> {
    match name {
        None if version >= 7 => None,
        name => Some(string(name.unwrap_or_default())),
    }
}

fn text(id: Option<MemberId>) -> StrBytes {
    string(id.unwrap_or_default().0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_0_rebalances_within_the_session_timeout() {
        let request = JoinGroupRequest::default().with_session_timeout_ms(7_000).with_rebalance_timeout_ms(60_000);
        assert_eq!([0, 1].map(|version| timeouts_ms(version, &request)), [(7_000, 7_000), (7_000, 60_000)]);
    }

    #[test]
    fn member_metadata_does_not_retain_frame() {
        let frame = Bytes::from(vec![7_u8; 100]);
        let requested =
            JoinGroupRequestProtocol::default().with_name(string("range")).with_metadata(frame.slice(10..20));
        let owned = owned_protocols(vec![requested; 2]);
        assert_eq!(owned.len(), 2);
        assert_eq!((owned[0].name.as_str(), &owned[0].metadata[..]), ("range", &[7; 10][..]));
        assert!(frame.is_unique(), "the member keeps the frame");
    }
}
