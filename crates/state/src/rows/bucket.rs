//! The encoding of the catalog's row about the bucket. Level 2 has added the draft, and two fields to each backup.

use duolog_types::bucket::{BackupPolicy, BackupSummary, BucketState, DraftRef, ObjectRef};
use duolog_types::{FeatureLevel, TimestampMs};
use serde::{Deserialize, Serialize};

use crate::StateError;
use crate::codec::{Versioned, versioned};

/// [`BucketState`] at level 1, which has no partial and no adopted backups.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketStateV1 {
    version: u64,
    epoch: u64,
    marker: Option<ObjectRef>,
    policy: BackupPolicy,
    backups: Vec<BackupSummaryV1>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct BackupSummaryV1 {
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

#[derive(Serialize, Deserialize)]
struct BucketStateV2(BucketState);

/// Only its length distinguishes it from a row without a draft.
#[derive(Serialize, Deserialize)]
struct BucketStateWithDraft(BucketState, DraftRef);

versioned!(BucketStateV1, BucketStateV2, BucketStateWithDraft);

impl Versioned for BucketState {
    const NAME: &'static str = "BucketState";

    fn write(&self, level: FeatureLevel, bytes: &mut Vec<u8>) {
        match level {
            FeatureLevel::FIRST => BucketStateV1::from(self.clone()).write(level, bytes),
            _ => match self.draft {
                Some(draft) => BucketStateWithDraft(self.clone(), draft).write(level, bytes),
                None => BucketStateV2(self.clone()).write(level, bytes),
            },
        }
    }

    fn read(level: FeatureLevel, body: &[u8]) -> Result<Self, StateError> {
        Ok(match level {
            FeatureLevel::FIRST => BucketStateV1::read(level, body)?.into(),
            _ => match BucketStateV2::read(level, body) {
                Ok(BucketStateV2(state)) => state,
                Err(error) => {
                    let BucketStateWithDraft(state, draft) = BucketStateWithDraft::read(level, body).or(Err(error))?;
                    Self { draft: Some(draft), ..state }
                }
            },
        })
    }
}

impl From<BucketState> for BucketStateV1 {
    fn from(BucketState { version, epoch, marker, policy, backups, .. }: BucketState) -> Self {
        let backups = backups.into_iter().map(|backup| BackupSummaryV1 {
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
        });
        Self { version, epoch, marker, policy, backups: backups.collect() }
    }
}

impl From<BucketStateV1> for BucketState {
    fn from(BucketStateV1 { version, epoch, marker, policy, backups }: BucketStateV1) -> Self {
        let backups = backups.into_iter().map(|backup| BackupSummary {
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
        });
        Self { version, epoch, marker, policy, backups: backups.collect(), draft: None }
    }
}
