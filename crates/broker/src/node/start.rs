//! Broker startup: opens the replicas and spawns their tasks.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use duolog_coordinator::groups::GroupConfig;
use duolog_replication::testing::Hooks;
use duolog_replication::{AppendListener, Cluster, ClusterOptions, StartError, StateFactory};
use duolog_state_store::StoreBudget;
use duolog_types::{BrokerGroupId, NodeId};
use tokio::sync::mpsc;

use crate::controller::access::create_bootstrap_user;
use crate::controller::reconciler;
use crate::deferred;
use crate::group::{self, Coordinator};
use crate::metadata::liveness;
use crate::node::broker::{Broker, Settings, watch_failure};
use crate::partition::{producer_expiry, retention};
use crate::pop::Submitted;
use crate::pop::trace::Traces;
use crate::pop::{self, trace};
use crate::replica::Replica;
use crate::replica::append_hook::AppendHook;
use crate::replica::sequencer::SequencerQueues;
use crate::replica::store::{Factory, RocksStore, StateSink, StateStore};
use crate::replica::{scrubber, sequencer};

/// The components that exist before the replicas are open.
struct Parts {
    own_id: NodeId,
    data_dir: PathBuf,
    runtimes: BTreeMap<BrokerGroupId, Arc<Replica>>,
    queues: Vec<(Arc<Replica>, SequencerQueues, mpsc::UnboundedReceiver<Submitted>)>,
}

impl Parts {
    fn new(options: &ClusterOptions) -> Self {
        let mut runtimes = BTreeMap::new();
        let mut queues = Vec::new();
        for id in (0..options.broker_groups).map(BrokerGroupId) {
            let (runtime, queue, submitted) = Replica::new(id, options.node_id);
            queues.push((runtime.clone(), queue, submitted));
            runtimes.insert(id, runtime);
        }
        Self { own_id: options.node_id, data_dir: options.data_dir.clone(), runtimes, queues }
    }

    fn factory(&self, store: impl StateStore) -> Arc<dyn StateFactory> {
        let sinks = self.runtimes.clone();
        let sink = Arc::new(move |id| sinks.get(&id).expect("a runtime per group").clone() as Arc<dyn StateSink>);
        Arc::new(Factory { store, sink })
    }

    fn taps(&self) -> impl Fn(BrokerGroupId) -> Arc<dyn AppendListener> + use<> {
        let taps = self.runtimes.clone();
        move |id| Arc::new(AppendHook(taps.get(&id).expect("a runtime per group").clone()))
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
        let cluster = Cluster::start(options, parts.factory(store), parts.taps())?;
        Ok(Self::assemble(settings, parts, cluster, handle))
    }

    /// Like [`Broker::start`], but on the caller's runtime and with a custom store. For the simulation, which allows no
    /// other threads.
    ///
    /// # Errors
    /// See [`StartError`].
    #[doc(hidden)]
    pub async fn join_here(
        settings: Settings,
        options: ClusterOptions,
        store: impl StateStore,
        hooks: Hooks,
    ) -> Result<Self, StartError> {
        let parts = Parts::new(&options);
        let cluster = Cluster::join_here(options, parts.factory(store), parts.taps(), hooks).await?;
        Ok(Self::assemble(settings, parts, cluster, &tokio::runtime::Handle::current()))
    }

    fn assemble(settings: Settings, parts: Parts, cluster: Cluster, handle: &tokio::runtime::Handle) -> Self {
        let Parts { own_id, data_dir, runtimes, queues } = parts;
        for (id, runtime) in &runtimes {
            runtime.attach(cluster.group(*id).expect("a replica per group").clone());
        }
        let group_config = GroupConfig {
            initial_rebalance_delay_ms: settings.group_initial_rebalance_delay_ms,
            ..GroupConfig::default()
        };
        let coordinators = runtimes
            .iter()
            .map(|(id, runtime)| (*id, Coordinator::start(runtime.clone(), group_config.clone(), handle)))
            .collect();
        let (traces, events) = Traces::new();
        let broker = Self::of(settings, (own_id, data_dir), cluster, runtimes, coordinators, traces);
        for (runtime, queue, submitted) in queues {
            handle.spawn(sequencer::run(runtime.clone(), queue));
            handle.spawn(pop::propose(runtime.clone(), submitted));
            handle.spawn(pop::publish(broker.clone(), runtime.clone()));
            handle.spawn(sequencer::release(runtime.clone()));
            handle.spawn(watch_failure(broker.clone(), runtime.clone()));
            handle.spawn(scrubber::watch(runtime.clone()));
            handle.spawn(scrubber::verify(runtime.clone()));
            broker.spawn_expiry(&runtime, handle);
            handle.spawn(deferred::deliver(broker.clone(), runtime.clone()));
            handle.spawn(deferred::forget(runtime.clone()));
            handle.spawn(reconciler::reconcile(broker.clone(), runtime));
        }
        handle.spawn(reconciler::load_metadata(broker.clone()));
        handle.spawn(reconciler::initialize_catalog(broker.clone()));
        handle.spawn(liveness::watch(broker.clone()));
        handle.spawn(trace::run(broker.clone(), events));
        if let Some(first) = broker.settings().bootstrap_user.clone() {
            handle.spawn(create_bootstrap_user(broker.clone(), first));
        }
        broker
    }

    /// Spawns the expiry tasks for records, idle producers and committed offsets.
    fn spawn_expiry(&self, runtime: &Arc<Replica>, handle: &tokio::runtime::Handle) {
        let settings = self.settings();
        let every = |interval_ms: u64| Duration::from_millis(interval_ms.max(1));
        let age = |age_ms: u64| i64::try_from(age_ms).unwrap_or(i64::MAX);
        let interval = every(settings.retention_check_interval_ms);
        handle.spawn(retention::run(self.clone(), runtime.clone(), interval));
        let interval = every(settings.producer_id_expiration_check_interval_ms);
        let expiration_ms = age(settings.producer_id_expiration_ms);
        handle.spawn(producer_expiry::run(self.clone(), runtime.clone(), interval, expiration_ms));
        let interval = every(settings.offsets_retention_check_interval_ms);
        let retention_ms = age(settings.offsets_retention_ms);
        let coordinator = self.coordinator(runtime.id()).expect("a coordinator per group");
        handle.spawn(group::expire(self.clone(), coordinator, interval, retention_ms));
    }
}
