//! Backup and restore. One node collects the backup from one replica of each broker group, and a restore creates a new cluster from it.
//!
//! ```text
//! backup.json              the manifest; written last, so it marks the backup as complete
//! groups/<id>/state/       a checkpoint of the state
//! groups/<id>/packs/       the batches that the checkpoint points to, as packs of the commit log
//! ```
//!
//! A group's state and batches end at the same log index.

mod collect;
mod restore;
pub(crate) mod source;

use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::{Deserialize, Serialize};

pub(crate) use self::collect::write;
pub use self::restore::{RestoreOptions, restore};
use crate::storage::snapshot::Scratch;
use crate::util::files;

const MANIFEST: &str = "backup.json";
const PACKS: &str = "packs";

/// Contents of `backup.json`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Manifest {
    /// The format version of the node that wrote the backup.
    format_version: u32,
    cluster_name: String,
    cluster_id: Option<String>,
    /// The node that wrote the backup.
    node_id: u64,
    /// The number of broker groups in the catalog.
    broker_groups: u32,
    /// A broker group that had lost all its replicas is absent.
    groups: Vec<GroupManifest>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct GroupManifest {
    broker_group: u32,
    /// Last log id in the backup.
    term: u64,
    index: u64,
    /// The number of packs.
    packs: u64,
}

fn named(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// Creates the directory, or checks that it is empty.
fn begin(dir: &Path) -> io::Result<()> {
    files::create_dir_all(dir).map_err(named(dir))?;
    match fs::read_dir(dir).map_err(named(dir))?.next() {
        None => Ok(()),
        Some(_) => {
            let reason = format!("{} is not empty: expected a directory that is new or empty", dir.display());
            Err(io::Error::new(io::ErrorKind::AlreadyExists, reason))
        }
    }
}

/// The directories that a backup or a restore has created. They are deleted on drop, unless the work has finished.
#[derive(Default)]
struct Unfinished(Vec<Scratch>);

impl Unfinished {
    /// Fails if the directory exists, so that concurrent work never deletes the files of another.
    fn create_dir(&mut self, dir: PathBuf) -> io::Result<()> {
        fs::create_dir(&dir).map_err(named(&dir))?;
        self.0.push(Scratch(dir));
        Ok(())
    }

    fn finish(self) {
        self.0.into_iter().for_each(std::mem::forget);
    }
}

fn check_room(dir: &Path, needed_bytes: u64, room_bytes: u64) -> io::Result<()> {
    if needed_bytes <= room_bytes {
        return Ok(());
    }
    let reason = format!(
        "{} has too little free space: {needed_bytes} bytes are needed, and {room_bytes} may be used; free space or choose another disk",
        dir.display()
    );
    Err(io::Error::new(io::ErrorKind::StorageFull, reason))
}
