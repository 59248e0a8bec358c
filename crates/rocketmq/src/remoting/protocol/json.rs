//! Values that occur in several JSON bodies.

use duolog_broker::api::messages::Filter;
use duolog_broker::api::queues::{Numbering, Queue};
use duolog_types::BrokerGroupId;
use serde::{Deserialize, Serialize};

use super::codes;
use super::error::{RemotingError, Result};
use crate::common::filter::tag_filter;

const BROKER_NAME_PREFIX: &str = "broker-";
/// The broker name under which a client knows the logical queues of a static topic.
const LOGICAL_BROKER_NAME: &str = "__syslo__global__";

/// The name under which clients see a broker group. Clients keep locks and offsets by it, so it never changes.
pub(crate) fn broker_name(group: BrokerGroupId) -> String {
    format!("{BROKER_NAME_PREFIX}{}", group.0)
}

/// The broker group of a [`broker_name`].
pub(crate) fn broker_group_of(name: &str) -> Option<BrokerGroupId> {
    name.strip_prefix(BROKER_NAME_PREFIX)?.parse().ok().map(BrokerGroupId)
}

/// What a queue id means beside a broker name.
pub(crate) fn numbering_of(broker_name: &str) -> Numbering {
    if broker_name == LOGICAL_BROKER_NAME { Numbering::Logical } else { Numbering::PerBroker }
}

/// The name of an enum's variant, which a client may give by its position. An unknown name is kept.
pub(crate) fn variant_name<'a>(text: &'a str, variants: &[&'a str]) -> &'a str {
    text.parse().ok().and_then(|position: usize| variants.get(position)).map_or(text, |name| name)
}

/// A queue as clients name it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MessageQueue {
    pub(crate) broker_name: String,
    pub(crate) queue_id: i32,
    pub(crate) topic: String,
}

impl MessageQueue {
    /// The logical queue of a static topic.
    pub(crate) fn logical(queue: &Queue) -> Self {
        let queue_id = queue.logical_id().cast_signed();
        Self { broker_name: LOGICAL_BROKER_NAME.to_owned(), queue_id, topic: queue.topic.to_string() }
    }
}

impl From<&Queue> for MessageQueue {
    fn from(queue: &Queue) -> Self {
        let queue_id = i32::try_from(queue.id).unwrap_or(i32::MAX);
        Self { broker_name: broker_name(queue.broker), queue_id, topic: queue.topic.to_string() }
    }
}

/// A consumer's subscription to a topic (`SubscriptionData`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Subscription {
    pub(crate) topic: String,
    /// The filter expression.
    pub(crate) sub_string: Option<String>,
    /// `TAG` or `SQL92`. `None` means `TAG`.
    pub(crate) expression_type: Option<String>,
    /// Rises with each change of the consumer's filter or queues.
    pub(crate) sub_version: i64,
}

impl Subscription {
    pub(crate) fn filter(&self) -> Result<Filter> {
        filter_of(self.expression_type.as_deref(), self.sub_string.as_deref())
    }

    pub(crate) fn has_filter_of(&self, other: &Self) -> bool {
        (&self.expression_type, &self.sub_string) == (&other.expression_type, &other.sub_string)
    }
}

pub(crate) const SQL92: &str = "SQL92";

/// The filter of an expression. The broker validates an SQL92 expression when it uses it.
pub(crate) fn filter_of(expression_type: Option<&str>, expression: Option<&str>) -> Result<Filter> {
    let text = expression.unwrap_or_default();
    let invalid = |why| RemotingError::new(codes::SUBSCRIPTION_PARSE_FAILED, why);
    match expression_type.unwrap_or_default() {
        "" | "TAG" => tag_filter(text).map_err(|why| invalid(why.to_owned())),
        SQL92 => Ok(Filter::Sql(text.to_owned())),
        other => Err(invalid(format!("expression type \"{other:.40}\": expected TAG or SQL92"))),
    }
}

/// Writes a map whose keys are queues. That is not JSON: the Java clients expect each key as a bare object.
pub(crate) fn queue_map<V: Serialize>(entries: impl IntoIterator<Item = (MessageQueue, V)>) -> String {
    fn text(value: &impl Serialize) -> String {
        serde_json::to_string(value).expect("a body is plain data")
    }
    let entries: Vec<String> =
        entries.into_iter().map(|(key, value)| format!("{}:{}", text(&key), text(&value))).collect();
    format!("{{{}}}", entries.join(","))
}

/// Reads a [`queue_map`] of offsets from a field of a client's body. `None` if the field is missing or malformed.
pub(crate) fn queue_offsets(body: &[u8], field: &str) -> Option<Vec<(MessageQueue, i64)>> {
    let (_, rest) = std::str::from_utf8(body).ok()?.split_once(&format!("\"{field}\":{{"))?;
    let mut entries = Vec::new();
    let mut rest = rest;
    while !rest.starts_with('}') {
        let mut queues = serde_json::Deserializer::from_str(rest).into_iter();
        let queue = queues.next()?.ok()?;
        let value = rest[queues.byte_offset()..].strip_prefix(':')?;
        let (offset, after) = value.split_at(value.find([',', '}'])?);
        entries.push((queue, offset.parse().ok()?));
        rest = after.strip_prefix(',').unwrap_or(after);
    }
    Some(entries)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queue_map_has_bare_objects_as_keys() {
        let queue = |queue_id| MessageQueue { broker_name: broker_name(BrokerGroupId(2)), queue_id, topic: "t".into() };
        assert_eq!(
            queue_map([(queue(0), 7), (queue(1), 8)]),
            r#"{{"brokerName":"broker-2","queueId":0,"topic":"t"}:7,{"brokerName":"broker-2","queueId":1,"topic":"t"}:8}"#
        );
        for entries in [vec![], vec![(queue(0), 7), (queue(1), -1)]] {
            let body = format!(r#"{{"other":{{}},"table":{}}}"#, queue_map(entries.clone()));
            assert_eq!(queue_offsets(body.as_bytes(), "table"), Some(entries));
            assert_eq!(queue_offsets(&body.as_bytes()[..body.len() - 2], "table"), None);
        }
        assert_eq!(["broker-2", "broker-a", "2"].map(broker_group_of), [Some(BrokerGroupId(2)), None, None]);
    }
}
