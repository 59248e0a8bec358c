//! Restores one topic of a backup into this cluster, by producing its committed records to a new topic.
//!
//! ```text
//!  catalog of the backup ─▶ create the topic, closed ─▶ per broker group: state, tiered runs, packs ─▶ open the topic
//! ```
//!
//! Invariant: clients can use the new topic only once it is complete. A failed job deletes it. A node that stops leaves it closed.
//! Deliberately absent: the old offsets, committed offsets, pending deferred messages, and resuming a job.

mod append;
mod checkpoint;
mod configs;
mod losses;
mod packs;
mod partition;
mod report;
mod restorer;

use std::collections::BTreeSet;
use std::time::Duration;

use duolog_bucket::Bucket;
use duolog_cluster::Backoff;
use duolog_cluster::backup::{self, Progress};
use duolog_state::reader;
use duolog_types::bucket::BackupSummary;
use duolog_types::{BrokerGroupId, TopicId};

use self::append::Target;
use self::checkpoint::Checkpoint;
use self::configs::{Configs, kept_group_hash};
use self::losses::Losses;
use self::report::Report;
use self::restorer::Restorer;
use super::service::BucketService;
use crate::backup::service::RestoreTopic;
use crate::bucket::BackupError;
use crate::clock::deadline;
use crate::controller::topics::{NewTopic, check_name};
use crate::error::BrokerError;

const CATALOG_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a step is retried. A job may have worked for hours, so it outlasts a restart of a leader or of the store.
const RETRY_TIME: Duration = Duration::from_secs(120);

/// Deletes the files of jobs that the last stop has ended.
pub(super) fn start(service: &BucketService) {
    checkpoint::remove_leftovers(&service.replicas.data_dir);
}

/// Rejects a new name before the job starts.
pub(super) fn check(service: &BucketService, request: &RestoreTopic) -> Result<(), BrokerError> {
    check_name(&request.new_name, true)?;
    match service.metadata.catalog().by_name(&request.new_name) {
        Ok(_) => Err(BrokerError::TopicExists(request.new_name.clone())),
        Err(_) => Ok(()),
    }
}

/// Returns what was copied and what was left out, one sentence each.
pub(super) async fn run(
    service: &BucketService,
    bucket: &Bucket,
    backup: &BackupSummary,
    request: &RestoreTopic,
    progress: &Progress,
) -> Result<Vec<String>, BackupError> {
    let (manifest, objects) = (backup::read_manifest(bucket, backup).await?, bucket.objects(&backup.prefix));
    let losses = Losses::new(request.accept_loss);
    manifest.describe_partial().map_or(Ok(()), |cause| losses.accept(cause))?;
    let not_found = || {
        let (id, topic) = (&backup.id, &request.topic);
        BackupError::NotFound(format!("backup {id} has no topic {topic}: choose a backup from a time when it existed"))
    };
    let system = manifest.group(BrokerGroupId::SYSTEM).ok_or_else(not_found)?;
    let (catalog, name) = (Checkpoint::download(&service.replicas, &objects, system).await?, request.topic.clone());
    let found = catalog.read(move |tables| Ok(reader::topic_by_name(tables, &name)?)).await?;
    let (source_id, source) = found.ok_or_else(not_found)?;

    let defaults = service.metadata.catalog().topic_defaults.config.clone();
    let hash = kept_group_hash(&source, service.replicas.cluster.feature_level(BrokerGroupId::SYSTEM));
    let configs = Configs::new(&source.config, hash, &defaults, service.replicas.topic_environment())?;
    let producer = service.controller.init_producer_id().await?;
    let topic = NewTopic {
        name: request.new_name.clone(),
        partitions: i32::try_from(source.partitions.len()).ok(),
        configs: configs.closed.explicit().map(|(key, value)| (key.to_owned(), Some(value.to_owned()))).collect(),
        ..NewTopic::default()
    };
    let id = service.controller.create_topics(vec![topic], CATALOG_TIMEOUT, false).await.swap_remove(0)?.id;

    let target = Target { partitions: service.partitions.clone(), topic: id, producer };
    let restorer =
        Restorer { manifest, objects, source: source_id, target, progress, losses, commits: Default::default() };
    let groups: BTreeSet<BrokerGroupId> = source.partitions.iter().copied().collect();
    let restored = async {
        let mut report = Report::default();
        for &group in &groups {
            let partitions: Vec<u32> =
                (0..).zip(&source.partitions).filter(|(_, host)| **host == group).map(|(number, _)| number).collect();
            restorer.restore_group(group, partitions, groups.last() == Some(&group), &mut report).await?;
        }
        let open = || service.controller.replace_or_delete(&request.new_name, id, Some(&configs.open), CATALOG_TIMEOUT);
        let is_transient =
            |error: &BrokerError| error.is_transient() || matches!(error, BrokerError::RequestTimedOut(_));
        Backoff::until(deadline(RETRY_TIME)).retry(open, is_transient).await?;
        Ok::<_, BackupError>(report)
    };
    match restored.await {
        Ok(report) => {
            Ok([report.into_notes(&request.new_name), Vec::from_iter(restorer.losses.note()), configs.notes].concat())
        }
        Err(error) => Err(abandon(service, &request.new_name, id, error).await),
    }
}

/// Deletes the incomplete topic, and adds the outcome to the error.
async fn abandon(service: &BucketService, name: &str, id: TopicId, error: BackupError) -> BackupError {
    BackupError::Failed(match service.controller.replace_or_delete(name, id, None, CATALOG_TIMEOUT).await {
        Ok(()) | Err(BrokerError::UnknownTopic(_)) => format!("{error}; the incomplete topic {name} was deleted"),
        Err(cause) => format!("{error}; delete the incomplete topic {name}, because the job could not ({cause})"),
    })
}
