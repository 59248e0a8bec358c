//! The clients that are connected to this node, with the groups that their last heartbeat named.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use duolog_broker::api::messages::ConnectionId;
use duolog_record::group::GroupId;
use duolog_types::Session;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::connection::Connection;
use super::protocol::codes;
use super::protocol::error::{RemotingError, Result};
use super::protocol::json::Subscription;

/// The memory of all clients' groups and subscriptions.
const BYTES_MAX: usize = 256 << 20;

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
    pub(super) last_seen_at: Instant,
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
    pub(super) fn matching(&self, is_selected: impl Fn(&Client) -> bool) -> Vec<Arc<Client>> {
        let mut found: Vec<_> = self.0.lock().values().filter(|client| is_selected(client)).cloned().collect();
        found.sort_by(|a, b| {
            (&a.identity.client_id, a.connection.id.0).cmp(&(&b.identity.client_id, b.connection.id.0))
        });
        found
    }

    pub(super) fn remove(&self, connection: ConnectionId) -> Option<Arc<Client>> {
        self.0.lock().remove(&connection.0)
    }

    /// Changes the matching clients.
    pub(super) fn update(&self, matches: impl Fn(&Client) -> bool, change: impl Fn(&mut Client)) {
        self.0.lock().values_mut().filter(|client| matches(client)).map(Arc::make_mut).for_each(change);
    }
}
