//! Configuring, deleting and listing consumer groups, which RocketMQ calls subscription groups.

use std::collections::{BTreeMap, BTreeSet};

use duolog_broker::api::{ConfigChange, ConfigEdit, GroupError};
use duolog_broker::{BrokerError, Call, CallResult};
use duolog_record::group::GroupId;
use duolog_types::{AclOperation, ConsumptionOrder, GroupConfig, RetryPolicy};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::remoting::access;
use crate::remoting::protocol::command::Command;
use crate::remoting::protocol::error::{RemotingError, Result};
use crate::remoting::request::{Request, group_named};
use crate::remoting::routing::call_reachable;
use crate::remoting::server_state::Server;

/// Tools send this when the operator gave no limit. It is not stored, because it would override that of gRPC consumers.
const RETRIES_DEFAULT: i64 = 16;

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
    attributes: Option<BTreeMap<String, Value>>,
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
        let reason = if self.consume_enable == Some(false) {
            "consumeEnable=false is not supported: deny READ on the group with `duolog acl`".to_owned()
        } else if let Some(count) = self.retry_queue_nums.filter(|count| *count < 1) {
            format!("retryQueueNums={count} is not supported: set retryMaxTimes to 0 for a group without retries")
        } else if let Some(key) = self.attributes.iter().flat_map(BTreeMap::keys).next() {
            format!("attribute \"{key:.80}\" is not supported: set group configs with `duolog group alter`")
        } else {
            return Ok(());
        };
        Err(RemotingError::invalid(reason))
    }

    /// The changes to a group's configs. As in RocketMQ, a field with its default value resets an earlier setting.
    fn changes(self, order: ConsumptionOrder) -> Vec<ConfigChange> {
        let mut changes = Vec::new();
        if let Some(times) = self.retry_max_times {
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

/// Sets a config, or with `None` resets it.
fn change(key: &str, value: Option<impl ToString>) -> ConfigChange {
    match value {
        Some(value) => ConfigChange::Set(key.to_owned(), value.to_string()),
        None => ConfigChange::Delete(key.to_owned()),
    }
}

/// A group needs no creation, so this only changes its configs.
pub(in crate::remoting) async fn update(server: &Server, request: &Request) -> Result<Command> {
    let settings: Settings = request.command.json()?;
    let group = group_named(&settings.group_name)?;
    access::require_group(server, request, AclOperation::AlterConfigs, &group)?;
    settings.check()?;
    let changes = settings.changes(server.broker.metadata().group_config(&group).order());
    server.broker.controller().alter_group_config(group, ConfigEdit::Changes(changes), false).await?;
    Ok(Command::success())
}

/// Deletes a group's configs, and on request its committed offsets. An unknown group is not an error.
pub(in crate::remoting) async fn delete(server: &Server, request: &Request) -> Result<Command> {
    let (command, group) = (&request.command, request.group("groupName")?);
    access::require_group(server, request, AclOperation::Delete, &group)?;
    let has_configs = !server.broker.metadata().group_config(&group).is_empty();
    if has_configs {
        access::require_group(server, request, AclOperation::AlterConfigs, &group)?;
    }
    // Version 4 has another name for the field.
    if command.flag("cleanOffset") || command.flag("removeOffset") {
        match server.broker.groups().delete_at_coordinator(&group).await {
            Err(BrokerError::Group(GroupError::GroupIdNotFound)) => {}
            Err(BrokerError::Group(GroupError::NonEmptyGroup)) => {
                return Err(RemotingError::invalid(format!(
                    "consumer group {group} has Kafka members: stop them first"
                )));
            }
            result => result?,
        }
    }
    if has_configs {
        server.broker.controller().alter_group_config(group, ConfigEdit::Replacement(Vec::new()), false).await?;
    }
    Ok(Command::success())
}

/// The groups with configs, committed offsets or members.
pub(in crate::remoting) async fn all_configs(server: &Server, request: &Request) -> Result<Command> {
    let mut groups = find(server, None).await;
    groups.extend(server.broker.metadata().configured_groups());
    let session = &request.origin.session;
    groups.retain(|group| access::is_group_allowed(server, session, AclOperation::DescribeConfigs, group));
    let configs: BTreeMap<&str, Value> = groups
        .iter()
        .map(|group| (group.0.as_str(), describe(group, &server.broker.metadata().group_config(group))))
        .collect();
    Ok(Command::success().with("totalGroupNum", configs.len()).with_json(&json!({ "subscriptionGroupTable": configs })))
}

/// A group's `SubscriptionGroupConfig`.
fn describe(group: &GroupId, config: &GroupConfig) -> Value {
    let policy = match config.retry_policy() {
        RetryPolicy::Customized(next) => json!({ "type": "CUSTOMIZED", "customizedRetryPolicy": { "next": next } }),
        RetryPolicy::Exponential { initial_ms, max_ms, multiplier } => json!({
            "type": "EXPONENTIAL",
            "exponentialRetryPolicy": { "initial": initial_ms, "max": max_ms, "multiplier": multiplier.round() as u32 },
        }),
    };
    json!({
        "groupName": group.0,
        "consumeEnable": true,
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
    let mut groups = find(server, Some(topic.to_owned())).await;
    groups.retain(|group| access::is_group_allowed(server, &request.origin.session, AclOperation::Describe, group));
    Ok(Command::success().with_json(&json!({ "groupList": groups })))
}

async fn find(server: &Server, topic: Option<String>) -> BTreeSet<GroupId> {
    let connected = call_reachable(server, FindGroups { topic: topic.clone() }).await.into_values().flatten();
    let (mut groups, _) = server.broker.group_overviews().await;
    groups.retain(|group| topic.as_ref().is_none_or(|topic| group.progress.committed.contains_key(topic)));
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
        let described = describe(&GroupId("g".to_owned()), &config).to_string();
        assert_eq!(updated(&GroupConfig::default(), &described).as_ref(), Ok(&config));
        assert_eq!(updated(&config, DEFAULTS), Ok(GroupConfig::default()));

        let of_version_4 = updated(&config, r#"{"groupName":"g","retryMaxTimes":16}"#).unwrap();
        assert_eq!((of_version_4.order(), of_version_4.attempts_max()), (ConsumptionOrder::Fifo, None));
    }

    #[test]
    fn settings_that_cannot_be_honoured_are_rejected() {
        for field in [r#""consumeEnable":false"#, r#""retryQueueNums":0"#, r#""attributes":{"+a":"b"}"#] {
            let error = updated(&GroupConfig::default(), &format!(r#"{{"groupName":"g",{field}}}"#)).unwrap_err();
            assert!(error.remark.contains("is not supported"), "{error}");
        }
    }
}
