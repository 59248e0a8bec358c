//! Creating, growing, deleting and describing topics.

use std::collections::BTreeMap;
use std::time::Duration;

use duolog_broker::BrokerError;
use duolog_broker::api::{ConfigChange, ConfigEdit, NewPartitions, NewTopic, TopicRef};
use duolog_types::{AclOperation, Action, BrokerGroupId, MessageType, limits};
use serde_json::{Value, json};

use super::data_group;
use crate::common::names;
use crate::remoting::access;
use crate::remoting::api::name_server::READ_WRITE;
use crate::remoting::protocol::codes;
use crate::remoting::protocol::command::Command;
use crate::remoting::protocol::error::{RemotingError, Result};
use crate::remoting::protocol::json::broker_name;
use crate::remoting::request::Request;
use crate::remoting::server_state::Server;

const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// A delivered message has one signed byte for the length of its topic.
const TOPIC_NAME_BYTES_MAX: usize = 127;
const MESSAGE_TYPE: &str = "message.type";
/// The name server's namespace for the fixed queue lists of ordered topics.
const ORDER_NAMESPACE: &str = "ORDER_TOPIC_CONFIG";

/// The settings of a topic in a request.
#[derive(Debug, PartialEq, Eq)]
struct TopicSpec {
    /// On all brokers together.
    partitions: u32,
    /// `None` keeps the type of an existing topic.
    message_type: Option<String>,
}

impl TopicSpec {
    fn of(command: &Command, brokers: usize) -> Result<Self> {
        let (read, write): (i64, i64) = (command.field("readQueueNums")?, command.field("writeQueueNums")?);
        if read != write {
            return Err(RemotingError::invalid(format!(
                "{read} read queues and {write} write queues: every queue is read and written, so set both to one number"
            )));
        }
        if let Some(perm) = command.optional::<i64>("perm")?.filter(|perm| *perm != i64::from(READ_WRITE)) {
            return Err(RemotingError::invalid(format!(
                "perm {perm}: expected {READ_WRITE} (read and write); restrict a topic with `duolog acl`"
            )));
        }
        let brokers = u32::try_from(brokers).unwrap_or(u32::MAX).max(1);
        let queues_max = limits::PARTITIONS_PER_TOPIC_MAX / brokers;
        let Some(queues) = u32::try_from(write).ok().filter(|queues| (1..=queues_max).contains(queues)) else {
            return Err(RemotingError::invalid(format!("{write} queues per broker: expected 1 to {queues_max}")));
        };
        let message_type = message_type_in(command.optional_text("attributes").unwrap_or_default())?;
        Ok(Self { partitions: queues * brokers, message_type })
    }
}

/// The message type in a list such as `+key=value,-key`. The broker validates it.
fn message_type_in(attributes: &str) -> Result<Option<String>> {
    let mut message_type = None;
    for attribute in attributes.split(',').filter(|attribute| !attribute.is_empty()) {
        message_type = Some(match attribute.split_once('=').unwrap_or((attribute, "")) {
            ("-message.type", _) | ("+message.type", "UNSPECIFIED") => type_name(MessageType::Mixed).to_owned(),
            ("+message.type", name) => name.to_owned(),
            (key, _) => {
                return Err(RemotingError::invalid(format!(
                    "attribute \"{key:.80}\" is not supported: expected +message.type; set other configs with `duolog topic alter`"
                )));
            }
        });
    }
    Ok(message_type)
}

fn type_name(message_type: MessageType) -> &'static str {
    match message_type {
        MessageType::Normal => "NORMAL",
        MessageType::Fifo => "FIFO",
        MessageType::Delay => "DELAY",
        MessageType::Transaction => "TRANSACTION",
        MessageType::Priority => "PRIORITY",
        MessageType::Mixed => "MIXED",
    }
}

/// Creates or changes a topic on all brokers.
pub(in crate::remoting) async fn update(server: &Server, request: &Request) -> Result<Command> {
    let topic = request.command.text("topic")?;
    names::check(topic, "topic", TOPIC_NAME_BYTES_MAX).map_err(RemotingError::invalid)?;
    let spec = TopicSpec::of(&request.command, server.broker.metadata().data_groups()?.len())?;
    let is_visible = access::is_topic_allowed(server, &request.origin.session, AclOperation::Describe, topic)
        && server.broker.metadata().topic_head(&TopicRef::Name(topic.to_owned())).is_ok();
    if !is_visible {
        require_on_topic_or_cluster(server, request, AclOperation::Create, topic)?;
        let message_type = spec.message_type.as_deref().unwrap_or(type_name(MessageType::Mixed));
        let new = NewTopic {
            name: topic.to_owned(),
            partitions: Some(spec.partitions.cast_signed()),
            replication_factor: None,
            assignments: Vec::new(),
            configs: vec![(MESSAGE_TYPE.to_owned(), Some(message_type.to_owned()))],
        };
        match server.broker.controller().create_topics(vec![new], CHANGE_TIMEOUT, false).await.pop() {
            Some(Ok(_)) => return Ok(Command::success()),
            Some(Err(BrokerError::TopicExists(_))) | None => {}
            Some(Err(error)) => return Err(error.into()),
        }
    }
    change(server, request, topic, spec).await?;
    Ok(Command::success())
}

/// Changes what differs in an existing topic. A repeated request changes nothing, and needs no further permission.
async fn change(server: &Server, request: &Request, topic: &str, spec: TopicSpec) -> Result<()> {
    let name = TopicRef::Name(topic.to_owned());
    let (head, partitions) = (server.broker.metadata().topic_head(&name)?, spec.partitions);
    if head.partitions != partitions {
        access::require_topic(server, request, AclOperation::Alter, topic)?;
    }
    if head.partitions > partitions {
        return Err(RemotingError::invalid(format!(
            "topic {topic} has {} queues on all brokers together, and the request leaves {partitions}: queues cannot be removed",
            head.partitions
        )));
    }
    if let Some(message_type) = spec.message_type.filter(|spec| spec != type_name(head.message_type)) {
        access::require_topic(server, request, AclOperation::AlterConfigs, topic)?;
        let edit = ConfigEdit::Changes(vec![ConfigChange::Set(MESSAGE_TYPE.to_owned(), message_type)]);
        server.broker.controller().alter_topic_config(topic.to_owned(), edit, false).await?;
    }
    if head.partitions < partitions {
        let new = NewPartitions { topic: topic.to_owned(), count: partitions.cast_signed(), assignments: Vec::new() };
        match server.broker.controller().create_partitions(vec![new], CHANGE_TIMEOUT, false).await.pop() {
            // The same request to another broker was faster.
            Some(Err(BrokerError::InvalidPartitions(_)))
                if server.broker.metadata().topic_head(&name)?.partitions == partitions => {}
            Some(Err(error)) => return Err(error.into()),
            Some(Ok(())) | None => {}
        }
    }
    Ok(())
}

/// Deletes a topic on all brokers, if it exists.
pub(in crate::remoting) async fn delete(server: &Server, request: &Request) -> Result<Command> {
    let topic = request.command.text("topic")?;
    require_on_topic_or_cluster(server, request, AclOperation::Delete, topic)?;
    match server.broker.controller().delete_topics(vec![TopicRef::Name(topic.to_owned())], CHANGE_TIMEOUT).await.pop() {
        Some(Ok(_) | Err(BrokerError::UnknownTopic(_))) | None => Ok(Command::success()),
        Some(Err(error)) => Err(error.into()),
    }
}

/// Removes a topic's route or its entry in a namespace. The name server stores neither, so nothing changes.
///
/// It must not delete the topic: `mqadmin deleteTopic` also sends it for the name of another cluster.
pub(in crate::remoting) async fn delete_from_name_server(_: &Server, _: &Request) -> Result<Command> {
    Ok(Command::success())
}

/// `mqadmin updateTopic -o true` fixes the queue list of a topic. A route always has all queues, so nothing is stored.
pub(in crate::remoting) async fn put_in_name_server(_: &Server, request: &Request) -> Result<Command> {
    match request.command.text("namespace")? {
        ORDER_NAMESPACE => Ok(Command::success()),
        other => Err(RemotingError::invalid(format!(
            "namespace \"{other:.80}\": the name server stores no key-value configs"
        ))),
    }
}

/// Requires a permission on the topic or on the cluster. A denial names the topic.
fn require_on_topic_or_cluster(server: &Server, request: &Request, operation: AclOperation, topic: &str) -> Result<()> {
    let session = &request.origin.session;
    if !access::is_topic_allowed(server, session, operation, topic)
        && server.broker.authorizer().is_allowed(session, Action::on_cluster(operation))?
    {
        return access::require_cluster(server, request, operation);
    }
    access::require_topic(server, request, operation, topic)
}

/// `mqadmin` 5 requests this with every topic's offsets. It says no more than a route, so it needs only DESCRIBE.
pub(in crate::remoting) async fn config(server: &Server, request: &Request) -> Result<Command> {
    let topic = request.command.text("topic")?;
    access::require_topic(server, request, AclOperation::Describe, topic)?;
    Ok(Command::success().with_json(&config_in(server, topic, data_group(server, request)?)?))
}

pub(in crate::remoting) async fn all_configs(server: &Server, request: &Request) -> Result<Command> {
    let (group, mut topics) = (data_group(server, request)?, server.broker.metadata().topic_names());
    topics.retain(|topic| access::is_topic_allowed(server, &request.origin.session, AclOperation::Describe, topic));
    let configs: BTreeMap<&String, Value> =
        topics.iter().filter_map(|topic| Some((topic, config_in(server, topic, group).ok()?))).collect();
    Ok(Command::success().with("totalTopicNum", configs.len()).with_json(&json!({ "topicConfigTable": configs })))
}

/// A topic's `TopicConfig` on one broker.
fn config_in(server: &Server, topic: &str, group: BrokerGroupId) -> Result<Value> {
    let head = server.broker.metadata().topic_head(&TopicRef::Name(topic.to_owned()))?;
    let Some((_, queues)) = server.broker.metadata().queue_counts(topic)?.into_iter().find(|(host, _)| *host == group)
    else {
        let remark = format!("topic {topic} has no queues on {}", broker_name(group));
        return Err(RemotingError::new(codes::TOPIC_NOT_EXIST, remark));
    };
    Ok(json!({
        "topicName": topic,
        "readQueueNums": queues,
        "writeQueueNums": queues,
        "perm": READ_WRITE,
        "order": false,
        "topicFilterType": "SINGLE_TAG",
        "topicSysFlag": 0,
        "attributes": { "message.type": type_name(head.message_type) },
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::remoting::protocol::command::Kind;

    fn spec(read: i64, write: i64, perm: i64, attributes: &str) -> Result<TopicSpec> {
        let command = Command::new(Kind::Request, 17).with("readQueueNums", read).with("writeQueueNums", write);
        TopicSpec::of(&command.with("perm", perm).with("attributes", attributes), 3)
    }

    #[test]
    fn queues_count_per_broker_and_attributes_name_the_type() {
        for (attributes, message_type) in [
            ("", None),
            ("+message.type=FIFO", Some("FIFO")),
            ("+message.type=UNSPECIFIED", Some("MIXED")),
            ("-message.type", Some("MIXED")),
        ] {
            let message_type = message_type.map(str::to_owned);
            assert_eq!(spec(4, 4, 6, attributes), Ok(TopicSpec { partitions: 12, message_type }), "{attributes}");
        }
    }

    #[test]
    fn settings_that_cannot_be_honoured_are_rejected() {
        for (result, expected) in [
            (spec(8, 4, 6, ""), "8 read queues and 4 write queues"),
            (spec(4, 4, 2, ""), "perm 2"),
            (spec(0, 0, 6, ""), "expected 1 to 3333"),
            (spec(3_334, 3_334, 6, ""), "expected 1 to 3333"),
            (spec(-1, -1, 6, ""), "expected 1 to 3333"),
            (spec(4, 4, 6, "+message.type=FIFO,+reserve.time=1"), "\"+reserve.time\" is not supported"),
        ] {
            let remark = result.unwrap_err().remark;
            assert!(remark.contains(expected), "{remark}");
        }
    }
}
