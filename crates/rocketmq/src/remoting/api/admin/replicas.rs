//! The replicas of brokers, in the terms of RocketMQ's controller mode.
//!
//! The system group stands for the controller, a node id for a broker id, a Raft term for an epoch, and a log index for a
//! commit-log offset.

use std::collections::{BTreeMap, BTreeSet};

use duolog_broker::BrokerError;
use duolog_types::{AclOperation, BrokerGroupId, NodeId, Protocol};
use serde_json::{Value, json};

use super::data_group;
use crate::remoting::access;
use crate::remoting::protocol::command::Command;
use crate::remoting::protocol::error::Result;
use crate::remoting::protocol::json::broker_name;
use crate::remoting::request::Request;
use crate::remoting::routing::at_leader;
use crate::remoting::server_state::Server;

/// The address of a broker at a node, for the client's listener. That of the system group is the name server's.
fn address(server: &Server, request: &Request, node: NodeId, group: BrokerGroupId) -> Option<String> {
    let node = server.broker.metadata().cluster().nodes.into_iter().find(|view| view.id == node)?;
    let endpoint = node.endpoint(Protocol::Remoting, &request.origin.session.listener)?;
    Some(if group == BrokerGroupId::SYSTEM { endpoint.address() } else { endpoint.of_broker_group(group).address() })
}

pub(in crate::remoting) async fn ha_status(server: &Server, request: &Request) -> Result<Command> {
    access::require_cluster(server, request, AclOperation::Describe)?;
    let group = data_group(server, request)?;
    at_leader(server, request, group, || followers(server, request, group)).await
}

/// As in RocketMQ, a follower without a connection is omitted.
async fn followers(server: &Server, request: &Request, group: BrokerGroupId) -> Result<Command> {
    let status = server.broker.replication().group_status(group).await;
    let own = server.broker.node_id().0;
    let mut replicas =
        status.filter(|status| status.leader == Some(own)).ok_or(BrokerError::LeaderNotAvailable)?.replicas;
    let end = replicas.iter().find(|replica| replica.node_id == own).and_then(|leader| leader.last_index).unwrap_or(0);
    replicas.retain(|replica| replica.node_id != own && replica.reachable);
    let connections = replicas.iter().map(|replica| {
        let index = replica.last_index.unwrap_or(0).min(end);
        json!({
            "addr": address(server, request, NodeId(replica.node_id), group),
            "slaveAckOffset": index,
            "transferFromWhere": index,
            "diff": end - index,
            "inSync": replica.in_sync,
        })
    });
    Ok(Command::success().with_json(&json!({
        "master": true,
        "masterCommitLogMaxOffset": end,
        "inSyncSlaveNums": replicas.iter().filter(|replica| replica.in_sync).count(),
        "haConnectionInfo": connections.collect::<Vec<Value>>(),
    })))
}

pub(in crate::remoting) async fn controller(server: &Server, request: &Request) -> Result<Command> {
    access::require_cluster(server, request, AclOperation::Describe)?;
    let cluster = server.broker.metadata().cluster();
    let name_server = |node| address(server, request, node, BrokerGroupId::SYSTEM);
    let leader = cluster.controller.ok_or(BrokerError::LeaderNotAvailable)?;
    let peers: Vec<String> =
        cluster.nodes.iter().filter_map(|node| Some(format!("{}:{}", node.id, name_server(node.id)?))).collect();
    Ok(Command::success()
        .with("group", &server.config.cluster_name)
        .with("controllerLeaderId", leader)
        .with("controllerLeaderAddress", name_server(leader).ok_or(BrokerError::LeaderNotAvailable)?)
        .with("isLeader", leader == server.broker.node_id())
        .with("peers", peers.join(";")))
}

/// The in-sync replicas of the named brokers, as Kafka clients of this node see them.
pub(in crate::remoting) async fn sync_state(server: &Server, request: &Request) -> Result<Command> {
    access::require_cluster(server, request, AclOperation::Describe)?;
    let names: BTreeSet<String> = request.command.json()?;
    let mut table = BTreeMap::new();
    for group in server.broker.metadata().brokers()? {
        let name = broker_name(group);
        if !names.contains(&name) {
            continue;
        }
        let describe = |node: &NodeId| {
            json!({
                "brokerName": name,
                "brokerId": node.0,
                "brokerAddress": address(server, request, *node, group),
                "alive": *node == server.broker.node_id() || server.broker.metadata().is_reachable(*node),
            })
        };
        let route = server.broker.replication().route(group);
        let in_sync = route.in_sync;
        let mut others = route.replicas;
        others.retain(|node| !in_sync.contains(node));
        let state = json!({
            "masterBrokerId": route.leader.map(|node| node.0),
            "masterAddress": route.leader.and_then(|node| address(server, request, node, group)),
            "masterEpoch": route.term.leader_epoch().0,
            "syncStateSetEpoch": route.term.leader_epoch().0,
            "inSyncReplicas": in_sync.iter().map(describe).collect::<Vec<Value>>(),
            "notInSyncReplicas": others.iter().map(describe).collect::<Vec<Value>>(),
        });
        table.insert(name, state);
    }
    Ok(Command::success().with_json(&json!({ "replicasInfoTable": table })))
}
