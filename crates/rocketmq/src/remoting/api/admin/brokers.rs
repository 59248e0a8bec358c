//! The configs of a broker.

use duolog_types::{AclOperation, limits};

use super::data_group;
use crate::common::message::BODY_BYTES_MAX;
use crate::remoting::access;
use crate::remoting::protocol::command::Command;
use crate::remoting::protocol::error::Result;
use crate::remoting::protocol::json::broker_name;
use crate::remoting::request::Request;
use crate::remoting::server_state::Server;

/// What Duolog always does, by RocketMQ's configs.
const FIXED: [(&str, &str); 8] = [
    ("autoCreateSubscriptionGroup", "true"),
    ("brokerId", "0"),
    ("enablePropertyFilter", "true"),
    ("filterServerNums", "0"),
    ("msgTraceTopicName", limits::TRACE_TOPIC),
    ("slaveReadEnable", "false"),
    ("traceOn", "true"),
    ("traceTopicEnable", "true"),
];
const HOUR_MS: u64 = 3_600_000;

/// The configs that `mqadmin exportConfigs` reads, and those of [`node_config`]. Durability and retention are the
/// defaults for topics.
pub(in crate::remoting) async fn config(server: &Server, request: &Request) -> Result<Command> {
    access::require_cluster(server, request, AclOperation::DescribeConfigs)?;
    let settings = server.broker.settings();
    let defaults = server.broker.metadata().topic_defaults();
    let default =
        |name: &str| defaults.iter().find(|config| config.key.name == name).map_or("", |config| config.value.as_str());
    let retention_hours = default("retention.ms").parse().map_or(-1, |ms: u64| ms.div_ceil(HOUR_MS).cast_signed());
    let own = [
        ("brokerClusterName", server.config.cluster_name.clone()),
        ("brokerName", broker_name(data_group(server, request)?)),
        ("brokerRole", format!("{}_MASTER", default("duolog.replication").to_ascii_uppercase())),
        ("flushDiskType", format!("{}_FLUSH", default("duolog.flush").to_ascii_uppercase())),
        ("fileReservedTime", retention_hours.to_string()),
        ("autoCreateTopicEnable", settings.auto_create_topics.to_string()),
        ("maxMessageSize", BODY_BYTES_MAX.to_string()),
        ("messageDelayLevel", settings.delay_levels.to_string()),
        // It is about a broker's own remoting connections, and there are none.
        ("useTLS", false.to_string()),
    ];
    let own = own.iter().map(|(key, value)| (*key, value.as_str()));
    let text: String = own.chain(FIXED).map(|(key, value)| property(key, value)).collect();
    Ok(Command::success().with_body(text + &node_properties(server)))
}

/// This node's configs under Kafka's names, as Java properties. A node is also name server and controller.
pub(in crate::remoting) async fn node_config(server: &Server, request: &Request) -> Result<Command> {
    access::require_cluster(server, request, AclOperation::DescribeConfigs)?;
    Ok(Command::success().with_body(node_properties(server)))
}

fn node_properties(server: &Server) -> String {
    server.broker.broker_configs().iter().map(|config| property(config.name, &config.value)).collect()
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
    fn property_value_stays_on_one_line() {
        assert_eq!(property("log.dirs", "a b\\\né"), "log.dirs=a b\\u005c\\u000a\\u00e9\n");
    }
}
