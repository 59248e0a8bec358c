//! Backups in the bucket, and the plan of a restore.
//!
//! ```text
//! backups/<backup id>.json          the summary; published last, so it marks the backup as complete
//! <prefix>/data/<object id>         manifests, drafts, packs, parts of state files, objects of tiered storage
//! restores/<backup id>-<hash>       the id of a new cluster, until it has its plan
//! <cluster id>/restore/plan.json    what the empty nodes of a restored cluster download
//! <cluster id>/restore/node-<id>    exists once that node has done so
//! ```
//!
//! [`crate::Cluster::write_backup`] uploads a backup. Deliberately absent: the schedule, the retention and the garbage collection,
//! which belong to the broker.
//!
//! See "Backups" in `docs/design/bucket.md`.

mod collect;
pub(crate) mod cut;
mod draft;
mod manifest;
pub(crate) mod plan;
mod published;
mod quorum;
pub(crate) mod restore;
pub(crate) mod source;
mod upload;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use duolog_bucket::{Bucket, BucketError, ErrorKind, LostObjects, Objects};
use duolog_node::identity::LevelField;
use duolog_types::bucket::{BackupSummary, ObjectId, ObjectRef};
use futures_util::{StreamExt, stream};
use serde::Serialize;
use serde::de::DeserializeOwned;

pub(crate) use self::collect::write;
pub use self::draft::Draft;
pub use self::manifest::{FilePart, GroupManifest, Manifest, Pack, StateFile, read_manifest};
pub use self::plan::{PlannedRestore, RestoreOptions, plan_restore};
pub use self::published::{find, list, list_except, publish, remove_standalone, unpublish, verify};

/// The objects that a node uploads, downloads or copies at a time. Each is in memory.
pub(crate) const TRANSFERS_MAX: usize = 2;
pub(crate) const NO_BUCKET: &str = "the node has no bucket: set bucket.url in node.toml and restart it";

/// What [`crate::Cluster::write_backup`] writes.
#[derive(Debug, Clone, Default)]
pub struct BackupRequest {
    /// The bucket epoch of its objects.
    pub epoch: u64,
    /// Earlier backups, newest first. A broker group reuses the objects of the first that has it, so they must not be collected meanwhile.
    pub bases: Vec<BackupSummary>,
    /// The uploads of interrupted backups, which must not be collected either. This backup reuses them, and adds its own.
    pub draft: Draft,
    /// The objects that a verification has found corrupt. It reuses none of them.
    pub corrupt: BTreeSet<ObjectId>,
    /// Whether to work without a quorum, and include unapplied entries as if they were committed. Such a backup has its own prefix.
    pub with_uncommitted: bool,
    /// After this time, its reads no longer yield to clients. With `None`, only the last ones do not.
    pub urgent_after: Option<Duration>,
}

/// The result of [`crate::Cluster::write_backup`].
#[derive(Debug)]
pub struct WrittenBackup {
    /// The new backup.
    pub summary: BackupSummary,
    /// The ids of the bases after which a broker group was rebuilt. They may have records that the cluster has lost.
    pub bases_before_rebuild: Vec<String>,
}

/// How far a long operation is.
#[derive(Debug, Default)]
pub struct Progress {
    /// The bytes that it has processed.
    pub done_bytes: AtomicU64,
    /// The bytes that it knows of. They rise during a backup.
    pub total_bytes: AtomicU64,
}

impl Progress {
    fn expect(&self, bytes: u64) {
        self.total_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    fn advance(&self, bytes: u64) {
        self.done_bytes.fetch_add(bytes, Ordering::Relaxed);
    }
}

fn size_bytes(objects: &[ObjectRef]) -> u64 {
    objects.iter().map(|object| object.size_bytes).sum()
}

fn to_json(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).expect("plain data").into()
}

fn undecodable(key: &str, cause: impl std::fmt::Display) -> BucketError {
    let message = format!("object {key} cannot be decoded ({cause}): it is corrupt");
    BucketError { kind: ErrorKind::Corrupt, message }
}

async fn get_json<T: DeserializeOwned>(bucket: &Bucket, key: &str) -> Result<T, BucketError> {
    from_json(key, &bucket.get(key, None).await?)
}

/// `None` if the object does not exist.
async fn get_optional(bucket: &Bucket, key: &str) -> Result<Option<Bytes>, BucketError> {
    match bucket.get(key, None).await {
        Err(error) if error.kind == ErrorKind::NotFound => Ok(None),
        found => found.map(Some),
    }
}

/// Parses a summary, a manifest or a plan. Its level comes first, because a higher one may have other fields.
fn from_json<T: DeserializeOwned>(key: &str, bytes: &[u8]) -> Result<T, BucketError> {
    let LevelField { feature_level } = serde_json::from_slice(bytes).map_err(|error| undecodable(key, error))?;
    feature_level.check(key).map_err(|error| BucketError { kind: ErrorKind::Corrupt, message: error.to_string() })?;
    serde_json::from_slice(bytes).map_err(|error| undecodable(key, error))
}

/// Writes a small object, and reads it back.
async fn put_checked(bucket: &Bucket, key: &str, bytes: Bytes) -> Result<(), BucketError> {
    bucket.put(key, vec![bytes.clone()]).await?;
    if bucket.get(key, None).await? == bytes {
        return Ok(());
    }
    let message = format!("object {key} differs from what was just written; check the object store, and retry");
    Err(BucketError { kind: ErrorKind::Corrupt, message })
}

/// Copies the tiered objects of a backup to another prefix, except the intact copies of an earlier attempt.
async fn copy_tiered(
    manifest: &Manifest,
    from: &Objects,
    to: &Objects,
    progress: &Progress,
) -> Result<LostObjects, BucketError> {
    let tiered = manifest.tiered();
    let mut lost = LostObjects::default();
    progress.expect(size_bytes(&tiered));
    let present = &BTreeMap::from_iter(to.list().await?);
    let copy = |object: ObjectRef| async move {
        let is_copied = present.contains_key(&object.id) && to.verify(object).await.is_ok();
        (object, if is_copied { Ok(()) } else { from.copy_to(object, to).await })
    };
    let mut copies = stream::iter(tiered).map(copy).buffered(TRANSFERS_MAX).boxed();
    while let Some((object, copied)) = copies.next().await {
        lost.check(object.id, copied)?;
        progress.advance(object.size_bytes);
    }
    Ok(lost)
}

fn describe_lost_tiered(LostObjects(lost): &LostObjects) -> Option<String> {
    let first = lost.values().next()?;
    Some(format!(
        "objects of tiered storage are lost ({}), and reads of their records fail. The first: {first}",
        lost.len()
    ))
}
