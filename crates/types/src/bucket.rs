//! What the replicated state knows about the bucket: its objects, the backups and their schedule.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{BrokerGroupId, FeatureLevel, TimestampMs};

/// The name of a data object. Each upload attempt has its own, so an object is written once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ObjectId {
    /// The bucket epoch in which the upload began.
    pub epoch: u64,
    /// Makes the name unique.
    pub random: u128,
}

impl ObjectId {
    /// The inverse of [`fmt::Display`]; `None` for any other text.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let (epoch, random) = name.split_once('-')?;
        let id = Self { epoch: u64::from_str_radix(epoch, 16).ok()?, random: u128::from_str_radix(random, 16).ok()? };
        (id.to_string() == name).then_some(id)
    }

    /// Whether a broker group in `epoch` rejects this upload. Only such an object can be garbage.
    #[must_use]
    pub fn is_fenced(self, epoch: u64) -> bool {
        self.epoch.saturating_add(1) < epoch
    }
}

impl fmt::Display for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}-{:032x}", self.epoch, self.random)
    }
}

/// An uploaded and verified object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectRef {
    /// Its name.
    pub id: ObjectId,
    /// Its size.
    pub size_bytes: u64,
    /// The CRC-32C of all its bytes.
    pub checksum: u32,
}

/// A backup whose upload has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSummary {
    /// Unique in the bucket: the UTC time and a random suffix, such as `20261230-071500-3fa9c1`.
    pub id: String,
    /// The cluster that wrote it.
    pub cluster_name: String,
    /// The prefix of its objects: the cluster id, or a prefix of its own if it was written without a quorum.
    pub prefix: String,
    /// The time of its checkpoints.
    pub taken_at: TimestampMs,
    /// The object that lists its contents.
    pub manifest: ObjectRef,
    /// The size of its states and packs.
    pub size_bytes: u64,
    /// The part of them that no earlier or interrupted backup had uploaded.
    pub uploaded_bytes: u64,
    /// The size of the objects of tiered storage that it names.
    pub tiered_bytes: u64,
    /// Whether it was written without a quorum.
    pub with_uncommitted: bool,
    /// What it lacks, one sentence each.
    pub warnings: Vec<String>,
    /// The level that a build needs to read it.
    pub feature_level: FeatureLevel,
    /// The broker groups that it lacks, ascending. The JSON of level 1 has neither this field nor the next.
    #[serde(default)]
    pub missing_groups: Vec<BrokerGroupId>,
    /// Whether it may have records that the cluster has lost: another writer has left it, or it is the last one before a
    /// rebuild. It never expires, and no backup builds on it.
    #[serde(default)]
    pub is_adopted: bool,
}

/// Begins the warning of a damaged backup.
const DAMAGED: &str = "it has failed a verification: ";

impl BackupSummary {
    /// What it has lost since it was written, as far as that is known.
    #[must_use]
    pub fn damage(&self) -> Option<&str> {
        self.warnings.iter().find_map(|warning| warning.strip_prefix(DAMAGED))
    }

    /// Replaces [`Self::damage`]. It is one of the warnings, so a damaged backup never counts as complete.
    pub fn set_damage(&mut self, damage: Option<&str>) {
        self.warnings.retain(|warning| !warning.starts_with(DAMAGED));
        self.warnings.extend(damage.map(|damage| format!("{DAMAGED}{damage}")));
    }

    /// Whether it lacks a broker group.
    #[must_use]
    pub fn is_partial(&self) -> bool {
        !self.missing_groups.is_empty()
    }
}

/// When the cluster writes backups, and how long it keeps them. The newest backup never expires.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupPolicy {
    /// The time between two backups; `None` schedules none.
    pub interval_ms: Option<u64>,
    /// The oldest backups beyond this number expire.
    pub keep_count: Option<u32>,
    /// Older backups expire.
    pub keep_ms: Option<u64>,
}

/// The catalog's row about the bucket. It is replaced by compare-and-set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketState {
    /// Rises by one with each change.
    pub version: u64,
    /// Each backup and each garbage collection raises it, and counts only if it commits in that epoch.
    pub epoch: u64,
    /// An object that every node reads, to check that all use the same bucket.
    pub marker: Option<ObjectRef>,
    /// The schedule and the retention of backups.
    pub policy: BackupPolicy,
    /// The retained backups, oldest first.
    pub backups: Vec<BackupSummary>,
    /// What interrupted backups have uploaded.
    pub draft: Option<DraftRef>,
}

/// The list of the uploads since the last complete backup. The next backup reuses them, so the collector keeps them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DraftRef {
    /// The object with the list.
    pub object: ObjectRef,
    /// When its first version was saved.
    pub started_at: TimestampMs,
}

impl BucketState {
    /// Whether the cluster may have objects. A restored cluster has objects and an epoch before it has a marker.
    #[must_use]
    pub fn is_in_use(&self) -> bool {
        self.marker.is_some() || self.epoch > 0
    }

    /// The retained backups that were not adopted, oldest first.
    pub fn own_backups(&self) -> impl DoubleEndedIterator<Item = &BackupSummary> {
        self.backups.iter().filter(|backup| !backup.is_adopted)
    }
}
