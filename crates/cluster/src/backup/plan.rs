//! The plan of a restore: everything on which the nodes of the new cluster must agree. `node/restore.rs` carries it out.
//!
//! Each plan has a new cluster id and new incarnations, so nodes of the old cluster or of another restore are never accepted as members.

use std::collections::BTreeSet;
use std::time::{SystemTime, UNIX_EPOCH};

use duolog_bucket::{Bucket, BucketError, ErrorKind};
use duolog_types::bucket::BackupSummary;
use duolog_types::topology::{Placement, Topology};
use duolog_types::{FeatureLevel, NodeId};
use futures_util::future::BoxFuture;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use super::published::delete_all;
use super::{
    Manifest, Progress, copy_tiered, describe_lost_tiered, get_json, get_optional, put_checked, read_manifest, to_json,
};
use crate::control::membership::bootstrap::new_cluster_id;
use crate::control::placement::balancer::initial_topology;
use crate::options::NodeAddress;

/// The cluster that a restore creates. It has the broker groups of the backup.
pub struct RestoreOptions {
    /// Its nodes. Their number need not be that of the old cluster.
    pub nodes: Vec<NodeAddress>,
    /// The voters of each broker group at the start, if the manifest names none. The cluster keeps the factor of its catalog.
    pub replication_factor: u32,
    /// Whether to continue if the backup is partial, or objects of tiered storage are missing or corrupt.
    pub accept_loss: bool,
}

/// A cluster whose nodes can start.
#[derive(Debug)]
pub struct PlannedRestore {
    /// Its id, for [`crate::ClusterOptions::restore`].
    pub cluster_id: String,
    /// See [`Manifest::replication_factor`].
    pub replication_factor: Option<u32>,
    /// The number of its broker groups.
    pub broker_groups: u32,
    /// What it will lack, one sentence each.
    pub warnings: Vec<String>,
}

/// Contents of `plan.json`.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Plan {
    /// That of the restored cluster.
    pub(crate) feature_level: FeatureLevel,
    pub(crate) backup: BackupSummary,
    pub(crate) topology: Topology,
    /// Since 1970.
    pub(crate) planned_at_ms: u64,
}

/// Prepares a new cluster in the bucket. It gets its own copy of the tiered objects, so that clusters share no object.
/// It continues an interrupted call with the same backup and nodes.
///
/// # Errors
/// The bucket fails, or an object of the backup is missing.
pub fn plan_restore<'a>(
    bucket: &'a Bucket,
    summary: &'a BackupSummary,
    options: &'a RestoreOptions,
    progress: &'a Progress,
) -> BoxFuture<'a, Result<PlannedRestore, BucketError>> {
    Box::pin(async move {
        let bucket = &bucket.patient();
        let from = bucket.objects(&summary.prefix);
        let manifest = read_manifest(bucket, summary).await?;
        let accept = |loss: Option<String>| match loss {
            Some(loss) if !options.accept_loss => Err(BucketError {
                kind: ErrorKind::Corrupt,
                message: format!("{loss}. To restore the rest, add --accept-loss"),
            }),
            loss => Ok(loss),
        };
        accept(manifest.describe_partial())?;
        accept(describe_lost_tiered(&manifest.check_presence(&from, &BTreeSet::new()).await?))?;
        let attempt = attempt_key(summary, options);
        let cluster_id = begin_attempt(bucket, &attempt).await?;
        let to = bucket.objects(&cluster_id);
        let lost = copy_tiered(&manifest, &from, &to, progress).await.map_err(|error| {
            let message = format!("{error}. Repeat the command to continue, or delete the copies in {cluster_id}/");
            BucketError { message, ..error }
        })?;
        let loss = accept(describe_lost_tiered(&lost));
        if loss.is_err() {
            // The first error has the cause.
            let _ = delete_all(&to).await;
            let _ = bucket.delete(&attempt).await;
        }
        let warnings = summary.warnings.iter().cloned().chain(loss?).collect();
        let planned_at_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
        let plan = Plan {
            feature_level: manifest.feature_level.continued(),
            backup: summary.clone(),
            topology: new_topology(&manifest, options),
            planned_at_ms,
        };
        if Plan::exists(bucket, &cluster_id).await? {
            let message = format!("the same command has prepared cluster {cluster_id} meanwhile: use its result");
            return Err(BucketError { kind: ErrorKind::Denied, message });
        }
        put_checked(bucket, &Plan::key(&cluster_id), to_json(&plan)).await?;
        // An attempt that has its plan is never continued.
        let _ = bucket.delete(&attempt).await;
        let Manifest { replication_factor, broker_groups, .. } = manifest;
        Ok(PlannedRestore { cluster_id, replication_factor, broker_groups, warnings })
    })
}

/// The object with the cluster id of an unfinished restore. Restores to other nodes have their own.
fn attempt_key(summary: &BackupSummary, options: &RestoreOptions) -> String {
    let nodes = Vec::from_iter(options.nodes.iter().map(|node| (node.id, &node.host, node.grpc_port)));
    let hash = *digest(&SHA256, &to_json(&nodes)).as_ref().first_chunk().expect("SHA-256 has 32 bytes");
    format!("restores/{}-{:016x}", summary.id, u64::from_be_bytes(hash))
}

/// The cluster id of the interrupted attempt, or else a new one.
async fn begin_attempt(bucket: &Bucket, key: &str) -> Result<String, BucketError> {
    if let Some(bytes) = get_optional(bucket, key).await?
        && let Ok(cluster_id) = serde_json::from_slice::<String>(&bytes)
        && !Plan::exists(bucket, &cluster_id).await?
    {
        return Ok(cluster_id);
    }
    let cluster_id = new_cluster_id();
    put_checked(bucket, key, to_json(&cluster_id)).await?;
    Ok(cluster_id)
}

fn new_topology(manifest: &Manifest, options: &RestoreOptions) -> Topology {
    let members = options.nodes.iter().map(|node| (node.id, node.member(uuid::Uuid::new_v4().to_string())));
    let factor = manifest.replication_factor.unwrap_or(options.replication_factor);
    let mut topology = initial_topology(members.collect(), manifest.broker_groups, factor);
    topology.feature_level = manifest.feature_level.continued();
    topology.groups.values_mut().for_each(Placement::complete);
    topology
}

impl Plan {
    fn key(cluster_id: &str) -> String {
        format!("{cluster_id}/restore/plan.json")
    }

    /// The object that records that a node has used its incarnation.
    pub(crate) fn node_key(cluster_id: &str, node: NodeId) -> String {
        format!("{cluster_id}/restore/node-{node}")
    }

    async fn exists(bucket: &Bucket, cluster_id: &str) -> Result<bool, BucketError> {
        Ok(get_optional(bucket, &Self::key(cluster_id)).await?.is_some())
    }

    pub(crate) async fn read(bucket: &Bucket, cluster_id: &str) -> Result<Self, BucketError> {
        let key = Self::key(cluster_id);
        get_json(bucket, &key).await.map_err(|mut error| {
            if error.kind == ErrorKind::NotFound {
                error.message = format!(
                    "{} has no {key}: expected the cluster id that duolog backup restore has printed",
                    bucket.url()
                );
            }
            error
        })
    }
}
