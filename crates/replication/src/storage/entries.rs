//! Reads committed entries for snapshots, backups and other replicas.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use duolog_commit_log::{CommitLog, LogEntry, LogError};
use duolog_types::LogIndex;
use futures_util::{Stream, stream};
use tonic::Status;

use crate::storage::scrub::Scrub;
use crate::storage::snapshot::SnapshotSource;
use crate::transport::codec::{self, proto};
use crate::util::blocking::blocking;

/// The committed entries of a replica. Retention may delete them while they are read, the oldest first.
#[derive(Clone)]
pub(crate) struct Entries {
    pub(crate) log: CommitLog,
    scrub: Arc<Scrub>,
    source: Arc<dyn SnapshotSource>,
}

impl Entries {
    pub(crate) fn new(source: Arc<dyn SnapshotSource>, scrub: Arc<Scrub>) -> Self {
        Self { log: source.log(), scrub, source }
    }

    /// An entry; `None` if no file holds it. Waits for the repair of a corrupt one.
    pub(crate) async fn read(&self, index: LogIndex) -> io::Result<Option<LogEntry>> {
        let read = match self.log.read_any(index) {
            Err(LogError::Corrupt { .. }) if self.scrub.repaired(index).await => self.log.read_any(index),
            read => read,
        };
        read.map_err(io::Error::other)
    }

    /// The first index from `from` on that some file holds: retention may have deleted millions before it.
    pub(crate) fn next_stored(&self, from: LogIndex) -> Option<LogIndex> {
        let files = self.log.segments();
        let reaching = files.iter().filter(|file| file.last_inclusive.is_some_and(|last| last >= from));
        reaching.map(|file| file.first.max(from)).min()
    }

    /// The first entry that the state needs now. Only the absence of earlier entries is explained by retention.
    pub(crate) async fn first_needed(&self) -> io::Result<LogIndex> {
        let source = self.source.clone();
        blocking(move || source.first_needed()).await
    }

    /// Streams applied entries to a replica that lacks them. An entry that cannot be read is an error, which ends the response.
    pub(crate) fn stream(self, range: Range<u64>) -> impl Stream<Item = Result<proto::Entry, Status>> {
        stream::try_unfold((self, range), async |(entries, mut range)| {
            let Some(index) = range.next() else { return Ok(None) };
            let entry = entries.read(LogIndex(index)).await.map_err(|error| Status::unavailable(error.to_string()))?;
            let entry = entry.ok_or_else(|| Status::not_found(format!("it does not have log entry {index} either")))?;
            Ok(Some((codec::log_entry_to_wire(entry), (entries, range))))
        })
    }
}

/// The error for a needed entry that no file holds.
pub(crate) fn missing(index: LogIndex) -> io::Error {
    io::Error::new(
        io::ErrorKind::NotFound,
        format!(
            "log entry {index} is missing on this node although retention has not deleted it. A node copies missing entries from \
             another node after it starts; its log names the missing files"
        ),
    )
}
