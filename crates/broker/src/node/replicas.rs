//! The broker's part of a replica: how it is opened, and the tasks that it has also as a follower.

use std::sync::Arc;

use duolog_cluster::{PrepareReplica, ReplicaParts};
use duolog_events::EventHistory;
use duolog_types::NodeId;
use tokio::sync::mpsc;

use crate::config::Settings;
use crate::delivery::LiteSubscriptions;
use crate::node::{Broker, events, leader_tasks};
use crate::replica::append_hook::AppendHook;
use crate::replica::sequencer::{self, SequencerEvent};
use crate::replica::store::{Factory, StateStore};
use crate::replica::term::StartTasks;
use crate::replica::{Replica, scrubber};

/// An open replica, and the events for its sequencer.
pub(super) struct OpenReplica {
    pub(super) replica: Arc<Replica>,
    sequencer_events: mpsc::UnboundedReceiver<SequencerEvent>,
}

/// Returns the callback for the replication layer, and the replicas that it opens. The system group's comes first.
pub(super) fn prepare(
    node_id: NodeId,
    store: impl StateStore,
    lite: Arc<LiteSubscriptions>,
    cached_producers_max: usize,
    history: Arc<EventHistory>,
) -> (PrepareReplica, mpsc::UnboundedReceiver<OpenReplica>) {
    let store = Arc::new(store);
    let (sender, opened) = mpsc::unbounded_channel();
    let prepare: PrepareReplica = Box::new(move |id| {
        let (replica, sequencer_events) = Replica::new(id, node_id, lite.clone());
        let sender = sender.clone();
        ReplicaParts {
            factory: Arc::new(Factory {
                store: store.clone(),
                cached_producers_max,
                events: history.clone(),
                replica: Arc::downgrade(&replica),
            }),
            append_hook: Arc::new(AppendHook(replica.clone())),
            on_open: Box::new(move |group| {
                replica.attach(group);
                // The send fails only when the node stops.
                let _ = sender.send(OpenReplica { replica, sequencer_events });
            }),
        }
    });
    (prepare, opened)
}

impl OpenReplica {
    /// Makes the replica available to requests, and starts its tasks on the current runtime.
    pub(super) fn start(self, broker: &Broker) {
        let Self { replica, sequencer_events } = self;
        broker.replicas.add(&replica);
        let elections = events::watch_leadership(broker.replicas.clone(), replica.clone());
        let settings = Settings::clone(&broker.settings);
        let broker = broker.clone();
        let runtime = tokio::runtime::Handle::current();
        let start_tasks: StartTasks = Box::new(move |term, receivers| {
            let _runtime = runtime.enter();
            leader_tasks::start(&broker.0, term, receivers);
        });
        if !replica.id().is_system() {
            replica.group().spawn("seal", replica.group().clone().maintain_seal());
        }
        replica.group().spawn("sequencer", sequencer::run(replica.clone(), sequencer_events, start_tasks, settings));
        let tasks = replica.group().tasks();
        let id = Some(replica.id());
        tasks.spawn_optional("election-events", id, elections);
        tasks.spawn("state-corruption", id, scrubber::watch(replica.clone()));
        tasks.spawn_optional("state-scrubber", id, scrubber::verify(replica.clone()));
    }
}
