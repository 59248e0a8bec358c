//! The state files that a receiver keeps from interrupted snapshots.
//!
//! Successive checkpoints of one replica share most files. The receiver links each complete file into `snapshot/kept`, and lists
//! them for the next sender. That omits a file with the same name, size and checksum.
//!
//! Invariant: a file is durable before it is linked, and is unlinked before its state is opened.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use crate::transport::codec::proto::KeptFile;

/// A smaller file is sent again.
pub(crate) const KEPT_BYTES_MIN: u64 = 1 << 20;

/// The kept files of one replica. All methods but `new` block.
#[derive(Clone)]
pub struct KeptFiles {
    pub(crate) dir: PathBuf,
}

impl KeptFiles {
    /// Those in a replica's directory for temporary files.
    pub fn new(scratch_dir: &Path) -> Self {
        Self { dir: scratch_dir.join("kept") }
    }

    /// The files that can be listed, by name.
    pub fn list(&self) -> Vec<KeptFile> {
        let entries = std::fs::read_dir(&self.dir).into_iter().flatten().flatten();
        let mut files: Vec<_> = entries.filter_map(|entry| parse(entry.file_name().to_str()?)).collect();
        files.sort_by_cached_key(|file| self.path(file));
        files
    }

    /// Keeps a durable file of `state_dir`. After a failure, the next transfer sends it again.
    pub(crate) fn add(&self, file: &KeptFile, state_dir: &Path) {
        if file.size_bytes >= KEPT_BYTES_MIN {
            let _ = std::fs::create_dir(&self.dir);
            let _ = std::fs::hard_link(state_dir.join(&file.name), self.path(file));
        }
    }

    /// Adds a kept file to `state_dir`.
    pub(crate) fn link(&self, file: &KeptFile, state_dir: &Path) -> io::Result<()> {
        std::fs::hard_link(self.path(file), state_dir.join(&file.name))
    }

    /// Deletes all other files.
    pub(crate) fn retain(&self, wanted: &[KeptFile]) -> io::Result<()> {
        let wanted: BTreeSet<_> = wanted.iter().map(|file| self.path(file)).collect();
        for path in self.list().iter().map(|file| self.path(file)).filter(|path| !wanted.contains(path)) {
            match std::fs::remove_file(path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                Ok(()) | Err(_) => {}
            }
        }
        Ok(())
    }

    fn path(&self, KeptFile { name, size_bytes, crc }: &KeptFile) -> PathBuf {
        self.dir.join(format!("{name}-{size_bytes}-{crc}"))
    }
}

fn parse(stored_name: &str) -> Option<KeptFile> {
    let (rest, crc) = stored_name.rsplit_once('-')?;
    let (name, size_bytes) = rest.rsplit_once('-')?;
    Some(KeptFile { name: name.to_owned(), size_bytes: size_bytes.parse().ok()?, crc: crc.parse().ok()? })
}
