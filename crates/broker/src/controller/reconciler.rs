//! Catalog tasks: initialization, loading, and propagation to data groups.

use std::sync::Arc;
use std::time::Duration;

use duolog_replication::{CommandResponse, MemberView, ProposeError};
use duolog_state::Response;
use duolog_state::command::{CatalogCommand, ClusterNode, Command, PartitionCommand};
use duolog_state::rows::TopicRow;
use duolog_state::{StateError, reader};
use duolog_types::{BrokerGroupId, DEFAULT_LISTENER, Endpoint, FlushPolicy, Protocol, Term, limits};

use crate::controller::Controller;
use crate::controller::batch::CommandBatch;
use crate::metadata::image::MetadataImage;
use crate::replica::Replica;
use crate::replica::catalog_journal::CatalogDelta;

/// Fallback poll interval, in case a wakeup is lost.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The system group's leader writes the first entry of the catalog.
pub(crate) async fn initialize_catalog(controller: Controller) {
    let system = controller.replicas.system();
    let mut serving = system.subscribe_serving();
    loop {
        let serves = serving.borrow_and_update().is_some();
        if serves && !controller.metadata.catalog().initialized {
            propose_first_entry(&controller).await;
        }
        // A proposal that was rejected for lack of a lease is retried in the same term.
        let is_done = !serves || controller.metadata.catalog().initialized;
        let wait = if is_done { Duration::MAX } else { POLL_INTERVAL };
        if let Ok(Err(_)) = tokio::time::timeout(wait, serving.changed()).await {
            return;
        }
    }
}

async fn propose_first_entry(controller: &Controller) {
    let data_groups: Vec<BrokerGroupId> = controller
        .replicas
        .all()
        .map(|replica| replica.id())
        .filter(|id| controller.replicas.is_data_group(*id))
        .collect();
    let slots = (0..limits::COORDINATOR_SLOTS as usize).map(|slot| data_groups[slot % data_groups.len()]).collect();
    let node = |view: MemberView| {
        let kafka = Endpoint::find(&view.member.endpoints, Protocol::Kafka, DEFAULT_LISTENER);
        ClusterNode { id: view.node_id, kafka_port: kafka.map_or(0, |kafka| kafka.port), host: view.member.host }
    };
    let nodes = controller.replicas.system().group().members().into_iter().map(node).collect();
    let command = Command::Catalog(CatalogCommand::InitCluster {
        cluster_id: controller.replicas.cluster.identity().get().cluster_id.unwrap_or_default(),
        nodes,
        data_groups,
        coordinator_slots: slots,
    });
    match controller.replicas.system().group().propose_command(command.encode(), FlushPolicy::Now).await {
        Ok((_, CommandResponse(Response::ClusterInitialized { .. }))) => tracing::info!("initialized the catalog"),
        Ok((_, other)) => tracing::error!(response = %other, "the catalog rejected its first entry"),
        Err(error) => tracing::info!(%error, "the catalog is not initialized yet; retrying"),
    }
}

/// Commands that bring a data group up to date, in the topics of `delta` or else in all. Deletions come first, so that
/// a recreated topic is not confused with its predecessor.
fn missing(
    catalog: &MetadataImage,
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
    let (mut commands, mut upserts) = (Vec::new(), Vec::new());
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
            // A topic from a newer catalog version than the local one is unknown here, not deleted.
            None if hosted_version.is_some_and(|version| version <= catalog.version) => {
                commands.push(PartitionCommand::DeleteTopic { topic_id, catalog_version: catalog.version });
            }
            Some(_) | None => {}
        }
    }
    commands.append(&mut upserts);
    Ok(commands)
}

/// Proposes commands in order, and waits until they are applied.
async fn propagate(group: &Replica, commands: Vec<PartitionCommand>) -> Result<(), ProposeError> {
    let mut commands = commands.into_iter().peekable();
    while commands.peek().is_some() {
        let mut batch = CommandBatch::new(Command::PartitionsBatch);
        while !batch.is_full()
            && let Some(command) = commands.next()
        {
            batch.push(command);
        }
        group.group().propose_command(batch.finish().encode(), FlushPolicy::Now).await?;
    }
    Ok(())
}

/// Proposes catalog changes to a data group that this node leads. Idempotent by topic id and catalog version.
pub(crate) async fn reconcile(controller: Controller, group: Arc<Replica>) {
    let mut catalog = controller.metadata.subscribe_catalog();
    let mut serving = group.subscribe_serving();
    // The term and the image that the group is known to match; only this task changes the group's topics.
    let mut complete: Option<(Term, Arc<MetadataImage>)> = None;
    loop {
        catalog.mark_unchanged();
        let (term, image) = (*serving.borrow_and_update(), controller.metadata.catalog());
        let before = complete.take().filter(|(known, _)| Some(*known) == term);
        if let Some(term) = term {
            let delta = before.and_then(|(_, before)| controller.metadata.delta(&before, &image));
            match missing(&image, &group, delta) {
                Ok(commands) => match propagate(&group, commands).await {
                    Ok(()) => complete = Some((term, image)),
                    Err(error) => {
                        tracing::debug!(broker_group = %group.id(), %error, "failed to propagate a catalog change; retrying");
                    }
                },
                Err(error) => {
                    tracing::error!(broker_group = %group.id(), %error, "failed to read the broker group's topics")
                }
            }
        }
        let woken = async {
            tokio::select! {
                changed = catalog.changed() => changed.is_ok(),
                changed = serving.changed() => changed.is_ok(),
            }
        };
        // A timeout also triggers a check.
        if let Ok(false) = tokio::time::timeout(POLL_INTERVAL, woken).await {
            return;
        }
    }
}
