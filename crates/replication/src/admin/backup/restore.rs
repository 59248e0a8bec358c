//! Creates the data directories of a new cluster from a backup.
//!
//! A restored replica looks as if it had just installed a snapshot. The batches are in packs, and the Raft log starts above them with a
//! membership entry. In the system group, a new topology and a skip of producer ids follow. In a data group, an entry follows that aborts
//! ongoing Kafka transactions and fences their producers. The restore applies these entries, so no node ever sees the old topology.
//!
//! All data directories are created together, with a new cluster id and new incarnations, so nodes of the old cluster or of another
//! restore are never accepted as members.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use duolog_commit_log::{CommitLog, Disk, LogOptions, PackScan, RealDisk};
use duolog_state::command::{CatalogCommand, Command, TransactionCommand};
use duolog_types::topology::{Placement, ReplicaId, Topology};
use duolog_types::{BrokerGroupId, Incarnation, LogIndex, NodeId, ProducerId, Term};
use openraft::EntryPayload;

use super::{GroupManifest, MANIFEST, Manifest, PACKS, Unfinished, begin, check_room, named};
use crate::cluster::NodeAddress;
use crate::model::balancer::initial_topology;
use crate::model::identity::{FORMAT_VERSION, NodeFile};
use crate::model::replica_list::ReplicaList;
use crate::model::type_config::{Proposal, RaftEntry, RaftMembership, RaftVote, raft_log_id};
use crate::storage::log_store::{ProgressObserver, encode_vote};
use crate::storage::state_dir::{ReplicatedState, write_current};
use crate::storage::state_machine::applied_entry;
use crate::transport::codec::to_log_entry;
use crate::util::files;

/// Opens the state of a broker group in a directory.
type OpenState = fn(BrokerGroupId, &Path) -> io::Result<Box<dyn ReplicatedState>>;

/// The cluster that a restore creates. It has the broker groups of the backup.
pub struct RestoreOptions {
    /// Its name.
    pub cluster_name: String,
    /// Its nodes. Their number need not be that of the old cluster.
    pub nodes: Vec<NodeAddress>,
    /// The voters of each broker group, if there are enough nodes.
    pub replication_factor: u32,
    /// The commit logs' options.
    pub log: LogOptions,
    /// See [`crate::StateFactory::open_copy`].
    pub open_state: OpenState,
}

/// Creates `<to>/node-<id>` for each node of a new cluster from a backup. Returns one report line per node. Blocks.
///
/// # Errors
/// The backup is incomplete or corrupt, a directory cannot be written, or `to` is not empty or lacks space. A failed restore
/// deletes its files.
pub fn restore(from: &Path, to: &Path, options: &RestoreOptions) -> io::Result<Vec<String>> {
    let manifest = read_manifest(from)?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let restore = Restore { from, options, topology: new_topology(&manifest, options), now };
    begin(to)?;
    let mut bytes = 0;
    for group in &manifest.groups {
        let dir = group_dir(from, group);
        verify_packs(&dir.join(PACKS), group.packs)?;
        bytes += files::dir_bytes(&dir)? * restore.replicas(group).count() as u64;
    }
    check_room(to, bytes, RealDisk.usage(to)?.free_bytes)?;
    let (mut unfinished, mut lines) = (Unfinished::default(), Vec::new());
    let cluster_id = uuid::Uuid::new_v4().to_string();
    for (id, node) in &restore.topology.nodes {
        let dir = to.join(format!("node-{id}"));
        unfinished.create_dir(dir.clone())?;
        restore.write_replicas(&manifest, *id, &dir)?;
        let file = NodeFile {
            cluster_id: Some(cluster_id.clone()),
            restored_from: Some(manifest.cluster_id.clone().unwrap_or_default()),
            ..NodeFile::new(&options.cluster_name, *id, Incarnation(node.member.incarnation.clone()))
        };
        // Written last, so that no node starts on an incomplete directory.
        files::write_json(&dir.join("node.json"), &file)?;
        lines.push(format!("node {id}: {}", dir.display()));
    }
    files::sync_dir(to)?;
    unfinished.finish();
    let missing =
        (0..manifest.broker_groups).filter(|id| manifest.groups.iter().all(|group| group.broker_group != *id));
    lines.extend(missing.map(|id| format!("broker group {id} is MISSING from the backup, and starts empty")));
    Ok(lines)
}

fn invalid(reason: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

fn read_manifest(from: &Path) -> io::Result<Manifest> {
    let manifest: Option<Manifest> = files::read_json(&from.join(MANIFEST))?;
    let manifest = manifest.ok_or_else(|| {
        let reason = format!("{} has no {MANIFEST}: expected a finished backup", from.display());
        io::Error::new(io::ErrorKind::NotFound, reason)
    })?;
    if manifest.format_version != FORMAT_VERSION {
        let found = manifest.format_version;
        return Err(invalid(format!(
            "the backup has version {found}, expected {FORMAT_VERSION}: use the duolog that wrote it"
        )));
    }
    Ok(manifest)
}

fn group_dir(parent: &Path, group: &GroupManifest) -> PathBuf {
    parent.join("groups").join(group.broker_group.to_string())
}

/// A group that the backup lacks keeps its founders, so the nodes create it.
fn new_topology(manifest: &Manifest, options: &RestoreOptions) -> Topology {
    let members = options.nodes.iter().map(|node| (node.id, node.member(uuid::Uuid::new_v4().to_string())));
    let mut topology = initial_topology(members.collect(), manifest.broker_groups, options.replication_factor);
    for group in &manifest.groups {
        topology.groups.entry(BrokerGroupId(group.broker_group)).and_modify(Placement::complete);
    }
    topology
}

/// What all nodes share. The replicas of a group must get identical logs.
struct Restore<'a> {
    from: &'a Path,
    options: &'a RestoreOptions,
    topology: Topology,
    /// Since 1970.
    now: Duration,
}

impl Restore<'_> {
    /// The voters and the learners of a group.
    fn replicas(&self, group: &GroupManifest) -> impl Iterator<Item = ReplicaId> {
        let id = BrokerGroupId(group.broker_group);
        self.topology.nodes.keys().filter_map(move |node| self.topology.replica_on(id, *node))
    }

    fn write_replicas(&self, manifest: &Manifest, node: NodeId, dir: &Path) -> io::Result<()> {
        let mut replicas = BTreeMap::new();
        for group in &manifest.groups {
            let id = BrokerGroupId(group.broker_group);
            if let Some(replica) = self.topology.replica_on(id, node) {
                self.write_replica(group, &group_dir(dir, group))?;
                replicas.insert(id, replica);
            }
        }
        ReplicaList::create(dir, &replicas).map(drop)
    }

    fn write_replica(&self, group: &GroupManifest, to: &Path) -> io::Result<()> {
        let (id, from) = (BrokerGroupId(group.broker_group), group_dir(self.from, group));
        let state_dir = to.join("state");
        let first = state_dir.join("db-1");
        copy_flat(&from.join("state"), &first)?;
        write_current(&state_dir, &first)?;
        copy_flat(&from.join(PACKS), &to.join("log"))?;
        let mut state = (self.options.open_state)(id, &first)?;
        if state.applied().map(|mark| (mark.term, mark.index)) != Some((group.term, group.index)) {
            let (dir, index) = (from.display(), group.index);
            return Err(invalid(format!("the backup is corrupt: the state in {dir} is not at log index {index}")));
        }
        // The term must exceed any that the old cluster reached after the backup, because running clients reject an older
        // leader epoch. Unix time in minutes is about 30 million, far below Kafka's maximum leader epoch.
        let term = (self.now.as_secs() / 60).max(group.term + 1);
        let entries = self.entries(group, term, state.topology().version)?;
        state.apply(&entries.iter().map(applied_entry).collect::<Vec<_>>())?;
        state.files().make_durable()?;

        let (observer, _) = ProgressObserver::new();
        let (log, _) = CommitLog::open(Arc::new(RealDisk), &to.join("log"), self.options.log.clone(), observer)
            .map_err(io::Error::other)?;
        log.purge(LogIndex(group.index), Term(group.term));
        log.append(entries.iter().map(to_log_entry).collect::<Vec<_>>(), None).map_err(io::Error::other)?;
        // The log orders this write, and the final flush makes it durable.
        log.save_vote(encode_vote(&RaftVote::new(term, self.topology.groups[&id].replicas[0].0)), Box::new(|_| {}));
        log.flush_and_wait().map_err(io::Error::other)?;
        log.close().map_err(io::Error::other)?;
        files::sync_dir(to)
    }

    /// The entries that follow the backup.
    fn entries(&self, group: &GroupManifest, term: u64, old_topology_version: u64) -> io::Result<Vec<RaftEntry>> {
        let id = BrokerGroupId(group.broker_group);
        let voters = self.topology.groups[&id].replicas.iter().map(|replica| replica.0).collect();
        let member = |replica: ReplicaId| (replica.0, self.topology.nodes[&replica.node()].member.clone());
        let members: BTreeMap<_, _> = self.replicas(group).map(member).collect();
        let membership = RaftMembership::new(vec![voters], members).map_err(io::Error::other)?;
        let commands: Vec<Command> = if id.is_system() {
            let topology = Box::new(Topology { version: old_topology_version + 1, ..self.topology.clone() });
            // The old cluster may have assigned further producer ids, and those producers may still run.
            let next = ProducerId(i64::try_from(self.now.as_millis()).unwrap_or(i64::MAX / 2));
            [CatalogCommand::PutTopology(topology), CatalogCommand::SkipProducerIds { next }]
                .map(Command::Catalog)
                .into()
        } else {
            vec![Command::Transactions(TransactionCommand::Restore)]
        };
        let commands = commands.into_iter().map(|command| EntryPayload::Normal(Proposal::command(command.encode())));
        let payloads = [EntryPayload::Membership(membership)].into_iter().chain(commands).zip(group.index + 1..);
        Ok(payloads.map(|(payload, index)| RaftEntry { log_id: raft_log_id(term, index), payload }).collect())
    }
}

fn verify_packs(from: &Path, expected: u64) -> io::Result<()> {
    let mut found = 0;
    for entry in fs::read_dir(from).map_err(named(from))? {
        let verified =
            PackScan::open(&RealDisk, &entry?.path()).and_then(|mut scan| scan.try_for_each(|chunk| chunk.map(drop)));
        verified.map_err(|error| invalid(format!("the backup is corrupt: {error}")))?;
        found += 1;
    }
    if found != expected {
        return Err(invalid(format!("{}: expected {expected} packs, found {found}", from.display())));
    }
    Ok(())
}

/// Durably copies a directory without subdirectories.
fn copy_flat(from: &Path, to: &Path) -> io::Result<()> {
    files::create_dir_all(to).map_err(named(to))?;
    for entry in fs::read_dir(from).map_err(named(from))? {
        let path = entry?.path();
        let copy = to.join(path.file_name().expect("an entry of a directory has a name"));
        fs::copy(&path, &copy).map_err(named(&path))?;
        File::open(&copy)?.sync_all().map_err(named(&copy))?;
    }
    files::sync_dir(to)
}
