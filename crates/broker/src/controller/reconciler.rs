//! Catalog tasks: initialization, loading, and propagation to data groups.

use std::sync::Arc;
use std::time::Duration;

use duolog_replication::{CommandResponse, MemberView};
use duolog_state::Response;
use duolog_state::command::{CatalogCommand, ClusterNode, Command, PartitionCommand};
use duolog_state::rows::TopicRow;
use duolog_state::{StateError, reader};
use duolog_types::{BrokerGroupId, DEFAULT_LISTENER, Endpoint, FlushPolicy, Protocol, limits};

use crate::controller::Controller;
use crate::metadata::image::MetadataImage;
use crate::replica::Replica;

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

/// Commands that bring a data group up to date. Deletions come first, so that a recreated topic is not confused with
/// its predecessor.
fn missing(catalog: &MetadataImage, group: &Replica) -> Result<Vec<Command>, StateError> {
    let tables = group.tables();
    let mut commands = Vec::new();
    for (id, row) in reader::hosted_topics(&*tables)? {
        // A topic from a newer catalog version than the local one is unknown here, not deleted.
        let gone = matches!(row, TopicRow::Live { catalog_version, .. } if catalog_version <= catalog.version)
            && catalog.by_id(id).is_none();
        if gone {
            let catalog_version = catalog.version;
            commands.push(Command::Partitions(PartitionCommand::DeleteTopic { topic_id: id, catalog_version }));
        }
    }
    for (topic, partitions) in catalog.hosted_by(group.id()) {
        let known = match reader::hosted_topic(&*tables, topic.id)? {
            Some(TopicRow::Live { catalog_version, .. }) => catalog_version >= topic.row.version,
            Some(TopicRow::Deleted { .. }) => true,
            None => false,
        };
        if !known {
            commands.push(Command::Partitions(PartitionCommand::UpsertTopic {
                topic_id: topic.id,
                catalog_version: topic.row.version,
                partitions,
                config: topic.row.config.clone(),
            }));
        }
    }
    Ok(commands)
}

/// Proposes catalog changes to a data group that this node leads. Idempotent by topic id and catalog version.
pub(crate) async fn reconcile(controller: Controller, group: Arc<Replica>) {
    let mut catalog = controller.metadata.subscribe_catalog();
    let mut serving = group.subscribe_serving();
    // The term and catalog version that were last found in sync; only this task changes the group's topics.
    let mut complete = None;
    loop {
        catalog.mark_unchanged();
        let (term, known) = (*serving.borrow_and_update(), controller.metadata.catalog());
        let current = term.map(|term| (term, known.version));
        if current.is_some() && current != complete {
            match missing(&known, &group) {
                Ok(commands) if commands.is_empty() => complete = current,
                Ok(commands) => {
                    for command in commands {
                        if let Err(error) = group.group().propose_command(command.encode(), FlushPolicy::Now).await {
                            tracing::debug!(broker_group = %group.id(), %error, "failed to propagate a catalog change; retrying");
                            break;
                        }
                    }
                }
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
