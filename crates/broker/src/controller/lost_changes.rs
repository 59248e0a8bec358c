//! The changes that a data group has applied, and that a rebuild of the catalog has lost (ADR 0072).

use std::time::Duration;

use duolog_state::command::{CatalogCommand, Command, PartitionCommand};
use duolog_state::rows::TopicRow;
use duolog_state::{StateError, TableReader, reader};
use duolog_types::{BrokerGroupId, FlushPolicy, TopicId};
use tokio::time::Instant;

use crate::controller::Controller;
use crate::error::ItemResult;
use crate::replica::Replica;

const TIMEOUT: Duration = Duration::from_secs(5);

/// Repeats lost deletions and config changes in the catalog. Deletes the topics whose creation is lost, because they have no name.
pub(super) async fn repair(controller: &Controller, group: &Replica) -> ItemResult<()> {
    let commands = find(&*controller.replicas.system().tables(), &*group.tables())?;
    for (topic_id, change, command) in commands {
        tracing::warn!(broker_group = %group.id(), %topic_id, change, "the rebuilt catalog lacks a change of a topic");
        let target = if matches!(command, Command::Catalog(_)) { BrokerGroupId::SYSTEM } else { group.id() };
        controller.replicas.propose(target, &command, FlushPolicy::Now, Instant::now() + TIMEOUT).await?;
    }
    Ok(())
}

fn find(
    system: &dyn TableReader,
    group: &dyn TableReader,
) -> Result<Vec<(TopicId, &'static str, Command)>, StateError> {
    let Some(rebuild) = reader::rebuilds(system)?.pop() else { return Ok(Vec::new()) };
    let mut commands = Vec::new();
    for (id, row) in reader::hosted_topics(group)? {
        let (TopicRow::Live { catalog_version, .. } | TopicRow::Deleted { catalog_version }) = row;
        // The local catalog may not have applied a later change yet.
        if catalog_version >= rebuild.catalog_version {
            continue;
        }
        let (change, command) = match (row, reader::topic_by_id(system, id)?) {
            (TopicRow::Live { config, .. }, Some(topic)) if topic.version < catalog_version => {
                let expected_version = topic.version;
                ("configs", Command::Catalog(CatalogCommand::AlterTopicConfig { id, config, expected_version }))
            }
            (TopicRow::Live { .. }, None) if reader::deleted_topic(system, id)?.is_none() => {
                ("creation", Command::Partitions(PartitionCommand::DeleteTopic { topic_id: id, catalog_version }))
            }
            (TopicRow::Deleted { .. }, Some(_)) => ("deletion", Command::Catalog(CatalogCommand::DeleteTopic { id })),
            _ => continue,
        };
        commands.push((id, change, command));
    }
    Ok(commands)
}

#[cfg(test)]
mod tests {
    use duolog_state::{AppliedEntry, EntryKind, Machine, MemoryTables};
    use duolog_types::{FeatureLevel, LogIndex, Term, TimestampMs, TopicConfig, limits};

    use super::*;

    fn applied(commands: &[Command]) -> MemoryTables {
        let mut machine = Machine::open(MemoryTables::new()).unwrap();
        for (command, index) in commands.iter().zip((0..).map(LogIndex)) {
            let body = command.encode(FeatureLevel::LATEST);
            machine.apply(&[AppliedEntry { index, term: Term(1), kind: EntryKind::Command, body }]).unwrap();
        }
        machine.tables().clone()
    }

    #[test]
    fn only_changes_from_before_a_rebuild_are_lost() {
        let (host, config) = (BrokerGroupId(1), TopicConfig::default);
        let coordinator_slots = vec![host; limits::COORDINATOR_SLOTS as usize];
        let init = CatalogCommand::InitCluster { cluster_id: "c".into(), data_groups: vec![host], coordinator_slots };
        // Topic n has the version n.
        let topics = (2..=4).map(|n| CatalogCommand::CreateTopic {
            name: format!("t{n}"),
            id: TopicId([n; 16]),
            partitions: vec![host],
            config: config(),
            timestamp: TimestampMs(0),
        });
        let system =
            [Command::CatalogBatch([init].into_iter().chain(topics).collect()), Command::Rebuild(TimestampMs(1))];
        let upsert = |n, catalog_version| PartitionCommand::UpsertTopic {
            topic_id: TopicId([n; 16]),
            catalog_version,
            partitions: vec![0],
            config: config(),
        };
        let delete = PartitionCommand::DeleteTopic { topic_id: TopicId([4; 16]), catalog_version: 6 };
        let changes = vec![upsert(2, 2), upsert(3, 5), delete, upsert(5, 7), upsert(6, u64::MAX)];
        let group = applied(&[Command::PartitionsBatch(changes)]);
        assert_eq!(find(&applied(&system[..1]), &group).unwrap(), []);
        let found = find(&applied(&system), &group).unwrap().into_iter().map(|(id, change, _)| (id.0[0], change));
        assert_eq!(Vec::from_iter(found), [(3, "configs"), (4, "deletion"), (5, "creation")]);
    }
}
