//! The clients of RocketMQ's remoting protocol, on one topic.
//!
//! Each queue has a producer of ordered messages, and two consumers that compete for its lock. Each broker has a
//! producer of half messages, and a reader of its retry queue.

mod client;
mod consumer;
mod producer;

use std::sync::Arc;
use std::sync::atomic::AtomicI64;

use duolog_checker::history::PartitionKey;
use tokio::task::JoinSet;

use super::{CONSUMERS_PER_TOPIC, Context};

/// Where remoting clients find their topic.
pub struct Brokers {
    /// The nodes' first ports for the remoting protocol.
    pub name_servers: Vec<u16>,
    /// The broker group of each partition.
    pub groups: Vec<u16>,
}

/// A partition as the remoting protocol addresses it.
#[derive(Clone, Copy)]
struct Queue {
    partition_key: PartitionKey,
    broker_group: u16,
    /// Its position among the topic's partitions in that broker group.
    id: usize,
}

impl Queue {
    fn broker_name(self) -> String {
        format!("broker-{}", self.broker_group)
    }
}

pub(super) fn spawn(context: &Arc<Context>, topic: u16, producers: &mut JoinSet<()>, others: &mut JoinSet<()>) {
    let groups = &context.brokers.groups;
    for (at, &broker_group) in groups.iter().enumerate() {
        let id = groups[..at].iter().filter(|group| **group == broker_group).count();
        let queue = Queue { partition_key: PartitionKey { topic, partition: at as i32 }, broker_group, id };
        producers.spawn(producer::send_ordered(Arc::clone(context), queue));
        let greatest_commit = Arc::new(AtomicI64::new(0));
        for reader in 0..CONSUMERS_PER_TOPIC as u32 {
            others.spawn(consumer::run(Arc::clone(context), queue, reader, Arc::clone(&greatest_commit)));
        }
        if id == 0 {
            producers.spawn(producer::send_halves(Arc::clone(context), queue));
            others.spawn(consumer::read_retries(Arc::clone(context), queue));
        }
    }
}
