//! The configs of a broker.

use duolog_types::AclOperation;

use super::data_group;
use crate::remoting::access;
use crate::remoting::protocol::command::Command;
use crate::remoting::protocol::error::Result;
use crate::remoting::protocol::json::broker_name;
use crate::remoting::request::Request;
use crate::remoting::server_state::Server;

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
    fn property_value_stays_on_one_line() {
        assert_eq!(property("log.dirs", "a b\\\né"), "log.dirs=a b\\u005c\\u000a\\u00e9\n");
    }
}
