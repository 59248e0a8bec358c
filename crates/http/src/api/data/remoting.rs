//! The consumers that use RocketMQ's remoting protocol. No coordinator tracks them, so every node is called.

use std::collections::BTreeMap;

use duolog_admin_api::{Member, RemotingMember};
use duolog_broker::api::GroupId;
use duolog_broker::{Call, CallResult};
use duolog_rocketmq::RemotingConsumer;
use duolog_types::Protocol;
use serde::{Deserialize, Serialize};

use super::Context;
use crate::NodeHandles;

/// The members of one group or of all, by group and client id.
///
/// A consumer is connected to every node that leads one of its queues, so a node that does not respond is ignored.
pub(super) async fn members_by_group(context: &Context, group: Option<&str>) -> BTreeMap<String, Vec<Member>> {
    let nodes = context.node.broker.metadata().cluster().nodes;
    if !nodes.iter().flat_map(|node| &node.endpoints).any(|endpoint| endpoint.protocol == Protocol::Remoting) {
        return BTreeMap::new();
    }
    let responses = context.node.calls.call_all(ListConsumers(group.map(str::to_owned))).await.responses;
    by_group(responses.into_values().flatten())
}

/// The members of a group, by client id.
pub(super) async fn members(context: &Context, group: &str) -> Vec<Member> {
    members_by_group(context, Some(group)).await.remove(group).unwrap_or_default()
}

fn by_group(members: impl IntoIterator<Item = (String, Member)>) -> BTreeMap<String, Vec<Member>> {
    let mut groups: BTreeMap<String, BTreeMap<String, Member>> = BTreeMap::new();
    for (group, member) in members {
        groups.entry(group).or_default().entry(member.client_id.clone()).or_insert(member);
    }
    groups.into_iter().map(|(group, members)| (group, members.into_values().collect())).collect()
}

/// Returns a node's members of one group, or of all.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct ListConsumers(Option<String>);

impl Call for ListConsumers {
    const NAME: &'static str = "http.list_remoting_consumers";
    type Service = NodeHandles;
    /// Each with its group.
    type Response = Vec<(String, Member)>;

    async fn serve(self, node: &NodeHandles) -> CallResult<Self> {
        let consumers = node.remoting.as_ref().map(|consumers| consumers.list(self.0.map(GroupId).as_ref()));
        Ok(consumers.into_iter().flatten().map(member).collect())
    }
}

fn member(consumer: RemotingConsumer) -> (String, Member) {
    let RemotingConsumer { group, client_id, address, language, version, is_broadcasting, subscriptions } = consumer;
    let member = Member {
        member_id: client_id.clone(),
        instance_id: None,
        client_id,
        host: address,
        assignment: BTreeMap::new(),
        remoting: Some(RemotingMember { language, version, broadcasting: is_broadcasting, subscriptions }),
    };
    (group.0, member)
}

#[cfg(test)]
mod tests {
    use duolog_admin_api::GroupProtocol;

    use super::super::group_state::GroupState;
    use super::*;

    fn connected(group: &str, client_id: &str) -> (String, Member) {
        member(RemotingConsumer {
            group: GroupId(group.to_owned()),
            client_id: client_id.to_owned(),
            address: "10.0.0.1:4000".to_owned(),
            language: "JAVA".to_owned(),
            version: "4.9.8".to_owned(),
            is_broadcasting: false,
            subscriptions: BTreeMap::new(),
        })
    }

    #[test]
    fn consumer_on_several_nodes_counts_once_and_makes_its_group_active() {
        let mut groups = by_group([connected("g", "b"), connected("h", "b"), connected("g", "a"), connected("g", "b")]);
        let mut state = GroupState::empty("g".to_owned());
        state.add_remoting(Vec::new());
        assert_eq!((state.protocol, state.state.as_str()), (GroupProtocol::None, "Empty"));
        state.add_remoting(groups.remove("g").unwrap());
        assert_eq!((state.protocol, state.state.as_str()), (GroupProtocol::Remoting, "Stable"));
        assert_eq!(state.members.iter().map(|member| member.client_id.as_str()).collect::<Vec<_>>(), ["a", "b"]);
        assert_eq!(groups["h"].len(), 1);
    }
}
