//! The catalog's row about the bucket.

use duolog_types::bucket::{BackupPolicy, BackupSummary, BucketState, ObjectRef};
use duolog_types::{FeatureLevel, TimestampMs};
use serde::{Deserialize, Serialize};

use crate::StateError;
use crate::codec::{Input, Versioned, write_plain};

/// The row without its draft.
#[derive(Serialize, Deserialize)]
pub(super) struct OldBucketState<Summary> {
    version: u64,
    epoch: u64,
    marker: Option<ObjectRef>,
    policy: BackupPolicy,
    backups: Vec<Summary>,
}

/// Level 1 has no partial and no adopted backups.
pub(super) type BucketStateAtOne = OldBucketState<SummaryAtOne>;
/// If there is a draft, it follows.
pub(super) type BucketStateAtTwo = OldBucketState<BackupSummary>;

#[derive(Serialize, Deserialize)]
pub(super) struct SummaryAtOne {
    id: String,
    cluster_name: String,
    prefix: String,
    taken_at: TimestampMs,
    manifest: ObjectRef,
    size_bytes: u64,
    uploaded_bytes: u64,
    tiered_bytes: u64,
    with_uncommitted: bool,
    warnings: Vec<String>,
    feature_level: FeatureLevel,
}

impl Versioned for BucketState {
    const NAME: &'static str = "BucketState";

    fn write(&self, level: FeatureLevel, bytes: &mut Vec<u8>) {
        match level {
            FeatureLevel::ONE => write_plain(&BucketStateAtOne::from(self.clone()), bytes),
            FeatureLevel::TWO => {
                write_plain(&BucketStateAtTwo::from(self.clone()), bytes);
                self.draft.iter().for_each(|draft| write_plain(draft, bytes));
            }
            _ => write_plain(self, bytes),
        }
    }

    fn read(level: FeatureLevel, body: &[u8]) -> Result<Self, StateError> {
        let mut input = Input::new(Self::NAME, body);
        match level {
            FeatureLevel::ONE => input.take_last::<BucketStateAtOne>().map(Self::from),
            FeatureLevel::TWO => {
                let state = Self::from(input.take::<BucketStateAtTwo>()?);
                Ok(Self { draft: input.peek().map(|_| input.take_last()).transpose()?, ..state })
            }
            _ => input.take_last(),
        }
    }
}

impl<Summary: From<BackupSummary>> From<BucketState> for OldBucketState<Summary> {
    fn from(BucketState { version, epoch, marker, policy, backups, .. }: BucketState) -> Self {
        Self { version, epoch, marker, policy, backups: backups.into_iter().map(Summary::from).collect() }
    }
}

impl<Summary: Into<BackupSummary>> From<OldBucketState<Summary>> for BucketState {
    fn from(OldBucketState { version, epoch, marker, policy, backups }: OldBucketState<Summary>) -> Self {
        Self { version, epoch, marker, policy, backups: backups.into_iter().map(Summary::into).collect(), draft: None }
    }
}

impl From<BackupSummary> for SummaryAtOne {
    fn from(backup: BackupSummary) -> Self {
        Self {
            id: backup.id,
            cluster_name: backup.cluster_name,
            prefix: backup.prefix,
            taken_at: backup.taken_at,
            manifest: backup.manifest,
            size_bytes: backup.size_bytes,
            uploaded_bytes: backup.uploaded_bytes,
            tiered_bytes: backup.tiered_bytes,
            with_uncommitted: backup.with_uncommitted,
            warnings: backup.warnings,
            feature_level: backup.feature_level,
        }
    }
}

impl From<SummaryAtOne> for BackupSummary {
    fn from(backup: SummaryAtOne) -> Self {
        Self {
            id: backup.id,
            cluster_name: backup.cluster_name,
            prefix: backup.prefix,
            taken_at: backup.taken_at,
            manifest: backup.manifest,
            size_bytes: backup.size_bytes,
            uploaded_bytes: backup.uploaded_bytes,
            tiered_bytes: backup.tiered_bytes,
            with_uncommitted: backup.with_uncommitted,
            warnings: backup.warnings,
            feature_level: backup.feature_level,
            missing_groups: Vec::new(),
            is_adopted: false,
        }
    }
}
