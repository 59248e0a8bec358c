//! The export and the replay of the saved records of a loss report.

use std::collections::BTreeMap;

use axum::response::Response;
use duolog_admin_api::{CreateTopic, ErrorCode, LostRecordQuery, LostRecords, ReplayLoss, ReplayedLoss};
use duolog_broker::api::loss::{LossCursor, LossReport, ReplayCounts, TopicLoss};
use duolog_broker::api::properties::holds_copies;
use duolog_types::AclOperation::{Read, Write};
use duolog_types::limits::{ROCKETMQ_NAME_CHARACTERS, TOPIC_NAME_BYTES_MAX};
use duolog_types::loss::{LossId, LossStatus};
use duolog_types::{Action, LogIndex, QuotaKind, TopicId};

use super::{Context, charge, throttle, topic, topics};
use crate::api::losses::{describe_lost_page, find, is_visible};
use crate::error::{ApiError, ApiResult};
use crate::extract::{Json, Name, Path, Query};
use crate::routes::{Permission, Routes, route};
use crate::shares;

pub(super) fn add(routes: &mut Routes) {
    routes.api(Permission::Records("READ on the topics; a super user for a deleted one"), route!(read_lost_records));
    routes.api(
        Permission::Records("READ on the topic, WRITE on the target, and CREATE for a new one"),
        route!(replay_loss),
    );
}

/// Reads a page of the saved records of a loss report.
#[utoipa::path(get, path = "/losses/{id}/records", params(LostRecordQuery), responses((status = 200, body = LostRecords)))]
async fn read_lost_records(
    context: Context,
    Path(Name(id)): Path<Name>,
    Query(query): Query<LostRecordQuery>,
) -> ApiResult<Response> {
    let from = query.cursor.as_deref().map_or(Some(LossCursor::default()), LossCursor::parse);
    let from = from.ok_or_else(|| ApiError::invalid("invalid cursor: use the next_cursor of the previous page"))?;
    let report = readable(&context, &id, query.topic.as_deref()).await?;
    throttle(&context, QuotaKind::Consume, 0).await?;
    let memory = shares::reserve_scan(&context.client).await?;
    let page = context.node.broker.operations().losses().read_records(&report, from).await?;
    charge(&context, page.size_bytes);
    let names: BTreeMap<TopicId, String> = report.topics.into_iter().map(|lost| (lost.id, lost.name)).collect();
    let records: LostRecords = describe_lost_page(page, &|id| names.get(&id).cloned());
    shares::encode(records, Some(memory)).await
}

/// Writes the saved records of a topic again, by default into a new topic.
///
/// It can duplicate records: a producer may have sent them again. A second replay into their own topic needs `again`.
#[utoipa::path(post, path = "/losses/{id}/replay", request_body = ReplayLoss, responses((status = 200, body = ReplayedLoss)))]
async fn replay_loss(
    context: Context,
    Path(Name(id)): Path<Name>,
    Json(body): Json<ReplayLoss>,
) -> ApiResult<Json<ReplayedLoss>> {
    let _open = context.caller.keep_open();
    let report = readable(&context, &id, Some(body.topic.as_str())).await?;
    let source = match report.topics.as_slice() {
        [source] => source,
        [] => {
            return Err(ApiError::conflict(format!(
                "no node has saved records of topic {:?}: see `duolog loss show {id}`",
                body.topic
            )));
        }
        _ => return Err(ApiError::invalid(format!("several topics had the name {:?}: use the id of one", body.topic))),
    };
    let to = target_name(report.id, source, &body)?;
    context.caller.authorize(Action::on_topic(Write, &to))?;
    let size_bytes: u64 = source.partitions.iter().filter_map(|lost| Some(lost.discarded?.size_bytes)).sum();
    throttle(&context, QuotaKind::Produce, size_bytes as usize).await?;
    let _memory = shares::reserve_scan(&context.client).await?;
    let losses = context.node.broker.operations().losses();
    // Records that cannot be read must leave no empty topic.
    losses.read(&report, LogIndex(0)).await?;
    let target = if body.original { source.id } else { create(&context, source, &to).await? };
    let mut counts = ReplayCounts::default();
    let result = losses.replay(&report, target, body.again, &mut counts).await;
    let ReplayCounts { written, undecided, oversized } = counts;
    if written > 0 {
        context.caller.changed(format!(
            "replayed {written} records of topic {:?} from loss report {} into topic {to:?}",
            source.name, report.id
        ));
    }
    result.map_err(|error| interrupted(error.into(), &to, written))?;
    Ok(Json(ReplayedLoss { topic: source.name.clone(), to, records: written, undecided, oversized }))
}

/// The report with only the selected topics that have saved records. The client may read all of them.
async fn readable(context: &Context, id: &str, selected: Option<&str>) -> ApiResult<LossReport> {
    let caller = &context.caller;
    let mut report = find(&context.node, id).await?;
    if let Some(name) = selected {
        report.topics.retain(|lost| (lost.name == name || lost.id.to_string() == name) && is_visible(caller, lost));
        if report.topics.is_empty() {
            caller.authorize(Action::on_topic(Read, name))?;
            return Err(ApiError::not_found(format!(
                "loss report {id} shows no topic {name:?}: see `duolog loss show {id}`. A deleted topic needs a super user"
            )));
        }
    }
    report.topics.retain(|lost| lost.status == LossStatus::Discarded);
    for lost in &report.topics {
        if !is_visible(caller, lost) {
            let message = format!(
                "loss report {id} has records of topics that the user may not see: name one topic (--topic), or ask a super user"
            );
            return Err(ApiError::new(ErrorCode::Forbidden, message));
        }
        caller.authorize(Action::on_topic(Read, &lost.name))?;
    }
    Ok(report)
}

fn target_name(id: LossId, source: &TopicLoss, request: &ReplayLoss) -> ApiResult<String> {
    match (&request.to, request.original) {
        (Some(_), true) => Err(ApiError::invalid("`to` and `original` exclude each other: set at most one")),
        (None, true) if source.is_deleted => {
            Err(ApiError::conflict(format!("topic {:?} was deleted: replay into a new topic", source.name)))
        }
        (None, true) => Ok(source.name.clone()),
        // A resend trusts the origin headers of such a topic.
        (Some(to), false) if holds_copies(to) => {
            Err(ApiError::invalid(format!("the name {to:?} is reserved for retries or dead letters: choose another")))
        }
        (Some(to), false) => Ok(to.clone()),
        (None, false) => {
            let suffix = format!("-lost-{id}");
            let name = source.name.replace(ROCKETMQ_NAME_CHARACTERS, "_");
            Ok(name.chars().take(TOPIC_NAME_BYTES_MAX - suffix.len()).chain(suffix.chars()).collect())
        }
    }
}

async fn create(context: &Context, source: &TopicLoss, name: &str) -> ApiResult<TopicId> {
    let last = source.partitions.iter().rfind(|lost| lost.discarded.is_some()).map_or(0, |lost| lost.partition);
    // The records keep their timestamps, so the cluster's defaults could delete them at once.
    let configs = [("cleanup.policy", "delete"), ("retention.bytes", "-1"), ("retention.ms", "-1")];
    let request = CreateTopic {
        name: name.to_owned(),
        partitions: Some(last.cast_signed() + 1),
        configs: configs.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        ..CreateTopic::default()
    };
    topics::create(context, request).await.map_err(|error| match error.code {
        ErrorCode::AlreadyExists => {
            ApiError::new(error.code, format!("{error}, perhaps from an earlier replay: name another new topic"))
        }
        _ => error,
    })?;
    Ok(topic(context, Write, name)?.id)
}

fn interrupted(error: ApiError, to: &str, written: u64) -> ApiError {
    // `Unavailable` invites a repetition, which would write the records twice.
    let code = if error.code == ErrorCode::Unavailable { ErrorCode::TimedOut } else { error.code };
    if written == 0 && code != ErrorCode::TimedOut {
        return error;
    }
    ApiError::new(
        code,
        format!(
            "the replay into topic {to:?} stopped after {written} or more records, which another replay writes again: {error}"
        ),
    )
}
