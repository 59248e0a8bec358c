//! The uploader of tiered storage (ADR 0066). The leader of a broker group copies applied batches to the bucket.
//!
//! It keeps no durable state: each round starts at the remote ends. An upload that is not committed leaves only garbage.
//! [`local_retention`] deletes the local batches.

pub(crate) mod local_retention;
mod object;
mod plan;
mod repair;

use std::sync::Arc;
use std::time::Duration;

use duolog_replication::CommandResponse;
use duolog_state::Response;
use duolog_state::command::{Command, TierCommand};
use duolog_state::rows::RunRow;
use duolog_types::TopicPartition;
use duolog_types::bucket::ObjectId;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

pub(crate) use self::local_retention::LocalRetention;
pub(crate) use self::repair::ReportLost;
use crate::replica::manager::ReplicaManager;
use crate::replica::{Replica, disk_read};
use crate::tiering::plan::{Backlog, TieredTopic};

/// The pause between two rounds. It is short, so that most batches are read from the page cache.
const PAUSE: Duration = Duration::from_secs(1);
/// A round reads rows of each tiered partition, so the pause grows with their number.
const PAUSE_PER_PARTITION: Duration = Duration::from_millis(3);
const RETRY_PAUSE: Duration = Duration::from_secs(10);
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The state of a replica's uploader.
pub(crate) struct Uploads {
    /// The replicas of a node share it, so that one object is in memory at a time.
    turn: Arc<tokio::sync::Mutex<()>>,
    status: Mutex<Status>,
}

#[derive(Default)]
struct Status {
    /// The start of the first round after the last complete one.
    due_since: Option<Instant>,
    failure: Option<String>,
}

impl Uploads {
    pub(crate) fn new(turn: Arc<tokio::sync::Mutex<()>>) -> Self {
        Self { turn, status: Mutex::default() }
    }

    /// How long due records have waited for their upload, in this term.
    pub(crate) fn lag(&self) -> Duration {
        self.status.lock().due_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Why the last round failed, if it did.
    pub(crate) fn failure(&self) -> Option<String> {
        self.status.lock().failure.clone()
    }
}

/// Runs until the replica stops. `check_interval` is that of retention.
pub(crate) async fn run(replicas: Arc<ReplicaManager>, replica: Arc<Replica>, check_interval: Duration) {
    let mut serving = replica.subscribe_serving();
    loop {
        let is_leader = serving.borrow_and_update().is_some();
        tokio::select! {
            biased;
            _ = serving.changed() => {}
            () = lead(&replicas, &replica, check_interval), if is_leader => {}
        }
        *replica.state::<Uploads>().status.lock() = Status::default();
    }
}

/// Runs rounds until it is dropped. It is idle while the broker group has no tiered topic.
async fn lead(replicas: &ReplicaManager, replica: &Replica, check_interval: Duration) {
    let (mut changes, mut topics, mut check_at) = (replica.subscribe_topics(), Vec::new(), Instant::now());
    changes.mark_changed();
    loop {
        if changes.borrow_and_update().has_changed() {
            match disk_read::cold(|| plan::tiered_topics(&*replica.tables())).await {
                Ok(tiered) => topics = tiered,
                Err(error) => {
                    tracing::error!(broker_group = %replica.id(), %error, "failed to read the tiered topics");
                    changes.mark_changed();
                }
            }
        }
        // Local batches are deleted only once per interval, so smaller objects in between would free nothing.
        let started_at = Instant::now();
        let checks_retention = started_at >= check_at;
        let result = round(replicas, replica, &topics, checks_retention).await;
        if checks_retention && result.is_ok() {
            check_at = started_at + check_interval;
        }
        let partitions: usize = topics.iter().map(|topic| topic.partitions.len()).sum();
        let pause = if result.is_ok() { PAUSE } else { RETRY_PAUSE }.max(PAUSE_PER_PARTITION * partitions as u32);
        report(replica, result);
        if topics.is_empty() && changes.changed().await.is_ok() {
            changes.mark_changed();
        }
        sleep(pause.min(check_interval)).await;
    }
}

/// Logs only the start and the end of an outage.
fn report(replica: &Replica, result: Result<(), String>) {
    let mut status = replica.state::<Uploads>().status.lock();
    match (&result, &status.failure) {
        (Ok(()), Some(_)) => tracing::info!(broker_group = %replica.id(), "uploads to the bucket have resumed"),
        (Err(error), None) => {
            tracing::warn!(broker_group = %replica.id(), %error, "failed to upload records to the bucket; they stay local");
        }
        (Ok(()), None) | (Err(_), Some(_)) => {}
    }
    *status = Status { due_since: status.due_since.filter(|_| result.is_err()), failure: result.err() };
}

/// Uploads what is due now. An unreadable partition fails the round, but does not delay the other partitions.
async fn round(
    replicas: &ReplicaManager,
    replica: &Replica,
    topics: &[TieredTopic],
    checks_retention: bool,
) -> Result<(), String> {
    if topics.is_empty() {
        return Ok(());
    }
    replica.state::<Uploads>().status.lock().due_since.get_or_insert_with(Instant::now);
    let now = checks_retention.then(|| replica.clock().now());
    let backlogs = disk_read::cold(|| plan::backlogs(&*replica.tables(), topics, now)).await;
    let mut unreadable = None;
    for mut backlog in backlogs.map_err(|error| error.to_string())? {
        while backlog.is_due() {
            let runs = upload(replicas, replica, &mut backlog, &mut unreadable).await?;
            if !runs.is_empty() {
                commit(replica, runs[0].1.object.id, TierCommand::CommitUpload { runs }).await?;
            }
        }
    }
    unreadable.map_or(Ok(()), Err)
}

/// Uploads and verifies the next object of a backlog.
async fn upload(
    replicas: &ReplicaManager,
    replica: &Replica,
    backlog: &mut Backlog,
    unreadable: &mut Option<String>,
) -> Result<Vec<(TopicPartition, RunRow)>, String> {
    let _turn = replica.state::<Uploads>().turn.lock().await;
    let (objects, epoch) = replicas.upload_target().await?;
    let mut object = object::read(replica, backlog, unreadable).await;
    if object.run_count() == 0 {
        return Ok(Vec::new());
    }
    let uploaded = objects.upload(epoch, object.take_chunks()).await.map_err(|error| error.to_string())?;
    Ok(object.into_rows(uploaded))
}

async fn commit(replica: &Replica, object: ObjectId, command: TierCommand) -> Result<(), String> {
    let command = Command::Tier(command);
    let response = match timeout(COMMIT_TIMEOUT, replica.group().propose(&command)).await {
        Ok(Ok((_, CommandResponse(response)))) => response,
        Ok(Err(error)) => return Err(format!("the upload of object {object} was not committed: {error}")),
        Err(_) => {
            return Err(format!("the upload of object {object} was not committed: the broker group has no quorum"));
        }
    };
    // A run is also skipped if its records were deleted meanwhile, which is no failure.
    let epoch = duolog_state::reader::bucket_epoch(&*replica.tables()).map_err(|error| error.to_string())?;
    if response == Response::Unchanged && object.is_fenced(epoch) {
        return Err(format!(
            "the upload of object {object} outlasted two backups or garbage collections: run them less often if this repeats"
        ));
    }
    Ok(())
}
