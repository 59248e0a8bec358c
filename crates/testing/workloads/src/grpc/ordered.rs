//! Producers of ordered messages, one per message group. Each message is retried until its outcome is known before the
//! next is sent, so the order is known.

use std::sync::Arc;
use std::time::Duration;

use duolog_checker::history::Value;
use duolog_checker::history::messages::{Form, Kind};
use duolog_checker::ledger::Obligation;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::client::Client;
use super::send::{Attempt, send};
use crate::codec;
use crate::context::Context;
use crate::pace::Pace;

const ORDERS_PER_TOPIC: u32 = 8;
const PER_SECOND: u64 = 5;
/// The producer stops if a message's outcome is still unknown after this time.
const RETRY_TIMEOUT: Duration = Duration::from_secs(40);

pub fn spawn(context: &Arc<Context>, topic: u16, producers: &mut JoinSet<()>) {
    for i in 0..ORDERS_PER_TOPIC / context.setup.producers_divisor {
        let producer = 30_000 + u32::from(topic) * ORDERS_PER_TOPIC + i;
        producers.spawn(produce(Arc::clone(context), topic, producer));
    }
}

/// The producer's number is also the message group.
async fn produce(context: Arc<Context>, topic: u16, producer: u32) {
    let mut client = Client::new(format!("producer-{producer}"), &context, producer as usize);
    let mut pace = Pace::new(&context, PER_SECOND);
    let mut sequence = 0;
    while pace.tick().await {
        let value = Value::Sent { producer, sequence };
        sequence += 1;
        let mut message = codec::message(&context.topic(topic).name, value);
        let system = message.system_properties.get_or_insert_default();
        system.message_group = Some(format!("order-{producer}"));
        system.set_message_type(codec::kind_of(Kind::Fifo));
        let begin = Instant::now();
        loop {
            let form = Form::Ordered { order: producer };
            match send(&context, &mut client, topic, value, form, message.clone()).await {
                Attempt::Acked(_) => {
                    context.ledger.owe(Obligation::Message, value);
                    break;
                }
                Attempt::Rejected => break,
                Attempt::Open if begin.elapsed() < context.scale(RETRY_TIMEOUT) => {}
                Attempt::Open => return,
            }
        }
    }
}
