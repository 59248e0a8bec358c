//! Broker startup: builds the services and spawns the tasks of the node.

use std::path::PathBuf;
use std::sync::Arc;

use duolog_cluster::{Cluster, ClusterOptions, PrepareReplica, StartError};
use duolog_events::EventHistory;
use duolog_resources::Resources;
use duolog_state_store::StoreBudget;
use tokio::sync::mpsc;

use crate::clock::wall_time;
use crate::config::Settings;
use crate::controller::Controller;
use crate::controller::access::{create_bootstrap_user, warn_without_administrator};
use crate::controller::hosting::WaitReconciled;
use crate::deferred::DeferredService;
use crate::delivery::locks::LockService;
use crate::delivery::pop::trace::{self, Traces};
use crate::delivery::share::progress::{DescribeShares, ResetShares};
use crate::delivery::{FindLightCommits, FindStarts, LiteSubscriptions, PopService};
use crate::group::GroupCoordinator;
use crate::metadata::authorizer::Authorizer;
use crate::metadata::cache::MetadataCache;
use crate::metadata::route_refresh::GetRouteAges;
use crate::metadata::{liveness, loader};
use crate::mirror::{CountPending, FindFencedEnds, MirrorService};
use crate::node::Broker;
use crate::node::replicas::{OpenReplica, prepare};
use crate::operations::Operations;
use crate::partition::append::AppendBatch;
use crate::partition::codecs::Codecs;
use crate::partition::read::boundary::FindBoundary;
use crate::partition::{PartitionService, compaction, leader_query};
use crate::replica::manager::ReplicaManager;
use crate::replica::store::{RocksStore, StateStore};
use crate::send::SendCopy;
use crate::services::Services;
use crate::tiering::cache::{self, TieredCache};
use crate::transaction::admin::FindTransaction;
use crate::transaction::writes::ProduceOrder;
use crate::transaction::{self, TransactionService};

#[cfg(feature = "test-util")]
use duolog_cluster::testing::Hooks;

/// The components that exist before the replicas are open.
struct Parts {
    data_dir: PathBuf,
    events: Arc<EventHistory>,
    lite: Arc<LiteSubscriptions>,
    tiered_cache: Arc<TieredCache>,
    opened: mpsc::UnboundedReceiver<OpenReplica>,
}

impl Parts {
    fn new(settings: &Settings, options: &ClusterOptions, store: impl StateStore) -> (Self, PrepareReplica) {
        let lite = Arc::new(LiteSubscriptions::default());
        let tiered_cache = Arc::new(TieredCache::new(settings.bucket_cache_bytes));
        let events = Arc::new(EventHistory::open(&options.data_dir, options.node_id, wall_time()));
        let (prepare, opened) =
            prepare(options.node_id, store, lite.clone(), settings.cached_producers_max, events.clone());
        (Self { data_dir: options.data_dir.clone(), events, lite, tiered_cache, opened }, prepare)
    }
}

impl Broker {
    /// Starts the node's part in the cluster, and everything that serves clients, on the current runtime. Blocks while
    /// logs are recovered; must not be called on an async worker.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn start(
        settings: Settings,
        options: ClusterOptions,
        handle: &tokio::runtime::Handle,
    ) -> Result<Self, StartError> {
        let store = RocksStore(StoreBudget::new(settings.write_buffer_bytes, settings.block_cache_bytes));
        let (parts, prepare) = Parts::new(&settings, &options, store);
        let cluster = Cluster::start(options, prepare)?;
        let broker = Self::assemble(settings, parts, cluster, handle);
        let _runtime = handle.enter();
        broker.0.start_sampler();
        Ok(broker)
    }

    /// Like [`Broker::start`], but all on the caller's runtime. For tests in virtual time.
    ///
    /// # Errors
    /// See [`StartError`].
    #[cfg(feature = "test-util")]
    pub async fn start_here(settings: Settings, options: ClusterOptions, hooks: Hooks) -> Result<Self, StartError> {
        let store = RocksStore(StoreBudget::new(settings.write_buffer_bytes, settings.block_cache_bytes));
        Self::join_here(settings, options, store, hooks).await.inspect(|broker| broker.0.start_sampler())
    }

    /// Like [`Broker::start`], but on the caller's runtime and with a custom store. For the simulation, which allows no
    /// other threads.
    ///
    /// # Errors
    /// See [`StartError`].
    #[cfg(feature = "test-util")]
    pub async fn join_here(
        settings: Settings,
        options: ClusterOptions,
        store: impl StateStore,
        hooks: Hooks,
    ) -> Result<Self, StartError> {
        let (parts, prepare) = Parts::new(&settings, &options, store);
        let cluster = Cluster::join_here(options, prepare, hooks).await?;
        Ok(Self::assemble(settings, parts, cluster, &tokio::runtime::Handle::current()))
    }

    fn assemble(settings: Settings, parts: Parts, cluster: Cluster, handle: &tokio::runtime::Handle) -> Self {
        let _runtime = handle.enter();
        let Parts { data_dir, events, lite, tiered_cache, mut opened } = parts;
        let recovered: Vec<_> = std::iter::from_fn(|| opened.try_recv().ok()).collect();
        let settings = Arc::new(settings);
        let replicas = Arc::new(ReplicaManager::new(data_dir, cluster, events, recovered[0].replica.clone()));
        super::events::start(&replicas);
        let metadata = Arc::new(MetadataCache::new(replicas.clone()));
        let controller = Controller {
            replicas: replicas.clone(),
            metadata: metadata.clone(),
            default_partitions: settings.num_partitions,
            serves_links: false,
            quota: None,
            is_deletion_enabled: settings.delete_topics,
            enforces_acls: settings.authorization_enabled,
            producer_ids: Arc::default(),
            reconciled: Arc::default(),
        };
        let resources = Resources::new(settings.limits);
        let partitions = PartitionService {
            replicas: replicas.clone(),
            metadata: metadata.clone(),
            counters: Arc::default(),
            codecs: Arc::new(Codecs::new(&resources)),
            read_ahead: Arc::default(),
            tiered_cache: tiered_cache.clone(),
        };
        let groups = GroupCoordinator {
            replicas: replicas.clone(),
            metadata: metadata.clone(),
            reset_applied: Arc::default(),
            reset_cache: Arc::default(),
        };
        let transactions = start_transactions(&settings, &controller, &partitions, &groups);
        let deferred =
            DeferredService { replicas: replicas.clone(), metadata: metadata.clone(), partitions: partitions.clone() };
        let (traces, trace_events) = Traces::new();
        let pop = PopService {
            replicas: replicas.clone(),
            metadata: metadata.clone(),
            controller: controller.clone(),
            partitions: partitions.clone(),
            lite,
            share_sessions: Arc::default(),
            traces: Arc::new(traces),
            settings: settings.clone(),
        };
        let locks = LockService { partitions: partitions.clone() };
        let services = Services {
            mirrors: MirrorService::new(&controller, &partitions, &groups),
            authorizer: Authorizer { settings: settings.clone(), metadata: metadata.clone() },
            settings,
            resources,
            replicas,
            metadata,
            controller,
            partitions,
            groups,
            transactions,
            deferred,
            pop,
            locks,
        };
        let broker = Self(Operations::new(services));
        recovered.into_iter().for_each(|open| open.start(&broker));
        let Services { settings, replicas, metadata, controller, pop, .. } = &*broker;
        let tasks = replicas.cluster.tasks();
        tasks.spawn("metadata-loader", None, loader::load_metadata(metadata.clone()));
        tasks.spawn("subscription-expiry", None, pop.clone().expire_subscriptions());
        tasks.spawn("backlog-limit", None, pop.clone().limit_backlog());
        tasks.spawn("liveness", None, liveness::watch(metadata.clone()));
        tasks.spawn("run-loader", None, cache::loader::run(tiered_cache, replicas.clone()));
        tasks.spawn_optional("trace-writer", None, trace::run(pop.clone(), trace_events));
        compaction::start(replicas, settings);
        if let Some(user) = settings.bootstrap_user.clone() {
            tasks.spawn("bootstrap-user", None, create_bootstrap_user(controller.clone(), user));
        } else if settings.authorization_enabled {
            tasks.spawn("bootstrap-user", None, warn_without_administrator(controller.clone()));
        }
        let starter = broker.clone();
        broker.replication().tasks().spawn("replica-starter", None, async move {
            while let Some(open) = opened.recv().await {
                open.start(&starter);
            }
        });
        broker.operations().start();
        broker.serve_calls();
        broker
    }

    fn serve_calls(&self) {
        let calls = self.calls();
        calls.register::<GetRouteAges>(&self.metadata);
        let partitions = Arc::new(self.partitions().clone());
        calls.register::<AppendBatch>(&partitions);
        calls.register::<FindBoundary>(&partitions);
        calls.register::<SendCopy>(&partitions);
        leader_query::register::<CountPending>(&partitions);
        leader_query::register::<FindFencedEnds>(&partitions);
        leader_query::register::<FindStarts>(&partitions);
        leader_query::register::<DescribeShares>(&partitions);
        leader_query::register::<ResetShares>(&partitions);
        leader_query::register::<FindLightCommits>(&partitions);
        leader_query::register::<FindTransaction>(&partitions);
        leader_query::register::<transaction::hanging::ListParticipants>(&partitions);
        leader_query::register::<transaction::rebuilds::FindLastAbort>(&partitions);
        calls.register::<WaitReconciled>(&Arc::new(self.controller().clone()));
        self.groups().register_calls(&partitions);
        self.replication().serve_calls();
    }
}

/// Creates the transaction service and registers its calls.
fn start_transactions(
    settings: &Arc<Settings>,
    controller: &Controller,
    partitions: &PartitionService,
    groups: &GroupCoordinator,
) -> Arc<TransactionService> {
    let PartitionService { replicas, metadata, .. } = partitions.clone();
    let service = Arc::new(TransactionService {
        settings: settings.clone(),
        replicas,
        metadata,
        controller: controller.clone(),
        partitions: partitions.clone(),
        groups: groups.clone(),
        produce_order: ProduceOrder::default(),
    });
    transaction::calls::register(&service);
    service
}
