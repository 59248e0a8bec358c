//! The clients that are connected to this node, with the groups that their last heartbeat named.
//!
//! Nothing is replicated. A client sends its heartbeat to every broker in its routes, so a group's members are the union
//! over all nodes. A member ends with its connection.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use duolog_broker::api::messages::ConnectionId;
use duolog_broker::{Call, CallResult};
use duolog_record::group::GroupId;
use duolog_types::{Principal, Session};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::connection::Connection;
use super::protocol::codes::{self, to_client};
use super::protocol::command::{Command, Kind};
use super::protocol::error::{RemotingError, Result};
use super::protocol::json::Subscription;
use super::routing::call_reachable;
use super::server_state::Server;

/// A client without a heartbeat for this long is removed (RocketMQ's `channelExpiredTimeout`).
const EXPIRATION: Duration = Duration::from_secs(120);
/// Shorter than the timeout of the call that waits.
const LAST_COMMITS_WAIT: Duration = Duration::from_millis(800);
/// The memory of all clients' groups and subscriptions.
const BYTES_MAX: usize = 256 << 20;
const EXPIRY_INTERVAL: Duration = Duration::from_secs(5);

/// A client's part in a consumer group (`ConsumerData`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Consumption {
    /// `CONSUME_PASSIVELY` for a push consumer, `CONSUME_ACTIVELY` for a pull consumer, or `CONSUME_POP`.
    pub(super) consume_type: String,
    /// `CLUSTERING` or `BROADCASTING`.
    pub(super) message_model: String,
    pub(super) consume_from_where: String,
    pub(super) subscriptions: Vec<Subscription>,
}

impl Consumption {
    /// Whether the consumer gets every message and keeps its own offsets.
    pub(super) fn is_broadcasting(&self) -> bool {
        self.message_model == "BROADCASTING"
    }
}

/// What a heartbeat says about a client.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Identity {
    pub(super) client_id: String,
    pub(super) session: Session,
    /// `IP:PORT`.
    pub(super) address: String,
    pub(super) language: String,
    pub(super) version: i32,
}

/// The client of one connection.
#[derive(Clone)]
pub(super) struct Client {
    pub(super) identity: Identity,
    pub(super) connection: Arc<Connection>,
    pub(super) producer_groups: BTreeSet<String>,
    pub(super) consumer_groups: BTreeMap<GroupId, Consumption>,
    pub(super) heard_at: Instant,
    /// An estimate of its size in memory.
    pub(super) bytes: usize,
}

/// A member of a consumer group.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Member {
    pub(super) identity: Identity,
    pub(super) consumption: Consumption,
}

/// The clients, by connection id.
#[derive(Default)]
pub(super) struct Clients(Mutex<BTreeMap<u64, Arc<Client>>>);

impl Clients {
    /// Replaces the client of a connection. Returns the consumer groups that it joined or left.
    pub(super) fn register(&self, client: Client) -> Result<Vec<GroupId>> {
        let (client, mut clients) = (Arc::new(client), self.0.lock());
        let id = client.connection.id.0;
        // The usual heartbeat repeats the last one.
        if clients.get(&id).is_none_or(|old| old.bytes < client.bytes)
            && clients.values().map(|other| other.bytes).sum::<usize>() + client.bytes > BYTES_MAX
        {
            let remark = "the node has too many groups and subscriptions: remove unused consumers";
            return Err(RemotingError::new(codes::SYSTEM_BUSY, remark));
        }
        let old = clients.insert(id, client.clone());
        drop(clients);
        let groups = |client: &Client| -> BTreeSet<(String, GroupId)> {
            client.consumer_groups.keys().map(|group| (client.identity.client_id.clone(), group.clone())).collect()
        };
        let before = old.as_deref().map(groups).unwrap_or_default();
        Ok(before.symmetric_difference(&groups(&client)).map(|(_, group)| group.clone()).collect())
    }

    pub(super) fn get(&self, connection: ConnectionId) -> Option<Arc<Client>> {
        self.0.lock().get(&connection.0).cloned()
    }

    /// The matching clients, by id. A client occurs once per connection.
    pub(super) fn matching(&self, is_wanted: impl Fn(&Client) -> bool) -> Vec<Arc<Client>> {
        let mut found: Vec<_> = self.0.lock().values().filter(|client| is_wanted(client)).cloned().collect();
        found.sort_by(|a, b| {
            (&a.identity.client_id, a.connection.id.0).cmp(&(&b.identity.client_id, b.connection.id.0))
        });
        found
    }

    /// Removes a client from groups, on all of its connections.
    fn unregister(&self, request: &Unregister) {
        for client in self.0.lock().values_mut().filter(|client| request.is_about(client)).map(Arc::make_mut) {
            client.producer_groups.retain(|group| Some(group) != request.producer_group.as_ref());
            client.consumer_groups.retain(|group, _| Some(group) != request.consumer_group.as_ref());
        }
    }
}

/// The members of a consumer group on all nodes, by client id.
pub(super) async fn members(server: &Server, group: &GroupId) -> Vec<Member> {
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
    let removed = server.clients.0.lock().remove(&connection.0);
    if let Some(client) = removed {
        announce_change(server, client.consumer_groups.keys().cloned().collect());
    }
}

/// Removes clients without heartbeats until the front end stops.
pub(super) async fn expire(server: Server) {
    while server.stop.run_until_cancelled(tokio::time::sleep(EXPIRY_INTERVAL)).await.is_some() {
        for client in server.clients.matching(|client| client.heard_at.elapsed() > EXPIRATION) {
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
        server.clients.unregister(&self);
        Ok(())
    }
}
