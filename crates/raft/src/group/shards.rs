//! Shards: the threads that run the broker groups (ADR 0038).
//!
//! A group's Raft core, sequencer, apply and lanes all run on its shard, so an entry passes between them without waking
//! a thread. Nothing may block there, because the shard also serves the heartbeats of its groups.

use std::io;
use std::num::NonZero;
use std::sync::Arc;

use duolog_types::BrokerGroupId;
use tokio::runtime::{Builder, Handle, Runtime};

use crate::group::network::heartbeats::HeartbeatLanes;

/// One shard.
#[derive(Clone)]
pub struct Shard {
    /// The runtime of its thread.
    pub runtime: Handle,
    pub(crate) heartbeat_lanes: Arc<HeartbeatLanes>,
}

/// The shards of a node.
#[derive(Clone)]
pub struct Shards(Vec<Shard>);

impl Shards {
    /// Starts one runtime per broker group, for at most half of the cores. The clients and the logs need the others.
    ///
    /// # Errors
    /// A thread cannot be started.
    pub fn start_runtimes(broker_groups: u32) -> io::Result<Vec<Runtime>> {
        let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
        let start = |_| Builder::new_multi_thread().worker_threads(1).thread_name("shard").enable_all().build();
        (0..(cores / 2).min(broker_groups as usize).max(1)).map(start).collect()
    }

    /// One shard per runtime. There must be at least one.
    pub fn on(runtimes: impl IntoIterator<Item = Handle>) -> Self {
        Self(runtimes.into_iter().map(|runtime| Shard { runtime, heartbeat_lanes: Arc::default() }).collect())
    }

    /// The shard that runs a broker group.
    pub fn of(&self, group: BrokerGroupId) -> Shard {
        self.0[group.0 as usize % self.0.len()].clone()
    }
}
