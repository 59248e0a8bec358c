//! The broker's part of a replica: the state that the services keep in it, and its tasks. Both end with the replica.

use std::sync::Arc;
use std::time::Duration;

use duolog_coordinator::groups::GroupConfig;
use duolog_replication::{PrepareReplica, ReplicaParts};
use duolog_types::NodeId;
use tokio::sync::mpsc;

use crate::controller::reconciler;
use crate::deferred::{self, Timers};
use crate::group::{self, Coordinator, CoordinatorState, GroupRequest};
use crate::locks::{self, LockQueue};
use crate::node::broker::Services;
use crate::partition::read::failures::ReadFailures;
use crate::partition::tiered::RunCache;
use crate::partition::{producer_expiry, retention};
use crate::pop::{self, LiteSubscriptions, PopQueues, Submitted};
use crate::replica::append_hook::AppendHook;
use crate::replica::sequencer::{self, SequencerEvent};
use crate::replica::store::{Factory, StateStore};
use crate::replica::{Replica, scrubber};
use crate::tiering::{self, LocalRetention, Uploads, local_retention};
use crate::transaction;
use crate::transaction::shard::{QueuedUpdate, Shard, ShardState};

/// An open replica, and the channels that its tasks will read.
pub(super) struct OpenReplica {
    pub(super) replica: Arc<Replica>,
    sequencer_events: mpsc::UnboundedReceiver<SequencerEvent>,
    pop_updates: mpsc::UnboundedReceiver<Submitted>,
    group_requests: mpsc::Receiver<GroupRequest>,
    transaction_updates: mpsc::Receiver<QueuedUpdate>,
    lock_requests: mpsc::Receiver<locks::Request>,
}

/// Returns the callback for the replication layer, and the replicas that it opens. The system group's comes first.
pub(super) fn prepare(
    node_id: NodeId,
    store: impl StateStore,
    lite: Arc<LiteSubscriptions>,
    run_cache: Arc<RunCache>,
) -> (PrepareReplica, mpsc::UnboundedReceiver<OpenReplica>) {
    let (store, (sender, opened)) = (Arc::new(store), mpsc::unbounded_channel());
    let upload_turn = Arc::new(tokio::sync::Mutex::new(()));
    let prepare: PrepareReplica = Box::new(move |id| {
        let (queues, pop_updates) = PopQueues::new();
        let (timers, queues) = (Arc::new(Timers::default()), Arc::new(queues));
        let (groups, group_requests) = CoordinatorState::new();
        let (transactions, transaction_updates) = ShardState::new();
        let (locks, lock_requests) = LockQueue::new();
        let uploads = Arc::new(Uploads::new(upload_turn.clone()));
        let (replica, sequencer_events) = Replica::new(
            id,
            node_id,
            vec![timers.clone(), queues.clone(), lite.clone()],
            vec![
                queues,
                timers,
                Arc::new(groups),
                Arc::new(transactions),
                Arc::new(locks),
                Arc::new(pop::share::ShareTimers::default()),
                Arc::new(pop::share::RESET_QUEUES),
                run_cache.clone(),
                Arc::new(ReadFailures::default()),
                uploads,
                Arc::new(LocalRetention::default()),
            ],
        );
        let sender = sender.clone();
        ReplicaParts {
            factory: Arc::new(Factory { store: store.clone(), sink: Arc::<Replica>::downgrade(&replica) }),
            append_hook: Arc::new(AppendHook(replica.clone())),
            on_open: Box::new(move |group| {
                replica.attach(group);
                let open = OpenReplica {
                    replica,
                    sequencer_events,
                    pop_updates,
                    group_requests,
                    transaction_updates,
                    lock_requests,
                };
                // The send fails only when the node stops.
                let _ = sender.send(open);
            }),
        }
    });
    (prepare, opened)
}

impl OpenReplica {
    /// Makes the replica available to requests, and starts its tasks on the current runtime.
    pub(super) fn start(self, services: &Services) {
        let Self { replica, sequencer_events, pop_updates, group_requests, transaction_updates, lock_requests } = self;
        let Services { settings, replicas, controller, groups, transactions, deferred, pop, .. } = services;
        replicas.add(&replica);
        let (tasks, id) = (replica.group().tasks(), Some(replica.id()));
        let every = |interval_ms: u64| Duration::from_millis(interval_ms.max(1));
        let age = |age_ms: u64| i64::try_from(age_ms).unwrap_or(i64::MAX);
        replica.group().spawn("sequencer", sequencer::run(replica.clone(), sequencer_events));
        replica.group().spawn("pop-proposer", pop::propose(replica.clone(), pop_updates));
        let config = GroupConfig {
            initial_rebalance_delay_ms: settings.group_initial_rebalance_delay_ms,
            ..GroupConfig::default()
        };
        groups.start_driver(&replica, config, group_requests);
        let driver = transaction::driver::run(transactions.clone(), Shard::of(replica.clone()), transaction_updates);
        tasks.spawn("transaction-coordinator", id, driver);
        tasks.spawn("hanging-transactions", id, transaction::hanging::run(transactions.clone(), replica.clone()));
        tasks.spawn("queue-locks", id, locks::run(replica.clone(), lock_requests));
        tasks.spawn("share-timers", id, pop::share::run_timers(pop.clone(), replica.clone()));
        tasks.spawn("pop-offset-sync", id, pop::publish(pop.clone(), replica.clone(), groups.reset_applied.clone()));
        let interval = every(settings.retention_check_interval_ms);
        tasks.spawn("light-retention", id, pop::trim_light_queues(pop.clone(), replica.clone(), interval));
        tasks.spawn("uploader", id, tiering::run(replicas.clone(), replica.clone(), interval));
        tasks.spawn("local-retention", id, local_retention::run(replicas.clone(), replica.clone(), interval));
        tasks.spawn("state-corruption", id, scrubber::watch(replica.clone()));
        tasks.spawn("state-scrubber", id, scrubber::verify(replica.clone()));
        tasks.spawn(
            "retention",
            id,
            retention::run(replicas.clone(), replica.clone(), every(settings.retention_check_interval_ms)),
        );
        let (interval, age_ms) =
            (every(settings.producer_id_expiration_check_interval_ms), age(settings.producer_id_expiration_ms));
        tasks.spawn("producer-expiry", id, producer_expiry::run(replicas.clone(), replica.clone(), interval, age_ms));
        let (interval, age_ms) =
            (every(settings.offsets_retention_check_interval_ms), age(settings.offsets_retention_ms));
        tasks.spawn(
            "offset-expiry",
            id,
            group::expire(groups.clone(), Coordinator::of(replica.clone()), interval, age_ms),
        );
        tasks.spawn("delayed-delivery", id, deferred::deliver(deferred.clone(), replica.clone()));
        tasks.spawn("check-back", id, deferred::check(deferred.clone(), replica.clone()));
        tasks.spawn("publication", id, deferred::publish(replica.clone()));
        tasks.spawn("deferred-cleanup", id, deferred::clean_up(replicas.clone(), replica.clone()));
        tasks.spawn("reconciler", id, reconciler::reconcile(controller.clone(), replica.clone()));
    }
}
