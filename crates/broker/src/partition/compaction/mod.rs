//! The compaction tasks of a node. A periodic check queues the partitions that it leads, and a few workers run one pass each at a time.

mod candidates;
mod pass;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use duolog_types::{BrokerGroupId, TopicPartition};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::MissedTickBehavior;

use self::candidates::Candidates;
use self::pass::Limits;
use crate::config::Settings;
use crate::replica::manager::ReplicaManager;

/// With one worker, a large partition would delay all others.
const WORKERS_MIN: usize = 2;
const WORKERS_MAX: usize = 8;
/// There are more workers only if each gets a key map of this size, because a smaller one takes more passes.
const KEY_MAP_BYTES_TARGET: usize = 128 << 20;

/// It holds no replica, so that it does not delay the deletion of one.
type Job = (BrokerGroupId, TopicPartition);

struct Queue {
    /// The jobs that wait or run. The channel holds each at most once.
    pending: Mutex<BTreeSet<Job>>,
    sender: mpsc::UnboundedSender<Job>,
    receiver: tokio::sync::Mutex<mpsc::UnboundedReceiver<Job>>,
}

/// Starts the tasks. They run until the node stops.
pub(crate) fn start(replicas: &Arc<ReplicaManager>, settings: &Settings) {
    let slots = replicas.system().group().scheduler().slots();
    let workers = slots.min(settings.key_maps_bytes / KEY_MAP_BYTES_TARGET).clamp(WORKERS_MIN, WORKERS_MAX);
    let limits = Limits {
        key_map_bytes: settings.key_maps_bytes / workers,
        bytes_per_second: settings.compaction_bytes_per_second,
    };
    let (sender, receiver) = mpsc::unbounded_channel();
    let queue = Arc::new(Queue { pending: Mutex::default(), sender, receiver: tokio::sync::Mutex::new(receiver) });
    let tasks = replicas.cluster.tasks();
    for _ in 0..workers {
        tasks.spawn_optional("compaction", None, work(replicas.clone(), queue.clone(), limits));
    }
    tasks.spawn_optional("compaction-check", None, check(replicas.clone(), queue, settings.compaction_check_interval));
}

async fn check(replicas: Arc<ReplicaManager>, queue: Arc<Queue>, interval: Duration) {
    let mut groups = BTreeMap::<BrokerGroupId, Candidates>::new();
    let mut tick = tokio::time::interval(interval);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        let Some(now) = replicas.clock().confirmed() else { continue };
        let (mut before, pending) = (std::mem::take(&mut groups), queue.pending.lock().clone());
        for id in replicas.cluster.group_ids() {
            let Some(term) = replicas.local(id).and_then(|replica| replica.term()) else { continue };
            let mut candidates = before.remove(&id).unwrap_or_default();
            match candidates.find(&term, now).await {
                Ok(due) => {
                    for partition in due {
                        if queue.pending.lock().insert((id, partition)) {
                            queue.sender.send((id, partition)).expect("the queue owns the receiver");
                        }
                    }
                }
                Err(error) => tracing::warn!(broker_group = %id, %error, "failed to read the compacted topics"),
            }
            // Their passes may still write after the search has read them.
            for (_, partition) in &pending {
                candidates.invalidate(*partition);
            }
            groups.insert(id, candidates);
        }
    }
}

async fn work(replicas: Arc<ReplicaManager>, queue: Arc<Queue>, limits: Limits) {
    loop {
        let (id, partition) = queue.receiver.lock().await.recv().await.expect("the queue owns the sender");
        if let Some(replica) = replicas.local(id) {
            pass::run(&replicas, &replica, partition, limits).await;
        }
        queue.pending.lock().remove(&(id, partition));
    }
}
