//! What the broker does for operators: backups, loss reports, administration and reports. The message path uses none of it.

pub mod admin;
pub(crate) mod backup;
pub mod clients;
pub(crate) mod loss;
pub(crate) mod reports;

use std::ops::Deref;
use std::sync::Arc;

use duolog_cluster::CallService;
use duolog_node::ThreadSafe;
use parking_lot::Mutex;
use tokio::time::Instant;

use self::admin::expiry::FindOverdue;
use self::admin::health::Problem;
use self::admin::split::automatic;
use self::admin::split::measure::MeasurePartitions;
use self::backup::BucketService;
use self::loss::LossService;
use self::reports::group_overview::{DescribeGroup, ListGroups};
use self::reports::progress::query::ReadProgress;
use self::reports::progress::sources::{LagSources, ListStored};
use self::reports::progress::unread::{UnreadDeletions, UnreadObserver};
use self::reports::ranges::{ListRanges, StoredFigures};
use self::reports::sampler::History;
use self::reports::watermark_sampler;
use crate::error::BrokerError;
use crate::partition::leader_query;
use crate::services::Services;

/// The operators' part of a broker; a clone is a handle. It dereferences to the [`Services`] on which it works.
#[derive(Clone)]
pub struct Operations(Arc<ThreadSafe<State>>);

struct State {
    services: Services,
    bucket: BucketService,
    losses: LossService,
    stored_figures: StoredFigures,
    lag_sources: Mutex<Arc<LagSources>>,
    unread_deletions: Arc<UnreadDeletions>,
    history: Arc<Mutex<History>>,
    dependency_problems: Mutex<Vec<Problem>>,
    started_at: Instant,
}

impl Deref for Operations {
    type Target = Services;

    fn deref(&self) -> &Services {
        &self.0.services
    }
}

impl Operations {
    pub(crate) fn new(services: Services) -> Self {
        let Services { settings, replicas, metadata, controller, partitions, groups, .. } = &services;
        Self(Arc::new(ThreadSafe::new(State {
            bucket: BucketService {
                settings: settings.clone(),
                replicas: replicas.clone(),
                metadata: metadata.clone(),
                controller: controller.clone(),
                partitions: partitions.clone(),
                groups: groups.clone(),
                local: Arc::default(),
            },
            losses: LossService { controller: controller.clone(), partitions: partitions.clone() },
            services,
            stored_figures: StoredFigures::default(),
            lag_sources: Mutex::default(),
            unread_deletions: Arc::default(),
            history: Arc::default(),
            dependency_problems: Mutex::default(),
            started_at: Instant::now(),
        })))
    }

    /// Starts the tasks, and registers the calls.
    pub(crate) fn start(&self) {
        let tasks = self.replicas.cluster.tasks();
        tasks.spawn_optional("automatic-splits", None, automatic::run(self.clone()));
        tasks.spawn_optional("watermark-sampler", None, watermark_sampler::run(self.replicas.clone()));
        self.bucket().start();
        let (calls, operations) = (self.calls(), Arc::new(self.clone()));
        calls.register::<ListRanges>(&operations);
        calls.register::<ListStored>(&operations);
        calls.register::<ListGroups>(&operations);
        calls.register::<FindOverdue>(&operations);
        calls.register::<DescribeGroup>(&operations);
        let partitions = Arc::new(self.partitions.clone());
        leader_query::register::<MeasurePartitions>(&partitions);
        leader_query::register::<ReadProgress>(&partitions);
        loss::register_calls(&partitions);
        admin::register_calls(self);
    }

    /// Counts the records that retention deletes before a group has read them.
    pub(crate) fn unread_observer(&self) -> UnreadObserver {
        UnreadObserver::new(self.replicas.clone(), self.metadata.clone(), self.0.unread_deletions.clone())
    }

    /// Backups and the bucket.
    #[must_use]
    pub fn bucket(&self) -> &BucketService {
        &self.0.bucket
    }

    /// Loss reports.
    #[must_use]
    pub fn losses(&self) -> &LossService {
        &self.0.losses
    }

    /// Sets what the cluster's health says about the dependencies of this process, such as its certificate files.
    pub fn set_dependency_problems(&self, problems: Vec<Problem>) {
        *self.0.dependency_problems.lock() = problems;
    }
}

impl CallService for Operations {
    type Error = BrokerError;

    fn is_transient(error: &BrokerError) -> bool {
        error.is_transient()
    }
}
