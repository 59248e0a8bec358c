//! Loss reports. Every user gets every report with its true status, so that a missing permission never looks like "nothing was lost".

use axum::http::StatusCode;
use duolog_admin_api::{self as api, LossList, LossReport};
use duolog_broker::api::loss::{self, GapCause, LostKind, LostPage, LostRecord, TopicLoss};
use duolog_types::AclOperation::Alter;
use duolog_types::TopicId;
use duolog_types::loss::{Coverage, LossId, LossStatus};

use crate::NodeHandles;
use crate::access::Caller;
use crate::error::{ApiError, ApiResult};
use crate::extract::{Json, Name, Path};
use crate::routes::{Permission, Routes, route};

pub(super) fn add(routes: &mut Routes) {
    let listing = Permission::InHandler("any user; topics without DESCRIBE are only counted");
    routes.api(listing, route!(list_losses));
    routes.api(listing, route!(describe_loss));
    routes.api(Permission::Cluster(Alter), route!(dismiss_loss));
}

/// Lists the loss reports.
#[utoipa::path(get, path = "/losses", responses((status = 200, body = LossList)))]
async fn list_losses(node: NodeHandles, caller: Caller) -> Json<LossList> {
    let listed = node.broker.operations().losses().list().await;
    Json(LossList {
        reports: listed.reports.iter().map(|report| describe(&caller, report)).collect(),
        unknown_broker_groups: listed.unknown.iter().map(|group| group.0).collect(),
    })
}

/// Describes a loss report with its partitions.
#[utoipa::path(get, path = "/losses/{id}", responses((status = 200, body = LossReport)))]
async fn describe_loss(node: NodeHandles, caller: Caller, Path(Name(id)): Path<Name>) -> ApiResult<Json<LossReport>> {
    let report = find(&node, &id).await?;
    Ok(Json(describe(&caller, &report)))
}

/// Ends the alert of a loss report, which stays readable. It is idempotent.
#[utoipa::path(post, path = "/losses/{id}/dismiss", responses((status = 204)))]
async fn dismiss_loss(node: NodeHandles, caller: Caller, Path(Name(id)): Path<Name>) -> ApiResult<StatusCode> {
    let id = id.parse::<LossId>().map_err(ApiError::invalid)?;
    if !node.broker.operations().losses().dismiss(id).await? {
        return Err(unknown(id));
    }
    caller.changed(format!("dismissed loss report {id}"));
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn find(node: &NodeHandles, id: &str) -> ApiResult<loss::LossReport> {
    let id = id.parse::<LossId>().map_err(ApiError::invalid)?;
    node.broker.operations().losses().describe(id).await?.ok_or_else(|| unknown(id))
}

fn unknown(id: LossId) -> ApiError {
    ApiError::not_found(format!("loss report {id} does not exist; `duolog loss list` shows all reports"))
}

/// The ACLs for the name of a deleted topic may belong to a new one.
pub(super) fn is_visible(caller: &Caller, topic: &TopicLoss) -> bool {
    if topic.is_deleted { !caller.is_restricted() } else { caller.sees(&topic.name) }
}

fn describe(caller: &Caller, report: &loss::LossReport) -> LossReport {
    let topics: Vec<_> = report.topics.iter().filter(|topic| is_visible(caller, topic)).map(describe_topic).collect();
    let (cause, leader) = match report.cause {
        GapCause::FailOver(leader) => (api::LossCause::FailOver, Some(leader.node().0)),
        GapCause::Rebuild => (api::LossCause::Rebuild, None),
        GapCause::Merged => (api::LossCause::Merged, None),
        GapCause::Promotion => (api::LossCause::Promotion, None),
    };
    LossReport {
        id: report.id.to_string(),
        broker_group: report.id.group.0,
        term: report.id.term.0,
        status: status(report.status),
        cause,
        leader,
        leader_coverage: report.leader_coverage.map(|coverage| match coverage {
            Coverage::Partial => api::LeaderCoverage::Partial,
            Coverage::Flushed => api::LeaderCoverage::Flushed,
            Coverage::Written => api::LeaderCoverage::Written,
        }),
        last_log_index: report.last_index.0,
        from_ms: report.from.0,
        until_ms: report.until.map(|time| time.0),
        saved_on: report.saved_by.map(|replica| replica.node().0),
        dismissed: report.is_dismissed,
        hidden_topics: (report.topics.len() - topics.len()) as u64,
        topics,
    }
}

fn describe_topic(topic: &TopicLoss) -> api::TopicLoss {
    let partitions = topic.partitions.iter().map(|lost| {
        let saved = lost.discarded.unwrap_or_default();
        api::PartitionLoss {
            partition: lost.partition,
            first_offset: lost.first_offset.0,
            end_offset: saved.end_offset.map(|offset| offset.0),
            records: saved.records,
            deferred: saved.deferred,
        }
    });
    let replays = topic.replays.as_ref().map(|replays| {
        let described = replays.iter().map(|of| api::LossReplay {
            started_at_ms: of.at.0,
            original: of.is_original,
            records: of.records,
        });
        described.collect()
    });
    api::TopicLoss {
        name: topic.name.clone(),
        id: topic.id.to_string(),
        deleted: topic.is_deleted,
        durability: topic.durability.to_string(),
        status: status(topic.status),
        complete: topic.is_complete,
        records: topic.records,
        deferred: topic.deferred,
        partitions: partitions.collect(),
        replays,
    }
}

fn status(status: LossStatus) -> api::LossStatus {
    match status {
        LossStatus::None => api::LossStatus::None,
        LossStatus::Possible => api::LossStatus::Possible,
        LossStatus::Discarded => api::LossStatus::Discarded,
    }
}

/// A page of lost records as the admin API shows it. A topic without a name is shown by its id.
pub fn describe_lost_page(page: LostPage, name_of: &dyn Fn(TopicId) -> Option<String>) -> api::LostRecords {
    let records = page.records.into_iter().map(|LostRecord { partition, offset, kind, record }| {
        let headers = record.headers.iter().map(|header| api::LostHeader {
            key: String::from_utf8_lossy(&header.key).into_owned(),
            value_base64: api::LostRecord::encode(header.value.as_deref()),
        });
        api::LostRecord {
            topic: name_of(partition.topic).unwrap_or_else(|| partition.topic.to_string()),
            partition: partition.partition,
            offset: offset.map(|offset| offset.0),
            kind: match kind {
                LostKind::Record => api::LostKind::Record,
                LostKind::Delayed(_) => api::LostKind::Delayed,
                LostKind::Half => api::LostKind::Half,
                LostKind::Transactional => api::LostKind::Transactional,
            },
            timestamp_ms: record.timestamp.0,
            key_base64: api::LostRecord::encode(record.key.as_deref()),
            value_base64: api::LostRecord::encode(record.value.as_deref()),
            headers: headers.collect(),
        }
    });
    api::LostRecords {
        records: records.collect(),
        oversized: page.oversized,
        next_cursor: page.next.map(|cursor| cursor.to_string()),
    }
}
