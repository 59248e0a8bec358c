//! The list of a node's data replicas, in `replicas.json`. It decides which directories below `groups` hold a replica.
//!
//! Invariant: a replica id is added at most once. A replica that was created again would have forgotten its votes.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use duolog_node::files;
use duolog_raft::storage::fork::Fork;
use duolog_types::BrokerGroupId;
use duolog_types::topology::ReplicaId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::options::ClusterOptions;

/// The file in the data directory. It is first written when the system group's replica exists.
pub(crate) const FILE: &str = "replicas.json";

/// The last replica that the node created in a broker group.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    replica: ReplicaId,
    is_deleted: bool,
}

/// The broker groups of which a data directory must hold a replica, ascending.
///
/// # Errors
/// The list is missing or cannot be read.
pub fn stored_groups(data_dir: &Path) -> io::Result<Vec<BrokerGroupId>> {
    let missing = || io::Error::new(io::ErrorKind::NotFound, format!("{} is missing", data_dir.join(FILE).display()));
    let list = ReplicaList::open(data_dir)?.ok_or_else(missing)?;
    Ok([BrokerGroupId::SYSTEM].into_iter().chain(list.replicas().into_keys()).collect())
}

/// The list. Every change is on disk before the call returns.
pub(crate) struct ReplicaList {
    path: PathBuf,
    entries: Mutex<BTreeMap<BrokerGroupId, Entry>>,
}

impl ReplicaList {
    /// Reads the list; `None` if the data directory has none.
    pub(crate) fn open(data_dir: &Path) -> io::Result<Option<Self>> {
        let path = data_dir.join(FILE);
        Ok(files::read_json(&path)?.map(|entries| Self { path, entries: Mutex::new(entries) }))
    }

    /// Writes the first list of a data directory. It omits the system group, whose replica every node has.
    pub(crate) fn create(data_dir: &Path, replicas: &BTreeMap<BrokerGroupId, ReplicaId>) -> io::Result<Self> {
        let data = replicas.iter().filter(|(group, _)| !group.is_system());
        let entries: BTreeMap<_, _> =
            data.map(|(&group, &replica)| (group, Entry { replica, is_deleted: false })).collect();
        let path = data_dir.join(FILE);
        files::write_json(&path, &entries)?;
        Ok(Self { path, entries: Mutex::new(entries) })
    }

    /// The replicas that are not deleted.
    pub(crate) fn replicas(&self) -> BTreeMap<BrokerGroupId, ReplicaId> {
        self.entries
            .lock()
            .iter()
            .filter(|(_, entry)| !entry.is_deleted)
            .map(|(group, entry)| (*group, entry.replica))
            .collect()
    }

    /// The data groups of which this data directory has or has had a replica.
    pub(crate) fn known_groups(&self) -> BTreeSet<BrokerGroupId> {
        self.entries.lock().keys().copied().collect()
    }

    /// Whether a replica is newer than all that this data directory has had in the group.
    pub(crate) fn is_new(&self, group: BrokerGroupId, replica: ReplicaId) -> bool {
        self.entries.lock().get(&group).is_none_or(|last| last.replica.number() < replica.number())
    }

    /// Adds a new replica. Its files must be durable. Blocks.
    pub(crate) fn add(&self, group: BrokerGroupId, replica: ReplicaId) -> io::Result<()> {
        assert!(self.is_new(group, replica), "replica {replica} of broker group {group} was created before");
        self.put(group, Entry { replica, is_deleted: false })
    }

    /// Marks a replica as deleted, before its files go. Blocks.
    pub(crate) fn delete(&self, group: BrokerGroupId, replica: ReplicaId) -> io::Result<()> {
        self.put(group, Entry { replica, is_deleted: true })
    }

    fn put(&self, group: BrokerGroupId, entry: Entry) -> io::Result<()> {
        let mut entries = self.entries.lock();
        let mut next = entries.clone();
        next.insert(group, entry);
        files::write_json(&self.path, &next)?;
        *entries = next;
        Ok(())
    }
}

/// Durably deletes the directory of a broker group, if there is one. Blocks.
pub(crate) fn remove_files(options: &ClusterOptions, id: BrokerGroupId) -> io::Result<()> {
    let dir = options.group_dir(id);
    if !dir.try_exists()? {
        return Ok(());
    }
    Fork::invalidate(&dir)?;
    // The log's files belong to the file layer, which may be simulated.
    let log_dir = dir.join("log");
    match options.disk.list(&log_dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        names => {
            names?.iter().try_for_each(|name| options.disk.remove(&log_dir.join(name)))?;
            options.disk.sync_dir(&log_dir)?;
        }
    }
    std::fs::remove_dir_all(&dir)?;
    files::sync_dir(dir.parent().expect("it is below the data directory"))
}

#[cfg(test)]
mod tests {
    use duolog_types::NodeId;

    use super::*;

    #[test]
    fn deleted_replica_is_never_new_again() {
        let dir = tempfile::tempdir().unwrap();
        let group = BrokerGroupId(1);
        let replica = |number| ReplicaId::new(NodeId(2), number);
        let reopen = || ReplicaList::open(dir.path()).unwrap().unwrap();
        ReplicaList::create(dir.path(), &BTreeMap::new()).unwrap().add(group, replica(5)).unwrap();
        assert_eq!(reopen().replicas(), BTreeMap::from([(group, replica(5))]));
        reopen().delete(group, replica(5)).unwrap();
        assert!(reopen().replicas().is_empty());
        assert_eq!([4, 5, 6].map(|number| reopen().is_new(group, replica(number))), [false, false, true]);
    }
}
