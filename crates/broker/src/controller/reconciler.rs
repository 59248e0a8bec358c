//! Catalog tasks: initialization, loading, and propagation to data groups.

use std::sync::Arc;
use std::time::Duration;

use duolog_node::clock::until_tick;
use duolog_raft::group::proposals::ProposeError;
use duolog_state::command::{CatalogCommand, Command, PartitionCommand};
use duolog_state::rows::TopicRow;
use duolog_state::{Response, StateError, TableReader, reader};
use duolog_types::{BrokerGroupId, FeatureLevel, limits};

use crate::controller::Controller;
use crate::controller::batch::CommandBatch;
use crate::metadata::image::MetadataImage;
use crate::replica::Replica;
use crate::replica::catalog_journal::CatalogDelta;
use crate::replica::term::LeaderTerm;

/// Fallback poll interval, in case a wakeup is lost.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The system group's leader initializes the catalog, once the topology names the data groups.
pub(crate) async fn initialize_catalog(controller: Controller, term: Arc<LeaderTerm>) {
    let mut topology = controller.replicas.cluster.watch_topology();
    while !controller.metadata.catalog().initialized {
        let data_groups: Vec<BrokerGroupId> = topology.borrow_and_update().data_groups().collect();
        if !data_groups.is_empty() {
            propose_first_entry(&controller, &term, data_groups).await;
        }
        tokio::select! {
            biased;
            Ok(()) = topology.changed() => {}
            // A proposal that was rejected for lack of a lease is retried in the same term.
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
    }
}

async fn propose_first_entry(controller: &Controller, term: &LeaderTerm, data_groups: Vec<BrokerGroupId>) {
    let slots = (0..limits::COORDINATOR_SLOTS as usize).map(|slot| data_groups[slot % data_groups.len()]).collect();
    let command = Command::Catalog(CatalogCommand::InitCluster {
        cluster_id: controller.replicas.cluster.identity().get().cluster_id.unwrap_or_default(),
        data_groups,
        coordinator_slots: slots,
    });
    match term.propose(&command).await {
        Ok(Response::ClusterInitialized { .. }) => tracing::info!("initialized the catalog"),
        Ok(other) => tracing::error!(response = %other, "the catalog rejected its first entry"),
        Err(error) => tracing::info!(%error, "the catalog is not initialized yet; retrying"),
    }
}

/// Commands that bring a data group up to date, in the topics of `delta` or else in all. Deletions come first, so that
/// a recreated topic is not confused with its predecessor.
fn missing(
    catalog: &MetadataImage,
    system: &dyn TableReader,
    group: &Replica,
    delta: Option<CatalogDelta>,
) -> Result<Vec<PartitionCommand>, StateError> {
    let tables = group.tables();
    let ids = match delta {
        Some(delta) => delta.topics,
        None => {
            let hosted = reader::hosted_topics(&*tables)?.into_iter().map(|(id, _)| id);
            hosted.chain(catalog.topics().map(|topic| topic.id)).collect()
        }
    };
    let mut commands = Vec::new();
    let mut upserts = Vec::new();
    for topic_id in ids {
        let hosted_version = match reader::hosted_topic(&*tables, topic_id)? {
            Some(TopicRow::Live { catalog_version, .. }) => Some(catalog_version),
            Some(TopicRow::Deleted { .. }) => continue,
            None => None,
        };
        match catalog.by_id(topic_id) {
            Some(topic) if hosted_version < Some(topic.row.version) => {
                upserts.extend(topic.hosted_by(group.id()).map(|partitions| PartitionCommand::UpsertTopic {
                    topic_id,
                    catalog_version: topic.row.version,
                    partitions: partitions.to_vec(),
                    config: topic.row.config.clone(),
                }));
            }
            // A topic without a tombstone is newer than the local catalog.
            None if hosted_version.is_some() => {
                if let Some(deleted) = reader::deleted_topic(system, topic_id)? {
                    commands.push(PartitionCommand::DeleteTopic { topic_id, catalog_version: deleted.version });
                }
            }
            Some(_) | None => {}
        }
    }
    commands.append(&mut upserts);
    Ok(commands)
}

/// Raises a group to the catalog's level, then proposes commands in order, and waits until they are applied.
async fn propagate(
    term: &LeaderTerm,
    level: FeatureLevel,
    commands: Vec<PartitionCommand>,
) -> Result<(), ProposeError> {
    if term.replica.group().applied_level() < level {
        term.propose(&Command::RaiseLevel(level)).await?;
    }
    let mut commands = commands.into_iter().peekable();
    while commands.peek().is_some() {
        let mut batch = CommandBatch::new(Command::PartitionsBatch);
        while !batch.is_full()
            && let Some(command) = commands.next()
        {
            batch.push(command);
        }
        term.propose(&batch.finish()).await?;
    }
    Ok(())
}

/// Proposes catalog changes to a data group that this node leads. Idempotent by topic id and catalog version.
pub(crate) async fn reconcile(controller: Controller, term: Arc<LeaderTerm>) {
    let group = &term.replica;
    let mut catalog = controller.metadata.subscribe_catalog();
    // The image that the group is known to match; only this task changes the group's topics.
    let mut complete: Option<Arc<MetadataImage>> = None;
    loop {
        catalog.mark_unchanged();
        let image = controller.metadata.catalog();
        let delta = complete.take().and_then(|before| controller.metadata.delta(&before, &image));
        let changes = || {
            let system = controller.replicas.system().tables();
            // A rebuilt catalog must not overwrite the newer configs of this group, which the recovery is about to read.
            if reader::recovery(&*system)?.is_some_and(|recovery| recovery.lacks_changes_at(image.version)) {
                return Ok(None);
            }
            Ok::<_, StateError>(Some((reader::feature_level(&*system)?, missing(&image, &*system, group, delta)?)))
        };
        match changes() {
            Ok(None) => {}
            Ok(Some((level, commands))) => match propagate(&term, level, commands).await {
                Ok(()) => {
                    controller.reconciled.raise(group.id(), image.version);
                    complete = Some(image);
                }
                Err(error) => {
                    tracing::debug!(broker_group = %group.id(), %error, "failed to propagate a catalog change; retrying");
                }
            },
            Err(error) => {
                tracing::error!(broker_group = %group.id(), %error, "failed to read the broker group's topics")
            }
        }
        // A timeout also triggers a check.
        if let Ok(Err(_)) = tokio::time::timeout(until_tick(POLL_INTERVAL), catalog.changed()).await {
            return;
        }
    }
}
