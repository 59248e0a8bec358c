//! The requests of `mqadmin` and of the clients' admin APIs.
//!
//! A tool queries every broker and merges the responses, so a broker reports only its own queues. A tool
//! sends a change to every broker that it means, and each change is idempotent.
//!
//! Each request needs the permissions of the matching Kafka request.

pub(super) mod acls;
pub(super) mod audit;
pub(super) mod brokers;
pub(super) mod connections;
pub(super) mod groups;
pub(super) mod inapplicable;
pub(super) mod lite;
pub(super) mod progress;
pub(super) mod replicas;
pub(super) mod reset;
pub(super) mod statistics;
pub(super) mod status;
pub(super) mod topics;
pub(super) mod users;

use duolog_broker::api::queues::Queue;
use duolog_types::BrokerGroupId;

use crate::remoting::protocol::command::Command;
use crate::remoting::protocol::error::{RemotingError, Result};
use crate::remoting::protocol::json::{MessageQueue, queue_map};
use crate::remoting::request::Request;
use crate::remoting::server_state::Server;

/// What a kind of value is called, and RocketMQ's name of each value.
struct Names<T: 'static>(&'static str, &'static [(&'static str, T)]);

impl<T: Copy + PartialEq> Names<T> {
    /// The case is ignored.
    fn parse(&self, text: &str) -> Result<T> {
        self.1.iter().find(|(name, _)| name.eq_ignore_ascii_case(text)).map(|(_, value)| *value).ok_or_else(|| {
            let names: Vec<&str> = self.1.iter().map(|(name, _)| *name).collect();
            RemotingError::invalid(format!("{} \"{text:.80}\": expected {}", self.0, names.join(", ")))
        })
    }

    fn name(&self, value: T) -> Option<&'static str> {
        self.1.iter().find(|(_, known)| *known == value).map(|(name, _)| *name)
    }
}

/// The broker of a request that the name server's port cannot serve.
fn data_group(server: &Server, request: &Request) -> Result<BrokerGroupId> {
    let group = request.broker_group();
    if !server.broker.metadata().brokers()?.contains(&group) {
        return Err(RemotingError::invalid(
            "this address is only a name server: use a broker's address, which `mqadmin clusterList` shows",
        ));
    }
    Ok(group)
}

/// The queues of a topic on one broker, by id.
fn queues_in(server: &Server, topic: &str, group: BrokerGroupId) -> Result<Vec<Queue>> {
    let mut queues = server.broker.metadata().queues(topic)?;
    queues.retain(|queue| queue.broker == group);
    Ok(queues)
}

/// A response whose body has a value per queue.
fn offset_table<V: serde::Serialize>(entries: Vec<(MessageQueue, V)>) -> Command {
    Command::success().with_body(format!("{{\"offsetTable\":{}}}", queue_map(entries)))
}
