//! The uploader of tiered storage. The leader of a broker group copies applied batches to the bucket.
//!
//! It keeps no durable state: each round starts at the remote ends. An upload that is not committed leaves only garbage.
//! [`local_retention`] deletes the local batches.

pub(crate) mod local_retention;
mod object;
mod plan;
mod repair;

use std::sync::Arc;
use std::time::Duration;

use duolog_state::Response;
use duolog_state::command::{Command, TierCommand};
use duolog_state::rows::TieredRunRow;
use duolog_types::TopicPartition;
use duolog_types::bucket::ObjectId;
use tokio::time::{Instant, sleep, timeout};

use crate::replica::disk_read;
use crate::replica::manager::ReplicaManager;
use crate::replica::term::LeaderTerm;
use crate::replica::term::tiering::UploadStatus;
use crate::tiering::upload::plan::{Backlog, TieredTopic};

/// The pause between two rounds. It is short, so that most batches are read from the page cache.
const PAUSE: Duration = Duration::from_secs(1);
/// A round reads rows of each tiered partition, so the pause grows with their number.
const PAUSE_PER_PARTITION: Duration = Duration::from_millis(3);
const RETRY_PAUSE: Duration = Duration::from_secs(10);
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs rounds. It is idle while the broker group has no tiered topic. `check_interval` is that of retention.
pub(crate) async fn run(replicas: Arc<ReplicaManager>, term: Arc<LeaderTerm>, check_interval: Duration) {
    let mut changes = term.replica.subscribe_topics();
    let mut topics = Vec::new();
    let mut check_at = Instant::now();
    changes.mark_changed();
    // The applied index before the last round, if that succeeded.
    let mut settled_at: Option<u64> = None;
    loop {
        if changes.borrow_and_update().has_changed() {
            match disk_read::cold(|| plan::tiered_topics(&term.replica)).await {
                Ok(tiered) => (topics, settled_at) = (tiered, None),
                Err(error) => {
                    tracing::error!(broker_group = %term.replica.id(), %error, "failed to read the tiered topics");
                    changes.mark_changed();
                }
            }
        }
        // Local batches are deleted only once per interval, so smaller objects in between would free nothing.
        let started_at = Instant::now();
        let checks_retention = started_at >= check_at;
        let applied = term.replica.group().applied().borrow().map(|mark| mark.index);
        let is_idle = !checks_retention && settled_at == applied;
        let result = if is_idle { Ok(()) } else { round(&replicas, &term, &topics, checks_retention).await };
        settled_at = applied.filter(|_| result.is_ok());
        if checks_retention && result.is_ok() {
            check_at = started_at + check_interval;
        }
        let partitions: usize = topics.iter().map(|topic| topic.partitions.len()).sum();
        let pause = if result.is_ok() { PAUSE } else { RETRY_PAUSE }.max(PAUSE_PER_PARTITION * partitions as u32);
        report(&term, result);
        if topics.is_empty() && changes.changed().await.is_ok() {
            changes.mark_changed();
        }
        sleep(pause.min(check_interval)).await;
    }
}

/// Logs only the start and the end of an outage.
fn report(term: &LeaderTerm, result: Result<(), String>) {
    let mut status = term.uploads.status.lock();
    match (&result, &status.failure) {
        (Ok(()), Some(_)) => tracing::info!(broker_group = %term.replica.id(), "uploads to the bucket have resumed"),
        (Err(error), None) => {
            tracing::warn!(broker_group = %term.replica.id(), %error, "failed to upload records to the bucket; they stay local");
        }
        (Ok(()), None) | (Err(_), Some(_)) => {}
    }
    *status = UploadStatus { due_since: status.due_since.filter(|_| result.is_err()), failure: result.err() };
}

/// Uploads what is due now. An unreadable partition fails the round, but does not delay the other partitions.
async fn round(
    replicas: &ReplicaManager,
    term: &LeaderTerm,
    topics: &[TieredTopic],
    checks_retention: bool,
) -> Result<(), String> {
    if topics.is_empty() {
        return Ok(());
    }
    term.uploads.status.lock().due_since.get_or_insert_with(Instant::now);
    let now = checks_retention.then(|| term.replica.clock().now());
    let backlogs = disk_read::cold(|| plan::backlogs(&*term.replica.unchecked_tables(), topics, now)).await;
    let mut unreadable = None;
    for mut backlog in backlogs.map_err(|error| error.to_string())? {
        while backlog.is_due() {
            let runs = upload(replicas, term, &mut backlog, &mut unreadable).await?;
            if !runs.is_empty() {
                let partitions: Vec<TopicPartition> = runs.iter().map(|(partition, _)| *partition).collect();
                let committed = commit(term, runs[0].1.object.id, TierCommand::CommitUpload { runs }).await;
                // A split is no failure. The next round uploads the runs of the partitions that stay.
                if partitions.iter().any(|partition| term.replica.is_fenced(*partition)) {
                    return Ok(());
                }
                committed?;
            }
        }
    }
    unreadable.map_or(Ok(()), Err)
}

/// Uploads and verifies the next object of a backlog.
async fn upload(
    replicas: &ReplicaManager,
    term: &LeaderTerm,
    backlog: &mut Backlog,
    unreadable: &mut Option<String>,
) -> Result<Vec<(TopicPartition, TieredRunRow)>, String> {
    let _turn = replicas.upload_turn.lock().await;
    let (objects, epoch) = replicas.upload_target().await?;
    let mut object = object::read(&term.replica, backlog, unreadable).await;
    if object.run_count() == 0 {
        return Ok(Vec::new());
    }
    let uploaded = objects.upload(epoch, object.take_chunks()).await.map_err(|error| error.to_string())?;
    Ok(object.into_rows(uploaded))
}

async fn commit(term: &LeaderTerm, object: ObjectId, command: TierCommand) -> Result<(), String> {
    let command = Command::Tier(command);
    let response = match timeout(COMMIT_TIMEOUT, term.propose(&command)).await {
        Ok(Ok(response)) => response,
        Ok(Err(error)) => return Err(format!("the upload of object {object} was not committed: {error}")),
        Err(_) => {
            return Err(format!("the upload of object {object} was not committed: the broker group has no quorum"));
        }
    };
    // A run is also skipped if its records were deleted meanwhile, which is no failure.
    let epoch = duolog_state::reader::bucket_epoch(&*term.replica.tables()).map_err(|error| error.to_string())?;
    if response == Response::Unchanged && object.is_fenced(epoch) {
        return Err(format!(
            "the upload of object {object} outlasted two backups or garbage collections: run them less often if this repeats"
        ));
    }
    Ok(())
}
