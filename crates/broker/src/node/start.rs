//! Broker startup: opens the replicas and spawns their tasks.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use duolog_coordinator::groups::GroupConfig;
#[cfg(feature = "test-util")]
use duolog_replication::testing::Hooks;
use duolog_replication::{AppendListener, Cluster, ClusterOptions, StartError, StateFactory, ThreadSafe};
use duolog_state_store::StoreBudget;
use duolog_types::{BrokerGroupId, NodeId};
use tokio::sync::mpsc;

use crate::config::Settings;
use crate::controller::access::create_bootstrap_user;
use crate::controller::topics::HostedVersion;
use crate::controller::{Controller, reconciler};
use crate::deferred::{self, DeferredService, Timers};
use crate::group::{self, Coordinator, GroupCoordinator};
use crate::locks::LockService;
use crate::metadata::authorizer::Authorizer;
use crate::metadata::cache::MetadataCache;
use crate::metadata::route_refresh::GetRouteAges;
use crate::metadata::{liveness, loader};
use crate::node::broker::{Broker, Services};
use crate::node::group_overview::{DescribeGroup, ListGroups};
use crate::node::ranges::ListRanges;
use crate::partition::boundary::FindBoundary;
use crate::partition::{PartitionService, compaction, producer_expiry, retention};
use crate::pop::trace::{self, Traces};
use crate::pop::{self, LiteSubscriptions, PopQueues, PopService, Submitted};
use crate::replica::append_hook::AppendHook;
use crate::replica::manager::ReplicaManager;
use crate::replica::sequencer::{self, SequencerEvent};
use crate::replica::store::{Factory, RocksStore, StateSink, StateStore};
use crate::replica::{Replica, scrubber};
use crate::transaction::shard::Shard;
use crate::transaction::writes::ProduceOrder;
use crate::transaction::{self, TransactionService};

/// The components that exist before the replicas are open.
struct Parts {
    node_id: NodeId,
    data_dir: PathBuf,
    by_group: BTreeMap<BrokerGroupId, Arc<Replica>>,
    timers: BTreeMap<BrokerGroupId, Arc<Timers>>,
    queues: BTreeMap<BrokerGroupId, Arc<PopQueues>>,
    lite: Arc<LiteSubscriptions>,
    inputs: Vec<TaskInputs>,
}

/// A replica and the channels that its tasks read.
type TaskInputs = (Arc<Replica>, mpsc::UnboundedReceiver<SequencerEvent>, mpsc::UnboundedReceiver<Submitted>);

impl Parts {
    fn new(options: &ClusterOptions) -> Self {
        let (mut by_group, mut timers, mut queues) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        let mut inputs = Vec::new();
        let lite = Arc::new(LiteSubscriptions::default());
        for id in (0..options.broker_groups).map(BrokerGroupId) {
            let (pop_queues, pop_updates) = PopQueues::new();
            timers.insert(id, Arc::new(Timers::default()));
            queues.insert(id, Arc::new(pop_queues));
            let (replica, sequencer_events) =
                Replica::new(id, options.node_id, vec![timers[&id].clone(), queues[&id].clone(), lite.clone()]);
            inputs.push((replica.clone(), sequencer_events, pop_updates));
            by_group.insert(id, replica);
        }
        Self { node_id: options.node_id, data_dir: options.data_dir.clone(), by_group, timers, queues, lite, inputs }
    }

    fn factory(&self, store: impl StateStore) -> Arc<dyn StateFactory> {
        let sinks = self.by_group.clone();
        let sink = Arc::new(move |id| sinks.get(&id).expect("a replica per group").clone() as Arc<dyn StateSink>);
        Arc::new(Factory { store, sink })
    }

    fn append_hooks(&self) -> impl Fn(BrokerGroupId) -> Arc<dyn AppendListener> + use<> {
        let replicas = self.by_group.clone();
        move |id| Arc::new(AppendHook(replicas.get(&id).expect("a replica per group").clone()))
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
        let parts = Parts::new(&options);
        let store = RocksStore(StoreBudget::new(settings.write_buffer_bytes, settings.block_cache_bytes));
        let cluster = Cluster::start(options, parts.factory(store), &parts.append_hooks())?;
        let broker = Self::assemble(settings, parts, cluster, handle);
        let _runtime = handle.enter();
        broker.start_sampler();
        Ok(broker)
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
        let parts = Parts::new(&options);
        let cluster = Cluster::join_here(options, parts.factory(store), &parts.append_hooks(), hooks).await?;
        Ok(Self::assemble(settings, parts, cluster, &tokio::runtime::Handle::current()))
    }

    fn assemble(settings: Settings, parts: Parts, cluster: Cluster, handle: &tokio::runtime::Handle) -> Self {
        let _runtime = handle.enter();
        let Parts { node_id, data_dir, by_group, timers, queues, lite, inputs } = parts;
        for (id, replica) in &by_group {
            replica.attach(cluster.group(*id).expect("a replica per group").clone());
        }
        let settings = Arc::new(settings);
        let replicas = Arc::new(ReplicaManager { node_id, data_dir, cluster, by_group });
        let metadata = Arc::new(MetadataCache::new(replicas.clone()));
        let controller = Controller {
            replicas: replicas.clone(),
            metadata: metadata.clone(),
            default_partitions: settings.num_partitions,
            is_deletion_enabled: settings.delete_topics,
            producer_ids: Arc::default(),
        };
        let partitions = PartitionService {
            replicas: replicas.clone(),
            metadata: metadata.clone(),
            counters: Arc::default(),
            read_ahead: Arc::default(),
        };
        let config = GroupConfig {
            initial_rebalance_delay_ms: settings.group_initial_rebalance_delay_ms,
            ..GroupConfig::default()
        };
        let start = |replica: &Arc<Replica>| Coordinator::start(replica.clone(), &replicas, &metadata, config.clone());
        let shards = Arc::new(replicas.all().map(|replica| (replica.id(), start(replica))).collect());
        let groups = GroupCoordinator {
            replicas: replicas.clone(),
            metadata: metadata.clone(),
            shards,
            reset_applied: Arc::default(),
        };
        let transactions = start_transactions(&settings, &controller, &partitions, &groups);
        let deferred = DeferredService {
            replicas: replicas.clone(),
            metadata: metadata.clone(),
            partitions: partitions.clone(),
            timers: Arc::new(timers),
        };
        let (traces, trace_events) = Traces::new();
        let pop = PopService {
            replicas: replicas.clone(),
            metadata: metadata.clone(),
            controller: controller.clone(),
            partitions: partitions.clone(),
            queues: Arc::new(queues),
            lite,
            traces: Arc::new(traces),
            settings: settings.clone(),
        };
        let locks = LockService::start(partitions.clone());
        let services = Services {
            authorizer: Authorizer { settings: settings.clone(), metadata: metadata.clone() },
            settings,
            replicas,
            metadata,
            controller,
            partitions,
            groups,
            stored_figures: Arc::default(),
            transactions,
            deferred,
            pop,
            locks,
            history: Arc::default(),
        };
        for input in inputs {
            spawn_replica_tasks(&services, input);
        }
        let Services { settings, replicas, metadata, controller, pop, .. } = &services;
        let tasks = replicas.cluster.tasks();
        tasks.spawn("metadata-loader", None, loader::load_metadata(metadata.clone()));
        tasks.spawn("catalog-bootstrap", None, reconciler::initialize_catalog(controller.clone()));
        tasks.spawn("liveness", None, liveness::watch(metadata.clone()));
        tasks.spawn("trace-writer", None, trace::run(pop.clone(), trace_events));
        let interval = Duration::from_millis(settings.compaction_check_interval_ms.max(1));
        tasks.spawn(
            "compaction",
            None,
            compaction::run(replicas.clone(), interval, settings.compaction_bytes_per_second),
        );
        if let Some(user) = settings.bootstrap_user.clone() {
            tasks.spawn("bootstrap-user", None, create_bootstrap_user(controller.clone(), user));
        }
        let broker = Self(Arc::new(ThreadSafe::new(services)));
        broker.serve_calls();
        broker
    }

    fn serve_calls(&self) {
        let (calls, broker) = (self.calls(), Arc::new(self.clone()));
        calls.register::<ListRanges>(&broker);
        calls.register::<ListGroups>(&broker);
        calls.register::<DescribeGroup>(&broker);
        calls.register::<GetRouteAges>(&self.0.metadata);
        calls.register::<FindBoundary>(&Arc::new(self.partitions().clone()));
        calls.register::<HostedVersion>(&Arc::new(self.controller().clone()));
        self.groups().register_calls();
        self.replication().serve_calls();
    }
}

/// Creates the transaction service and starts its tasks.
fn start_transactions(
    settings: &Arc<Settings>,
    controller: &Controller,
    partitions: &PartitionService,
    groups: &GroupCoordinator,
) -> Arc<TransactionService> {
    let PartitionService { replicas, metadata, .. } = partitions.clone();
    let (mut shards, mut queues) = (BTreeMap::new(), Vec::new());
    for replica in replicas.all() {
        let (shard, queue) = Shard::new(replica.clone());
        shards.insert(replica.id(), shard);
        queues.push((replica.id(), queue));
    }
    let service = Arc::new(TransactionService {
        settings: settings.clone(),
        replicas,
        metadata,
        controller: controller.clone(),
        partitions: partitions.clone(),
        groups: groups.clone(),
        shards,
        produce_order: ProduceOrder::default(),
    });
    let cluster = &service.replicas.cluster;
    transaction::calls::register(&service);
    for (id, queue) in queues {
        cluster.tasks().spawn(
            "transaction-coordinator",
            Some(id),
            transaction::driver::run(service.clone(), id, queue),
        );
    }
    service
}

/// Starts the tasks of one broker group.
fn spawn_replica_tasks(services: &Services, (replica, sequencer_events, pop_updates): TaskInputs) {
    let Services { settings, replicas, controller, groups, deferred, pop, .. } = services;
    let (tasks, id) = (replicas.cluster.tasks(), replica.id());
    let every = |interval_ms: u64| Duration::from_millis(interval_ms.max(1));
    let age = |age_ms: u64| i64::try_from(age_ms).unwrap_or(i64::MAX);
    replica.group().spawn("sequencer", sequencer::run(replica.clone(), sequencer_events));
    replica.group().spawn("pop-proposer", pop::propose(replica.clone(), pop.queues[&id].clone(), pop_updates));
    tasks.spawn("pop-offset-sync", Some(id), pop::publish(pop.clone(), replica.clone(), groups.reset_applied.clone()));
    let interval = every(settings.retention_check_interval_ms);
    tasks.spawn("light-retention", Some(id), pop::trim_light_queues(pop.clone(), replica.clone(), interval));
    tasks.spawn("state-corruption", Some(id), scrubber::watch(replica.clone()));
    tasks.spawn("state-scrubber", Some(id), scrubber::verify(replica.clone()));
    tasks.spawn("retention", Some(id), retention::run(replica.clone(), every(settings.retention_check_interval_ms)));
    let (interval, age_ms) =
        (every(settings.producer_id_expiration_check_interval_ms), age(settings.producer_id_expiration_ms));
    tasks.spawn("producer-expiry", Some(id), producer_expiry::run(replica.clone(), interval, age_ms));
    let (interval, age_ms) = (every(settings.offsets_retention_check_interval_ms), age(settings.offsets_retention_ms));
    tasks.spawn("offset-expiry", Some(id), group::expire(groups.clone(), groups.shards[&id].clone(), interval, age_ms));
    tasks.spawn("delayed-delivery", Some(id), deferred::deliver(deferred.clone(), replica.clone()));
    tasks.spawn("deferred-cleanup", Some(id), deferred::clean_up(replica.clone()));
    tasks.spawn("reconciler", Some(id), reconciler::reconcile(controller.clone(), replica));
}
