//! Shards: the threads that run the broker groups.
//!
//! A group's Raft core, sequencer, apply and lanes all run on its shard, so an entry passes between them without waking
//! a thread. Nothing may block there, because the shard also serves the heartbeats of its groups.
//! A busy append lane moves to the lane threads.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use duolog_types::BrokerGroupId;
use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle, Runtime};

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
    runtimes: Vec<Runtime>,
}

impl Shards {
    /// Starts the first shard. Others start on demand, up to `shards_max`. The owner must end them with [`Shards::take_runtimes`].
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
            pool.runtimes.push(runtime);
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

    /// Hands over the runtimes for their shutdown. No shard starts afterwards.
    pub fn take_runtimes(&self) -> Vec<Runtime> {
        let mut pool = self.0.lock();
        pool.shards_max = 0;
        std::mem::take(&mut pool.runtimes)
    }
}

impl Pool {
    fn grow(&mut self) -> io::Result<()> {
        let runtime = Builder::new_multi_thread().worker_threads(1).thread_name("shard").enable_all().build()?;
        let number = self.shards.len();
        self.shards.push(Arc::new(Shard {
            number,
            runtime: runtime.handle().clone(),
            lane_threads: self.lane_threads.clone(),
            heartbeat_lanes: Arc::default(),
        }));
        self.runtimes.push(runtime);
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
            assert_eq!(shards.take_runtimes().len(), threads + usize::from(has_lane_threads));
        }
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
