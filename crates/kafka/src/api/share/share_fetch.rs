//! ShareFetch (78), versions 1–2: acknowledges records and acquires others. Version 2 adds the acquire mode (KIP-1206) and
//! lock renewal (KIP-1222).

use std::time::Duration;

use duolog_broker::BrokerError;
use duolog_broker::api::ItemResult;
use duolog_broker::api::share::{AcquireMode, ShareFetch, ShareRequest};
use duolog_types::QuotaKind;
use kafka_protocol::messages::ShareFetchRequest;

use super::{session, session_response};
use crate::api::WAIT_MS_MAX;
use crate::handler::{Encoded, Handler, Permissions, Versions};
use crate::protocol::api::OrderingClass;
use crate::protocol::convert::duration;
use crate::protocol::response::Response;
use crate::protocol::schema::{BOOL, INT8, INT32, Kind, Schema, UUID, field};
use crate::request_context::RequestContext;
use crate::server_state::ServerState;

impl Handler for ShareFetchRequest {
    const SUPPORTED: Versions = 1..=2;
    const PERMISSIONS: Permissions = session::PERMISSIONS;
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 0,
        fields: &[
            field("group_id", Kind::String),
            field("member_id", Kind::String),
            field("share_session_epoch", INT32),
            field("max_wait_ms", INT32),
            field("min_bytes", INT32),
            field("max_bytes", INT32),
            field("max_records", INT32),
            field("batch_size", INT32),
            field("share_acquire_mode", INT8).from(2),
            field("is_renew_ack", BOOL).from(2),
            field("topics", session::TOPICS),
            field(
                "forgotten_topics_data",
                Kind::Structs(&[field("topic_id", UUID), field("partitions", Kind::Array(&INT32))]),
            ),
        ],
    };
    const ORDERING: OrderingClass = OrderingClass::LongPoll;
    type Output = Encoded;

    async fn handle(server: ServerState, context: &mut RequestContext, request: Self) -> Self::Output {
        let limiter = server.broker.metadata().quota_limiter();
        let quota = context.quota(limiter, QuotaKind::Consume);
        let mut request = translate(&server, context, request, server.fetch_bytes_max(quota));
        // The request no longer references the frame, so a waiting fetch needs no permit.
        drop(context.take_permit());
        let throttle_ms = quota.map_or(0, |quota| context.throttle().charge(limiter, quota, 0));
        if throttle_ms > 0
            && let Ok(ShareRequest { fetch: Some(fetch), .. }) = &mut request
        {
            // Acknowledgements still count. Nothing is acquired, because its lock would run during the pause.
            (fetch.records_max, fetch.wait_max) = (0, Duration::ZERO);
        }
        let result = session::serve(&server, context, request).await;
        let response = session_response::encode(&server, context, throttle_ms, result);
        // Charging a throttled response would exceed the quota again after each pause.
        if let (Some(quota), 0, Ok(Response::Frame(pieces))) = (quota, throttle_ms, &response) {
            limiter.charge(quota, pieces.bytes());
        }
        Encoded(response)
    }
}

fn translate(
    server: &ServerState,
    context: &RequestContext,
    request: ShareFetchRequest,
    bytes_max: i32,
) -> ItemResult<ShareRequest> {
    let (group, member) = session::identify(server, context, request.group_id, request.member_id)?;
    let is_renewal = request.is_renew_ack;
    if is_renewal && [request.max_bytes, request.min_bytes, request.max_records, request.max_wait_ms] != [0; 4] {
        let message = "a fetch that renews locks must set max_bytes, min_bytes, max_records and max_wait_ms to 0";
        return Err(BrokerError::InvalidRequest(message.to_owned()));
    }
    let forgotten = request.forgotten_topics_data.iter();
    let forgotten = forgotten.flat_map(|of| of.partitions.iter().map(|index| session::partition(of.topic_id, *index)));
    let fetch = ShareFetch {
        forgotten: forgotten.collect(),
        wait_max: duration(request.max_wait_ms.min(WAIT_MS_MAX)),
        bytes_min: usize::try_from(request.min_bytes).unwrap_or(0),
        bytes_max: usize::try_from(request.max_bytes.min(bytes_max)).unwrap_or(0),
        records_max: usize::try_from(request.max_records).unwrap_or(0),
        mode: acquire_mode(request.share_acquire_mode)?,
        client: context.client.clone(),
    };
    let partitions = request.topics.into_iter().flat_map(|topic| {
        topic.partitions.into_iter().map(move |named| {
            let batches = named.acknowledgement_batches.into_iter();
            let batches = batches.map(|b| session::batch(b.first_offset, b.last_offset, b.acknowledge_types));
            (session::partition(topic.topic_id, named.partition_index), batches.collect())
        })
    });
    let session_epoch = request.share_session_epoch;
    Ok(ShareRequest { group, member, session_epoch, partitions: partitions.collect(), is_renewal, fetch: Some(fetch) })
}

fn acquire_mode(code: i8) -> ItemResult<AcquireMode> {
    match code {
        0 => Ok(AcquireMode::BatchOptimized),
        1 => Ok(AcquireMode::RecordLimit),
        _ => Err(BrokerError::InvalidRequest(format!(
            "acquire mode {code} is not supported: use 0 (batch_optimized) or 1 (record_limit)"
        ))),
    }
}
