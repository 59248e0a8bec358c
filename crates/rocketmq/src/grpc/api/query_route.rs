//! QueryRoute: one queue per partition, at its leader, plus a fallback if one node leads them all. Never creates a
//! topic.

use duolog_broker::api::{PartitionView, TopicRef, TopicView};
use duolog_types::{NodeId, TopicPermission};

use crate::grpc::names;
use crate::grpc::protocol::error_codes::RequestError;
use crate::grpc::protocol::validator::accepted;
use crate::grpc::request_context::RequestContext;
use crate::grpc::routing::addresses::Addresses;
use crate::grpc::server_state::ServerState;
use crate::proto::{Broker, MessageQueue, Permission, QueryRouteRequest, QueryRouteResponse, Resource};

pub(crate) async fn handle(
    server: ServerState,
    context: RequestContext,
    request: QueryRouteRequest,
) -> Result<QueryRouteResponse, RequestError> {
    let topic = server.broker.metadata().topic(&TopicRef::Name(names::topic(request.topic.as_ref())?))?;
    server.broker.metadata().record_rocketmq_client();
    let addresses = Addresses::new(&server.broker.metadata().cluster().nodes, &context, request.endpoints);
    let resource = request.topic.unwrap_or_default();
    let queues = topic.partitions.iter().map(|partition| queue(&server, &addresses, &resource, &topic, partition));
    let message_queues = queues.chain(fallback_queue(&server, &addresses, &resource, &topic)).collect();
    Ok(QueryRouteResponse { message_queues, status: None })
}

/// If one node has all write queues, lists the first of them at a second node too. Clients refresh the route only every
/// 30 seconds and would otherwise have no node to fail over to.
fn fallback_queue(
    server: &ServerState,
    addresses: &Addresses,
    resource: &Resource,
    topic: &TopicView,
) -> Option<MessageQueue> {
    let mut written = topic.partitions.iter().filter(|partition| partition.access.rocketmq.may_write);
    let first = written.next().or(topic.partitions.first())?;
    let only = node_for(server, first);
    if written.any(|partition| node_for(server, partition) != only) {
        return None;
    }
    let beyond_cut = server.broker.metadata().voters_beyond_cut(first.broker_group);
    let others = first.replicas.iter().copied().filter(|node| *node != only && addresses.of(*node).is_some());
    // A message group may hash to this queue, so it avoids a node that is about to stop. An unreachable node is better than
    // none, because a cut may just have begun.
    let other = others.min_by_key(|node| {
        let is_unreachable = first.unreachable_replicas.contains(node);
        (!beyond_cut.contains(node), is_unreachable, server.broker.metadata().avoids_leadership(*node))
    })?;
    let id = i32::try_from(first.partition).unwrap_or(i32::MAX);
    Some(queue_of(server, addresses, resource, topic, id, other))
}

fn queue(
    server: &ServerState,
    addresses: &Addresses,
    resource: &Resource,
    topic: &TopicView,
    partition: &PartitionView,
) -> MessageQueue {
    let id = i32::try_from(partition.partition).unwrap_or(i32::MAX);
    queue_of(server, addresses, resource, topic, id, node_for(server, partition))
}

/// The node to which clients send the requests of a partition.
fn node_for(server: &ServerState, partition: &PartitionView) -> NodeId {
    let beyond_cut = server.broker.metadata().voters_beyond_cut(partition.broker_group).first().copied();
    // Without a leader any replica will do, because it waits for the next leader.
    let node = beyond_cut.or(partition.leader).or_else(|| partition.reachable_replicas().next());
    node.unwrap_or_else(|| server.broker.node_id())
}

/// A queue at a node.
pub(super) fn queue_of(
    server: &ServerState,
    addresses: &Addresses,
    resource: &Resource,
    topic: &TopicView,
    id: i32,
    leader: NodeId,
) -> MessageQueue {
    let own = || addresses.of(server.broker.node_id());
    let mut queue = MessageQueue {
        topic: Some(resource.clone()),
        id,
        broker: Some(Broker {
            name: broker_name(leader),
            id: 0,
            // A node that lacks the client's listener is reached through this one.
            endpoints: addresses.of(leader).or_else(own).cloned(),
        }),
        accept_message_types: accepted(topic.config.message_type()).iter().map(|kind| i32::from(*kind)).collect(),
        ..MessageQueue::default()
    };
    let position = topic.partitions.binary_search_by_key(&id, |partition| partition.partition.cast_signed());
    let permission = position.map_or(TopicPermission::READ_WRITE, |at| topic.partitions[at].access.rocketmq);
    queue.set_permission(match (permission.may_read, permission.may_write) {
        (true, true) => Permission::ReadWrite,
        (true, false) => Permission::Read,
        (false, true) => Permission::Write,
        (false, false) => Permission::None,
    });
    queue
}

const BROKER_NAME_PREFIX: &str = "node-";

/// A node's broker name in routes.
fn broker_name(node: NodeId) -> String {
    format!("{BROKER_NAME_PREFIX}{node}")
}

/// Parses a broker name.
pub(super) fn node_named(name: &str) -> Option<NodeId> {
    name.strip_prefix(BROKER_NAME_PREFIX)?.parse().ok().map(NodeId)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broker_names_round_trip() {
        assert_eq!(node_named(&broker_name(NodeId(12))), Some(NodeId(12)));
        assert_eq!((node_named("node-x"), node_named("12"), node_named("")), (None, None, None));
    }
}
