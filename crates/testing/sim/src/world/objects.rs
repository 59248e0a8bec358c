//! Checks the objects of the bucket, without the help of the collector:
//!
//! - Whatever a broker group, a retained backup or the draft names exists, at all times, unless the store has lost it.
//! - No node reports another writer.
//! - After the faults, nothing else remains, and no broker group names a lost object.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use duolog_cluster::backup::{Draft, Manifest};
use duolog_state::reader;
use duolog_state::tables::MemoryTables;
use duolog_types::BrokerGroupId;
use duolog_types::bucket::{BackupSummary, ObjectId, ObjectRef};

use super::World;
use crate::workload::RECOVERY;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// What a broker group needs in the bucket.
struct Named {
    /// The size of each object and who names it, by key.
    objects: BTreeMap<String, (u64, String)>,
    /// The keys of its own tiered objects.
    tiered: Vec<String>,
    backups: Vec<BackupSummary>,
}

impl World {
    /// Fails if a named object is missing or truncated.
    pub(super) fn check_named_objects(&self) -> duolog_simulator::Result {
        let groups = self.observer.topology.groups.keys().filter_map(|group| self.named_by(*group));
        for (key, (size_bytes, owner)) in groups.flat_map(|named| named.objects) {
            let bucket = self.clients.cluster.bucket();
            if !bucket.lost.contains(&key)
                && bucket.objects.get(&key).is_none_or(|bytes| bytes.len() as u64 != size_bytes)
            {
                return Err(format!("at {} ms, the bucket lacks {key}, which {owner} needs", self.now_ms()).into());
            }
        }
        Ok(())
    }

    /// Fails if a node has written a stop stamp. The cluster is the only writer, however late its requests take effect.
    pub(super) fn check_single_writer(&self) -> duolog_simulator::Result {
        match self.stamps().into_iter().find(|(_, id)| id.random == 0) {
            Some((key, _)) => Err(format!("at {} ms, a node has reported another writer: {key}", self.now_ms()).into()),
            None => Ok(()),
        }
    }

    /// The stamps with their keys, oldest first.
    fn stamps(&self) -> Vec<(String, ObjectId)> {
        let parse = |key: &String| Some((key.clone(), ObjectId::parse(key.split_once("/epochs/")?.1)?));
        self.clients.cluster.bucket().objects.keys().filter_map(parse).collect()
    }

    /// Waits until the bucket holds exactly the named objects, the newest stamp and the summaries of the retained backups. Returns those backups.
    pub(super) fn await_no_garbage(&mut self) -> duolog_simulator::Result<Vec<BackupSummary>> {
        let end = self.sim.elapsed() + RECOVERY;
        loop {
            match self.compare_objects() {
                Ok(backups) => return Ok(backups),
                Err(_) if self.sim.elapsed() < end => self.for_time(POLL_INTERVAL)?,
                Err(problem) => return Err(format!("{RECOVERY:?} after the final read, {problem}").into()),
            }
        }
    }

    fn compare_objects(&self) -> Result<Vec<BackupSummary>, String> {
        let (mut expected, mut backups) = (BTreeSet::new(), Vec::new());
        for group in self.observer.topology.groups.keys() {
            let named = self.named_by(*group).ok_or(format!("broker group {group} has no leader"))?;
            let bucket = self.clients.cluster.bucket();
            if let Some(key) = named.tiered.iter().find(|key| bucket.lost.contains(*key)) {
                return Err(format!("broker group {group} has not replaced the lost {key}"));
            }
            expected.extend(
                named.objects.into_keys().filter(|key| !bucket.lost.contains(key) || bucket.objects.contains_key(key)),
            );
            backups.extend(named.backups);
        }
        expected.extend(backups.iter().map(|backup| format!("backups/{}.json", backup.id)));
        expected.extend(self.stamps().pop().map(|(key, _)| key));
        let stored = self.clients.cluster.bucket().objects.keys().cloned().collect();
        match expected.symmetric_difference(&stored).next() {
            Some(key) if expected.contains(key) => Err(format!("the bucket lacks {key}")),
            Some(key) => Err(format!("the bucket still has the garbage {key}")),
            None => Ok(backups),
        }
    }

    /// `None` while the group has no leader.
    fn named_by(&self, group: BrokerGroupId) -> Option<Named> {
        let (tables, prefix) = self.newest_state(group)?;
        let state = reader::bucket_state(&tables).expect("the tables are readable");
        let tiered = reader::tiered_objects(&tables).expect("the tables are readable");
        let key = |object: ObjectRef| format!("{prefix}/data/{}", object.id);
        let mut objects = BTreeMap::new();
        for object in tiered.iter().copied().chain(state.marker) {
            objects.insert(key(object), (object.size_bytes, format!("broker group {group}")));
        }
        for backup in &state.backups {
            let bytes = self.clients.cluster.bucket().objects.get(&key(backup.manifest)).cloned().unwrap_or_default();
            let listed = serde_json::from_slice::<Manifest>(&bytes).into_iter().flat_map(|manifest| manifest.objects());
            for object in listed.chain([backup.manifest]) {
                objects.insert(key(object), (object.size_bytes, format!("backup {}", backup.id)));
            }
        }
        if let Some(saved) = state.draft {
            let bytes = self.clients.cluster.bucket().objects.get(&key(saved.object)).cloned().unwrap_or_default();
            let listed = Draft::decode(&bytes).map(|draft| draft.objects()).unwrap_or_default();
            for object in listed.into_iter().chain([saved.object]) {
                objects.insert(key(object), (object.size_bytes, "the draft".to_owned()));
            }
        }
        Some(Named { objects, tiered: tiered.into_iter().map(key).collect(), backups: state.backups })
    }

    /// The tables of the current leader, and the cluster id. An older state may name objects that were rightly deleted.
    pub(super) fn newest_state(&self, group: BrokerGroupId) -> Option<(MemoryTables, String)> {
        self.clients.cluster.nodes.iter().filter(|node| self.reach.is_up(node.id)).find_map(|node| {
            let (replica, tables) = node.replica(group).zip(node.tables(group))?;
            let (leadership, applied) = (replica.current_leadership(), reader::applied(&tables).ok()??);
            let cluster_id = node.inspect(|broker| {
                let is_newest =
                    leadership.is_self && applied.term == leadership.term && replica.lease_is_valid(leadership.term);
                broker.replication().identity().get().cluster_id.filter(|_| is_newest)
            })??;
            Some((tables, cluster_id))
        })
    }
}
