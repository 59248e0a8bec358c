//! Configuring, deleting and listing consumer groups, which RocketMQ calls subscription groups.

use std::collections::{BTreeMap, BTreeSet};

use duolog_broker::api::{ConfigChange, ConfigEdit, GroupError, TopicRef};
use duolog_broker::{BrokerError, Call, CallOptions, CallResult, GroupOverview};
use duolog_record::group::GroupId;
use duolog_types::{
    AclOperation, BrokerGroupId, BrokerSwitch, ConfigSource, ConsumptionOrder, GroupConfig, RetryPolicy,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::data_group;
use crate::remoting::access;
use crate::remoting::protocol::command::Command;
use crate::remoting::protocol::error::{RemotingError, Result};
use crate::remoting::request::{Request, group_named};
use crate::remoting::routing::{at_leader, call_host, call_reachable};
use crate::remoting::server_state::{LEADER_WAIT, Server};

/// Tools send this when the operator gave no limit. It is not stored, because it would override that of gRPC consumers.
const RETRIES_DEFAULT: i64 = 16;
/// The upper bound of `retry.max.times`. Scripts give the largest integer for "no limit".
const RETRIES_MAX: i64 = 10_000;
/// It sizes a queue inside RocketMQ's broker, and has no effect here.
const EVENT_QUEUE_ATTRIBUTE: &str = "lite.sub.client.max.event.cnt";
/// Every RocketMQ broker lists this group. The dashboard fails on an empty list.
const TOOLS_GROUP: &str = "TOOLS_CONSUMER";

/// The fields of `SubscriptionGroupConfig` that have an effect. Version 4 has neither an order nor a retry policy.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Settings {
    group_name: String,
    consume_enable: Option<bool>,
    consume_message_orderly: Option<bool>,
    retry_queue_nums: Option<i64>,
    retry_max_times: Option<i64>,
    group_retry_policy: Option<Policy>,
    attributes: Option<BTreeMap<String, Option<String>>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Policy {
    #[serde(rename = "type")]
    kind: Option<PolicyKind>,
    exponential_retry_policy: Option<Exponential>,
    customized_retry_policy: Option<Customized>,
}

#[derive(PartialEq, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
enum PolicyKind {
    Exponential,
    Customized,
}

/// Delays are in milliseconds.
#[derive(Default, Deserialize)]
struct Exponential {
    initial: Option<i64>,
    max: Option<i64>,
    multiplier: Option<i64>,
}

#[derive(Deserialize)]
struct Customized {
    /// Delays in milliseconds.
    next: Option<Vec<i64>>,
}

impl Settings {
    fn check(&self) -> Result<()> {
        let reason = if let Some(count) = self.retry_queue_nums.filter(|count| *count < 1) {
            format!("retryQueueNums={count} is not supported: set retryMaxTimes to 0 for a group without retries")
        } else if let Some(key) = self.attributes.iter().flat_map(BTreeMap::keys).find(|key| lite_config(key).is_none())
        {
            format!("attribute \"{key:.80}\" is not supported: set group configs with `duolog group alter`")
        } else {
            return Ok(());
        };
        Err(RemotingError::invalid(reason))
    }

    /// The changes to a group's configs. As in RocketMQ, a field with its default value resets an earlier setting.
    fn changes(self, order: ConsumptionOrder) -> Vec<ConfigChange> {
        let mut changes = Vec::new();
        for (key, value) in self.attributes.unwrap_or_default() {
            if let Some(name) = lite_config(&key).filter(|name| *name != EVENT_QUEUE_ATTRIBUTE) {
                changes.push(change(name, value.filter(|_| !key.starts_with('-'))));
            }
        }
        if let Some(times) = self.retry_max_times.map(|times| times.clamp(0, RETRIES_MAX)) {
            changes.push(change("retry.max.times", (times != RETRIES_DEFAULT).then_some(times)));
        }
        match self.consume_message_orderly {
            Some(true) => changes.push(change("consumption.order", Some("fifo"))),
            Some(false) if order == ConsumptionOrder::Fifo => changes.push(change("consumption.order", None::<&str>)),
            Some(false) | None => {}
        }
        if let Some(policy) = self.group_retry_policy {
            let Exponential { initial, max, multiplier } = policy.exponential_retry_policy.unwrap_or_default();
            let delays = policy.customized_retry_policy.and_then(|customized| customized.next);
            let delays = delays.map(|delays| delays.iter().map(i64::to_string).collect::<Vec<_>>().join(","));
            changes.extend([
                change("retry.policy", (policy.kind == Some(PolicyKind::Exponential)).then_some("exponential")),
                change("retry.exponential.initial.ms", initial),
                change("retry.exponential.max.ms", max),
                change("retry.exponential.multiplier", multiplier),
                change("retry.customized.next.ms", delays),
            ]);
        }
        changes
    }
}

/// The group config of an attribute for lite topics. The prefix `-` deletes an attribute.
fn lite_config(attribute: &str) -> Option<&str> {
    Some(attribute.trim_start_matches(['+', '-'])).filter(|name| name.starts_with("lite."))
}

/// Sets a config, or with `None` resets it.
fn change(key: &str, value: Option<impl ToString>) -> ConfigChange {
    match value {
        Some(value) => ConfigChange::Set(key.to_owned(), value.to_string()),
        None => ConfigChange::Delete(key.to_owned()),
    }
}

/// The status of a group on one broker.
#[derive(Clone, Copy, PartialEq)]
enum Status {
    Enabled,
    Paused,
    Deleted,
}

/// The brokers that have a group's configs. Those that another tool has set are on all brokers.
fn presence(config: &GroupConfig) -> BrokerSwitch {
    match config.created() {
        BrokerSwitch::Off if config.has_settings() => BrokerSwitch::On,
        created => created,
    }
}

/// The changes that set a group's status on one of `all` brokers.
fn switches(config: &GroupConfig, broker: BrokerGroupId, all: &[BrokerGroupId], status: Status) -> Vec<ConfigChange> {
    let set = |key: &str, switch: BrokerSwitch, is_on: bool| {
        let switch = switch.with(broker, is_on, all);
        change(key, switch.is_on_anywhere().then_some(switch))
    };
    vec![
        set(GroupConfig::CREATED, presence(config), status != Status::Deleted),
        set(GroupConfig::PAUSED, config.paused(), status == Status::Paused),
    ]
}

pub(in crate::remoting) async fn update(server: &Server, request: &Request) -> Result<Command> {
    let settings: Settings = request.command.json()?;
    store(server, request, vec![settings]).await
}

pub(in crate::remoting) async fn update_list(server: &Server, request: &Request) -> Result<Command> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Body {
        group_config_list: Vec<Settings>,
    }
    store(server, request, request.command.json::<Body>()?.group_config_list).await
}

/// Creates or changes groups. Their status changes on this broker, and their other settings on all.
async fn store(server: &Server, request: &Request, list: Vec<Settings>) -> Result<Command> {
    for settings in &list {
        access::require_group(server, request, AclOperation::AlterConfigs, &group_named(&settings.group_name)?)?;
        settings.check()?;
    }
    let broker = data_group(server, request)?;
    let all = server.broker.metadata().brokers()?;
    for settings in list {
        let group = GroupId(settings.group_name.clone());
        let status = if settings.consume_enable == Some(false) { Status::Paused } else { Status::Enabled };
        let changes = settings.changes(server.broker.metadata().group_config(&group).order());
        let edit = |config: &GroupConfig| {
            ConfigEdit::Changes([changes.clone(), switches(config, broker, &all, status)].concat())
        };
        server.broker.controller().update_group_config(group, Box::new(edit), false).await?;
    }
    Ok(Command::success())
}

/// Deletes a group on this broker, and on request its progress there. Its configs go with its last broker. An unknown
/// group is not an error.
pub(in crate::remoting) async fn delete(server: &Server, request: &Request) -> Result<Command> {
    let group = request.group("groupName")?;
    access::require_group(server, request, AclOperation::Delete, &group)?;
    if server.broker.metadata().group_config(&group).has_settings() {
        access::require_group(server, request, AclOperation::AlterConfigs, &group)?;
    }
    let broker = data_group(server, request)?;
    at_leader(server, request, broker, || delete_at_leader(server, &request.command, &group, broker)).await
}

async fn delete_at_leader(
    server: &Server,
    command: &Command,
    group: &GroupId,
    broker: BrokerGroupId,
) -> Result<Command> {
    // Version 4 has another name for the field.
    if command.flag("cleanOffset") || command.flag("removeOffset") {
        let hosts = server.broker.metadata().hosts_of(broker);
        let last_host = hosts.last().copied().unwrap_or(broker);
        // First, because pop's progress would be committed again.
        for &host in &hosts {
            call_host(server, host, DeleteProgress { group: group.clone(), host, last_host }).await?;
        }
        match server.broker.groups().delete_on_broker(group, broker).await {
            Err(BrokerError::Group(GroupError::GroupIdNotFound)) => {}
            Err(BrokerError::Group(GroupError::NonEmptyGroup | GroupError::GroupSubscribedToTopic)) => {
                return Err(RemotingError::invalid(format!(
                    "consumer group {group} has Kafka members: stop them first"
                )));
            }
            result => result?,
        }
        server.broker.pop().delete_light_commits(group, broker).await?;
    }
    if !server.broker.metadata().group_config(group).is_empty() {
        let all = server.broker.metadata().brokers()?;
        let edit = |config: &GroupConfig| match presence(config).with(broker, false, &all).is_on_anywhere() {
            true => ConfigEdit::Changes(switches(config, broker, &all, Status::Deleted)),
            false => ConfigEdit::Replacement(Vec::new()),
        };
        server.broker.controller().update_group_config(group.clone(), Box::new(edit), false).await?;
    }
    Ok(Command::success())
}

/// Deletes a group's cursors and deliveries in one broker group.
#[derive(Serialize, Deserialize)]
pub(in crate::remoting) struct DeleteProgress {
    group: GroupId,
    host: BrokerGroupId,
    last_host: BrokerGroupId,
}

impl Call for DeleteProgress {
    const NAME: &'static str = "remoting.delete_progress";
    type Service = Server;
    type Response = ();

    fn options(&self) -> CallOptions {
        CallOptions::idempotent(2 * LEADER_WAIT)
    }

    async fn serve(self, server: &Server) -> CallResult<Self> {
        Ok(server.broker.pop().delete_progress(&self.group, self.host, self.last_host).await?)
    }
}

/// An unknown group has the defaults, as in a RocketMQ broker that creates groups on first use.
pub(in crate::remoting) async fn config(server: &Server, request: &Request) -> Result<Command> {
    let group = request.group("group")?;
    access::require_group(server, request, AclOperation::DescribeConfigs, &group)?;
    let broker = data_group(server, request)?;
    let config = server.broker.metadata().group_config(&group);
    Ok(Command::success().with_json(&describe(&group, &config, broker)))
}

/// The groups with members, and those with configs or committed offsets on this broker.
pub(in crate::remoting) async fn all_configs(server: &Server, request: &Request) -> Result<Command> {
    let broker = data_group(server, request)?;
    let metadata = server.broker.metadata();
    let mut groups =
        find(server, None, |group| !group.members.is_empty() || has_offsets_on(server, group, broker)).await;
    let configured = metadata.configured_groups().into_iter();
    groups.extend(configured.filter(|group| presence(&metadata.group_config(group)).is_on(broker)));
    groups.insert(GroupId(TOOLS_GROUP.to_owned()));
    let session = &request.origin.session;
    groups.retain(|group| access::is_group_allowed(server, session, AclOperation::DescribeConfigs, group));
    let configs: BTreeMap<&str, Value> =
        groups.iter().map(|group| (group.0.as_str(), describe(group, &metadata.group_config(group), broker))).collect();
    Ok(Command::success().with("totalGroupNum", configs.len()).with_json(&json!({ "subscriptionGroupTable": configs })))
}

fn has_offsets_on(server: &Server, group: &GroupOverview, broker: BrokerGroupId) -> bool {
    group
        .progress
        .commits
        .keys()
        .any(|at| server.broker.metadata().queue_of(*at).is_some_and(|queue| queue.broker == broker))
}

/// A group's `SubscriptionGroupConfig`.
fn describe(group: &GroupId, config: &GroupConfig, broker: BrokerGroupId) -> Value {
    let policy = match config.retry_policy() {
        RetryPolicy::Customized(next) => json!({ "type": "CUSTOMIZED", "customizedRetryPolicy": { "next": next } }),
        RetryPolicy::Exponential { initial_ms, max_ms, multiplier } => json!({
            "type": "EXPONENTIAL",
            "exponentialRetryPolicy": { "initial": initial_ms, "max": max_ms, "multiplier": multiplier.round() as u32 },
        }),
    };
    let configs = config
        .describe()
        .into_iter()
        .filter(|config| config.source == ConfigSource::Explicit && lite_config(config.key.name).is_some());
    let attributes: BTreeMap<_, _> = configs.map(|config| (config.key.name, config.value)).collect();
    json!({
        "groupName": group.0,
        "attributes": attributes,
        "consumeEnable": !config.paused().is_on(broker),
        "consumeFromMinEnable": true,
        "consumeBroadcastEnable": true,
        "consumeMessageOrderly": config.order() == ConsumptionOrder::Fifo,
        "notifyConsumerIdsChangedEnable": true,
        "retryQueueNums": 1,
        "retryMaxTimes": config.attempts_max().map_or(RETRIES_DEFAULT, |attempts| i64::from(attempts) - 1),
        "groupRetryPolicy": policy,
    })
}

/// The groups that have committed offsets in a topic, or a classic consumer that subscribes to it.
pub(in crate::remoting) async fn of_topic(server: &Server, request: &Request) -> Result<Command> {
    let topic = request.command.text("topic")?;
    access::require_topic(server, request, AclOperation::Describe, topic)?;
    let id = server.broker.metadata().topic_head(&TopicRef::Name(topic.to_owned())).ok().map(|head| head.id);
    let has_offsets = |group: &GroupOverview| group.progress.commits.keys().any(|at| Some(at.topic) == id);
    let mut groups = find(server, Some(topic.to_owned()), has_offsets).await;
    groups.retain(|group| access::is_group_allowed(server, &request.origin.session, AclOperation::Describe, group));
    Ok(Command::success().with_json(&json!({ "groupList": groups })))
}

/// The groups with classic consumers of a topic, and those of the coordinators that are selected.
async fn find(
    server: &Server,
    topic: Option<String>,
    is_selected: impl Fn(&GroupOverview) -> bool,
) -> BTreeSet<GroupId> {
    let connected = call_reachable(server, FindGroups { topic }).await.into_values().flatten();
    let (mut groups, _) = server.broker.operations().group_overviews().await;
    groups.retain(is_selected);
    groups.into_iter().map(|group| group.id).chain(connected).collect()
}

/// Lists the groups that a node has members of.
#[derive(Clone, Serialize, Deserialize)]
pub(in crate::remoting) struct FindGroups {
    /// `None` means groups of any topic.
    topic: Option<String>,
}

impl Call for FindGroups {
    const NAME: &'static str = "remoting.find_groups";
    type Service = Server;
    type Response = BTreeSet<GroupId>;

    async fn serve(self, server: &Server) -> CallResult<Self> {
        let mut groups = BTreeSet::new();
        for client in server.clients.matching(|client| !client.consumer_groups.is_empty()) {
            for (group, consumption) in &client.consumer_groups {
                let subscriptions = &consumption.subscriptions;
                if self.topic.as_ref().is_none_or(|topic| subscriptions.iter().any(|known| known.topic == *topic)) {
                    groups.insert(group.clone());
                }
            }
        }
        Ok(groups)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The defaults of `mqadmin updateSubGroup` 5.
    const DEFAULTS: &str = r#"{"attributes":{},"consumeBroadcastEnable":false,"consumeEnable":true,
        "consumeMessageOrderly":false,"groupName":"g","groupRetryPolicy":{"type":"CUSTOMIZED"},"retryMaxTimes":16,
        "retryQueueNums":1}"#;

    fn updated(config: &GroupConfig, body: &str) -> Result<GroupConfig> {
        let settings: Settings = serde_json::from_str(body).unwrap();
        settings.check()?;
        let changes = settings.changes(config.order());
        let edits = changes.iter().map(|change| match change {
            ConfigChange::Set(key, value) => (key.as_str(), Some(value.as_str())),
            ConfigChange::Delete(key) => (key.as_str(), None),
            other => panic!("{other:?}"),
        });
        Ok(config.altered(edits).unwrap())
    }

    #[test]
    fn defaults_store_nothing_and_keep_unrelated_configs() {
        assert_eq!(updated(&GroupConfig::default(), DEFAULTS), Ok(GroupConfig::default()));
        let unrelated = GroupConfig::new([("consumption.order", "concurrent"), ("consumption.start", "last")]).unwrap();
        assert_eq!(updated(&unrelated, DEFAULTS), Ok(unrelated));
    }

    #[test]
    fn settings_are_stored_described_and_reset() {
        let body = r#"{"groupName":"g","consumeMessageOrderly":true,"retryMaxTimes":3,"groupRetryPolicy":
            {"type":"EXPONENTIAL","exponentialRetryPolicy":{"initial":100,"max":900,"multiplier":3}}}"#;
        let config = updated(&GroupConfig::default(), body).unwrap();
        assert_eq!((config.order(), config.attempts_max()), (ConsumptionOrder::Fifo, Some(4)));
        assert_eq!(config.retry_policy(), RetryPolicy::Exponential { initial_ms: 100, max_ms: 900, multiplier: 3.0 });
        let described = describe(&GroupId("g".to_owned()), &config, BrokerGroupId(1)).to_string();
        assert_eq!(updated(&GroupConfig::default(), &described).as_ref(), Ok(&config));
        assert_eq!(updated(&config, DEFAULTS), Ok(GroupConfig::default()));

        let of_version_4 = updated(&config, r#"{"groupName":"g","retryMaxTimes":16}"#).unwrap();
        assert_eq!((of_version_4.order(), of_version_4.attempts_max()), (ConsumptionOrder::Fifo, None));
    }

    #[test]
    fn any_retry_limit_is_accepted() {
        for (times, attempts) in [(-1, 1), (i32::MAX, 10_001)] {
            let body = format!(r#"{{"groupName":"g","retryMaxTimes":{times}}}"#);
            assert_eq!(updated(&GroupConfig::default(), &body).unwrap().attempts_max(), Some(attempts));
        }
    }

    #[test]
    fn lite_attributes_are_set_described_and_deleted() {
        let body = r#"{"groupName":"g","attributes":{"+lite.bind.topic":"t","+lite.sub.client.max.event.cnt":"10"}}"#;
        let config = updated(&GroupConfig::default(), body).unwrap();
        assert_eq!(updated(&config, DEFAULTS).unwrap().lite_parent(), Some("t"));
        let described = describe(&GroupId("g".to_owned()), &config, BrokerGroupId(1));
        assert_eq!(described["attributes"], json!({ "lite.bind.topic": "t" }));
        let deletion = r#"{"groupName":"g","attributes":{"-lite.bind.topic":""}}"#;
        assert_eq!(updated(&config, deletion), Ok(GroupConfig::default()));
    }

    #[test]
    fn settings_that_cannot_be_honoured_are_rejected() {
        for field in [r#""retryQueueNums":0"#, r#""attributes":{"+a":"b"}"#] {
            let error = updated(&GroupConfig::default(), &format!(r#"{{"groupName":"g",{field}}}"#)).unwrap_err();
            assert!(error.remark.contains("is not supported"), "{error}");
        }
    }
}
