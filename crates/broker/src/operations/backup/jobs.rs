//! Jobs: operations that outlast their request. A job lives in the memory of the node that its id names.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use duolog_cluster::backup::Progress;
use duolog_cluster::{Call, CallResult};
use duolog_types::{BrokerGroupId, NodeId};
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::service::BucketService;
use super::topic_restore;
use crate::bucket::BackupError;
use crate::error::BrokerError;
use crate::operations::backup::service::{Job, JobOutput, JobRequest};

/// The requested jobs that a node runs at a time. Each holds a few objects in memory.
const RUNNING_MAX: usize = 4;
/// The jobs that a node remembers.
const REMEMBERED_MAX: usize = 32;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The request for a backup that the catalog retains.
pub(super) const BACKUP: JobRequest = JobRequest::Backup { with_uncommitted: false };

impl BucketService {
    /// Starts a job. An ordinary backup runs on the leader of the system group, after any earlier one. Other jobs run here.
    ///
    /// # Errors
    /// `NotFound` for an unknown backup. `Invalid` if the node has no bucket or too many jobs.
    pub fn start_job(&self, request: JobRequest) -> BoxFuture<'_, Result<Job, BackupError>> {
        Box::pin(async move {
            let call = StartJob { token: rand::random(), request };
            if call.request != BACKUP {
                return call.serve(self).await;
            }
            self.replicas.cluster.calls().call_leader(BrokerGroupId::SYSTEM, call).await.map_err(|error| match error {
                BackupError::Broker(BrokerError::Call(error)) => super::backups::without_quorum(error),
                other => other,
            })
        })
    }

    /// The progress or the result of a job on any node.
    ///
    /// # Errors
    /// `NotFound`, also after a restart of the job's node. `Broker` if that node does not respond.
    pub fn job<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Job, BackupError>> {
        let calls = self.replicas.cluster.calls();
        let node = id.split_once('-').and_then(|(node, _)| node.parse().ok()).map(NodeId);
        let node = node.filter(|node| calls.members().contains(node));
        calls.call_at(move || node.ok_or_else(|| unknown_job(id)), GetJob(id.to_owned()))
    }

    /// Starts a job and waits for its end.
    ///
    /// # Errors
    /// Those of [`Self::start_job`] and [`Self::job`]; `Failed` if the job fails.
    pub fn run_job(&self, request: JobRequest) -> BoxFuture<'_, Result<JobOutput, BackupError>> {
        Box::pin(async move {
            let id = self.start_job(request).await?.id;
            loop {
                sleep(POLL_INTERVAL).await;
                if let Some(result) = self.job(&id).await?.result {
                    return result.map_err(BackupError::Failed);
                }
            }
        })
    }

    /// The jobs of this node, oldest first.
    pub(super) fn local_jobs(&self) -> Vec<Job> {
        let with_progress = |(job, progress): &(Job, Arc<Progress>)| Job {
            done_bytes: progress.done_bytes.load(Ordering::Relaxed),
            total_bytes: progress.total_bytes.load(Ordering::Relaxed),
            ..job.clone()
        };
        self.local.jobs.lock().iter().map(with_progress).collect()
    }

    /// Registers a job. Returns its progress unless the token is known.
    pub(super) fn begin_job(&self, token: u64, request: JobRequest) -> (Job, Option<Arc<Progress>>) {
        let node = self.replicas.node_id;
        let started_at = self.replicas.clock().now();
        let (id, mut jobs) = (format!("{node}-{token:016x}"), self.local.jobs.lock());
        if let Some((known, _)) = jobs.iter().find(|(job, _)| job.id == id) {
            return (known.clone(), None);
        }
        if jobs.len() >= REMEMBERED_MAX
            && let Some(oldest) = jobs.iter().position(|(job, _)| job.result.is_some())
        {
            jobs.remove(oldest);
        }
        let job = Job { id, node, request, started_at, done_bytes: 0, total_bytes: 0, result: None };
        let progress = Arc::new(Progress::default());
        jobs.push((job.clone(), progress.clone()));
        (job, Some(progress))
    }

    pub(super) fn end_job(&self, job: &Job, result: Result<JobOutput, BackupError>) {
        let kind = match job.request {
            JobRequest::Backup { .. } => "backup",
            JobRequest::Verify { .. } => "verify",
            JobRequest::RestoreTopic(_) => "topic restore",
        };
        match &result {
            Ok(output) => tracing::info!(job = job.id, kind, backup = output.backup.id, "a job has finished"),
            Err(error) => tracing::warn!(job = job.id, kind, %error, "a job has failed"),
        }
        if result.is_err() && matches!(job.request, JobRequest::Backup { .. }) {
            self.local.failed_backups.fetch_add(1, Ordering::Relaxed);
        }
        if let Some((known, _)) = self.local.jobs.lock().iter_mut().find(|(known, _)| known.id == job.id) {
            known.result = Some(result.map_err(|error| error.to_string()));
        }
    }

    /// Checks a request, and returns its work.
    async fn prepare(&self, request: JobRequest) -> Result<Work, BackupError> {
        let service = self.clone();
        let bucket = self.bucket()?.clone();
        Ok(match request {
            JobRequest::Backup { with_uncommitted: true } => {
                work(|progress| async move { Ok(service.write_uncommitted(progress).await?.into()) })
            }
            JobRequest::Backup { with_uncommitted: false } => work(|progress| async move {
                let turn = service.take_turn().await;
                Ok(service.write_backup(turn, progress).await?.into())
            }),
            JobRequest::Verify { backup_id } => {
                let summary = self.find_backup(&backup_id).await?;
                work(|progress| async move {
                    service.verify(&summary, &progress).await?;
                    Ok(summary.into())
                })
            }
            JobRequest::RestoreTopic(request) => {
                topic_restore::check(self, &request)?;
                let backup = self.find_backup(&request.backup_id).await?;
                work(|progress| async move {
                    let notes = topic_restore::run(&service, &bucket, &backup, &request, &progress).await?;
                    Ok(JobOutput { backup, notes })
                })
            }
        })
    }
}

type Work = Box<dyn FnOnce(Arc<Progress>) -> BoxFuture<'static, Result<JobOutput, BackupError>> + Send>;

fn work<F>(start: impl FnOnce(Arc<Progress>) -> F + Send + 'static) -> Work
where
    F: Future<Output = Result<JobOutput, BackupError>> + Send + 'static,
{
    Box::new(|progress| Box::pin(start(progress)))
}

fn unknown_job(id: &str) -> BackupError {
    BackupError::NotFound(format!(
        "job {id} is unknown: a restart of its node ends a job, and old results are forgotten"
    ))
}

/// Starts a job on the called node.
#[derive(Serialize, Deserialize)]
pub(super) struct StartJob {
    /// A repeated call finds its job by this.
    token: u64,
    request: JobRequest,
}

impl Call for StartJob {
    const NAME: &'static str = "bucket.start_job";
    type Service = BucketService;
    type Response = Job;

    async fn serve(self, service: &BucketService) -> CallResult<Self> {
        let work = service.prepare(self.request.clone()).await?;
        if service.local_jobs().iter().filter(|job| job.result.is_none()).count() >= RUNNING_MAX {
            let node = service.replicas.node_id;
            return Err(BackupError::Invalid(format!(
                "node {node} already runs {RUNNING_MAX} jobs: retry when one has ended"
            )));
        }
        let (job, progress) = service.begin_job(self.token, self.request);
        if let Some(progress) = progress {
            let owner = service.clone();
            let job = job.clone();
            service.replicas.cluster.tasks().spawn("bucket-job", None, async move {
                owner.end_job(&job, work(progress).await);
            });
        }
        Ok(job)
    }
}

/// Reads a job of the called node.
#[derive(Serialize, Deserialize)]
pub(super) struct GetJob(String);

impl Call for GetJob {
    const NAME: &'static str = "bucket.get_job";
    type Service = BucketService;
    type Response = Job;

    async fn serve(self, service: &BucketService) -> CallResult<Self> {
        service.local_jobs().into_iter().find(|job| job.id == self.0).ok_or_else(|| unknown_job(&self.0))
    }
}
