//! Producers of normal messages. An attempt with an unknown outcome is not retried. Some messages are deliberately
//! corrupt and must be rejected. Some messages of the letters topic are never acknowledged.

use std::sync::Arc;

use duolog_checker::decisions;
use duolog_checker::history::Value;
use duolog_checker::history::messages::{Form, Kind};
use duolog_checker::ledger::Obligation;
use tokio::task::JoinSet;

use super::client::Client;
use super::send::{Attempt, send};
use crate::codec;
use crate::context::Context;
use crate::pace::Pace;

/// A producer waits for each response, so a slow cluster needs several to reach the rate that the checker requires.
const PRODUCERS_PER_TOPIC: u32 = 5;
const PER_SECOND: u64 = 10;
const LETTERS_PER_SECOND: u64 = 4;
const SPOILED_PERCENT: u64 = 1;

pub fn spawn(context: &Arc<Context>, topic: u16, producers: &mut JoinSet<()>) {
    for i in 0..PRODUCERS_PER_TOPIC / context.setup.producers_divisor {
        let producer = 20_000 + u32::from(topic) * PRODUCERS_PER_TOPIC + i;
        producers.spawn(produce(Arc::clone(context), topic, producer));
    }
}

async fn produce(context: Arc<Context>, topic: u16, producer: u32) {
    let mut client = Client::new(format!("producer-{producer}"), &context, producer as usize);
    let is_letter = context.topic(topic).kind == Kind::Letters;
    let mut pace = Pace::new(&context, if is_letter { LETTERS_PER_SECOND } else { PER_SECOND });
    let mut sequence = 0;
    while pace.tick().await {
        let value = Value::Sent { producer, sequence };
        sequence += 1;
        let mut message = codec::message(&context.topic(topic).name, value);
        if decisions::percent(value, "spoil") < SPOILED_PERCENT {
            message = codec::spoil(message);
        }
        let is_doomed = is_letter && decisions::is_doomed(value);
        let form = if is_doomed { Form::Doomed } else { Form::Plain };
        // The run cannot wait for a message that may be lost. It waits until the deliveries cease.
        if let Attempt::Acked(_) = send(&context, &mut client, topic, value, form, message).await
            && !context.topic(topic).may_lose()
        {
            if context.topic(topic).wants(value) {
                context.ledger.owe(if is_doomed { Obligation::Letter } else { Obligation::Message }, value);
            }
            for member in 0..context.topic(topic).broadcast_members {
                context.ledger.owe(Obligation::Copy(member), value);
            }
        }
    }
}
