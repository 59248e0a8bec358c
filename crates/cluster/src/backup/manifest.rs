//! The contents of a backup. The manifest is an object in JSON.
//!
//! Invariant: the packs of a broker group hold every batch that its state points to.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use bytes::Bytes;
use duolog_bucket::{Bucket, BucketError, LostObjects, Objects};
use duolog_node::{blocking, files};
use duolog_raft::transport::codec::{self, proto};
use duolog_types::bucket::{BackupSummary, ObjectId, ObjectRef};
use duolog_types::{BatchLocation, BrokerGroupId, FeatureLevel, LogIndex, NodeId};
use futures_util::future::BoxFuture;
use prost::Message;
use serde::{Deserialize, Serialize};

use super::upload::read_part;
use super::{from_json, size_bytes, undecodable};

/// Lists all objects of a backup, those that earlier backups have uploaded included.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Manifest {
    /// No part of the backup has a higher level. A restored cluster [continues](FeatureLevel::continued) at it.
    pub feature_level: FeatureLevel,
    /// The cluster that wrote it.
    pub cluster_id: String,
    /// Its replication factor, for the first placement of a restore. Older backups have it only in the catalog.
    pub replication_factor: Option<u32>,
    /// The number of broker groups in the catalog.
    pub broker_groups: u32,
    /// Ascending. A broker group without a quorum or without a replica is absent.
    pub groups: Vec<GroupManifest>,
}

/// A checkpoint of a broker group's state, and the records that it points to.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GroupManifest {
    /// The broker group.
    pub broker_group: BrokerGroupId,
    /// The node that uploaded it.
    pub node_id: NodeId,
    /// The term of the last entry in the state.
    pub term: u64,
    /// The index of that entry.
    pub index: u64,
    /// The files of the checkpoint.
    pub state: Vec<StateFile>,
    /// Ascending and disjoint.
    pub packs: Vec<Pack>,
    /// The objects of tiered storage that the state names.
    pub tiered: Vec<ObjectRef>,
}

/// A file of a checkpoint.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct StateFile {
    /// Its name in the checkpoint's directory.
    pub name: String,
    /// Its bytes, in order.
    pub parts: Vec<FilePart>,
}

/// A part of a file. Only its hash identifies it, because replicas have files of the same name with other contents.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct FilePart {
    /// The SHA-256 of its bytes.
    pub hash: [u8; 32],
    /// Its bytes.
    pub object: ObjectRef,
    /// For an immutable file: a hash of its node, name, inode, size and modification time, and of the part's position. The next
    /// backup does not read a part with the same origin.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<[u8; 32]>,
}

/// The batches of a range of entries that were live at its upload.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Pack {
    /// The range.
    pub entries: Range<LogIndex>,
    /// The size of the batches, without their locations.
    pub batch_bytes: u64,
    /// A `Batches` message of `cluster.proto`.
    pub object: ObjectRef,
}

/// Downloads the manifest of a backup.
///
/// # Errors
/// The bucket fails, or the manifest is missing or corrupt.
pub fn read_manifest<'a>(
    bucket: &'a Bucket,
    summary: &'a BackupSummary,
) -> BoxFuture<'a, Result<Manifest, BucketError>> {
    Box::pin(async move {
        let objects = bucket.objects(&summary.prefix);
        let bytes = objects.download(summary.manifest).await?;
        from_json(&objects.key(summary.manifest.id), &bytes)
    })
}

/// The sizes of the stored objects that are not known to be corrupt.
pub(super) async fn list_intact(
    objects: &Objects,
    corrupt: &BTreeSet<ObjectId>,
) -> Result<BTreeMap<ObjectId, u64>, BucketError> {
    Ok(objects.list().await?.into_iter().filter(|(id, _)| !corrupt.contains(id)).collect())
}

fn distinct(objects: impl Iterator<Item = ObjectRef>) -> Vec<ObjectRef> {
    objects.map(|object| (object.id, object)).collect::<BTreeMap<_, _>>().into_values().collect()
}

impl Manifest {
    /// The part of a broker group, unless the backup lacks it.
    #[must_use]
    pub fn group(&self, id: BrokerGroupId) -> Option<&GroupManifest> {
        self.groups.iter().find(|group| group.broker_group == id)
    }

    /// The broker groups that the backup lacks, ascending.
    #[must_use]
    pub fn missing_groups(&self) -> Vec<BrokerGroupId> {
        (0..self.broker_groups).map(BrokerGroupId).filter(|id| self.group(*id).is_none()).collect()
    }

    /// Why a restore must accept a loss, if the backup is partial.
    #[must_use]
    pub fn describe_partial(&self) -> Option<String> {
        let missing = Some(self.missing_groups()).filter(|groups| !groups.is_empty())?;
        Some(format!("the backup is partial (missing broker groups: {})", duolog_types::list(missing)))
    }

    /// Every object that it names, once. [`BackupSummary::manifest`] is not among them.
    #[must_use]
    pub fn objects(&self) -> Vec<ObjectRef> {
        [self.states_and_packs(), self.tiered()].concat()
    }

    pub(super) fn states_and_packs(&self) -> Vec<ObjectRef> {
        distinct(self.groups.iter().flat_map(GroupManifest::state_and_packs))
    }

    pub(super) fn tiered(&self) -> Vec<ObjectRef> {
        distinct(self.groups.iter().flat_map(|group| group.tiered.iter().copied()))
    }

    /// Checks by one listing that the states and packs exist. Returns the tiered objects that do not, or are `corrupt`.
    pub(super) async fn check_presence(
        &self,
        objects: &Objects,
        corrupt: &BTreeSet<ObjectId>,
    ) -> Result<LostObjects, BucketError> {
        let listed = list_intact(objects, corrupt).await?;
        let [required, tiered] = [self.states_and_packs(), self.tiered()].map(|mut named| {
            named.retain(|object| listed.get(&object.id) != Some(&object.size_bytes));
            named
        });
        // A listing may be incomplete, so a read decides.
        for object in required {
            objects.verify(object).await?;
        }
        let mut lost = LostObjects::default();
        for object in tiered {
            lost.check(object.id, objects.verify(object).await)?;
        }
        Ok(lost)
    }
}

impl GroupManifest {
    fn state_and_packs(&self) -> Vec<ObjectRef> {
        let parts = self.state.iter().flat_map(|file| &file.parts).map(|part| part.object);
        parts.chain(self.packs.iter().map(|pack| pack.object)).collect()
    }

    /// The size of its state and its packs.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        size_bytes(&self.state_and_packs())
    }

    /// The pack with the live batches of an entry.
    #[must_use]
    pub fn pack_of(&self, index: LogIndex) -> Option<&Pack> {
        let at = self.packs.partition_point(|pack| pack.entries.end <= index);
        self.packs.get(at).filter(|pack| pack.entries.contains(&index))
    }

    /// Durably writes the checkpoint into a directory, which is created if it is missing. A part that is there with the right hash stays.
    ///
    /// # Errors
    /// The bucket or the disk fails, or an object is missing or corrupt.
    pub fn download_state<'a>(&'a self, objects: &'a Objects, dir: &'a Path) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            let created = dir.to_owned();
            blocking(move || files::create_dir_all(&created)).await?;
            for StateFile { name, parts } in &self.state {
                if Path::new(name).file_name().is_none_or(|plain| plain != name.as_str()) {
                    return Err(io::Error::other(format!("the backup is corrupt: {name:?} is not a file name")));
                }
                let path = dir.join(name);
                let opened = path.clone();
                let mut end = 0_u64;
                let mut file =
                    blocking(move || File::options().write(true).create(true).truncate(false).open(opened)).await?;
                for &FilePart { hash, object, .. } in parts {
                    let path = path.clone();
                    let start = end;
                    end += object.size_bytes;
                    let is_present = move || Ok(read_part(&path, start..end).is_ok_and(|(found, _)| found == hash));
                    if !blocking(is_present).await? {
                        let bytes = objects.download(object).await?;
                        file = blocking(move || file.write_all_at(&bytes, start).map(|()| file)).await?;
                    }
                }
                blocking(move || file.set_len(end).and_then(|()| file.sync_all())).await?;
            }
            let dir = dir.to_owned();
            blocking(move || files::sync_dir(&dir)).await
        })
    }
}

impl Pack {
    /// Encodes batches. The concatenation of such pages is a pack, because protobuf appends to a repeated field.
    pub(super) fn encode(page: Vec<(BatchLocation, Bytes)>) -> Bytes {
        codec::batches_to_wire(page).encode_to_vec().into()
    }

    /// Its batches, in the order of their locations. Some may have died since. An empty one was lost on every replica.
    ///
    /// # Errors
    /// The bucket fails, or the object is missing or corrupt.
    pub fn download<'a>(
        &self,
        objects: &'a Objects,
    ) -> BoxFuture<'a, Result<Vec<(BatchLocation, Bytes)>, BucketError>> {
        let object = self.object;
        Box::pin(async move {
            let key = objects.key(object.id);
            let batches =
                proto::Batches::decode(objects.download(object).await?).map_err(|error| undecodable(&key, error))?;
            codec::batches_from_wire(batches).map_err(|status| undecodable(&key, status.message()))
        })
    }
}
