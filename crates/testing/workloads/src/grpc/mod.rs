//! The clients of RocketMQ's gRPC protocol: producers for each type of message, and their consumers.

mod client;
mod consumer;
mod dead_letters;
mod delayed;
mod ordered;
mod plain;
mod send;
mod transactions;

use std::sync::Arc;

use duolog_checker::history::messages::Kind;
use tokio::sync::{Mutex, mpsc};
use tokio::task::JoinSet;

use crate::context::{CONSUMERS_PER_TOPIC, Context};

pub use client::check_access;
pub use dead_letters::DEAD_LETTER_READERS;

/// Clients that respond to transaction checks. A single one would be saturated by repeated checks while nodes are down.
const CHECK_RESPONDERS: u32 = 8;

pub fn spawn(context: &Arc<Context>, producers: &mut JoinSet<()>, others: &mut JoinSet<()>) {
    let (checks, requested) = mpsc::unbounded_channel();
    for (topic, of_topic) in (0..).zip(&context.setup.topics) {
        match of_topic.kind {
            Kind::Normal | Kind::Letters | Kind::Filtered => plain::spawn(context, topic, producers),
            Kind::Fifo => ordered::spawn(context, topic, producers),
            Kind::Delay => delayed::spawn(context, topic, producers),
            Kind::Transaction => transactions::spawn(context, topic, &checks, producers),
            Kind::Remoting => continue,
        }
        if of_topic.kind == Kind::Letters {
            others.spawn(dead_letters::read(Arc::clone(context), topic));
        }
        for member in 0..CONSUMERS_PER_TOPIC {
            others.spawn(consumer::run(Arc::clone(context), topic, member));
        }
        for member in 0..of_topic.broadcast_members {
            others.spawn(consumer::run_copies(Arc::clone(context), topic, member));
        }
    }
    let requested = Arc::new(Mutex::new(requested));
    for number in 0..(CHECK_RESPONDERS / context.setup.producers_divisor) as usize {
        let (checks, requested) = (checks.clone(), Arc::clone(&requested));
        others.spawn(transactions::respond_to_checks(Arc::clone(context), number, checks, requested));
    }
}
