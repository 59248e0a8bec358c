//! The status of the bucket, and of the reads that need it.

use std::time::Duration;

use duolog_cluster::{Call, CallOptions, CallResult};
use duolog_types::TimestampMs;
use duolog_types::bucket::{BackupPolicy, BackupSummary, BucketState};
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::schedule::next_backup_at;
use super::service::{BucketService, Chore};
use crate::bucket::{BackupError, OTHER_WRITER};
use crate::operations::backup::service::{Collection, Job};

/// The cluster's use of the bucket. Reading it sends no request to the bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BucketStatus {
    /// This node's bucket; `None` if it has none.
    pub url: Option<String>,
    /// The schedule and the retention of backups.
    pub policy: BackupPolicy,
    /// The backups that this cluster retains, oldest first.
    pub backups: Vec<BackupSummary>,
    /// When the next backup is due; `None` without a schedule.
    pub next_backup_at: Option<TimestampMs>,
    /// The jobs of all nodes that responded, oldest first.
    pub jobs: Vec<Job>,
    /// What an operator must put right, one sentence each.
    pub problems: Vec<String>,
    /// The further problems that keep a node from serving stored records. They degrade the health of the cluster.
    pub outages: Vec<String>,
}

impl BucketService {
    /// Gathers the status from the nodes that respond. It needs neither a quorum nor the bucket.
    ///
    /// # Errors
    /// This node's state cannot be read.
    pub fn status(&self) -> BoxFuture<'_, Result<BucketStatus, BackupError>> {
        Box::pin(async move {
            let reports = self.replicas.cluster.calls().call_each(self.live_nodes(), GetReport).await;
            let mut state = self.state()?;
            let mut jobs = Vec::new();
            let mut problems = Vec::new();
            let mut outages = Vec::new();
            for report in reports.responses.into_values() {
                state = std::cmp::max_by_key(state, report.state, |state| state.version);
                jobs.extend(report.jobs);
                problems.retain(|known| !report.problems.contains(known));
                problems.extend(report.problems);
                outages.extend(report.outages);
            }
            problems.extend(state.backups.iter().filter_map(|backup| {
                let (id, damage) = (&backup.id, backup.damage()?);
                Some(format!(
                    "backup {id} has failed a verification: {damage}. Write a new backup, and delete this one"
                ))
            }));
            let partial = state.own_backups().next_back().filter(|newest| newest.is_partial());
            problems
                .extend(partial.map(|newest| format!("the newest backup is partial: {}", newest.warnings.join("; "))));
            jobs.sort_by_key(|job: &Job| job.started_at);
            Ok(BucketStatus {
                url: self.replicas.cluster.bucket().map(|bucket| bucket.url().to_owned()),
                next_backup_at: next_backup_at(&state, self.replicas.clock().now()),
                policy: state.policy,
                backups: state.backups,
                jobs,
                problems,
                outages,
            })
        })
    }

    /// This node's problems with the bucket, one sentence each.
    #[must_use]
    pub fn problems(&self) -> Vec<String> {
        let node = self.replicas.node_id;
        let failed = Chore::ALL.into_iter().filter_map(|chore| {
            let work = match chore {
                Chore::Check => "the check of the bucket",
                Chore::Schedule => "the backup schedule",
                Chore::Collection => "the garbage collection in the bucket",
            };
            Some(format!("{work} failed on node {node}: {}", self.failure(chore)?))
        });
        let missing = self.last_collection().map(|collection| collection.missing_objects).filter(|count| *count > 0);
        let missing = missing.map(|count| {
            format!("objects are missing from the bucket ({count}): see the log of node {node}, and run `duolog backup verify`")
        });
        // The broker groups of a node usually fail for the same reason.
        let upload = self.replicas.terms().find_map(|term| term.uploads.failure());
        let upload = upload.map(|error| format!("the upload of tiered records failed on node {node}: {error}"));
        let retention = self.local_retention_failure();
        let retention = retention.map(|error| format!("local retention failed on node {node}: {error}"));
        let mut problems: Vec<_> = failed.chain(upload).chain(retention).chain(missing).collect();
        // The work that it has stopped fails until its next attempt.
        problems.retain(|problem| !problem.ends_with(OTHER_WRITER));
        problems.extend(self.replicas.has_other_writer().then(|| OTHER_WRITER.to_owned()));
        problems
    }

    /// Why this node cannot serve stored records, one sentence each.
    fn outages(&self) -> Vec<String> {
        let node = self.replicas.node_id;
        let unreadable = self.unreadable_partitions();
        let reads = unreadable.first().map(|first| {
            format!(
                "consumers are stuck at unreadable records on node {node} (partitions: {}): {first}",
                unreadable.len()
            )
        });
        self.local.outage.lock().clone().into_iter().chain(reads).collect()
    }

    /// The error of each partition whose reads keep failing on this node.
    pub(crate) fn unreadable_partitions(&self) -> Vec<String> {
        self.replicas.all().flat_map(|replica| replica.read_failures.lasting(Instant::now())).collect()
    }

    /// The name of each chore, and whether its last attempt failed.
    pub(crate) fn failing_chores(&self) -> impl Iterator<Item = (&'static str, bool)> {
        let chores = Chore::ALL.map(|chore| (chore.name(), self.failure(chore).is_some()));
        chores.into_iter().chain([("local_retention", self.local_retention_failure().is_some())])
    }

    fn local_retention_failure(&self) -> Option<String> {
        self.replicas.terms().find_map(|term| term.local_retention.failure())
    }

    /// `None` unless this node leads and has collected.
    pub(crate) fn last_collection(&self) -> Option<Collection> {
        self.local.collection.lock().filter(|_| self.leads())
    }

    fn failure(&self, chore: Chore) -> Option<String> {
        self.local.failures.lock().get(&chore).cloned().filter(|_| chore == Chore::Check || self.leads())
    }
}

/// Reads a node's part of the status.
#[derive(Serialize, Deserialize)]
pub(super) struct GetReport;

#[derive(Serialize, Deserialize)]
pub(super) struct Report {
    state: BucketState,
    jobs: Vec<Job>,
    problems: Vec<String>,
    outages: Vec<String>,
    /// Empty, and ignored. The call was released with this field.
    verified: Vec<(String, TimestampMs, Option<String>)>,
}

impl Call for GetReport {
    const NAME: &'static str = "bucket.get_report";
    type Service = BucketService;
    type Response = Report;

    fn options(&self) -> CallOptions {
        CallOptions::idempotent(Duration::from_secs(1))
    }

    async fn serve(self, service: &BucketService) -> CallResult<Self> {
        // The jobs are read first, so that the state has the backup of each finished one.
        let jobs = service.local_jobs();
        Ok(Report {
            state: service.state()?,
            jobs,
            problems: service.problems(),
            outages: service.outages(),
            verified: Vec::new(),
        })
    }
}
