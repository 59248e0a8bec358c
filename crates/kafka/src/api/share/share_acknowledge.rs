//! ShareAcknowledge (79), versions 1–2: acknowledges acquired records. Version 2 adds lock renewal (KIP-1222).

use duolog_broker::api::ItemResult;
use duolog_broker::api::share::ShareRequest;
use kafka_protocol::messages::ShareAcknowledgeRequest;

use super::{session, session_response};
use crate::handler::{Encoded, Handler, Permissions, Versions};
use crate::protocol::api::OrderingClass;
use crate::protocol::schema::{BOOL, INT32, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::server_state::ServerState;

impl Handler for ShareAcknowledgeRequest {
    const SUPPORTED: Versions = 1..=2;
    const PERMISSIONS: Permissions = session::PERMISSIONS;
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 0,
        fields: &[
            field("group_id", Kind::String),
            field("member_id", Kind::String),
            field("share_session_epoch", INT32),
            field("is_renew_ack", BOOL).from(2),
            field("topics", session::TOPICS),
        ],
    };
    // It must not overtake a fetch with an earlier session epoch.
    const ORDERING: OrderingClass = OrderingClass::LongPoll;
    type Output = Encoded;

    async fn handle(server: ServerState, context: &mut RequestContext, request: Self) -> Self::Output {
        let request = translate(&server, context, request);
        let result = session::serve(&server, context, request).await;
        Encoded(session_response::encode(&server, context, 0, result))
    }
}

fn translate(
    server: &ServerState,
    context: &RequestContext,
    request: ShareAcknowledgeRequest,
) -> ItemResult<ShareRequest> {
    let (group, member) = session::identify(server, context, request.group_id, request.member_id)?;
    let is_renewal = request.is_renew_ack;
    let partitions = request.topics.into_iter().flat_map(|topic| {
        topic.partitions.into_iter().map(move |named| {
            let batches = named.acknowledgement_batches.into_iter();
            let batches = batches.map(|b| session::batch(b.first_offset, b.last_offset, b.acknowledge_types));
            (session::partition(topic.topic_id, named.partition_index), batches.collect())
        })
    });
    let session_epoch = request.share_session_epoch;
    Ok(ShareRequest { group, member, session_epoch, partitions: partitions.collect(), is_renewal, fetch: None })
}
