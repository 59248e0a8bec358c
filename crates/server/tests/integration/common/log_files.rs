//! The files of a node's log, and the commands that clean and verify them.

use std::fs;
use std::path::PathBuf;

use super::{Cluster, Node, duolog, wait_for};

impl Node {
    /// The log files of all broker groups, sorted.
    pub fn log_files(&self) -> Vec<PathBuf> {
        let list = |dir: PathBuf| fs::read_dir(dir).expect("a directory").map(|file| file.expect("a file").path());
        let mut files: Vec<_> = list(self.data().join("groups")).flat_map(|group| list(group.join("log"))).collect();
        files.sort();
        files
    }

    /// The size of the data groups' [`Node::log_files`], including preallocated space.
    pub fn log_bytes(&self) -> u64 {
        let system = self.data().join("groups/0");
        // A file that is renamed meanwhile would be missed.
        loop {
            let files = self.log_files().into_iter().filter(|file| !file.starts_with(&system));
            if let Some(bytes) = files.map(|file| Some(file.metadata().ok()?.len())).sum() {
                return bytes;
            }
        }
    }

    /// The pack with the record of this value.
    pub fn pack_with(&self, value: &str) -> Option<PathBuf> {
        let start = &value.as_bytes()[..value.len().min(64)];
        let holds = |bytes: Vec<u8>| bytes.windows(start.len()).any(|window| window == start);
        let is_pack = |file: &PathBuf| file.extension().is_some_and(|extension| extension == "pack");
        self.log_files().into_iter().find(|file| is_pack(file) && fs::read(file).is_ok_and(holds))
    }

    /// Whether `duolog verify` accepts the stopped node, and its output.
    pub fn verify(&self) -> (bool, String) {
        let output = duolog(&["verify", "--data-dir", &self.data().display().to_string()]);
        (output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned())
    }
}

impl Cluster {
    /// Cleans until every node has packed the record of this value. A replica that has not applied it yet needs another request.
    pub fn pack_through(&self, value: &str) {
        let address = self.node(0).http_address();
        wait_for("every node has packed the record", || {
            duolog(&["cluster", "clean", "--wait", "-b", &address]).status.success()
                && self.started().iter().all(|id| self.node(*id).pack_with(value).is_some())
        });
    }
}
