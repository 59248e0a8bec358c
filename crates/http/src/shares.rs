//! The connections and the memory of requests that read or write records.
//!
//! They share three quarters of the connections. The rest stays free for probes, metrics and administration.

use std::fmt::Display;
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody, to_bytes};
use axum::extract::Request;
use axum::http::{HeaderValue, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use duolog_admin_api::ErrorCode;
use duolog_broker::resources::{Admission, Client, PoolKind, Reservation, Resources};
use duolog_types::{Protocol, Session};
use serde::Serialize;
use tokio::time::timeout;

use crate::error::{ApiError, ApiResult};
use crate::extract::{BODY_BYTES_MAX, Json};

/// A body exists as text, as parsed records and as a batch.
const BODY_COPIES: usize = 3;
/// The assumed size of a body without `Content-Length`. With the largest size, such requests would run one at a time.
const CHUNKED_BYTES: u64 = 1 << 20;
/// The fetched batches of a scan, its records, and their copy in JSON.
const SCAN_BYTES: usize = 8 << 20;
const MEMORY_WAIT: Duration = Duration::from_secs(5);

/// A body that counts until it is written.
struct Counted {
    body: Bytes,
    _memory: Reservation,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

/// Runs a request within its client's shares.
pub(super) async fn run(
    resources: &Resources,
    session: &Session,
    connections_max: usize,
    mut request: Request,
    next: Next,
) -> Response {
    let client = match resources.connect(session, Protocol::Http, Admission::ShareOf((3 * connections_max).div_ceil(4)))
    {
        Ok(client) => client,
        Err(error) => return too_many(error),
    };
    let body_bytes = request.body().size_hint().upper().unwrap_or(CHUNKED_BYTES).min(BODY_BYTES_MAX as u64) as usize;
    client.count_request(body_bytes);
    let _memory = match reserve(&client, PoolKind::Requests, BODY_COPIES * body_bytes).await {
        Ok(memory) => memory,
        Err(error) => return too_many(error),
    };
    request.extensions_mut().insert(client.clone());
    let (head, body) = next.run(request).await.into_parts();
    let body = to_bytes(body, usize::MAX).await.expect("a handler's body is in memory");
    client.count_sent(body.len());
    let counted = Counted { _memory: client.count(PoolKind::Responses, body.len()), body };
    Response::from_parts(head, Body::from(Bytes::from_owner(counted)))
}

/// Reserves the memory of a read or a search.
pub(super) async fn reserve_scan(client: &Client) -> ApiResult<Reservation> {
    reserve(client, PoolKind::Responses, SCAN_BYTES.min(client.limit_bytes(PoolKind::Responses) / 4)).await
}

/// Encodes a response with records, beside the threads that serve connections.
pub(super) async fn encode(
    response: impl Serialize + Send + 'static,
    memory: Option<Reservation>,
) -> ApiResult<Response> {
    let (response, _memory) = tokio::task::spawn_blocking(move || (Json(response).into_response(), memory)).await?;
    Ok(response)
}

/// Waits briefly for memory.
async fn reserve(client: &Client, pool: PoolKind, bytes: usize) -> ApiResult<Reservation> {
    let message = "this client's share of the node's memory is exhausted: send fewer requests at a time";
    timeout(MEMORY_WAIT, client.reserve(pool, bytes))
        .await
        .map_err(|_| ApiError::new(ErrorCode::TooManyRequests, message))
}

/// The connection closes, or a client that retries would keep it.
fn too_many(message: impl Display) -> Response {
    let mut response = ApiError::new(ErrorCode::TooManyRequests, message).into_response();
    response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
    response
}
