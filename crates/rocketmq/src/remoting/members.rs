//! The members of consumer groups on all nodes.
//!
//! Nothing is replicated. A client sends its heartbeat to every broker in its routes, so a group's members are the union
//! over all nodes. A member ends with its connection.
//!
//! A list at the group's coordinator would save calls. But it would be incomplete after a failover, and consumers that
//! divide the queues by different lists get the same messages.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use duolog_broker::api::messages::ConnectionId;
use duolog_broker::{Call, CallResult};
use duolog_record::group::GroupId;
use duolog_types::Principal;
use serde::{Deserialize, Serialize};

use super::clients::{Client, Member};
use super::protocol::codes::to_client;
use super::protocol::command::{Command, Kind};
use super::routing::call_reachable;
use super::server_state::Server;

/// A client without a heartbeat for this long is removed (RocketMQ's `channelExpiredTimeout`).
const EXPIRATION: Duration = Duration::from_secs(120);
/// Shorter than the timeout of the call that waits.
const LAST_COMMITS_WAIT: Duration = Duration::from_millis(800);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(5);

/// The members of a consumer group on all nodes, by client id.
pub(super) async fn list(server: &Server, group: &GroupId) -> Vec<Member> {
    let replies = call_reachable(server, ListMembers(group.clone())).await;
    let members = replies.into_values().flatten();
    let by_id: BTreeMap<String, Member> = members.map(|member| (member.identity.client_id.clone(), member)).collect();
    by_id.into_values().collect()
}

/// Makes the members of these groups on all nodes rebalance. It does not wait for that.
pub(super) fn announce_change(server: &Server, groups: Vec<GroupId>) {
    if !groups.is_empty() && !server.stop.is_cancelled() {
        let server = server.clone();
        tokio::spawn(async move { drop(call_reachable(&server, MembersChanged(groups)).await) });
    }
}

/// Removes the client of a connection that has closed.
pub(super) fn disconnected(server: &Server, connection: ConnectionId) {
    if let Some(client) = server.clients.remove(connection) {
        announce_change(server, client.consumer_groups.keys().cloned().collect());
    }
}

/// Removes clients without heartbeats until the front end stops.
pub(super) async fn expire(server: Server) {
    while server.stop.run_until_cancelled(tokio::time::sleep(EXPIRY_INTERVAL)).await.is_some() {
        for client in server.clients.matching(|client| client.last_seen_at.elapsed() > EXPIRATION) {
            disconnected(&server, client.connection.id);
        }
    }
}

/// Lists a node's members of a consumer group.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct ListMembers(GroupId);

impl Call for ListMembers {
    const NAME: &'static str = "remoting.list_members";
    type Service = Server;
    type Response = Vec<Member>;

    async fn serve(self, server: &Server) -> CallResult<Self> {
        let mut clients = server.clients.matching(|client| client.consumer_groups.contains_key(&self.0));
        clients.dedup_by(|a, b| a.identity.client_id == b.identity.client_id);
        let member = |client: &Arc<Client>| Member {
            identity: client.identity.clone(),
            consumption: client.consumer_groups[&self.0].clone(),
        };
        Ok(clients.iter().map(member).collect())
    }
}

/// Notifies a node's members of these groups.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct MembersChanged(Vec<GroupId>);

impl Call for MembersChanged {
    const NAME: &'static str = "remoting.members_changed";
    type Service = Server;
    type Response = ();

    async fn serve(self, server: &Server) -> CallResult<Self> {
        for group in self.0 {
            let notice =
                Command::new(Kind::OneWay, to_client::NOTIFY_CONSUMER_IDS_CHANGED).with("consumerGroup", &group.0);
            for client in server.clients.matching(|client| client.consumer_groups.contains_key(&group)) {
                // A client that misses the notice rebalances within 20 s.
                client.connection.notify(notice.clone());
            }
        }
        Ok(())
    }
}

/// Removes a client from groups on a node. It may still have a connection there that its routes no longer name.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Unregister {
    pub(super) principal: Principal,
    pub(super) client_id: String,
    pub(super) producer_group: Option<String>,
    pub(super) consumer_group: Option<GroupId>,
}

impl Unregister {
    fn is_about(&self, client: &Client) -> bool {
        client.identity.client_id == self.client_id && client.identity.session.principal == self.principal
    }
}

impl Call for Unregister {
    const NAME: &'static str = "remoting.unregister";
    type Service = Server;
    type Response = ();

    async fn serve(self, server: &Server) -> CallResult<Self> {
        // The client has sent its last offsets without waiting for them. The next owner of its queues must find them.
        let commits = async {
            for client in server.clients.matching(|client| self.is_about(client)) {
                drop(client.connection.releases.write().await);
            }
        };
        let _ = tokio::time::timeout(LAST_COMMITS_WAIT, commits).await;
        let leave = |client: &mut Client| {
            client.producer_groups.retain(|group| Some(group) != self.producer_group.as_ref());
            client.consumer_groups.retain(|group, _| Some(group) != self.consumer_group.as_ref());
        };
        server.clients.update(|client| self.is_about(client), leave);
        Ok(())
    }
}
