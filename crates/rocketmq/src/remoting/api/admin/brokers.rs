//! The status, the configs and the traffic of a broker.
//!
//! Traffic is measured per node. A node's rate is divided evenly among the brokers that it leads, so that the rates of
//! all brokers add up to the cluster's.

use std::collections::BTreeMap;

use duolog_broker::BrokerError;
use duolog_broker::activity::Rates;
use duolog_broker::api::TopicRef;
use duolog_types::{AclOperation, BrokerGroupId};
use serde_json::json;

use super::data_group;
use crate::remoting::access;
use crate::remoting::protocol::codes;
use crate::remoting::protocol::command::{Command, VERSION};
use crate::remoting::protocol::error::{RemotingError, Result};
use crate::remoting::protocol::json::broker_name;
use crate::remoting::request::Request;
use crate::remoting::routing::at_leader;
use crate::remoting::server_state::Server;

/// A rate is reported as its means over these numbers of seconds.
const WINDOWS: [usize; 3] = [10, 60, 300];
/// `mqadmin clusterList` prints these as text. Duolog has no such queues and locks.
const NOT_APPLICABLE: [&str; 5] = [
    "sendThreadPoolQueueSize",
    "sendThreadPoolQueueHeadWaitTimeMills",
    "pullThreadPoolQueueSize",
    "pullThreadPoolQueueHeadWaitTimeMills",
    "pageCacheLockTimeMills",
];

pub(in crate::remoting) async fn runtime_info(server: &Server, request: &Request) -> Result<Command> {
    access::require_cluster(server, request, AclOperation::Describe)?;
    let group = data_group(server, request)?;
    at_leader(server, request, group, || status(server, group)).await
}

async fn status(server: &Server, group: BrokerGroupId) -> Result<Command> {
    let share = share_of(server, group, server.broker.metadata().data_groups()?)?;
    let samples = server.broker.activity_history(None);
    let rate =
        |of: fn(&Rates) -> f64| means(&samples.iter().map(|sample| of(&sample.rates) * share).collect::<Vec<f64>>());
    let mut table = BTreeMap::from([
        ("brokerActive", true.to_string()),
        ("brokerVersion", VERSION.to_string()),
        ("brokerVersionDesc", concat!("Duolog-", env!("CARGO_PKG_VERSION")).to_owned()),
        ("leaderNodeId", server.broker.node_id().to_string()),
        ("putTps", rate(|rates| rates.records_in)),
        ("getTransferredTps", rate(|rates| rates.records_out)),
        // The spelling of version 4.
        ("getTransferedTps", rate(|rates| rates.records_out)),
    ]);
    // `mqadmin` itself prints "N" for a figure that a broker lacks.
    table.extend(NOT_APPLICABLE.map(|key| (key, "N".to_owned())));
    if let Some(sample) = samples.last().filter(|sample| sample.disk_total_bytes > 0) {
        let (free, total) = (sample.disk_free_bytes, sample.disk_total_bytes);
        table.extend([
            ("commitLogDiskRatio", format!("{:.4}", 1.0 - free as f64 / total as f64)),
            ("diskFreeBytes", free.to_string()),
            ("diskTotalBytes", total.to_string()),
        ]);
    }
    Ok(Command::success().with_json(&json!({ "table": table })))
}

/// The means of the last samples for each of [`WINDOWS`], separated by spaces.
fn means(samples: &[f64]) -> String {
    let mean = |window: usize| {
        let last = &samples[samples.len().saturating_sub(window)..];
        format!("{:.2}", if last.is_empty() { 0.0 } else { last.iter().sum::<f64>() / last.len() as f64 })
    };
    WINDOWS.map(mean).join(" ")
}

/// The part of this node's traffic in `groups` that one of them reports. The error is transient if this node does not
/// lead that group.
fn share_of(server: &Server, group: BrokerGroupId, mut groups: Vec<BrokerGroupId>) -> Result<f64> {
    let is_led = |group: BrokerGroupId| server.broker.metadata().group_leader(group) == Some(server.broker.node_id());
    if !is_led(group) {
        return Err(BrokerError::LeaderNotAvailable.into());
    }
    groups.retain(|other| *other == group || is_led(*other));
    Ok(if groups.contains(&group) { 1.0 / groups.len() as f64 } else { 0.0 })
}

/// Only a topic's rate of incoming messages is measured. `mqadmin statsAll` shows 0 for the other statistics.
pub(in crate::remoting) async fn statistic(server: &Server, request: &Request) -> Result<Command> {
    let (name, topic) = (request.command.text("statsName")?, request.command.text("statsKey")?);
    if name != "TOPIC_PUT_NUMS" {
        let remark = format!("statistic \"{name:.80}\" is not measured: expected TOPIC_PUT_NUMS");
        return Err(RemotingError::new(codes::SYSTEM_ERROR, remark));
    }
    access::require_topic(server, request, AclOperation::Describe, topic)?;
    let group = data_group(server, request)?;
    at_leader(server, request, group, || incoming_rate(server, topic, group)).await
}

async fn incoming_rate(server: &Server, topic: &str, group: BrokerGroupId) -> Result<Command> {
    let id = server.broker.metadata().topic_head(&TopicRef::Name(topic.to_owned()))?.id;
    let hosts = server.broker.metadata().queue_counts(topic)?.into_iter().map(|(host, _)| host).collect();
    let rate = server.broker.topic_activity().and_then(|topics| topics.get(&id).map(|topic| topic.rates.records_in));
    let rate = rate.unwrap_or(0.0) * share_of(server, group, hosts)?;
    // `mqadmin` reads all three objects.
    Ok(Command::success().with_json(&json!({ "statsMinute": { "tps": rate }, "statsHour": {}, "statsDay": {} })))
}

/// The broker's identity under RocketMQ's names, and this node's configs under Kafka's, as Java properties.
pub(in crate::remoting) async fn config(server: &Server, request: &Request) -> Result<Command> {
    access::require_cluster(server, request, AclOperation::DescribeConfigs)?;
    let identity = [
        ("brokerClusterName", server.config.cluster_name.clone()),
        ("brokerName", broker_name(data_group(server, request)?)),
        ("brokerId", "0".to_owned()),
        ("autoCreateTopicEnable", server.broker.settings().auto_create_topics.to_string()),
    ];
    let configs = server.broker.settings().broker_configs.clone().into_iter().map(|config| (config.name, config.value));
    let text: String = identity.into_iter().chain(configs).map(|(key, value)| property(key, &value)).collect();
    Ok(Command::success().with_body(text))
}

/// A line of a Java properties file. Only the value is escaped.
fn property(key: &str, value: &str) -> String {
    let mut line = format!("{key}=");
    for unit in value.encode_utf16() {
        match u8::try_from(unit) {
            Ok(byte @ b' '..=b'~') if byte != b'\\' => line.push(char::from(byte)),
            _ => line.push_str(&format!("\\u{unit:04x}")),
        }
    }
    line + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn means_cover_the_samples_that_exist() {
        assert_eq!(means(&[]), "0.00 0.00 0.00");
        let samples = [vec![0.0; 90], vec![60.0; 10]].concat();
        assert_eq!(means(&samples), "60.00 10.00 6.00");
    }

    #[test]
    fn property_value_stays_on_one_line() {
        assert_eq!(property("log.dirs", "a b\\\né"), "log.dirs=a b\\u005c\\u000a\\u00e9\n");
    }
}
