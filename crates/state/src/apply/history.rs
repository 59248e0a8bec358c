//! The events that changes of the catalog add to the event history. A change without an effect has none.

use duolog_types::events::{Event, ValueChange};
use duolog_types::topology::{Placement, ReplicaId, Topology};
use duolog_types::{BrokerGroupId, ClientQuotas, NodeId, QuotaEntity};

use super::context::Context;

pub(super) fn record_changes(
    context: &mut Context<'_>,
    changes: Vec<ValueChange>,
    event: impl FnOnce(Vec<ValueChange>) -> Event,
) {
    if !changes.is_empty() {
        context.record(event(changes));
    }
}

/// The quotas of an entity, with Kafka's keys and values.
pub(super) fn rates(quotas: &ClientQuotas, entity: &QuotaEntity) -> Vec<(&'static str, f64)> {
    let rates = quotas.iter().filter(|(other, _)| *other == entity).flat_map(|(_, rates)| rates);
    rates.map(|(kind, rate)| (kind.key(), kind.value_of(*rate))).collect()
}

/// Records what differs between two topologies, except their splits.
pub(super) fn record_topology(context: &mut Context<'_>, old: &Topology, new: &Topology) {
    if old.version > 0 {
        record_changes(context, ValueChange::between(settings(old), settings(new)), Event::ClusterAltered);
    }
    for (&node, record) in &new.nodes {
        if !old.is_member(node, &record.member.incarnation) {
            context.record(Event::NodeJoined { node, is_replacement: old.nodes.contains_key(&node) });
        }
    }
    for (&group, placement) in &new.groups {
        match old.groups.get(&group) {
            Some(before) => record_move(context, group, before, placement),
            None => context.record(Event::GroupAdded { group, nodes: nodes(&placement.replicas) }),
        }
    }
    for &node in old.nodes.keys().filter(|node| !new.nodes.contains_key(node)) {
        context.record(Event::NodeRemoved(node));
    }
}

fn record_move(context: &mut Context<'_>, group: BrokerGroupId, old: &Placement, new: &Placement) {
    let current = nodes(&new.replicas);
    match &new.moving {
        Some(moving) if new.epoch != old.epoch => {
            context.record(Event::MoveStarted {
                group,
                from: current,
                to: nodes(&moving.target),
                reason: moving.reason,
            });
        }
        None if old.moving.is_some() => context.record(Event::MoveCompleted { group, nodes: current }),
        Some(_) | None => {}
    }
}

fn settings(topology: &Topology) -> [(&'static str, String); 5] {
    [
        ("replication_factor", topology.replication_factor.to_string()),
        ("feature_level", topology.feature_level.to_string()),
        ("balancer.paused", topology.balancer.is_paused.to_string()),
        ("balancer.throttle_bytes_per_second", topology.balancer.throttle_bytes_per_second.to_string()),
        ("balancer.replace_after_ms", topology.balancer.replace_after_ms.to_string()),
    ]
}

/// Records the change of a cluster-wide switch.
pub(super) fn record_switch(context: &mut Context<'_>, key: &str, old: bool, new: bool) {
    record_changes(context, ValueChange::between([(key, old)], [(key, new)]), Event::ClusterAltered);
}

fn nodes(replicas: &[ReplicaId]) -> Vec<NodeId> {
    replicas.iter().map(|replica| replica.node()).collect()
}
