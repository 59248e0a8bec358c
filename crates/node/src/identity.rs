//! Node identity: cluster, node id and incarnation of the data directory. Every inter-node RPC carries it.
//!
//! Invariant: a data directory's incarnation never changes. A wiped directory gets a new one and new replica
//! ids, because it has lost acknowledged entries. An older copy of a directory has the same incarnation, and is
//! recognized by its [generations](super::generations).

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use duolog_types::feature_level::UnsupportedLevel;
use duolog_types::{FeatureLevel, Incarnation, NodeId};
use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};
use tonic::metadata::MetadataMap;
use tonic::{Request, Status};

use crate::files;
use crate::generations::{Generation, History};

/// The field that `node.json` and the JSON objects of a backup have at every level. It is read before the others.
#[derive(Deserialize)]
pub struct LevelField {
    /// The level at which the file was written; 0 if its build had no levels.
    #[serde(default = "no_level")]
    pub feature_level: FeatureLevel,
}

fn no_level() -> FeatureLevel {
    FeatureLevel(0)
}

/// Contents of `node.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeFile {
    /// No file of the directory has a higher level. It rises before the level of the cluster does.
    pub feature_level: FeatureLevel,
    /// Name of the cluster, from the config.
    pub cluster_name: String,
    /// Id of the cluster, once it was initialized.
    pub cluster_id: Option<String>,
    /// The node.
    pub node_id: NodeId,
    /// The directory's incarnation.
    pub incarnation: Incarnation,
    /// Id of the cluster whose backup this directory was restored from. That cluster may still be running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored_from: Option<String>,
    /// The directory's generations.
    #[serde(default)]
    pub history: History,
    /// The newest known generation of each peer's directory, by incarnation.
    #[serde(default)]
    pub peers: BTreeMap<String, Generation>,
    /// The node that remembered more than this directory holds. The next start sets its contents aside.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollback_reported_by: Option<NodeId>,
    /// The incarnations that an operator has declared lost. This node exchanges no vote or entry with them.
    /// A directory that lists itself does not start.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub fenced: BTreeSet<String>,
}

impl NodeFile {
    /// Its name until a restore is complete.
    pub const RESTORING: &str = "restoring.json";

    /// Checks that this build supports the level of a data directory, which need not exist. It writes nothing.
    ///
    /// # Errors
    /// The level is too low or too high. An unreadable file is left to its next reader.
    pub fn check_level(data_dir: &Path) -> Result<(), UnsupportedLevel> {
        for path in ["node.json", Self::RESTORING].map(|name| data_dir.join(name)) {
            if let Ok(Some(LevelField { feature_level })) = files::read_json(&path) {
                feature_level.check(path.display())?;
            }
        }
        Ok(())
    }

    /// The file of a new directory that belongs to no cluster yet.
    pub fn new(cluster_name: &str, node_id: NodeId, incarnation: Incarnation) -> Self {
        Self {
            feature_level: FeatureLevel::FIRST,
            cluster_name: cluster_name.to_owned(),
            cluster_id: None,
            node_id,
            incarnation,
            restored_from: None,
            history: History::default(),
            peers: BTreeMap::new(),
            rollback_reported_by: None,
            fenced: BTreeSet::new(),
        }
    }

    /// The file of the empty directory that takes this one's place in the same cluster.
    pub fn successor(self) -> Self {
        let incarnation = Incarnation(uuid::Uuid::new_v4().to_string());
        Self { incarnation, history: History::default(), rollback_reported_by: None, ..self }
    }
}

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// It belongs to another node.
    #[error("{path} belongs to node {found}, but this is node {expected}; check node_id and data_dir")]
    OtherNode {
        /// The file.
        path: PathBuf,
        /// Node id in it.
        found: NodeId,
        /// Node id of the config.
        expected: NodeId,
    },
    /// The stored cluster id, and the one that a peer has sent.
    #[error("this node belongs to cluster {0}, not to {1}")]
    OtherClusterId(String, String),
    /// It belongs to another cluster.
    #[error("{path} belongs to cluster {found:?}, but this is cluster {expected:?}; check cluster_name and data_dir")]
    OtherCluster {
        /// The file.
        path: PathBuf,
        /// Cluster name in it.
        found: String,
        /// Cluster name of the config.
        expected: String,
    },
    /// This build does not support its feature level.
    #[error(transparent)]
    Level(#[from] UnsupportedLevel),
    /// It is an older copy of the node's directory.
    #[error(
        "the data directory of node {node} went back in time: node {witness} remembers a later state of it. It may be a restored \
         volume snapshot or a copy, and it lacks acknowledged entries or votes. At its next start, the node sets it aside \
         and refills from the other nodes"
    )]
    RolledBack {
        /// The directory's node.
        node: NodeId,
        /// The node that remembers more.
        witness: NodeId,
    },
    /// The cluster has continued without it.
    #[error(
        "node {0} was declared lost by `duolog cluster recover`. Its data directory is fenced, and may hold records that the \
         cluster lacks. To add the node again, start it with an empty data_dir"
    )]
    Fenced(NodeId),
    /// It cannot be read or written.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The identity of this node.
pub struct Identity {
    path: PathBuf,
    /// Never locked during a write, because shards read it.
    file: RwLock<NodeFile>,
    /// Serializes the writes of the file.
    writing: Mutex<()>,
    /// The id of this run, and the number of the generation at its start.
    start: Generation,
    /// As [`NodeFile::peers`], with the generations that are not saved yet.
    peers: Mutex<BTreeMap<String, Generation>>,
}

const CLUSTER: &str = "duolog-cluster";
/// The version of the protocol: the level in the sender's `node.json`.
const LEVEL: &str = "duolog-level";
const FROM: &str = "duolog-from";
const FROM_INCARNATION: &str = "duolog-from-incarnation";
const FROM_START: &str = "duolog-from-start";
const TO_GENERATION: &str = "duolog-to-generation";
const TO: &str = "duolog-to";
const TO_INCARNATION: &str = "duolog-to-incarnation";

/// The sender of an RPC, from its metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caller {
    /// The calling node.
    pub node_id: NodeId,
    /// Incarnation of its directory.
    pub incarnation: String,
    /// The level of its directory.
    pub level: FeatureLevel,
}

impl Identity {
    /// Reads `node.json`, or writes a new one with a new incarnation into an empty directory.
    ///
    /// # Errors
    /// The directory is another node's, another cluster's, fenced, rolled back, or cannot be used.
    pub fn open(data_dir: &Path, cluster_name: &str, node_id: NodeId) -> Result<Self, IdentityError> {
        let path = data_dir.join("node.json");
        let file = match files::read_json::<NodeFile>(&path)? {
            Some(file) => {
                if file.node_id != node_id {
                    return Err(IdentityError::OtherNode { path, found: file.node_id, expected: node_id });
                }
                if file.cluster_name != cluster_name {
                    return Err(IdentityError::OtherCluster {
                        path,
                        found: file.cluster_name,
                        expected: cluster_name.to_owned(),
                    });
                }
                if file.fenced.contains(&file.incarnation.0) {
                    return Err(IdentityError::Fenced(node_id));
                }
                if let Some(witness) = file.rollback_reported_by {
                    return Err(IdentityError::RolledBack { node: node_id, witness });
                }
                // The previous run may have ended before its last generation was durable.
                files::sync_dir(data_dir)?;
                file
            }
            None => {
                let file = NodeFile::new(cluster_name, node_id, Incarnation(uuid::Uuid::new_v4().to_string()));
                files::write_json(&path, &file)?;
                file
            }
        };
        let start = Generation { run: uuid::Uuid::new_v4().as_u64_pair().1, number: file.history.number() };
        let peers = Mutex::new(file.peers.clone());
        Ok(Self { path, file: RwLock::new(file), writing: Mutex::default(), start, peers })
    }

    /// Whether a data directory is known to have gone back in time, so that the next start sets its contents aside.
    #[must_use]
    pub fn is_rolled_back(data_dir: &Path) -> bool {
        let file = files::read_json::<NodeFile>(&data_dir.join("node.json")).ok().flatten();
        file.is_some_and(|file| file.rollback_reported_by.is_some())
    }

    /// A copy of the identity.
    #[must_use]
    pub fn get(&self) -> NodeFile {
        self.file.read().clone()
    }

    /// This node's id.
    #[must_use]
    pub fn node_id(&self) -> NodeId {
        self.file.read().node_id
    }

    /// Stores the id of the cluster being initialized, or checks that it matches the stored id.
    ///
    /// # Errors
    /// Another cluster id is known already, or the file cannot be written.
    pub fn adopt(&self, cluster_id: &str) -> Result<(), IdentityError> {
        let _writing = self.writing.lock();
        let mut file = self.get();
        match &file.cluster_id {
            Some(known) if known == cluster_id => Ok(()),
            Some(known) => Err(IdentityError::OtherClusterId(known.clone(), cluster_id.to_owned())),
            None => {
                file.cluster_id = Some(cluster_id.to_owned());
                Ok(self.save(file)?)
            }
        }
    }

    /// See [`NodeFile::feature_level`].
    pub fn level(&self) -> FeatureLevel {
        self.file.read().feature_level
    }

    /// Durably raises the level of the directory, so that older builds refuse it. Blocks only if `level` is higher.
    pub fn raise_level(&self, level: FeatureLevel) -> Result<(), IdentityError> {
        level.check_peer("the cluster")?;
        if level > self.level() {
            let _writing = self.writing.lock();
            if level > self.level() {
                self.save(NodeFile { feature_level: level, ..self.get() })?;
                tracing::info!(%level, "raised the feature level of the data directory");
            }
        }
        Ok(())
    }

    /// Durably adds to [`NodeFile::fenced`]. Blocks.
    pub fn fence(&self, incarnations: Vec<String>) -> io::Result<()> {
        let _writing = self.writing.lock();
        let mut file = self.get();
        file.fenced.extend(incarnations);
        self.save(file)
    }

    /// Whether a rebuild has declared this data directory lost.
    pub fn is_fenced(&self, incarnation: &str) -> bool {
        self.file.read().fenced.contains(incarnation)
    }

    /// The caller holds `writing`.
    fn save(&self, file: NodeFile) -> io::Result<()> {
        files::write_json(&self.path, &file)?;
        *self.file.write() = file;
        Ok(())
    }

    /// Saves the peers' generations, and optionally begins this directory's next one. Blocks.
    pub fn save_generations(&self, advances: bool) -> io::Result<()> {
        let _writing = self.writing.lock();
        let mut file = NodeFile { peers: self.peer_generations(), ..self.get() };
        if advances && file.rollback_reported_by.is_none() {
            file.history.advance(self.start.run);
        }
        self.save(file)
    }

    /// The newest known generation of each peer's directory, by incarnation.
    pub fn peer_generations(&self) -> BTreeMap<String, Generation> {
        self.peers.lock().clone()
    }

    /// Whether a peer's generation is newer than the stored one.
    pub fn has_unsaved_peers(&self) -> bool {
        self.file.read().peers != *self.peers.lock()
    }

    /// Remembers a peer's generation, unless its history is outdated or that of an older copy.
    pub fn remember(&self, incarnation: &str, history: &History) {
        let mut peers = self.peers.lock();
        if let Some(newest) = history.0.last()
            && peers.get(incarnation).is_none_or(|known| history.contains(*known))
        {
            peers.insert(incarnation.to_owned(), *newest);
        }
    }

    /// The node that proves this directory to be an older copy: an earlier one, or the sender of this request.
    pub fn rollback_witness(&self, caller: &Caller, metadata: &MetadataMap) -> Option<NodeId> {
        let file = self.file.read();
        let remembers_more = generation(metadata, TO_GENERATION).is_some_and(|known| !file.history.contains(known));
        file.rollback_reported_by.or(remembers_more.then_some(caller.node_id))
    }

    /// Records that this directory is an older copy, and returns the error with which its node exits. Blocks.
    pub fn mark_rolled_back(&self, witness: NodeId) -> IdentityError {
        let _writing = self.writing.lock();
        let is_first = self.file.write().rollback_reported_by.replace(witness).is_none();
        if is_first && let Err(error) = self.save(self.get()) {
            tracing::warn!(%error, "failed to record the rollback in node.json");
        }
        IdentityError::RolledBack { node: self.node_id(), witness }
    }

    /// Adds the identities of the sender and the target to a request.
    pub fn sign<T>(&self, request: &mut Request<T>, to: NodeId, to_incarnation: &str) {
        let file = self.file.read();
        let metadata = request.metadata_mut();
        let mut put = |key: &'static str, value: &str| {
            if let Ok(value) = value.parse() {
                metadata.insert(key, value);
            }
        };
        put(CLUSTER, file.cluster_id.as_deref().unwrap_or(""));
        put(LEVEL, &file.feature_level.to_string());
        put(FROM, &file.node_id.to_string());
        put(FROM_INCARNATION, &file.incarnation.0);
        put(TO, &to.to_string());
        // No directory has this incarnation, so the target rejects the request.
        put(TO_INCARNATION, if file.fenced.contains(to_incarnation) { "fenced" } else { to_incarnation });
        put(FROM_START, &self.start.to_string());
        if let Some(known) = self.peers.lock().get(to_incarnation) {
            put(TO_GENERATION, &known.to_string());
        }
    }

    /// Checks that a request targets this node, and comes from this cluster and from no older copy of a directory.
    ///
    /// # Errors
    /// `failed_precondition` with the mismatch and the remedy.
    pub fn verify(&self, metadata: &MetadataMap) -> Result<Caller, Status> {
        let text = |key: &str| metadata.get(key).and_then(|v| v.to_str().ok()).unwrap_or("").to_owned();
        let file = self.file.read();
        let cluster = text(CLUSTER);
        let known = file.cluster_id.as_deref().unwrap_or("");
        if cluster != known {
            return Err(Status::failed_precondition(format!(
                "request from cluster {cluster:?}, but node {} belongs to cluster {known:?}; check the nodes' addresses",
                file.node_id
            )));
        }
        let to = text(TO);
        if to != file.node_id.to_string() {
            return Err(Status::failed_precondition(format!(
                "request for node {to}, but this is node {}; check the list of nodes in node.toml",
                file.node_id
            )));
        }
        let to_incarnation = text(TO_INCARNATION);
        if !to_incarnation.is_empty() && to_incarnation != file.incarnation.0 {
            return Err(Status::failed_precondition(format!(
                "request for node {to} with incarnation {to_incarnation}, but its data directory has incarnation {}: the \
                 directory was wiped or replaced",
                file.incarnation
            )));
        }
        let node_id =
            text(FROM).parse().map_err(|_| Status::invalid_argument("inter-node request has no valid sender id"))?;
        let level = text(LEVEL)
            .parse()
            .map_err(|_| Status::invalid_argument("inter-node request has no valid feature level"))?;
        let caller =
            Caller { node_id: NodeId(node_id), incarnation: text(FROM_INCARNATION), level: FeatureLevel(level) };
        let known = self.peers.lock().get(&caller.incarnation).copied();
        if known.zip(generation(metadata, FROM_START)).is_some_and(|(known, start)| known.is_missing_from_run(start)) {
            let error = IdentityError::RolledBack { node: caller.node_id, witness: file.node_id };
            return Err(Status::failed_precondition(error.to_string()));
        }
        Ok(caller)
    }
}

fn generation(metadata: &MetadataMap, key: &str) -> Option<Generation> {
    Generation::parse(metadata.get(key)?.to_str().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(dir: &Path, node: u64) -> Identity {
        Identity::open(dir, "c", NodeId(node)).unwrap()
    }

    #[test]
    fn directories_and_peers_of_development_builds_are_rejected() {
        for name in ["node.json", NodeFile::RESTORING] {
            for text in [r#"{"feature_level": 3}"#, r#"{"feature_level": 4}"#, r#"{"node_id": 0}"#] {
                let dir = tempfile::tempdir().unwrap();
                std::fs::write(dir.path().join(name), text).unwrap();
                assert!(matches!(NodeFile::check_level(dir.path()), Err(UnsupportedLevel::Obsolete { .. })), "{text}");
            }
        }
        let dir = tempfile::tempdir().unwrap();
        let result = identity(dir.path(), 0).raise_level(FeatureLevel::TWO);
        assert!(matches!(result, Err(IdentityError::Level(UnsupportedLevel::StillRunning { .. }))));
        let result = identity(dir.path(), 0).raise_level(FeatureLevel(4));
        assert!(matches!(result, Err(IdentityError::Level(UnsupportedLevel::Obsolete { .. }))));
    }

    #[test]
    fn directory_keeps_identity_and_rejects_another() {
        let dir = tempfile::tempdir().unwrap();
        let first = identity(dir.path(), 1).get();
        assert_eq!(identity(dir.path(), 1).get(), first);
        let other_node = Identity::open(dir.path(), "c", NodeId(2)).err().unwrap().to_string();
        assert!(other_node.contains("belongs to node 1"), "{other_node}");
        let other_cluster = Identity::open(dir.path(), "d", NodeId(1)).err().unwrap().to_string();
        assert!(other_cluster.contains("belongs to cluster \"c\""), "{other_cluster}");
    }

    #[test]
    fn rpcs_with_mismatched_identity_are_rejected() {
        let dir_a = tempfile::tempdir().unwrap();
        let dir_b = tempfile::tempdir().unwrap();
        let a = identity(dir_a.path(), 1);
        let b = identity(dir_b.path(), 2);
        let incarnation = b.get().incarnation.0;
        let call = |to: u64, incarnation: &str| {
            let mut request = Request::new(());
            a.sign(&mut request, NodeId(to), incarnation);
            b.verify(request.metadata())
        };
        call(2, &incarnation).unwrap();
        assert!(call(3, &incarnation).unwrap_err().message().contains("this is node 2"));
        assert!(call(2, "older").unwrap_err().message().contains("wiped or replaced"));
        b.adopt("x").unwrap();
        assert!(call(2, &incarnation).unwrap_err().message().contains("belongs to cluster"));
        b.adopt("y").unwrap_err();
    }

    #[test]
    fn first_rpc_in_either_direction_reveals_an_older_copy() {
        let [dir, copy_dir, peer_dir] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let original = identity(dir.path(), 1);
        let peer = identity(peer_dir.path(), 2);
        let incarnation = original.get().incarnation.0;
        original.save_generations(true).unwrap();
        std::fs::copy(dir.path().join("node.json"), copy_dir.path().join("node.json")).unwrap();
        original.save_generations(true).unwrap();
        peer.remember(&incarnation, &original.get().history);
        peer.save_generations(false).unwrap();

        // The peer restarts, and the copy overtakes the original's number.
        let copy = identity(copy_dir.path(), 1);
        let peer = identity(peer_dir.path(), 2);
        (0..2).for_each(|_| copy.save_generations(true).unwrap());
        peer.remember(&incarnation, &copy.get().history);
        let call = |from: &Identity, to: &Identity| {
            let mut request = Request::new(());
            from.sign(&mut request, to.node_id(), &to.get().incarnation.0);
            to.verify(request.metadata()).map(|caller| to.rollback_witness(&caller, request.metadata()))
        };
        assert_eq!(call(&peer, &copy).unwrap(), Some(NodeId(2)));
        assert!(call(&copy, &peer).unwrap_err().message().contains("node 1 went back in time"));
        for current in [original, identity(dir.path(), 1)] {
            assert_eq!((call(&peer, &current).unwrap(), call(&current, &peer).unwrap()), (None, None));
        }
    }
}
