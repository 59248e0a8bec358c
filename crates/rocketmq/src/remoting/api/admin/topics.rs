//! Creating, changing, deleting and describing a topic on one broker.

use std::collections::BTreeMap;
use std::time::Duration;

use duolog_broker::api::{ConfigChange, ConfigEdit, ItemResult, NewTopic, TopicRef, TopicView};
use duolog_broker::{BrokerError, Call, CallOptions, CallResult};
use duolog_types::{
    AclOperation, Action, BrokerGroupId, MessageType, QueueSettings, TopicConfig, TopicPermission, limits,
};
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::data_group;
use crate::common::names;
use crate::remoting::access;
use crate::remoting::api::name_server::{PERM_READ, PERM_WRITE, perm_of};
use crate::remoting::api::static_topics;
use crate::remoting::protocol::codes;
use crate::remoting::protocol::command::Command;
use crate::remoting::protocol::error::{RemotingError, Result};
use crate::remoting::protocol::json::broker_name;
use crate::remoting::quotas;
use crate::remoting::request::Request;
use crate::remoting::routing::{at_leader, call_host};
use crate::remoting::server_state::Server;

const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// The topics of a list that change at the same time.
const TOPICS_AT_ONCE: usize = 64;
/// A delivered message has one signed byte for the length of its topic.
const TOPIC_NAME_BYTES_MAX: usize = 127;
const MESSAGE_TYPE: &str = "message.type";
const LITE_EXPIRATION: &str = "lite.topic.expiration";
/// The name server's namespace for the fixed queue lists of ordered topics.
const ORDER_NAMESPACE: &str = "ORDER_TOPIC_CONFIG";

/// A topic in a request.
#[derive(Debug, PartialEq, Eq)]
struct TopicSpec {
    name: String,
    /// On the broker of the request.
    queues: QueueSettings,
    /// The configs that its attributes set. They apply on all brokers.
    configs: BTreeMap<String, String>,
    /// The queues that a static topic may have on all brokers together. With 0, it gets no further ones.
    static_total: u32,
}

impl TopicSpec {
    fn of(command: &Command) -> Result<Self> {
        let perm = command.optional::<i64>("perm")?;
        let queues = queue_settings(command.field("readQueueNums")?, command.field("writeQueueNums")?, perm)?;
        let attributes = command.optional_text("attributes").unwrap_or_default().split(',');
        let attributes = attributes.filter(|one| !one.is_empty()).map(|one| one.split_once('=').unwrap_or((one, "")));
        Self::new(command.text("topic")?, queues, attribute_configs(attributes)?)
    }

    fn new(name: &str, queues: QueueSettings, configs: BTreeMap<String, String>) -> Result<Self> {
        names::check(name, "topic", TOPIC_NAME_BYTES_MAX).map_err(RemotingError::invalid)?;
        Ok(Self { name: name.to_owned(), queues, configs, static_total: 0 })
    }
}

/// Of the four bits of `perm`, those for templates and for priority are ignored.
fn queue_settings(read: i64, write: i64, perm: Option<i64>) -> Result<QueueSettings> {
    let max = limits::PARTITIONS_PER_TOPIC_MAX;
    let count = |count: i64| {
        let valid = u32::try_from(count).ok().filter(|count| *count <= max);
        valid.ok_or_else(|| RemotingError::invalid(format!("{count} queues: expected 0 to {max}")))
    };
    let permission = match perm {
        None => TopicPermission::READ_WRITE,
        Some(perm @ 0..=15) => {
            TopicPermission { may_read: perm & i64::from(PERM_READ) != 0, may_write: perm & i64::from(PERM_WRITE) != 0 }
        }
        Some(perm) => {
            return Err(RemotingError::invalid(format!("perm {perm}: expected 2 (write), 4 (read), 6 (both) or 0")));
        }
    };
    Ok(QueueSettings { read_count: count(read)?, write_count: count(write)?, permission })
}

/// The topic configs for attributes, whose keys are `+key` to set one and `-key` to reset it. The broker validates the values.
fn attribute_configs<'a>(attributes: impl Iterator<Item = (&'a str, &'a str)>) -> Result<BTreeMap<String, String>> {
    let mut configs = BTreeMap::new();
    for attribute in attributes {
        let (key, value) = match attribute {
            ("-message.type", _) | ("+message.type", "UNSPECIFIED") => (MESSAGE_TYPE, type_name(MessageType::Mixed)),
            ("+message.type", name) => (MESSAGE_TYPE, name),
            ("+lite.topic.expiration", minutes) => (LITE_EXPIRATION, minutes),
            ("-lite.topic.expiration", _) => (LITE_EXPIRATION, "-1"),
            // RocketMQ's default, its choice of an index format, and the retention of its tiered store.
            ("+cleanup.policy", "DELETE") | ("+queue.type" | "+reserve.time" | "-reserve.time", _) => continue,
            (key, _) => {
                return Err(RemotingError::invalid(format!(
                    "attribute \"{key:.80}\" is not supported: expected +message.type or +lite.topic.expiration; set other configs with `duolog topic alter`"
                )));
            }
        };
        configs.insert(key.to_owned(), value.to_owned());
    }
    Ok(configs)
}

fn type_name(message_type: MessageType) -> &'static str {
    match message_type {
        MessageType::Normal => "NORMAL",
        MessageType::Fifo => "FIFO",
        MessageType::Delay => "DELAY",
        MessageType::Transaction => "TRANSACTION",
        MessageType::Priority => "PRIORITY",
        MessageType::Lite => "LITE",
        MessageType::Mixed => "MIXED",
    }
}

/// Creates or changes a topic on one broker.
pub(in crate::remoting) async fn update(server: &Server, request: &Request) -> Result<Command> {
    put(server, request, TopicSpec::of(&request.command)?).await?;
    Ok(Command::success())
}

/// As [`update`], for a broker's part of a [static topic](static_topics). The tool also sends the request to the brokers that
/// get no queue.
pub(in crate::remoting) async fn update_static(server: &Server, request: &Request) -> Result<Command> {
    let mut spec = TopicSpec::of(&request.command)?;
    spec.static_total = static_topics::total_queues(&request.command.body)?;
    spec.configs.insert(TopicConfig::STATIC.to_owned(), true.to_string());
    match spec.queues.open_count() {
        0 => require_on_topic_or_cluster(server, request, AclOperation::Create, &spec.name)?,
        _ => put(server, request, spec).await?,
    }
    Ok(Command::success())
}

/// As [`update`], for the topics of `mqadmin updateTopicList`. It stops at the first error.
pub(in crate::remoting) async fn update_list(server: &Server, request: &Request) -> Result<Command> {
    /// The default of RocketMQ's `TopicConfig`.
    const QUEUES: i64 = 16;
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Body {
        topic_config_list: Vec<Listed>,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Listed {
        topic_name: String,
        read_queue_nums: Option<i64>,
        write_queue_nums: Option<i64>,
        perm: Option<i64>,
        attributes: Option<BTreeMap<String, String>>,
    }
    let Body { topic_config_list } = request.command.json()?;
    let mut specs = Vec::new();
    for Listed { topic_name, read_queue_nums: read, write_queue_nums: write, perm, attributes } in topic_config_list {
        let queues = queue_settings(read.unwrap_or(QUEUES), write.unwrap_or(QUEUES), perm)?;
        let pairs = attributes.iter().flatten().map(|(key, value)| (key.as_str(), value.as_str()));
        specs.push(TopicSpec::new(&topic_name, queues, attribute_configs(pairs)?)?);
    }
    // The tool waits only a few seconds for the whole list.
    while !specs.is_empty() {
        let mut puts = Vec::new();
        for spec in specs.drain(..specs.len().min(TOPICS_AT_ONCE)) {
            puts.push(put(server, request, spec));
        }
        try_join_all(puts).await?;
    }
    Ok(Command::success())
}

async fn put(server: &Server, request: &Request, spec: TopicSpec) -> Result<()> {
    let group = data_group(server, request)?;
    let topic = spec.name.as_str();
    let is_visible = access::is_topic_allowed(server, &request.origin.session, AclOperation::Describe, topic);
    // Another node may have served the tool's previous request.
    server.broker.controller().catch_up(CHANGE_TIMEOUT).await?;
    if !is_visible || server.broker.metadata().topic_head(&TopicRef::Name(topic.to_owned())).is_err() {
        require_on_topic_or_cluster(server, request, AclOperation::Create, topic)?;
        match quotas::controller(server, request).create_topic_in(group, new_topic(&spec, group)?, CHANGE_TIMEOUT).await
        {
            Ok(_) => return Ok(()),
            Err(BrokerError::TopicExists(_)) => {}
            Err(error) => return Err(error.into()),
        }
    }
    change(server, request, group, spec).await
}

fn new_topic(spec: &TopicSpec, group: BrokerGroupId) -> Result<NewTopic> {
    let partitions = spec.queues.open_count().max(1);
    let mut configs = spec.configs.clone();
    configs.entry(MESSAGE_TYPE.to_owned()).or_insert_with(|| type_name(MessageType::Mixed).to_owned());
    let config = TopicConfig::new(configs)
        .and_then(|config| config.with_queue_settings(&BTreeMap::from([(group, partitions)]), group, Some(spec.queues)))
        .map_err(|error| RemotingError::invalid(error.to_string()))?;
    let configs = config.explicit().map(|(key, value)| (key.to_owned(), Some(value.to_owned()))).collect();
    Ok(NewTopic { name: spec.name.clone(), partitions: Some(partitions.cast_signed()), configs, ..NewTopic::default() })
}

/// Changes what differs in an existing topic. A repeated request changes nothing, and needs no further permission.
async fn change(server: &Server, request: &Request, group: BrokerGroupId, spec: TopicSpec) -> Result<()> {
    let TopicSpec { name, mut queues, mut configs, static_total } = spec;
    let view = server.broker.metadata().topic(&TopicRef::Name(name.clone()))?;
    let described = server.broker.controller().topic_configs(&TopicRef::Id(view.id))?;
    configs.retain(|key, value| !described.iter().any(|old| old.key.name == key.as_str() && old.value == *value));
    if view.config.is_static() {
        queues = static_queues(&view, group, queues, static_total);
    }
    let stays_absent = view.config.is_static() && queues.open_count() == 0;
    let operations = if stays_absent { Vec::new() } else { operations_to_set(&view, group, queues) };
    for &operation in &operations {
        match operation {
            AclOperation::Create => require_on_topic_or_cluster(server, request, operation, &name)?,
            _ => access::require_topic(server, request, operation, &name)?,
        }
    }
    if !configs.is_empty() {
        access::require_topic(server, request, AclOperation::AlterConfigs, &name)?;
        let edit = ConfigEdit::Changes(configs.into_iter().map(|(key, value)| ConfigChange::Set(key, value)).collect());
        server.broker.controller().alter_topic_config(name.clone(), edit, false).await?;
    }
    if !operations.is_empty() {
        quotas::controller(server, request).set_queues(&name, group, queues, CHANGE_TIMEOUT).await?;
    }
    Ok(())
}

/// The settings that a static topic gets on a broker. It keeps all its queues, and grows to at most `total`. So `updateTopic`
/// changes no logical queue, and neither does a second tool that divides the same total differently.
fn static_queues(topic: &TopicView, group: BrokerGroupId, requested: QueueSettings, total: u32) -> QueueSettings {
    let own = partitions_on(topic, group);
    let missing = total.saturating_sub(topic.partitions.len() as u32);
    let count = requested.open_count().clamp(own, own + missing);
    QueueSettings { read_count: count, write_count: count, ..requested }
}

fn partitions_on(topic: &TopicView, group: BrokerGroupId) -> u32 {
    topic.partitions.iter().filter(|partition| partition.broker == group).count() as u32
}

/// The permissions that a client needs to set the queues on one broker; empty if nothing changes.
///
/// `mqadmin updateTopic -c` creates a topic broker by broker, so CREATE covers a further broker. It does not cover a topic
/// without a `message.type`, which no RocketMQ tool created: more partitions would move the keys of its Kafka producers.
fn operations_to_set(topic: &TopicView, group: BrokerGroupId, new: QueueSettings) -> Vec<AclOperation> {
    let partitions = partitions_on(topic, group);
    let is_deleted = topic.config.is_deleted_in(group);
    if (partitions == 0 || is_deleted) && topic.config.explicit().any(|(key, _)| key == MESSAGE_TYPE) {
        return vec![AclOperation::Create];
    }
    let grown = new.open_count().max(partitions).max(1);
    let switches = is_deleted || topic.config.queue_settings(group, grown) != new;
    let needed = [(grown > partitions).then_some(AclOperation::Alter), switches.then_some(AclOperation::AlterConfigs)];
    needed.into_iter().flatten().collect()
}

/// Deletes a topic's queues and messages on one broker, if it has any. The topic goes with its last broker.
pub(in crate::remoting) async fn delete(server: &Server, request: &Request) -> Result<Command> {
    let topic = request.command.text("topic")?;
    let group = data_group(server, request)?;
    require_on_topic_or_cluster(server, request, AclOperation::Delete, topic)?;
    // The first node changes the catalog, so that its routes have changed when it responds.
    if !request.is_forwarded() {
        let response = deleted(quotas::controller(server, request).delete_queues(topic, group, CHANGE_TIMEOUT).await)?;
        if server.broker.metadata().topic_head(&TopicRef::Name(topic.to_owned())).is_err() {
            return Ok(response);
        }
    }
    at_leader(server, request, group, || purge(server, topic, group)).await
}

async fn purge(server: &Server, topic: &str, group: BrokerGroupId) -> Result<Command> {
    for host in server.broker.metadata().hosts_of(group) {
        call_host(server, host, PurgeQueues(topic.to_owned(), host)).await?;
    }
    Ok(Command::success())
}

/// Deletes the messages of a topic's deleted queues in one broker group.
#[derive(Serialize, Deserialize)]
pub(in crate::remoting) struct PurgeQueues(String, BrokerGroupId);

impl Call for PurgeQueues {
    const NAME: &'static str = "remoting.purge_queues";
    type Service = Server;
    type Response = ();

    fn options(&self) -> CallOptions {
        CallOptions::idempotent(CHANGE_TIMEOUT)
    }

    async fn serve(self, server: &Server) -> CallResult<Self> {
        deleted(server.broker.partitions().purge_deleted_queues(&self.0, self.1, CHANGE_TIMEOUT).await).map(drop)
    }
}

fn deleted(result: ItemResult<()>) -> Result<Command> {
    match result {
        Ok(()) | Err(BrokerError::UnknownTopic(_) | BrokerError::UnknownTopicId(_)) => Ok(Command::success()),
        Err(error) => Err(error.into()),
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
    let group = data_group(server, request)?;
    let mut config = config_in(server, topic, group)?;
    if let Some(detail) =
        server.broker.metadata().static_queues(topic).and_then(|queues| static_topics::detail(queues, group))
    {
        config["mappingDetail"] = detail;
    }
    Ok(Command::success().with_json(&config))
}

pub(in crate::remoting) async fn all_configs(server: &Server, request: &Request) -> Result<Command> {
    let group = data_group(server, request)?;
    let mut topics = server.broker.metadata().topic_names();
    topics.retain(|topic| access::is_topic_allowed(server, &request.origin.session, AclOperation::Describe, topic));
    let configs: BTreeMap<&String, Value> =
        topics.iter().filter_map(|topic| Some((topic, config_in(server, topic, group).ok()?))).collect();
    Ok(Command::success().with("totalTopicNum", configs.len()).with_json(&json!({ "topicConfigTable": configs })))
}

/// A topic's `TopicConfig` on one broker.
fn config_in(server: &Server, topic: &str, group: BrokerGroupId) -> Result<Value> {
    let head = server.broker.metadata().topic_head(&TopicRef::Name(topic.to_owned()))?;
    let Some((_, queues)) =
        server.broker.metadata().queue_settings(topic)?.into_iter().find(|(host, _)| *host == group)
    else {
        let remark = format!("topic {topic} has no queues on {}", broker_name(group));
        return Err(RemotingError::new(codes::TOPIC_NOT_EXIST, remark));
    };
    let mut attributes = BTreeMap::new();
    // MIXED stands for RocketMQ's topic without a type. The dashboard lists such a topic, but none of the type MIXED.
    if head.message_type != MessageType::Mixed {
        attributes.insert(MESSAGE_TYPE, type_name(head.message_type).to_owned());
    }
    if head.message_type == MessageType::Lite {
        let expiration_ms = server.broker.metadata().topic(&TopicRef::Id(head.id))?.config.lite_expiration_ms();
        attributes.extend(expiration_ms.map(|ms| (LITE_EXPIRATION, (ms / 60_000).to_string())));
    }
    Ok(json!({
        "topicName": topic,
        "readQueueNums": queues.read_count,
        "writeQueueNums": queues.write_count,
        "perm": perm_of(queues.permission),
        "order": false,
        "topicFilterType": "SINGLE_TAG",
        "topicSysFlag": 0,
        "attributes": attributes,
    }))
}

#[cfg(test)]
mod tests {
    use duolog_broker::api::PartitionView;
    use duolog_types::{LeaderEpoch, PartitionAccess, TopicId};

    use super::*;
    use crate::remoting::protocol::command::Kind;

    fn spec(read: i64, write: i64, perm: i64, attributes: &str) -> Result<TopicSpec> {
        let command = Command::new(Kind::Request, 17).with("readQueueNums", read).with("writeQueueNums", write);
        TopicSpec::of(&command.with("topic", "t").with("perm", perm).with("attributes", attributes))
    }

    #[test]
    fn attributes_name_the_type() {
        for (attributes, message_type) in [
            ("", None),
            ("+message.type=FIFO", Some("FIFO")),
            ("+message.type=UNSPECIFIED", Some("MIXED")),
            ("-message.type", Some("MIXED")),
        ] {
            let configs = spec(4, 4, 6, attributes).unwrap().configs;
            assert_eq!(configs.get(MESSAGE_TYPE).map(String::as_str), message_type, "{attributes}");
        }
    }

    #[test]
    fn attributes_without_an_effect_are_accepted() {
        let attributes = "+cleanup.policy=DELETE,+queue.type=SimpleCQ,+reserve.time=48";
        assert!(spec(4, 4, 6, attributes).unwrap().configs.is_empty());
    }

    #[test]
    fn create_covers_only_a_further_broker_of_a_rocketmq_topic() {
        use AclOperation::{Alter, AlterConfigs, Create};
        let partition = PartitionView {
            partition: 0,
            broker_group: BrokerGroupId(1),
            broker: BrokerGroupId(1),
            leader: None,
            leader_epoch: LeaderEpoch(1),
            replicas: Vec::new(),
            in_sync_replicas: Vec::new(),
            unreachable_replicas: Vec::new(),
            access: PartitionAccess::UNRESTRICTED,
        };
        let typed = Some((MESSAGE_TYPE, "FIFO"));
        for (config, group, (read, write, perm), expected) in [
            (typed, 1, (1, 1, 7), vec![]),
            (typed, 1, (2, 2, 6), vec![Alter]),
            (typed, 1, (1, 1, 4), vec![AlterConfigs]),
            (typed, 1, (2, 1, 6), vec![Alter, AlterConfigs]),
            (typed, 2, (2, 1, 6), vec![Create]),
            (None, 2, (1, 1, 6), vec![Alter]),
        ] {
            let partitions = vec![partition.clone()];
            let config = TopicConfig::new(config).unwrap();
            let topic = TopicView { name: "t".to_owned(), id: TopicId([1; 16]), partitions, config };
            let queues = spec(read, write, perm, "").unwrap().queues;
            assert_eq!(operations_to_set(&topic, BrokerGroupId(group), queues), expected, "{queues:?}");
        }
    }

    #[test]
    fn settings_that_cannot_be_honoured_are_rejected() {
        for (result, expected) in [
            (spec(4, 4, 16, ""), "perm 16"),
            (spec(4, 10_001, 6, ""), "expected 0 to 10000"),
            (spec(-1, 4, 6, ""), "expected 0 to 10000"),
            (spec(4, 4, 6, "+message.type=FIFO,+cleanup.policy=COMPACTION"), "\"+cleanup.policy\" is not supported"),
        ] {
            let remark = result.unwrap_err().remark;
            assert!(remark.contains(expected), "{remark}");
        }
    }
}
