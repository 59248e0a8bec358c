//! Applies the catalog's steps of a split.

use duolog_types::events::Event;
use duolog_types::split::{SplitIntent, SplitPoint};
use duolog_types::topology::{BROKER_GROUPS_MAX, MoveReason, NodeRecord, Topology};
use duolog_types::{BrokerGroupId, LogIndex, limits};

use crate::apply::catalog_version::bump_version;
use crate::apply::context::Context;
use crate::apply::history;
use crate::command::{Response, SplitCommand};
use crate::event::CatalogChange;
use crate::rows::CatalogTopic;
use crate::tables::{TableId, TableReader};
use crate::{StateError, keys, reader};

pub(in crate::apply) fn apply(context: &mut Context<'_>, command: SplitCommand) -> Result<Response, StateError> {
    let mut topology = reader::topology(&context.tables)?;
    let before = topology.splits.clone();
    let response = match command {
        SplitCommand::Begin { intent, expected_version } => {
            begin(&context.tables, &mut topology, *intent, expected_version)?
        }
        SplitCommand::Switch { child, index } => switch(context, &mut topology, child, index)?,
        SplitCommand::Restore { intent, index } => restore(context, &mut topology, *intent, index)?,
        SplitCommand::SetManual(is_manual) => {
            topology.splits.is_manual = is_manual;
            Response::Ok
        }
    };
    if topology.splits != before {
        history::record_switch(context, "splits.automatic", !before.is_manual, !topology.splits.is_manual);
        if let (None, Some(intent)) = (&before.intent, &topology.splits.intent) {
            let partitions = intent.partitions.len();
            context.record(Event::SplitStarted { parent: intent.parent, partitions, reason: intent.reason });
        }
        topology.version += 1;
        context.put(TableId::Catalog, keys::TOPOLOGY.to_vec(), &topology);
        context.put(TableId::Catalog, keys::SPLITS.to_vec(), &topology.splits);
    }
    Ok(response)
}

fn begin(
    tables: &dyn TableReader,
    topology: &mut Topology,
    intent: SplitIntent,
    expected: u64,
) -> Result<Response, StateError> {
    if topology.splits.intent.as_ref() == Some(&intent) {
        return Ok(Response::Ok);
    }
    if topology.version != expected {
        return Ok(Response::VersionConflict { found: topology.version, expected });
    }
    if let Err(reason) = check_intent(topology, &intent) {
        return Ok(Response::Invalid(reason));
    }
    for of_topic in intent.partitions.chunk_by(|a, b| a.topic == b.topic) {
        // A topic can be deleted at any step.
        let Some(topic) = reader::topic_by_id(tables, of_topic[0].topic)? else { continue };
        if topic.name == limits::OFFSETS_TOPIC {
            return Ok(Response::Invalid(format!("the partitions of {} stay with their coordinators", topic.name)));
        }
        if let Some(tp) = of_topic.iter().find(|tp| topic.partitions.get(tp.partition as usize) != Some(&intent.parent))
        {
            let partition = tp.partition;
            let name = &topic.name;
            let parent = intent.parent;
            return Ok(Response::Invalid(format!(
                "partition {partition} of topic {name} is not in broker group {parent}"
            )));
        }
    }
    decide(topology, intent);
    Ok(Response::Ok)
}

fn decide(topology: &mut Topology, intent: SplitIntent) {
    let numbers = intent.placement.all().map(|replica| replica.number().saturating_add(1));
    topology.next_replica_number = numbers.fold(topology.next_replica_number, u32::max);
    topology.splits.intent = Some(intent);
}

fn restore(
    context: &mut Context<'_>,
    topology: &mut Topology,
    intent: SplitIntent,
    index: LogIndex,
) -> Result<Response, StateError> {
    let child = intent.child;
    if topology.groups.contains_key(&child) {
        return Ok(Response::Unchanged);
    }
    if let Some(other) = topology.splits.intent.as_ref().filter(|other| other.child != child) {
        return Ok(Response::Invalid(wait_for(other.parent)));
    }
    let nodes = Vec::from_iter(intent.placement.all().map(|replica| replica.node()));
    decide(topology, intent.clone());
    register_founders(topology, &intent);
    // The catalog has also lost the groups before the child. They start empty.
    while topology.groups.len() < child.0 as usize {
        topology.add_group(&nodes);
    }
    switch(context, topology, child, index)
}

/// Every placed replica must be on a member. A founder is none if it was declared lost, or if the catalog has lost its admission.
fn register_founders(topology: &mut Topology, intent: &SplitIntent) {
    for (replica, member) in &intent.placement.founders {
        topology.nodes.entry(replica.node()).or_insert_with(|| NodeRecord {
            member: member.clone(),
            first_replica_number: replica.number(),
            is_drained: false,
            is_leaving: true,
        });
    }
}

fn check_intent(
    topology: &Topology,
    SplitIntent { parent, child, partitions, .. }: &SplitIntent,
) -> Result<(), String> {
    if let Some((splitting, _)) = topology.running_split() {
        return Err(wait_for(splitting));
    }
    let Some(placement) = topology.groups.get(parent).filter(|_| !parent.is_system()) else {
        return Err(format!("broker group {parent} is not a data group"));
    };
    if placement.moving.is_some() {
        return Err(format!("broker group {parent} is moving: wait until the move has ended"));
    }
    if child.0 as usize != topology.groups.len() || child.0 >= BROKER_GROUPS_MAX {
        return Err(format!("broker group {child} is not the next free one below {BROKER_GROUPS_MAX}"));
    }
    if partitions.is_empty() || !partitions.is_sorted_by(|a, b| a < b) {
        return Err("the partitions of a split: expected at least one, ascending".to_owned());
    }
    Ok(())
}

fn switch(
    context: &mut Context<'_>,
    topology: &mut Topology,
    child: BrokerGroupId,
    index: LogIndex,
) -> Result<Response, StateError> {
    if topology.splits.children.contains_key(&child) {
        return Ok(Response::Ok);
    }
    let Some(mut cluster) = reader::cluster(&context.tables)? else { return Ok(Response::ClusterNotInitialized) };
    let Some(intent) = topology.splits.intent.take_if(|intent| intent.child == child) else {
        return Ok(Response::Invalid(format!("no split creates broker group {child}")));
    };
    let last = cluster.data_groups.last().copied();
    cluster.data_groups.extend(topology.data_groups().filter(|group| Some(*group) > last).chain([child]));
    context.put(TableId::Catalog, keys::CLUSTER.to_vec(), &cluster);
    // The new version makes the child create the partitions that its parent had not created yet.
    let version = bump_version(context, CatalogChange::Cluster)?;
    for of_topic in intent.partitions.chunk_by(|a, b| a.topic == b.topic) {
        let id = of_topic[0].topic;
        let Some(mut topic) = reader::topic_by_id(&context.tables, id)? else { continue };
        for tp in of_topic {
            if let Some(host) = topic.partitions.get_mut(tp.partition as usize) {
                *host = child;
            }
        }
        context.put(TableId::Catalog, keys::catalog_topic(id), &CatalogTopic { version, ..topic });
    }
    if !context.level.is_legacy() {
        register_founders(topology, &intent);
    }
    context.record(Event::SplitCompleted { parent: intent.parent, child });
    topology.groups.insert(child, intent.placement);
    topology.splits.children.insert(child, SplitPoint { parent: intent.parent, index });
    Ok(Response::Ok)
}

/// While a split runs, no group is added, and only a rebuild moves the parent or the child.
pub(in crate::apply) fn check_topology(before: &Topology, after: &Topology) -> Result<(), String> {
    let Some((parent, child)) = before.running_split() else { return Ok(()) };
    let starts_move = |group: BrokerGroupId| {
        let (Some(old), Some(new)) = (before.groups.get(&group), after.groups.get(&group)) else { return false };
        let is_rebuild = |reason: MoveReason| reason == MoveReason::Repair && new.replicas.len() == 1;
        new.epoch != old.epoch && new.moving.as_ref().is_some_and(|moving| !is_rebuild(moving.reason))
    };
    if after.groups.len() > before.groups.len() || starts_move(parent) || starts_move(child) {
        return Err(wait_for(parent));
    }
    Ok(())
}

fn wait_for(parent: BrokerGroupId) -> String {
    format!("broker group {parent} is splitting: wait until the split has ended")
}
