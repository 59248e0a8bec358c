//! The names and the placement of lite topics and light message queues.

use duolog_broker::Broker;
use duolog_broker::api::lite::LIGHT_QUEUE_PREFIX;
use duolog_broker::api::messages::TopicHead;
use duolog_record::light::{invalid_lite_topic, is_lite_topic_name};
use duolog_types::PlaceBy;

/// The partition for the messages of a lite topic. Kafka's Java producer chooses the same one if the name is the key.
pub(crate) fn partition_of(broker: &Broker, parent: &TopicHead, name: &str) -> u32 {
    broker.metadata().partitioner(parent).choose(PlaceBy::LiteTopic(name))
}

pub(crate) fn check_name(name: &str) -> Result<(), String> {
    if is_lite_topic_name(name) { Ok(()) } else { Err(invalid_lite_topic(name)) }
}

/// The name of a lite topic as a light message queue.
pub(crate) fn queue_name(parent: &str, name: &str) -> String {
    format!("{LIGHT_QUEUE_PREFIX}${parent}${name}")
}

/// The parent and the lite topic in a [`queue_name`].
pub(crate) fn split_queue_name(queue: &str) -> Option<(&str, &str)> {
    queue.strip_prefix(LIGHT_QUEUE_PREFIX)?.strip_prefix('$')?.split_once('$')
}

/// The light message queues in a value of the property `INNER_MULTI_DISPATCH`.
pub(crate) fn dispatched_to(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').filter(|name| name.starts_with(LIGHT_QUEUE_PREFIX))
}

/// Rejects a list with a lite topic, whose subscribers would not get the message.
pub(crate) fn check_dispatch(list: &str) -> Result<(), String> {
    match dispatched_to(list).find_map(split_queue_name) {
        Some((parent, name)) => Err(format!(
            "INNER_MULTI_DISPATCH names a lite topic: send the message to topic {parent:.250} with the lite topic {name:.80}"
        )),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_name_with_a_parent_is_a_lite_topic() {
        assert_eq!(queue_name("t", "a"), "%LMQ%$t$a");
        let names = ["%LMQ%$t$a", "%LMQ%t$a", "%LMQ%$t", "$t$a"];
        assert_eq!(names.map(split_queue_name), [Some(("t", "a")), None, None, None]);
        assert_eq!(check_dispatch("%LMQ%a,$t$a"), Ok(()));
        assert!(check_dispatch("%LMQ%a,%LMQ%$t$a").is_err());
    }
}
