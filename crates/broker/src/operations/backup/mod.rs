//! Control of the bucket: backups and their schedule, jobs, and the garbage collector.
//!
//! See "Why" in `docs/design/bucket.md`.

pub(crate) mod adoption;
mod backups;
mod check;
mod collector;
mod damage;
mod draft;
mod epoch;
mod jobs;
mod schedule;
pub(crate) mod service;
pub(crate) mod status;
mod topic_restore;
mod writers;

use std::sync::Arc;

use crate::bucket::FindMarker;
use crate::partition::leader_query;

pub(crate) use schedule::last_complete;
pub use service::BucketService;

impl BucketService {
    /// Registers the calls of the service and starts its tasks.
    pub(crate) fn start(&self) {
        let cluster = &self.replicas.cluster;
        let service = Arc::new(self.clone());
        let calls = cluster.calls();
        calls.register::<FindMarker>(&self.replicas);
        calls.register::<epoch::GetTurn>(&service);
        calls.register::<jobs::StartJob>(&service);
        calls.register::<jobs::GetJob>(&service);
        calls.register::<schedule::SetPolicy>(&service);
        calls.register::<status::GetReport>(&service);
        leader_query::register::<collector::ListTieredObjects>(&Arc::new(self.partitions.clone()));
        leader_query::register::<collector::ReportLost>(&Arc::new(self.partitions.clone()));
        topic_restore::start(self);
        cluster.tasks().spawn_optional("backup-schedule", None, schedule::run(self.clone()));
        if cluster.bucket().is_some() {
            cluster.tasks().spawn_optional("bucket-collector", None, collector::run(self.clone()));
        }
        cluster.tasks().spawn_optional("bucket-check", None, check::run(self.clone()));
    }
}
