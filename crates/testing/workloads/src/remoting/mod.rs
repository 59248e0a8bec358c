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
use duolog_checker::history::messages::Kind;
use tokio::task::JoinSet;

use crate::context::{CONSUMERS_PER_TOPIC, Context};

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

pub fn spawn(context: &Arc<Context>, producers: &mut JoinSet<()>, others: &mut JoinSet<()>) {
    let Some((topic, _)) = (0..).zip(&context.setup.topics).find(|(_, of)| of.kind == Kind::Remoting) else { return };
    let groups = &context.setup.remoting_groups;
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
