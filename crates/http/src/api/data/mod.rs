//! The endpoints for topics, records, messages and consumer groups. [`handlers`] has the routes.
//!
//! Each operation needs the permissions of the matching Kafka request. A topic's permission is checked before its existence.

mod clients;
mod config_effects;
mod configs;
mod cursor;
mod decoding;
mod fields;
mod group_lag;
mod group_state;
mod groups;
mod handlers;
mod lite_topics;
mod lost_records;
mod messages;
mod partitions;
mod produce;
mod read;
mod resend;
mod reset;
mod topics;

use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::http::request;
use duolog_admin_api::Page;
use duolog_broker::Quota;
use duolog_broker::api::{ItemResult, TopicRef, TopicView};
use duolog_broker::resources::{Client, Reservation};
use duolog_types::{AclOperation, Action, QuotaKind, TimestampMs};
pub(super) use handlers::add;
use tokio::sync::Mutex;

use crate::access::Caller;
use crate::error::{ApiError, ApiResult};
use crate::{HttpState, NodeHandles};

/// How long the broker waits for a change to commit.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The wait of a long poll that no leader can serve.
const PAUSE: Duration = Duration::from_secs(1);
/// The client id of HTTP requests in quotas.
const CLIENT_ID: &str = "duolog-http";
/// A request that its quota would delay for longer is rejected.
const THROTTLE_MAX: Duration = Duration::from_secs(10);

/// This node and the client of a request.
struct Context {
    node: NodeHandles,
    caller: Caller,
    /// Without limits, unless the route reads or writes records.
    client: Client,
    /// The first scan reserves it. Later scans of the request share it.
    scan_memory: Mutex<Option<Reservation>>,
}

impl FromRequestParts<HttpState> for Context {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut request::Parts, http_state: &HttpState) -> ApiResult<Self> {
        let client = parts.extensions.get().cloned().unwrap_or_default();
        Ok(Self {
            client,
            scan_memory: Mutex::new(None),
            node: http_state.handles()?.clone(),
            caller: Caller::from_request_parts(parts, http_state).await?,
        })
    }
}

/// A topic on which the client has a permission.
fn topic(context: &Context, operation: AclOperation, name: &str) -> ApiResult<TopicView> {
    context.caller.authorize(Action::on_topic(operation, name))?;
    Ok(context.node.broker.metadata().topic(&TopicRef::Name(name.to_owned()))?)
}

/// Requires one of two permissions. A denial names `action`.
fn authorize_or(context: &Context, action: Action<'_>, alternative: Action<'_>) -> ApiResult<()> {
    let caller = &context.caller;
    caller.authorize(if !caller.may(action) && caller.may(alternative) { alternative } else { action })
}

fn check_partition(topic: &TopicView, partition: u32) -> ApiResult<()> {
    let name = &topic.name;
    let count = topic.partitions.len();
    if partition as usize >= count {
        return Err(ApiError::invalid(format!(
            "partition {partition}: topic {name:?} has partitions 0 to {}",
            count - 1
        )));
    }
    Ok(())
}

fn at_most(name: &str, value: u32, max: u32) -> ApiResult<u32> {
    if value > max {
        return Err(ApiError::invalid(format!("{name} is {value}: expected at most {max}")));
    }
    Ok(value)
}

fn page_of<T>(rows: impl Iterator<Item = T>, page: &Page) -> impl Iterator<Item = T> {
    rows.skip(page.skip.unwrap_or(0) as usize).take(page.limit.unwrap_or(u32::MAX) as usize)
}

/// The result of a broker request with one item.
fn only<T>(mut results: Vec<ItemResult<T>>) -> ApiResult<T> {
    Ok(results.pop().ok_or_else(|| ApiError::internal("the broker returned no result"))??)
}

fn now(context: &Context) -> TimestampMs {
    context.node.broker.clock().now()
}

fn quota(context: &Context, kind: QuotaKind) -> Option<Quota> {
    context.node.broker.metadata().quota_limiter().quota(kind, context.caller.session.principal.name(), || CLIENT_ID)
}

/// Counts bytes against the client's quota on this node, and waits until the client is within it.
async fn throttle(context: &Context, kind: QuotaKind, bytes: usize) -> ApiResult<()> {
    let Some(quota) = quota(context, kind) else { return Ok(()) };
    let limiter = context.node.broker.metadata().quota_limiter();
    let reserved = limiter.reserve(quota, bytes, THROTTLE_MAX);
    let (Ok(pause) | Err(pause)) = reserved;
    limiter.count_throttle(quota, pause);
    if reserved.is_err() {
        let seconds = pause.as_secs() + 1;
        return Err(ApiError::unavailable(format!("the quota {} is exceeded: retry in {seconds} s", kind.key())));
    }
    tokio::time::sleep(pause).await;
    Ok(())
}

/// Counts bytes that were read. They delay the client's next read.
fn charge(context: &Context, bytes: usize) {
    if let Some(quota) = quota(context, QuotaKind::Consume) {
        context.node.broker.metadata().quota_limiter().charge(quota, bytes);
    }
}
