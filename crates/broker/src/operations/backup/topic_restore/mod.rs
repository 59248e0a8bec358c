//! Restores one topic of a backup into this cluster, by appending its committed records to a new topic, at their offsets.
//!
//! ```text
//!  catalog of the backup ─▶ create the topic, closed ─▶ per broker group: records, pending messages ─▶ open the topic
//! ```
//!
//! Invariant: clients can use the new topic only once it is complete. A job that cannot be continued deletes it. Any other
//! failure leaves it closed, and the same request continues from the [`journal`].
//! Deliberately absent: the progress of share groups.

mod append;
mod checkpoint;
mod commits;
mod configs;
mod journal;
mod losses;
mod packs;
mod partition;
mod pending;
mod report;
mod restorer;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use duolog_bucket::Bucket;
use duolog_cluster::backup::{self, Progress};
use duolog_node::Backoff;
use duolog_state::reader;
use duolog_types::bucket::BackupSummary;
use duolog_types::{BrokerGroupId, TopicId};

use self::append::{AppendRestored, FindEnd, SetStart, Target};
use self::checkpoint::Checkpoint;
use self::configs::Configs;
use self::journal::{Journal, Saved};
use self::losses::Losses;
use self::pending::{AppendPending, FindSequence};
use self::report::Report;
use self::restorer::Restorer;
use super::service::BucketService;
use crate::bucket::BackupError;
use crate::clock::deadline;
use crate::controller::topics::{NewTopic, check_name};
use crate::error::BrokerError;
use crate::operations::backup::service::{JobRequest, RestoreTopic};
use crate::partition::leader_query;

const CATALOG_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a step is retried. A job may have worked for hours, so it outlasts a restart of a leader.
const RETRY_TIME: Duration = Duration::from_secs(120);

/// Registers the calls, and deletes the checkpoints of jobs that the last stop has ended.
pub(super) fn start(service: &BucketService) {
    let partitions = Arc::new(service.partitions.clone());
    leader_query::register::<FindEnd>(&partitions);
    leader_query::register::<SetStart>(&partitions);
    leader_query::register::<FindSequence>(&partitions);
    service.replicas.cluster.calls().register::<AppendPending>(&partitions);
    service.replicas.cluster.calls().register::<AppendRestored>(&partitions);
    checkpoint::remove_leftovers(&service.replicas.data_dir);
}

/// Rejects a new name before the job starts.
pub(super) fn check(service: &BucketService, request: &RestoreTopic) -> Result<(), BrokerError> {
    check_name(&request.new_name, true)?;
    let same = JobRequest::RestoreTopic(request.clone());
    let is_running = service.local_jobs().iter().any(|job| job.result.is_none() && job.request == same);
    let exists = service.metadata.catalog().by_name(&request.new_name).is_ok();
    if exists && (is_running || Saved::find(service, request).is_none()) {
        return Err(BrokerError::TopicExists(request.new_name.clone()));
    }
    Ok(())
}

/// Returns what was copied and what was left out, one sentence each.
pub(super) async fn run(
    service: &BucketService,
    bucket: &Bucket,
    backup: &BackupSummary,
    request: &RestoreTopic,
    progress: &Progress,
) -> Result<Vec<String>, BackupError> {
    let bucket = &bucket.patient();
    let manifest = backup::read_manifest(bucket, backup).await?;
    let objects = bucket.objects(&backup.prefix);
    let losses = Losses::new(request.accept_loss);
    manifest.describe_partial().map_or(Ok(()), |cause| losses.accept(cause))?;
    let not_found = || {
        let id = &backup.id;
        let topic = &request.topic;
        BackupError::NotFound(format!("backup {id} has no topic {topic}: choose a backup from a time when it existed"))
    };
    let system = manifest.group(BrokerGroupId::SYSTEM).ok_or_else(not_found)?;
    let catalog = Checkpoint::download(&service.replicas, &objects, system).await?;
    let name = request.topic.clone();
    let found = catalog.read(move |tables| Ok(reader::topic_by_name(tables, &name)?)).await?;
    let (source_id, source) = found.ok_or_else(not_found)?;

    let defaults = service.metadata.catalog().topic_defaults.config.clone();
    let configs = Configs::new(&source.config, &defaults, service.replicas.topic_environment())?;
    let new_producer = service.controller.init_producer_id().await?;
    let (mut saved, is_resumed) = match Saved::find(service, request) {
        Some(saved) => (saved, true),
        None => (create(service, request, source.partitions.len(), &configs).await?, false),
    };
    let id = saved.topic;
    let producer = *saved.producer.get_or_insert(new_producer);
    let mut target = Target { partitions: service.partitions.clone(), topic: id, ends: Vec::new() };
    if is_resumed {
        target.find_ends(source.partitions.len()).await?;
    }
    let journal = Journal::new(service, saved);
    let restorer = Restorer {
        manifest,
        objects,
        source: source_id,
        target,
        producer,
        progress,
        losses,
        journal,
        commits: Default::default(),
    };
    let groups: BTreeSet<BrokerGroupId> = source.partitions.iter().copied().collect();
    let restored = async {
        restorer.journal.save().await?;
        let mut report = Report::default();
        for &group in &groups {
            let partitions: Vec<u32> =
                (0..).zip(&source.partitions).filter(|(_, host)| **host == group).map(|(number, _)| number).collect();
            restorer.restore_group(group, partitions, groups.last() == Some(&group), &mut report).await?;
        }
        report.commit_notes = match request.with_commits {
            true => restorer.find_offset_commits().await?.restore(&service.groups, id).await?,
            false => vec!["committed offsets are not copied without --with-commits".to_owned()],
        };
        let open = || service.controller.replace_or_delete(&request.new_name, id, Some(&configs.open), CATALOG_TIMEOUT);
        let is_transient =
            |error: &BrokerError| error.is_transient() || matches!(error, BrokerError::RequestTimedOut(_));
        Backoff::until(deadline(RETRY_TIME)).retry(open, is_transient).await?;
        Ok::<_, BackupError>(report)
    };
    let result = restored.await;
    let can_continue =
        !request.accept_loss && restorer.losses.note().is_none() && Saved::find(service, request).is_some();
    if can_continue && let Err(error) = &result {
        // An older position is valid too.
        let _ = restorer.journal.save().await;
        let node = service.replicas.node_id;
        let name = &request.new_name;
        return Err(BackupError::Failed(format!(
            "{error}; repeat the restore on node {node} to continue, or delete the incomplete topic {name}"
        )));
    }
    restorer.journal.remove().await;
    match result {
        Ok(report) => {
            Ok([report.into_notes(&request.new_name), Vec::from_iter(restorer.losses.note()), configs.notes].concat())
        }
        Err(error) => Err(abandon(service, &request.new_name, id, error).await),
    }
}

/// Creates the closed topic.
async fn create(
    service: &BucketService,
    request: &RestoreTopic,
    partitions: usize,
    configs: &Configs,
) -> Result<Saved, BackupError> {
    let topic = NewTopic {
        name: request.new_name.clone(),
        partitions: i32::try_from(partitions).ok(),
        configs: configs.closed.explicit().map(|(key, value)| (key.to_owned(), Some(value.to_owned()))).collect(),
        ..NewTopic::default()
    };
    let topic = service.controller.create_restoring_topic(topic, CATALOG_TIMEOUT).await?.id;
    Ok(Saved { request: request.clone(), topic, producer: None, copies: BTreeMap::new() })
}

/// Deletes the incomplete topic, and adds the outcome to the error.
async fn abandon(service: &BucketService, name: &str, id: TopicId, error: BackupError) -> BackupError {
    BackupError::Failed(match service.controller.replace_or_delete(name, id, None, CATALOG_TIMEOUT).await {
        Ok(()) | Err(BrokerError::UnknownTopic(_)) => format!("{error}; the incomplete topic {name} was deleted"),
        Err(cause) => format!("{error}; delete the incomplete topic {name}, because the job could not ({cause})"),
    })
}
