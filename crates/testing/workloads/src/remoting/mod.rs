//! The clients of RocketMQ's remoting protocol.
//!
//! Each queue has a producer of ordered messages, and two consumers that compete for its lock. Each broker has a
//! reader of its retry queue and, with synchronous replication, a producer of half messages.

mod client;
mod consumer;
mod producer;

use std::sync::Arc;
use std::sync::atomic::AtomicI64;

use duolog_checker::history::PartitionKey;
use duolog_checker::history::messages::Kind;
use tokio::task::JoinSet;

use crate::context::{CONSUMERS_PER_TOPIC, Context};

pub use client::check_access;

/// A partition as the remoting protocol addresses it.
#[derive(Clone, Copy)]
struct Queue {
    partition_key: PartitionKey,
    broker_group: u16,
    /// Its position among the topic's partitions in that broker group.
    id: usize,
    /// Its position among the queues of all topics.
    number: u32,
}

impl Queue {
    fn broker_name(self) -> String {
        format!("broker-{}", self.broker_group)
    }
}

pub fn spawn(context: &Arc<Context>, producers: &mut JoinSet<()>, others: &mut JoinSet<()>) {
    let topics = (0_u16..).zip(&context.setup.topics).filter(|(_, of)| of.kind == Kind::Remoting);
    let partitions = topics.flat_map(|(topic, of)| (0..of.partition_count as usize).map(move |at| (topic, at)));
    for (number, (topic, at)) in (0..).zip(partitions) {
        let groups = &context.setup.remoting_groups[&context.topic(topic).name];
        let broker_group = groups[at];
        let id = groups[..at].iter().filter(|group| **group == broker_group).count();
        let queue = Queue { partition_key: PartitionKey { topic, partition: at as i32 }, broker_group, id, number };
        producers.spawn(producer::send_ordered(Arc::clone(context), queue));
        let greatest_commit = Arc::new(AtomicI64::new(0));
        for reader in 0..CONSUMERS_PER_TOPIC as u32 {
            others.spawn(consumer::run(Arc::clone(context), queue, reader, Arc::clone(&greatest_commit)));
        }
        if id == 0 {
            if !context.topic(topic).may_lose() {
                producers.spawn(producer::send_halves(Arc::clone(context), queue));
            }
            others.spawn(consumer::read_retries(Arc::clone(context), queue));
        }
    }
}
