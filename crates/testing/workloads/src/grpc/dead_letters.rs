//! The reader of a group's dead letters: a RocketMQ consumer with its own group.

use std::sync::Arc;
use std::time::Duration;

use duolog_checker::history::messages::{MessageEvent, MessagePosition};
use duolog_checker::ledger::Obligation;
use duolog_rocketmq::proto::{AckMessageEntry, AckMessageRequest, Message, MessageQueue, ReceiveMessageRequest};

use super::client::Client;
use super::consumer::{everything, receive};
use crate::codec;
use crate::context::{CALL_LIMIT, Context, PAUSE, Phase};

const BATCH: i32 = 32;
const POLL: Duration = Duration::from_secs(1);
const INVISIBLE: Duration = Duration::from_secs(10);
/// The group of the reader, without the prefix.
pub const DEAD_LETTER_READERS: &str = "readers-of-dead-letters";

/// Reads the dead-letter topic, which is created with the first dead letter.
pub async fn read(context: Arc<Context>, topic: u16) {
    let name = format!("%DLQ%{}", context.topic(topic).group);
    let readers = format!("{}{DEAD_LETTER_READERS}", context.setup.prefix);
    let mut client = Client::new(format!("reader of dead letters {topic}"), &context, usize::from(topic));
    while context.phase() != Phase::Over {
        let request = ReceiveMessageRequest {
            group: Some(codec::resource(&readers)),
            message_queue: Some(MessageQueue {
                topic: Some(codec::resource(&name)),
                id: -1,
                ..MessageQueue::default()
            }),
            filter_expression: Some(everything()),
            batch_size: BATCH,
            invisible_duration: Some(codec::duration(INVISIBLE)),
            auto_renew: false,
            long_polling_timeout: Some(codec::duration(POLL)),
            attempt_id: None,
        };
        // The messages of a lost response are redelivered.
        let messages = receive(&mut client, request).await.unwrap_or_default();
        let entries: Vec<_> = messages.iter().filter_map(|message| take(&context, topic, message)).collect();
        if entries.is_empty() {
            tokio::time::sleep(PAUSE).await;
            continue;
        }
        let (group, topic) = (Some(codec::resource(&readers)), Some(codec::resource(&name)));
        let request = AckMessageRequest { group, topic, entries };
        let _ =
            client.call(request, CALL_LIMIT, |mut stub, request| async move { stub.ack_message(request).await }).await;
    }
}

/// Records a dead letter with its reported origin.
fn take(context: &Context, topic: u16, message: &Message) -> Option<AckMessageEntry> {
    let text = |name: &str| message.user_properties.get(name).map(String::as_str);
    let number = |name: &str| text(name).and_then(|text| text.parse().ok()).unwrap_or(-1_i64);
    // A dead letter from another topic has no offset in this one.
    let letter = message.system_properties.as_ref().and_then(|system| system.dead_letter_queue.as_ref());
    let is_ours = letter.is_some_and(|letter| letter.topic == context.topic(topic).name);
    let offset = if is_ours { number("DLQ_ORIGIN_OFFSET") } else { -1 };
    let value = codec::value(message);
    context.ledger.pay(Obligation::Letter, value);
    context.ledger.pay(Obligation::Message, value);
    let origin = MessagePosition { topic, partition: number("DLQ_ORIGIN_PARTITION") as i32, offset };
    context.record(MessageEvent::DeadLetter { origin, value });
    let system = message.system_properties.clone()?;
    let (message_id, receipt_handle) = (system.message_id, system.receipt_handle?);
    Some(AckMessageEntry { message_id, receipt_handle, lite_topic: None })
}
