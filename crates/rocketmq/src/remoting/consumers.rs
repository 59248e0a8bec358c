//! This node's classic consumers, as the HTTP API sees them.

use std::collections::BTreeMap;

use duolog_broker::api::queues::retry_topic;
use duolog_record::group::GroupId;

use super::clients::{Consumption, Identity};
use super::server::RemotingServer;
use super::server_state::Server;

/// The version numbers of RocketMQ 4 and 5. Each patch version from 4.0.0 has two: its snapshot and its release.
const VERSIONS: std::ops::Range<i32> = 212..612;

/// A member of a consumer group, as its last heartbeat describes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemotingConsumer {
    /// Its consumer group.
    pub group: GroupId,
    /// Unique in the group.
    pub client_id: String,
    /// `IP:PORT` of one of its connections.
    pub address: String,
    /// Such as `JAVA` or `GO`.
    pub language: String,
    /// The RocketMQ version that it reports, such as `4.9.8`; the bare number if that is unknown.
    pub version: String,
    /// Whether it gets every message and keeps its own offsets.
    pub is_broadcasting: bool,
    /// Filter expressions by topic, without the group's retry topic.
    pub subscriptions: BTreeMap<String, String>,
}

/// The consumers that are connected to one node. Cheap to clone.
#[derive(Clone)]
pub struct RemotingConsumers(Server);

impl RemotingServer {
    /// The consumers that are connected to this server.
    #[must_use]
    pub fn consumers(&self) -> RemotingConsumers {
        RemotingConsumers(self.state.clone())
    }
}

impl RemotingConsumers {
    /// The members of one group, or of all, on this node. A member may also be connected to other nodes.
    #[must_use]
    pub fn list(&self, group: Option<&GroupId>) -> Vec<RemotingConsumer> {
        let is_selected = |found: &GroupId| group.is_none_or(|group| group == found);
        let mut clients = self.0.clients.matching(|client| client.consumer_groups.keys().any(is_selected));
        clients.dedup_by(|a, b| a.identity.client_id == b.identity.client_id);
        let mut consumers = Vec::new();
        for client in &clients {
            for (group, consumption) in client.consumer_groups.iter().filter(|(group, _)| is_selected(group)) {
                consumers.push(consumer(group, &client.identity, consumption));
            }
        }
        consumers
    }
}

fn consumer(group: &GroupId, identity: &Identity, consumption: &Consumption) -> RemotingConsumer {
    let mut subscriptions = BTreeMap::new();
    for subscription in &consumption.subscriptions {
        let expression = subscription.sub_string.as_deref().filter(|text| !text.is_empty()).unwrap_or("*");
        subscriptions.insert(subscription.topic.clone(), expression.to_owned());
    }
    subscriptions.remove(&retry_topic(group));
    RemotingConsumer {
        group: group.clone(),
        client_id: identity.client_id.clone(),
        address: identity.address.clone(),
        language: identity.language.clone(),
        version: version_name(identity.version),
        is_broadcasting: consumption.is_broadcasting(),
        subscriptions,
    }
}

/// The name of a position in RocketMQ's `MQVersion`.
fn version_name(number: i32) -> String {
    if !VERSIONS.contains(&number) {
        return number.to_string();
    }
    let patches = (number - VERSIONS.start) / 2;
    format!("{}.{}.{}", 4 + patches / 100, patches / 10 % 10, patches % 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_numbers_have_the_names_of_their_releases() {
        assert_eq!([317, 409, 413, 513, 63, -1].map(version_name), ["4.5.2", "4.9.8", "5.0.0", "5.5.0", "63", "-1"]);
    }
}
