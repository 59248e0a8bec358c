//! The bucket and its backups. A long operation is a job, which the client polls on any node.

use axum::http::StatusCode;
use duolog_admin_api::{
    AlterBackupSchedule, Backup, BackupJob, BackupJobKind, BackupJobState, BackupList, BackupSchedule, BucketStatus,
    CreateBackup, Outcome, RestoreTopic,
};
use duolog_broker::api::bucket::{self, Adoption, Job, JobRequest};
use duolog_types::AclOperation::{Alter, Describe};
use duolog_types::Action;
use duolog_types::bucket::{BackupPolicy, BackupSummary};
use serde_json::json;

use crate::NodeHandles;
use crate::access::Caller;
use crate::error::{ApiError, ApiResult};
use crate::extract::{Json, Path};
use crate::routes::{Permission, Routes, route};

/// Each backup pauses the log cleaners, so backups must not follow each other without a break.
const INTERVAL_MS_MIN: u64 = 1_000;

pub(super) fn add(routes: &mut Routes) {
    routes.api(Permission::Cluster(Describe), route!(status));
    routes.api(Permission::Cluster(Alter), route!(adopt));
    routes.api(Permission::Cluster(Describe), route!(list));
    routes.api(Permission::Cluster(Alter), route!(create));
    routes.api(Permission::Cluster(Alter), route!(delete));
    routes.api(Permission::Cluster(Alter), route!(verify));
    routes.api(Permission::Cluster(Alter), route!(restore_topic));
    routes.api(Permission::Cluster(Describe), route!(job));
    routes.api(Permission::Cluster(Alter), route!(alter_schedule));
}

/// This cluster's backups, their schedule, the jobs and the problems. It needs neither a quorum nor a working bucket.
#[utoipa::path(get, path = "/bucket", responses((status = 200, body = BucketStatus)))]
async fn status(node: NodeHandles, caller: Caller) -> ApiResult<Json<BucketStatus>> {
    let mut status = node.broker.operations().bucket().status().await?;
    status.jobs.retain(|job| may_see(&caller, job));
    Ok(Json(BucketStatus {
        url: status.url,
        now_ms: node.broker.clock().now().0,
        schedule: describe_schedule(status.policy),
        next_backup_ms: status.next_backup_at.map(|time| time.0),
        backups: status.backups.iter().map(describe_backup).collect(),
        jobs: status.jobs.into_iter().map(describe_job).collect(),
        problems: [status.outages, status.problems].concat(),
    }))
}

/// Accepts a bucket that was emptied or replaced, or that another writer has used. The cluster retains the backups that it finds there.
#[utoipa::path(post, path = "/bucket/adoption", responses((status = 200, body = Outcome)))]
async fn adopt(node: NodeHandles, caller: Caller) -> ApiResult<Json<Outcome>> {
    let _open = caller.keep_open();
    let Adoption { forgotten, adopted } = node.broker.operations().bucket().adopt_bucket().await?;
    let mut lines = vec!["adopted the bucket".to_owned()];
    lines.extend(forgotten.iter().map(|id| format!("forgot backup {id}, which the bucket lacks")));
    lines.extend(adopted.iter().map(|id| format!("adopted backup {id}, which stays until you delete it")));
    caller.changed(lines.join("; "));
    Ok(Json(Outcome { lines }))
}

/// The backups in the bucket, including those of other clusters.
#[utoipa::path(get, path = "/backups", responses((status = 200, body = BackupList)))]
async fn list(node: NodeHandles) -> ApiResult<Json<BackupList>> {
    let backups = node.broker.operations().bucket().list_backups().await?;
    Ok(Json(BackupList { backups: backups.iter().map(describe_backup).collect() }))
}

/// Starts a backup.
#[utoipa::path(post, path = "/backups", request_body = CreateBackup, responses((status = 200, body = BackupJob)))]
async fn create(
    node: NodeHandles,
    caller: Caller,
    Json(CreateBackup { with_uncommitted }): Json<CreateBackup>,
) -> ApiResult<Json<BackupJob>> {
    let job = node.broker.operations().bucket().start_job(JobRequest::Backup { with_uncommitted }).await?;
    caller.changed(if with_uncommitted { "started a backup with uncommitted entries" } else { "started a backup" });
    Ok(Json(describe_job(job)))
}

/// Deletes a backup of this cluster. Garbage collection frees its objects later.
#[utoipa::path(delete, path = "/backups/{id}", responses((status = 204)))]
async fn delete(node: NodeHandles, caller: Caller, Path(id): Path<String>) -> ApiResult<StatusCode> {
    let _open = caller.keep_open();
    node.broker.operations().bucket().delete_backup(&id).await?;
    caller.changed(format_args!("deleted backup {id}"));
    Ok(StatusCode::NO_CONTENT)
}

/// Starts to read all objects of a backup, and to check them.
#[utoipa::path(post, path = "/backups/{id}/verify", responses((status = 200, body = BackupJob)))]
async fn verify(node: NodeHandles, Path(backup_id): Path<String>) -> ApiResult<Json<BackupJob>> {
    Ok(Json(describe_job(node.broker.operations().bucket().start_job(JobRequest::Verify { backup_id }).await?)))
}

/// Starts to copy the committed records of one topic of a backup into a new topic.
#[utoipa::path(post, path = "/backups/{id}/restore", request_body = RestoreTopic, responses((status = 200, body = BackupJob)))]
async fn restore_topic(
    node: NodeHandles,
    caller: Caller,
    Path(backup_id): Path<String>,
    Json(RestoreTopic { topic, new_name, accept_loss, with_commits }): Json<RestoreTopic>,
) -> ApiResult<Json<BackupJob>> {
    let event = format!("started to restore topic {topic:?} of backup {backup_id:?} as {new_name:?}");
    let request =
        JobRequest::RestoreTopic(bucket::RestoreTopic { backup_id, topic, new_name, accept_loss, with_commits });
    let job = node.broker.operations().bucket().start_job(request).await?;
    caller.changed(event);
    Ok(Json(describe_job(job)))
}

/// The progress or the outcome of a job. That of a topic restore needs ALTER on the cluster.
#[utoipa::path(get, path = "/backup-jobs/{id}", responses((status = 200, body = BackupJob)))]
async fn job(node: NodeHandles, caller: Caller, Path(id): Path<String>) -> ApiResult<Json<BackupJob>> {
    let job = node.broker.operations().bucket().job(&id).await?;
    // `authorize` alone would write an audit event for each poll.
    if !may_see(&caller, &job) {
        caller.authorize(Action::on_cluster(Alter))?;
    }
    Ok(Json(describe_job(job)))
}

/// The outcome of a restore names topics, which the user may not be allowed to describe.
fn may_see(caller: &Caller, job: &Job) -> bool {
    !matches!(job.request, JobRequest::RestoreTopic(_)) || caller.may(Action::on_cluster(Alter))
}

/// Changes when the cluster writes backups, and how long it keeps them.
#[utoipa::path(
    patch,
    path = "/backup-schedule",
    request_body = AlterBackupSchedule,
    responses((status = 200, body = BackupSchedule))
)]
async fn alter_schedule(
    node: NodeHandles,
    caller: Caller,
    Json(body): Json<AlterBackupSchedule>,
) -> ApiResult<Json<BackupSchedule>> {
    if let Some(found @ 1..INTERVAL_MS_MIN) = body.interval_ms {
        return Err(ApiError::invalid(format!(
            "expected at least {INTERVAL_MS_MIN} ms between backups, found {found}"
        )));
    }
    let old = node.broker.operations().bucket().current_policy().await?;
    let new = BackupPolicy {
        interval_ms: body.interval_ms.or(old.interval_ms).filter(|ms| *ms > 0),
        keep_count: body.keep_count.or(old.keep_count).filter(|count| *count > 0),
        keep_ms: body.keep_ms.or(old.keep_ms).filter(|ms| *ms > 0),
    };
    node.broker.operations().bucket().set_policy(new).await?;
    let schedule = describe_schedule(new);
    caller.changed(format_args!("set the backup schedule: {}", json!(schedule)));
    Ok(Json(schedule))
}

/// A backup as the API and the command line report it.
#[must_use]
pub fn describe_backup(summary: &BackupSummary) -> Backup {
    Backup {
        id: summary.id.clone(),
        cluster_name: summary.cluster_name.clone(),
        prefix: summary.prefix.clone(),
        taken_at_ms: summary.taken_at.0,
        size_bytes: summary.size_bytes,
        uploaded_bytes: summary.uploaded_bytes,
        tiered_bytes: summary.tiered_bytes,
        with_uncommitted: summary.with_uncommitted,
        missing_broker_groups: summary.missing_groups.iter().map(|group| group.0).collect(),
        adopted: summary.is_adopted,
        damaged: summary.damage().is_some(),
        warnings: summary.warnings.clone(),
    }
}

fn describe_schedule(BackupPolicy { interval_ms, keep_count, keep_ms }: BackupPolicy) -> BackupSchedule {
    BackupSchedule { interval_ms, keep_count, keep_ms }
}

fn describe_job(job: Job) -> BackupJob {
    let (state, output, error) = match job.result {
        None => (BackupJobState::Running, None, None),
        Some(Ok(output)) => (BackupJobState::Succeeded, Some(output), None),
        Some(Err(error)) => (BackupJobState::Failed, None, Some(error)),
    };
    let backup = output.as_ref().map(|output| describe_backup(&output.backup));
    let (kind, backup_id) = match job.request {
        JobRequest::Backup { .. } => (BackupJobKind::Backup, backup.as_ref().map(|backup| backup.id.clone())),
        JobRequest::Verify { backup_id } => (BackupJobKind::Verification, Some(backup_id)),
        JobRequest::RestoreTopic(request) => (BackupJobKind::TopicRestore, Some(request.backup_id)),
    };
    BackupJob {
        id: job.id,
        node_id: job.node.0,
        kind,
        backup_id,
        state,
        started_at_ms: job.started_at.0,
        done_bytes: job.done_bytes,
        total_bytes: Some(job.total_bytes).filter(|bytes| *bytes > 0),
        error,
        backup,
        notes: output.map(|output| output.notes).unwrap_or_default(),
    }
}
