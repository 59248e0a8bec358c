//! The node's part in the event history: the writer, the monitors, and the call that merges all nodes' events.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use duolog_cluster::{Call, CallOptions, CallResult, CallService, Cluster, Gathered};
use duolog_events::{EventHistory, Selection, Timeline};
use duolog_node::blocking;
use duolog_node::fitness::UnfitReasons;
use duolog_raft::group::RaftGroup;
use duolog_types::events::{ElectionCause, Event, EventRecord};
use duolog_types::{NodeId, Term};
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use crate::error::BrokerError;
use crate::node::Broker;
use crate::replica::Replica;
use crate::replica::manager::ReplicaManager;

/// The events of an incident share one flush, which then does not compete with the first commit of a new leader.
const FLUSH_DELAY: Duration = Duration::from_millis(500);
/// A crash is dated by the last flush, so there is one this often even without events.
const FLUSH_INTERVAL: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

impl Broker {
    /// The merged history of the nodes that respond, and a warning for each other node. It needs no quorum.
    pub fn cluster_events(&self, selection: Selection) -> BoxFuture<'_, (Timeline, Vec<String>)> {
        Box::pin(async move {
            let Gathered { responses, mut warnings } = self.calls().call_all(ListEvents(selection.clone())).await;
            let mut records = Vec::new();
            for (node, response) in responses {
                match response {
                    Ok(of_node) => records.extend(of_node),
                    Err(reason) => warnings.push(format!("node {node} cannot read its events: {reason}")),
                }
            }
            (selection.merge(records), warnings)
        })
    }

    /// This node's history.
    #[must_use]
    pub fn event_history(&self) -> &EventHistory {
        &self.replicas.events
    }

    /// Records a shutdown or a fatal error, and flushes the history. Blocks.
    pub fn record_exit(&self, failure: Option<String>) {
        let now = self.clock().now();
        self.event_history().record_exit(now, failure);
        if let Err(error) = self.event_history().flush(now) {
            tracing::warn!(%error, "failed to write the event history; the next start will report a crash");
        }
    }
}

/// Records the start of the node, and starts its tasks.
pub(super) fn start(replicas: &Arc<ReplicaManager>) {
    let cluster = &replicas.cluster;
    let history = &replicas.events;
    history.record_start(cluster.clock().now(), &cluster.guard().boot());
    cluster.tasks().spawn_optional("event-writer", None, write(replicas.clone()));
    cluster.tasks().spawn_optional("node-events", None, watch_node(replicas.clone()));
    cluster.calls().register::<ListEvents>(&Arc::new(Reader { history: history.clone(), turn: Arc::default() }));
}

async fn write(replicas: Arc<ReplicaManager>) {
    let history = &replicas.events;
    let mut is_failing = false;
    loop {
        let flushed = history.clone();
        let now = replicas.clock().now();
        if let Err(error) = blocking(move || flushed.flush(now)).await {
            if !is_failing {
                tracing::warn!(%error, "failed to write the event history; new events stay in memory");
            }
            is_failing = true;
            sleep(RETRY_INTERVAL).await;
        } else {
            is_failing = false;
            if timeout(FLUSH_INTERVAL, history.changed()).await.is_ok() {
                sleep(FLUSH_DELAY).await;
            }
        }
    }
}

/// Records the changes of this node's guard, drain and fitness, after each round of liveness probes.
async fn watch_node(replicas: Arc<ReplicaManager>) {
    let cluster = &replicas.cluster;
    let mut rounds = cluster.watch_silent();
    let mut is_guarded = !cluster.guard().guarded().is_empty();
    let mut is_drained = cluster.is_drained();
    let mut unfit = UnfitReasons::new();
    if is_guarded {
        replicas.record(&Event::Guarded(true));
    }
    while rounds.changed().await.is_ok() {
        if is_guarded && cluster.guard().guarded().is_empty() {
            is_guarded = false;
            replicas.record(&Event::Guarded(false));
        }
        if is_drained != cluster.is_drained() {
            is_drained = !is_drained;
            replicas.record(&Event::Drained(is_drained));
        }
        let current = cluster.fitness().reasons();
        for (reason, description) in &current {
            if unfit.remove(reason).is_none() {
                replicas.record(&Event::Unfit { description: description.clone() });
            }
        }
        for reason in std::mem::replace(&mut unfit, current).into_keys() {
            replicas.record(&Event::Fit { reason: reason.name() });
        }
    }
}

/// Records the elections that a replica wins, and its leadership transfers.
pub(super) async fn watch_leadership(replicas: Arc<ReplicaManager>, replica: Arc<Replica>) {
    let cluster = &replicas.cluster;
    let group = replica.id();
    let mut leadership = replica.group().leadership();
    let mut last_leader: Option<(Term, NodeId)> = None;
    let mut led: Option<Term> = None;
    loop {
        let current = *leadership.borrow_and_update();
        let leads = current.is_self.then_some(current.term);
        if leads != led {
            if led.is_some_and(|term| replica.group().has_transferred(term)) {
                replicas.record(&Event::Transferred { group, reason: transfer_reason(cluster, replica.group()) });
            }
            if let Some(term) = leads {
                let cause = election_cause(cluster, replica.group(), last_leader);
                replicas.record(&Event::Elected { group, term, cause });
            }
            led = leads;
        }
        last_leader = current.leader.map(|leader| (current.term, leader)).or(last_leader);
        if leadership.changed().await.is_err() {
            return;
        }
    }
}

fn election_cause(cluster: &Cluster, group: &RaftGroup, last_leader: Option<(Term, NodeId)>) -> ElectionCause {
    let Some((term, leader)) = last_leader else { return ElectionCause::NoLeader };
    match group.election_cause(term, leader) {
        // After a restart, the stored vote names a leader that this process may never have heard.
        ElectionCause::Silent(_) if group.leader_heard_at().is_none() => ElectionCause::NoLeader,
        ElectionCause::Disconnected(_) | ElectionCause::Silent(_) if cluster.has_announced_stop(leader) => {
            ElectionCause::Shutdown(leader)
        }
        cause => cause,
    }
}

fn transfer_reason(cluster: &Cluster, group: &RaftGroup) -> &'static str {
    let topology = cluster.topology();
    let placement = topology.groups.get(&group.id());
    if cluster.is_stopping() {
        "it is shutting down"
    } else if cluster.is_drained() {
        "it is drained"
    } else if !cluster.fitness().is_fit() {
        "it is unfit to lead"
    } else if placement.is_some_and(|placement| !placement.target().contains(&group.replica_id())) {
        "its replica is moving away"
    } else {
        "another node is the preferred leader"
    }
}

struct Reader {
    history: Arc<EventHistory>,
    /// Reads take turns, which limits their memory, and their threads on a hung disk.
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl CallService for Reader {
    const OPTIONS: CallOptions = CallOptions::idempotent(Duration::from_secs(3));
    type Error = BrokerError;

    fn is_transient(error: &BrokerError) -> bool {
        error.is_transient()
    }
}

/// Returns a node's records, or why it cannot read them.
#[derive(Serialize, Deserialize)]
struct ListEvents(Selection);

impl Call for ListEvents {
    const NAME: &'static str = "events.list";
    type Service = Reader;
    type Response = Result<Vec<EventRecord>, String>;

    async fn serve(self, reader: &Reader) -> CallResult<Self> {
        let turn = reader.turn.clone().lock_owned().await;
        let history = reader.history.clone();
        let read = move || -> io::Result<Vec<EventRecord>> {
            let _turn = turn;
            history.read(&self.0)
        };
        Ok(blocking(read).await.map_err(|error| error.to_string()))
    }
}
