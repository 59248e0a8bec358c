//! An operator who reads the event history on random nodes, during the faults.
//!
//! - Every running node responds, also without a quorum.
//! - A node has each change of the catalog that it has applied, or a hole for it.
//! - Undoing a node's events from its catalog finds each new value, and ends with no topic. A missing, repeated or
//!   uncommitted change breaks that chain.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Result, ensure};
use duolog_broker::Broker;
use duolog_events::Selection;
use duolog_simulator::Random;
use duolog_state::reader;
use duolog_state::tables::MemoryTables;
use duolog_types::events::{Category, Description, EventId, Subject};
use duolog_types::{BrokerGroupId, LogIndex};
use tokio::time::{sleep, timeout};

use super::{Clients, Phase};
use crate::node::SimNode;
use crate::store::HAS_FORKED;

/// Longer than a node waits for the others.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(4);

/// Events of the catalog, by their entry and their position in it.
type Changes = BTreeMap<(LogIndex, u32), Description>;

pub async fn run(clients: Clients, mut random: Random) {
    let nodes = &clients.cluster.nodes;
    let mut known = Changes::new();
    // An injected bug must be found by its own check.
    while clients.phase.get() == Phase::Load && nodes[0].setup.bug.is_none() {
        let node = &nodes[clients.cluster.after(random.below(nodes.len() as u64) as usize)];
        if let Err(error) = check_changes(node, &mut known) {
            clients.report(format!("the event history of node {}: {error}", node.id));
            return;
        }
        if matches!(timeout(RESPONSE_TIMEOUT, node.call(shows_own_start)).await, Ok(Some(false))) {
            clients.report(format!("node {} does not show its own events", node.id));
        }
        sleep(random.ms(500..2_000)).await;
    }
}

async fn shows_own_start(broker: Broker) -> bool {
    let (timeline, _) = broker.cluster_events(Selection { category: Some(Category::Node), ..Selection::ALL }).await;
    let own = Subject::Node(broker.node_id());
    let has_failed = broker.fatal().borrow().is_some();
    has_failed || timeline.events.iter().any(|event| event.description.subject == own)
}

/// `known` has the changes that any node has shown so far.
fn check_changes(node: &SimNode, known: &mut Changes) -> Result<()> {
    if HAS_FORKED.load(Ordering::Relaxed) {
        return Ok(());
    }
    let Some(records) = node.inspect(|broker| broker.event_history().read(&Selection::ALL)) else { return Ok(()) };
    let Some(tables) = node.tables(BrokerGroupId::SYSTEM) else { return Ok(()) };
    let Some(applied) = reader::applied(&tables)? else { return Ok(()) };
    let mut own = Changes::new();
    let mut holes: Vec<Range<LogIndex>> = Vec::new();
    for record in records? {
        if let Subject::CatalogEntries { start, end } = record.description.subject {
            holes.push(start..end);
        } else if let EventId::Applied { group: BrokerGroupId::SYSTEM, index, position, .. } = record.id {
            let first = known.entry((index, position)).or_insert_with(|| record.description.clone());
            ensure!(*first == record.description, "entry {index} has {record:?}, and elsewhere {first:?}");
            let repeated = own.insert((index, position), record.description);
            ensure!(repeated.is_none(), "an event of entry {index} appears twice");
        }
    }
    for (key, event) in known.range(..=(applied.index, u32::MAX)) {
        let is_covered = own.contains_key(key) || holes.iter().any(|hole| hole.contains(&key.0));
        ensure!(is_covered, "entry {} is in no hole, and lacks the event {:?}", key.0, event.message);
    }
    // After a restart, the state may be older than the history.
    let start = holes.iter().map(|hole| hole.end).max().unwrap_or_default();
    own.retain(|(index, _), _| (start..=applied.index).contains(index));
    let remaining = undo(&tables, &own)?;
    ensure!(remaining.is_empty() || !holes.is_empty(), "no event has created the topics {remaining:?}");
    Ok(())
}

/// Returns the topics that existed before the changes.
fn undo(tables: &MemoryTables, changes: &Changes) -> Result<Vec<String>> {
    let mut topics: BTreeMap<String, BTreeMap<String, String>> = BTreeMap::new();
    for (_, topic) in reader::topics(tables)? {
        let configs = topic.config.explicit().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        topics.insert(topic.name, configs);
    }
    for event in changes.values().rev() {
        let Subject::Topic(name) = &event.subject else { continue };
        let is_deleted = event.name == "topic_deleted";
        ensure!(topics.contains_key(name) != is_deleted, "the catalog contradicts {event:?}");
        let configs = topics.entry(name.clone()).or_default();
        for change in &event.changes {
            let value = configs.remove(&change.key);
            ensure!(value == change.new, "{} was {value:?} after {event:?}", change.key);
            configs.extend(change.old.clone().map(|old| (change.key.clone(), old)));
        }
        if event.name == "topic_created" {
            ensure!(configs.is_empty(), "no event has set {configs:?} on topic {name}");
            topics.remove(name);
        }
    }
    Ok(topics.into_keys().collect())
}
