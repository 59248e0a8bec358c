//! The entries that a node's replicas have dropped from their logs, and how complete that record is.
//!
//! ```text
//!  lost/index.json   the files, and the coverage of each replica
//!  lost/stale.json   an index that could not be replaced; only its files count
//!  lost/NUMBER       entries of one replica and term, in big endian:  log index u64 | length u32 | body
//! ```
//!
//! Invariant: the index on disk never claims more than is true. A replica that it does not list proves nothing, so an index that
//! cannot be replaced is set aside. That works on a full disk, and without a file descriptor.
//!
//! A saved entry may be committed nevertheless. Only a gap in the replicated state says which ones are lost.

mod index;
mod tail;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use duolog_types::loss::Coverage;
use duolog_types::topology::ReplicaId;
use duolog_types::{BrokerGroupId, LogIndex, TimestampMs};
use parking_lot::Mutex;
use rustix::io::Errno;

use self::index::{Index, SavedFile};
pub(crate) use self::tail::TailSaver;
use crate::types::watermarks::Mark;
use duolog_node::blocking;
use duolog_node::clock::ClusterClock;
use duolog_node::files;

/// The directory's name in the data directory.
pub const DIR: &str = "lost";
const INDEX_FILE: &str = "index.json";
const STALE_INDEX_FILE: &str = "stale.json";
const EXPIRY_INTERVAL: Duration = Duration::from_secs(600);

/// A replica on this node, now or earlier.
pub type Owner = (BrokerGroupId, ReplicaId);
/// The bodies of entries of kind `Batches`.
pub type Entries = BTreeMap<LogIndex, Bytes>;

/// The directory `lost` of a node. Its methods block.
pub struct DiscardedEntries {
    dir: PathBuf,
    /// The bytes that may be written to the disk now.
    room_bytes: Box<dyn Fn() -> u64 + Send + Sync>,
    index: Mutex<Index>,
}

/// What a replica drops at one time.
#[derive(Default)]
struct Tail {
    by_term: BTreeMap<u64, Entries>,
    /// This entry and earlier ones were not read.
    unread: Option<Mark>,
}

impl DiscardedEntries {
    /// Reads the index, and writes nothing. A corrupt index counts as an empty one.
    pub fn open(data_dir: &Path, room_bytes: impl Fn() -> u64 + Send + Sync + 'static) -> Self {
        let dir = data_dir.join(DIR);
        let read = |name| {
            files::read_json::<Index>(&dir.join(name)).unwrap_or_else(|error| {
                tracing::warn!(%error, "failed to read the index of discarded entries; this node cannot clear earlier loss reports");
                None
            })
        };
        let index = read(INDEX_FILE).or_else(|| read(STALE_INDEX_FILE).map(Index::without_witnesses));
        Self { dir, room_bytes: Box::new(room_bytes), index: Mutex::new(index.unwrap_or_default()) }
    }

    /// The saved entries of `last`'s term that followed it. The coverage is true only once the replica's log has dropped them.
    pub fn read(&self, owner: Owner, last: Mark) -> (Entries, Coverage) {
        let (saved_files, mut coverage) = self.index.lock().after(owner, last);
        let mut entries = Entries::new();
        for file in saved_files {
            match self.read_file(&file) {
                Ok(mut read) => entries.append(&mut read.split_off(&LogIndex(last.index + 1))),
                Err(error) => {
                    tracing::warn!(path = %self.path(&file).display(), %error, "failed to read discarded entries");
                    coverage = Coverage::Partial;
                }
            }
        }
        (entries, coverage)
    }

    /// Whether this data directory has a log of the replica, which may still drop entries.
    pub fn has_log(&self, owner: Owner) -> bool {
        self.index.lock().has_log(owner)
    }

    /// Deletes old files until the node stops.
    pub async fn expire(self: Arc<Self>, clock: Arc<ClusterClock>) {
        loop {
            tokio::time::sleep(EXPIRY_INTERVAL).await;
            let store = self.clone();
            let now = clock.now();
            if let Err(error) = blocking(move || store.change(|index| index.expire(now))).await {
                tracing::warn!(%error, "failed to expire discarded entries");
            }
        }
    }

    fn save(&self, owner: Owner, tail: &Tail, now: TimestampMs) -> io::Result<()> {
        self.change(|index| {
            tail.unread.into_iter().for_each(|unread| index.note_missing(owner, unread));
            for (&term, entries) in &tail.by_term {
                let last = Mark { term, index: entries.keys().last().expect("a term has an entry").0 };
                let bytes = encode(entries);
                let file = index.next_file(owner, last, &bytes, now);
                match self.write_file(&file, &bytes) {
                    Ok(()) => index.add(file),
                    Err(error) => {
                        tracing::warn!(broker_group = %owner.0, term, %error, "failed to save discarded entries; the loss report will lack them");
                        index.note_missing(owner, last);
                    }
                }
            }
            index.expire(now);
        })
    }

    /// Changes the index durably, and deletes the files that it does not name. It fails only if the disk cannot even delete.
    fn change(&self, change: impl FnOnce(&mut Index)) -> io::Result<()> {
        let mut index = self.index.lock();
        let before = index.clone();
        change(&mut index);
        if *index == before {
            return Ok(());
        }
        let mut path = self.dir.join(INDEX_FILE);
        if let Err(error) = files::create_dir_all(&self.dir).and_then(|()| files::write_json(&path, &*index)) {
            tracing::warn!(path = %path.display(), %error, "failed to write the index of discarded entries");
            self.set_aside(&path)?;
            path = self.dir.join(STALE_INDEX_FILE);
        }
        let named: BTreeSet<_> = index.files().map(|file| self.path(file)).chain([path]).collect();
        for file in fs::read_dir(&self.dir).into_iter().flatten().flatten().filter(|file| !named.contains(&file.path()))
        {
            // The next change tries again.
            let _ = fs::remove_file(file.path());
        }
        Ok(())
    }

    fn set_aside(&self, index: &Path) -> io::Result<()> {
        if !index.exists() {
            return Ok(());
        }
        fs::rename(index, self.dir.join(STALE_INDEX_FILE)).or_else(|_| fs::remove_file(index))?;
        files::sync_dir(&self.dir).or_else(|error| match Errno::from_io_error(&error) {
            Some(Errno::MFILE | Errno::NFILE) => {
                rustix::fs::sync();
                Ok(())
            }
            _ => Err(error),
        })
    }

    fn write_file(&self, saved: &SavedFile, bytes: &[u8]) -> io::Result<()> {
        if saved.size_bytes > (self.room_bytes)() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        files::create_dir_all(&self.dir)?;
        let mut file = File::create(self.path(saved))?;
        file.write_all(bytes)?;
        file.sync_all()
    }

    fn read_file(&self, saved: &SavedFile) -> io::Result<Entries> {
        let bytes = Some(fs::read(self.path(saved))?).filter(|bytes| saved.matches(bytes));
        bytes.and_then(|bytes| decode(bytes.into())).ok_or_else(|| io::Error::other("the file is corrupt"))
    }

    fn path(&self, file: &SavedFile) -> PathBuf {
        self.dir.join(file.number.to_string())
    }
}

fn encode(entries: &Entries) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (index, body) in entries {
        bytes.put_u64(index.0);
        bytes.put_u32(body.len() as u32);
        bytes.put_slice(body);
    }
    bytes
}

fn decode(mut bytes: Bytes) -> Option<Entries> {
    let mut entries = Entries::new();
    while bytes.has_remaining() {
        let index = LogIndex(bytes.try_get_u64().ok()?);
        let length = bytes.try_get_u32().ok()? as usize;
        entries.insert(index, (length <= bytes.len()).then(|| bytes.split_to(length))?);
    }
    Some(entries)
}
