//! What a backup can reuse: the objects of the previous backup, and the *draft*, which lists the uploads of interrupted ones.
//!
//! Invariant: a draft lists only objects that were read back, and only packs of applied entries.

use std::collections::BTreeMap;
use std::sync::Arc;

use duolog_bucket::{BucketError, Objects};
use duolog_types::bucket::{ObjectId, ObjectRef};
use duolog_types::{BrokerGroupId, Term};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{FilePart, Pack, to_json, undecodable};
use crate::admin::recovery::rules;

/// Objects of one broker group that the bucket has.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Base {
    /// The term of an entry of their log. It shows whether the group was rebuilt since.
    pub(super) term: Term,
    /// The packs end at or below this index.
    pub(super) applied_next: u64,
    /// Ascending and disjoint.
    pub(super) packs: Vec<Pack>,
    pub(super) parts: Vec<FilePart>,
}

impl Base {
    /// Adds other uploads. Their packs replace those that they overlap. Objects from before a rebuild are dropped.
    pub(super) fn merge(&mut self, other: Self) {
        if rules::is_between(self.term, other.term) {
            if other.term > self.term {
                *self = other;
            }
            return;
        }
        self.applied_next = self.applied_next.max(other.applied_next);
        self.parts.extend(other.parts);
        for pack in other.packs {
            let first = self.packs.partition_point(|own| own.entries.end <= pack.entries.start);
            let end = self.packs.partition_point(|own| own.entries.start < pack.entries.end);
            self.packs.splice(first..end, [pack]);
        }
    }

    /// Drops the objects that a listing lacks, or has with another size.
    pub(super) fn retain_listed(&mut self, listed: &BTreeMap<ObjectId, u64>) {
        let exists = |object: ObjectRef| listed.get(&object.id) == Some(&object.size_bytes);
        self.packs.retain(|pack| exists(pack.object));
        self.parts.retain(|part| exists(part.object));
    }
}

/// The uploads since the last complete backup. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Draft(Arc<Mutex<Contents>>);

#[derive(Debug, Default, Serialize, Deserialize)]
struct Contents {
    version: u64,
    groups: BTreeMap<BrokerGroupId, Base>,
}

impl Draft {
    /// Reads a draft.
    ///
    /// # Errors
    /// The bucket fails, or the object is missing or corrupt.
    pub async fn download(objects: &Objects, object: ObjectRef) -> Result<Self, BucketError> {
        let bytes = objects.download(object).await?;
        Self::decode(&bytes).map_err(|error| undecodable(&objects.key(object.id), error))
    }

    /// Parses the bytes of a draft's object.
    ///
    /// # Errors
    /// They are no draft.
    pub fn decode(bytes: &[u8]) -> serde_json::Result<Self> {
        Ok(Self(Arc::new(Mutex::new(serde_json::from_slice(bytes)?))))
    }

    /// Writes the present list as a new object.
    ///
    /// # Errors
    /// The bucket fails.
    pub async fn upload(&self, objects: &Objects, epoch: u64) -> Result<ObjectRef, BucketError> {
        let bytes = to_json(&*self.0.lock());
        objects.upload(epoch, vec![bytes]).await
    }

    /// Rises with each change.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.0.lock().version
    }

    /// The objects that it lists.
    #[must_use]
    pub fn objects(&self) -> Vec<ObjectRef> {
        let (contents, mut objects) = (self.0.lock(), Vec::new());
        for base in contents.groups.values() {
            objects.extend(base.packs.iter().map(|pack| pack.object));
            objects.extend(base.parts.iter().map(|part| part.object));
        }
        objects
    }

    pub(super) fn of(&self, group: BrokerGroupId) -> Option<Base> {
        self.0.lock().groups.get(&group).cloned()
    }

    pub(super) fn record(&self, group: BrokerGroupId, uploaded: Base) {
        let mut contents = self.0.lock();
        contents.version += 1;
        contents.groups.entry(group).or_insert_with(|| Base { term: uploaded.term, ..Base::default() }).merge(uploaded);
    }
}

#[cfg(test)]
mod tests {
    use duolog_types::LogIndex;

    use super::*;

    fn base(term: u64, ranges: &[(u64, u64)]) -> Base {
        let object = ObjectRef { id: ObjectId { epoch: 0, random: 0 }, size_bytes: 1, checksum: 0 };
        let packs =
            ranges.iter().map(|&(start, end)| Pack { entries: LogIndex(start)..LogIndex(end), batch_bytes: 1, object });
        Base { term: Term(term), packs: packs.collect(), ..Base::default() }
    }

    #[test]
    fn merged_packs_are_disjoint_and_from_one_log() {
        const REBUILT: u64 = 1 << 30;
        for (own_term, other_term, expected) in
            [(1, 2, vec![0, 5, 12]), (1, REBUILT, vec![5]), (REBUILT, 1, vec![0, 4, 8, 12])]
        {
            let mut merged = base(own_term, &[(0, 4), (4, 8), (8, 12), (12, 16)]);
            merged.merge(base(other_term, &[(5, 12)]));
            assert_eq!(merged.packs.iter().map(|pack| pack.entries.start.0).collect::<Vec<_>>(), expected);
        }
    }
}
