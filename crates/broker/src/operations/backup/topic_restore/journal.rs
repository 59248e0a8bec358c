//! The progress of a topic restore, in a file of the job's node. The same request continues from it.
//!
//! Invariant: the new topic has every record below a saved position. It may have more. A job builds the same batches from the same
//! position, so it skips those. An accepted loss may differ between two reads, so such a job saves nothing.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use duolog_node::{blocking, files};
use duolog_types::{ProducerIdentity, TopicId};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::partition::PartitionCopy;
use crate::operations::backup::service::{BucketService, RestoreTopic};

/// Below the data directory.
const DIR: &str = "topic-restore-progress";
const SAVE_INTERVAL: Duration = Duration::from_secs(10);

/// The contents of the file.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Saved {
    pub(super) request: RestoreTopic,
    /// The new topic.
    pub(super) topic: TopicId,
    /// The producer of its pending messages. It is saved before the first is written.
    #[serde(default)]
    pub(super) producer: Option<ProducerIdentity>,
    /// By partition number.
    pub(super) copies: BTreeMap<u32, PartitionCopy>,
}

fn path_of(service: &BucketService, topic: TopicId) -> PathBuf {
    service.replicas.data_dir.join(DIR).join(format!("{:032x}.json", u128::from_be_bytes(topic.0)))
}

impl Saved {
    /// The progress of this request, if its topic still exists and is closed.
    pub(super) fn find(service: &BucketService, request: &RestoreTopic) -> Option<Self> {
        let topic = service.metadata.catalog().by_name(&request.new_name).ok()?.clone();
        let is_closed = topic.row.config.explicit().any(|config| config == ("duolog.permission", "none"));
        let saved: Self = files::read_json(&path_of(service, topic.id)).ok()??;
        (is_closed && saved.request == *request).then_some(saved)
    }
}

pub(super) struct Journal {
    path: PathBuf,
    /// With the time of the next save. The lock orders the writes of the file.
    progress: Mutex<(Saved, Instant)>,
}

impl Journal {
    pub(super) fn new(service: &BucketService, saved: Saved) -> Self {
        Self { path: path_of(service, saved.topic), progress: Mutex::new((saved, Instant::now())) }
    }

    /// Advances a new copy to its recorded position.
    pub(super) async fn resume(&self, copy: &mut PartitionCopy) {
        let progress = self.progress.lock().await;
        if let Some(recorded) = progress.0.copies.get(&copy.source.partition) {
            copy.clone_from(recorded);
        }
    }

    /// Records a copy whose batches are all acknowledged.
    pub(super) async fn record(&self, copy: &PartitionCopy) -> io::Result<()> {
        let mut progress = self.progress.lock().await;
        progress.0.copies.insert(copy.source.partition, copy.clone());
        if Instant::now() < progress.1 {
            return Ok(());
        }
        progress.1 = Instant::now() + SAVE_INTERVAL;
        self.write(progress.0.clone()).await
    }

    pub(super) async fn save(&self) -> io::Result<()> {
        let progress = self.progress.lock().await;
        self.write(progress.0.clone()).await
    }

    async fn write(&self, saved: Saved) -> io::Result<()> {
        if saved.request.accept_loss {
            return Ok(());
        }
        let path = self.path.clone();
        blocking(move || {
            files::create_dir_all(path.parent().expect("it is below the data directory"))?;
            files::write_json(&path, &saved)
        })
        .await
    }

    pub(super) async fn remove(&self) {
        let path = self.path.clone();
        // A file that stays is ignored, because its topic is open or deleted.
        let _ = blocking(move || std::fs::remove_file(path)).await;
    }
}
