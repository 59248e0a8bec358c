//! Shards: the threads that run the broker groups.
//!
//! A group's Raft core, sequencer, apply and lanes all run on its shard, so an entry passes between them without waking
//! a thread. Nothing may block there, because the shard also serves the heartbeats of its groups.
//! A busy append lane moves to the lane threads. A connection with small writes comes here as a [`duolog_net::visitor`].

use std::collections::BTreeMap;
use std::sync::{Arc, mpsc};
use std::time::Duration;
use std::{io, thread};

use duolog_types::BrokerGroupId;
use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::oneshot;

use crate::group::network::heartbeats::HeartbeatLanes;
use crate::transport::append_lane::LaneThreads;

/// One shard.
#[derive(Clone)]
pub struct Shard {
    /// Its number on this node, from 0.
    pub number: usize,
    /// The runtime of its thread.
    pub runtime: Handle,
    /// `None` if the node is limited to one shard, because it then has no core to spare.
    pub lane_threads: Option<LaneThreads>,
    pub(crate) heartbeat_lanes: Arc<HeartbeatLanes>,
}

/// The shards of a node.
#[derive(Clone)]
pub struct Shards(Arc<Mutex<Pool>>);

#[derive(Default)]
struct Pool {
    /// Never empty. Each replica holds one reference to its shard.
    shards: Vec<Arc<Shard>>,
    shards_max: usize,
    /// The shard of each group's latest replica.
    assigned: BTreeMap<BrokerGroupId, Shard>,
    lane_threads: Option<LaneThreads>,
    lane_runtime: Option<Runtime>,
    threads: Vec<ShardThread>,
}

/// The thread that owns a shard's runtime. That is single-threaded, so ready tasks run in their order: all visitors submit
/// their writes before the sequencer takes its round.
struct ShardThread {
    /// Takes the longest wait for blocking tasks.
    stop: oneshot::Sender<Duration>,
    /// Closes when the runtime has shut down.
    ended: mpsc::Receiver<()>,
}

impl ShardThread {
    fn start() -> io::Result<(Self, Handle)> {
        let runtime = Builder::new_current_thread().thread_name("shard").enable_all().build()?;
        let handle = runtime.handle().clone();
        let (stop, stopped) = oneshot::channel();
        let (running, ended) = mpsc::channel();
        thread::Builder::new().name("shard".to_owned()).spawn(move || {
            duolog_node::allow_threads();
            let wait_max = runtime.block_on(stopped).unwrap_or_default();
            runtime.shutdown_timeout(wait_max);
            drop(running);
        })?;
        Ok((Self { stop, ended }, handle))
    }

    fn shut_down(self, wait_max: Duration) {
        let _ = self.stop.send(wait_max);
        let _ = self.ended.recv_timeout(wait_max);
    }
}

impl Shards {
    /// Starts the first shard. Others start on demand, up to `shards_max`. The owner must end them with [`Shards::shut_down`].
    /// See [`LaneThreads::busy_bytes`] for `busy_lane_bytes`.
    ///
    /// # Errors
    /// The runtime cannot be started.
    pub fn start(shards_max: usize, busy_lane_bytes: usize) -> io::Result<Self> {
        let mut pool = Pool { shards_max, ..Pool::default() };
        if shards_max > 1 {
            let runtime =
                Builder::new_multi_thread().worker_threads(shards_max).thread_name("lane").enable_all().build()?;
            pool.lane_threads = Some(LaneThreads { runtime: runtime.handle().clone(), busy_bytes: busy_lane_bytes });
            pool.lane_runtime = Some(runtime);
        }
        pool.grow()?;
        Ok(Self(Arc::new(Mutex::new(pool))))
    }

    /// A single shard on an existing runtime.
    pub fn on(runtime: Handle) -> Self {
        let shards = vec![Arc::new(Shard { number: 0, runtime, lane_threads: None, heartbeat_lanes: Arc::default() })];
        Self(Arc::new(Mutex::new(Pool { shards, shards_max: 1, ..Pool::default() })))
    }

    /// Chooses the shard with the fewest replicas for a new one. The replica counts until the result is dropped.
    pub fn assign(&self, group: BrokerGroupId) -> Arc<Shard> {
        let mut pool = self.0.lock();
        if pool.shards.len() < pool.shards_max
            && pool.shards.iter().all(|shard| Arc::strong_count(shard) > 1)
            && let Err(error) = pool.grow()
        {
            tracing::warn!(broker_group = %group, %error, "failed to start a shard; the broker group shares another");
        }
        let shard = pool.shards.iter().min_by_key(|shard| Arc::strong_count(shard)).expect("there is a shard").clone();
        pool.assigned.insert(group, Shard::clone(&shard));
        shard
    }

    /// The shard that runs a broker group, or the first one if the group has had no replica here.
    pub fn of(&self, group: BrokerGroupId) -> Shard {
        let pool = self.0.lock();
        pool.assigned.get(&group).unwrap_or(pool.shards[0].as_ref()).clone()
    }

    /// How long each shard has run tasks since its start, by [`Shard::number`]. It includes their waits for a core or the disk.
    pub fn busy_times(&self) -> Vec<Duration> {
        self.0.lock().shards.iter().map(|shard| shard.runtime.metrics().worker_total_busy_duration(0)).collect()
    }

    /// Drops all tasks, and waits for each runtime up to `wait_max`. No shard starts afterwards.
    pub fn shut_down(&self, wait_max: Duration) {
        let (lane_runtime, threads) = {
            let mut pool = self.0.lock();
            pool.shards_max = 0;
            (pool.lane_runtime.take(), std::mem::take(&mut pool.threads))
        };
        lane_runtime.into_iter().for_each(|runtime| runtime.shutdown_timeout(wait_max));
        threads.into_iter().for_each(|thread| thread.shut_down(wait_max));
    }
}

impl Pool {
    fn grow(&mut self) -> io::Result<()> {
        let (thread, runtime) = ShardThread::start()?;
        let number = self.shards.len();
        self.shards.push(Arc::new(Shard {
            number,
            runtime,
            lane_threads: self.lane_threads.clone(),
            heartbeat_lanes: Arc::default(),
        }));
        self.threads.push(thread);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_follow_the_limit_and_the_replicas() {
        for (shards_max, replicas, threads) in [(0, 4, 1), (1, 4, 1), (16, 2, 2), (6, 24, 6)] {
            let shards = Shards::start(shards_max, 0).unwrap();
            let _replicas: Vec<_> = (0..replicas).map(|id| shards.assign(BrokerGroupId(id))).collect();
            let has_lane_threads = shards.of(BrokerGroupId(0)).lane_threads.is_some();
            assert_eq!(has_lane_threads, threads > 1);
            assert_eq!(shards.0.lock().threads.len(), threads);
            assert_eq!(shards.0.lock().lane_runtime.is_some(), has_lane_threads);
        }
    }

    #[test]
    fn blocking_work_leaves_the_shard_and_a_shutdown_drops_its_tasks() {
        let shards = Shards::start(1, 0).unwrap();
        let (sender, threads) = mpsc::channel();
        shards.of(BrokerGroupId(0)).runtime.spawn(async move {
            let other = duolog_node::blocking(|| Ok(thread::current().id())).await.unwrap();
            sender.send((thread::current().id(), other)).unwrap();
            std::future::pending::<()>().await;
        });
        let (own, other) = threads.recv().unwrap();
        assert_ne!(own, other);
        shards.shut_down(Duration::from_secs(60));
        assert_eq!(threads.try_recv(), Err(mpsc::TryRecvError::Disconnected));
    }

    #[test]
    fn a_new_replica_gets_the_emptiest_shard() {
        let shards = Shards::start(2, 0).unwrap();
        let [first, second, _third, fourth] = [0, 2, 4, 6].map(|id| shards.assign(BrokerGroupId(id)));
        assert!(!Arc::ptr_eq(&first, &second));
        drop(fourth);
        assert!(Arc::ptr_eq(&shards.assign(BrokerGroupId(8)), &second));
        assert!(Arc::ptr_eq(&shards.of(BrokerGroupId(8)).heartbeat_lanes, &second.heartbeat_lanes));
    }

    #[test]
    fn a_shard_reports_the_time_of_its_tasks() {
        const WORK: Duration = Duration::from_millis(50);
        let shards = Shards::start(2, 0).unwrap();
        let [_first, second] = [0, 1].map(|id| shards.assign(BrokerGroupId(id)));
        assert_eq!(second.number, 1);
        second.runtime.spawn(async { std::thread::sleep(WORK) });
        let is_reported = (0..1_000).any(|_| {
            std::thread::sleep(WORK);
            shards.busy_times()[1] >= WORK
        });
        assert!(is_reported);
    }
}
