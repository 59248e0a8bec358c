//! Snapshot transfer: the files of a state checkpoint, then the committed entries that the receiver lacks.
//!
//! The entries go into an archive segment of the receiver's log. They are committed, so consumers may read them
//! immediately, and Raft never reads them. Files, archive and directories are durable before openraft installs the
//! snapshot.
//!
//! A failed sender closes the stream just like a successful one. An end marker therefore follows the data, and a
//! snapshot without it is discarded. If retention deletes the next entries during the transfer, the sender reports it
//! and the receiver restarts its archive after them. An absent entry that the sender's state still needs fails the
//! transfer, so that a hole does not spread.

use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use duolog_commit_log::{ArchiveWriter, CommitLog, LogEntry, LogError};
use duolog_types::{LogIndex, NodeId};
use futures_util::{Stream, TryStreamExt};
use openraft::SnapshotMeta;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Status, Streaming};

use crate::model::identity::Identity;
use crate::model::type_config::{CommittedLeaderId, Member, RaftVote};
use crate::model::watermarks::Mark;
use crate::storage::entries::{self, Entries};
use crate::storage::scrub::Scrub;
use crate::transport::codec::{self, proto};
use crate::util::blocking::blocking;
use crate::util::files;

/// Bytes of one chunk of a file.
const CHUNK_BYTES: usize = 1 << 20;
/// Minimum interval between chunks. Limits a transfer to about 100 MiB/s.
const CHUNK_INTERVAL: Duration = Duration::from_millis(10);

/// The snapshot data that openraft holds.
#[derive(Debug)]
pub enum SnapshotHandle {
    /// This replica's durable state. Files are created only when it is sent.
    Own,
    /// A received checkpoint. Its directory is deleted on drop, unless it was moved.
    Received(Scratch),
}

/// The log position and membership of a checkpoint.
pub(crate) struct SnapshotPoint {
    pub(crate) last: Mark,
    pub(crate) membership: Bytes,
}

/// The source of outgoing snapshots.
pub(crate) trait SnapshotSource: Send + Sync {
    /// Writes a checkpoint into a new directory. It covers `committed`, even if this replica has not seen that commit.
    fn materialize(&self, dir: &Path, committed: Option<Mark>) -> io::Result<SnapshotPoint>;
    /// See [`crate::storage::state_dir::StateFiles::first_needed`]. Blocks.
    fn first_needed(&self) -> io::Result<LogIndex>;
    /// The log that supplies the snapshot's entries.
    fn log(&self) -> CommitLog;
    /// Directory for temporary files.
    fn scratch_dir(&self) -> PathBuf;
}

/// An outgoing snapshot for one member.
pub(crate) struct Transfer {
    pub(crate) client: proto::cluster_client::ClusterClient<tonic::transport::Channel>,
    pub(crate) group: u32,
    pub(crate) vote: RaftVote,
    pub(crate) identity: Arc<Identity>,
    pub(crate) target: NodeId,
    pub(crate) target_incarnation: String,
    pub(crate) source: Arc<dyn SnapshotSource>,
    pub(crate) scrub: Arc<Scrub>,
}

/// A directory that is deleted on drop.
#[derive(Debug)]
pub struct Scratch(pub(crate) PathBuf);

impl Drop for Scratch {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.0)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(path = %self.0.display(), %error, "failed to remove a snapshot directory");
        }
    }
}

/// Sends a snapshot and waits until it is installed. Returns the receiver's vote.
pub(crate) async fn send(mut transfer: Transfer) -> Result<RaftVote, String> {
    let mut request = Request::new(proto::ReplicaStatusRequest { group: transfer.group, with_flush: false });
    transfer.identity.sign(&mut request, transfer.target, &transfer.target_incarnation);
    let status = transfer.client.replica_status(request).await.map_err(|s| s.message().to_owned())?.into_inner();

    if status.disk() == proto::DiskState::Exhausted {
        return Err("the disk of the target node is full".to_owned());
    }

    let (scratch, point) = materialize(transfer.source.clone(), None).await.map_err(|error| error.to_string())?;
    tracing::info!(broker_group = transfer.group, to = %transfer.target, log_index = point.last.index, "sending a snapshot");

    let (sender, receiver) = mpsc::channel(4);
    // A request stream cannot carry an error, so it just ends.
    let chunks = tokio_stream::StreamExt::map_while(ReceiverStream::new(receiver), Result::ok);
    let mut request = Request::new(chunks);
    transfer.identity.sign(&mut request, transfer.target, &transfer.target_incarnation);
    let entries = Entries::new(transfer.source, transfer.scrub);
    let header = header(transfer.group, &transfer.vote, point, status.applied_next);
    let feed = feed(sender, header, scratch.0.clone(), entries);
    match tokio::join!(transfer.client.install_snapshot(request), feed) {
        (Ok(reply), Ok(())) => {
            codec::vote_from_wire(reply.into_inner().vote.as_ref()).map_err(|status| status.message().to_owned())
        }
        // The receiver aborted the transfer, and its status has the cause.
        (Err(status), Ok(())) => Err(status.message().to_owned()),
        (Err(status), Err(error)) if error.kind() == io::ErrorKind::BrokenPipe => Err(status.message().to_owned()),
        (_, Err(error)) => Err(error.to_string()),
    }
}

/// Writes a checkpoint into a temporary directory.
async fn materialize(source: Arc<dyn SnapshotSource>, committed: Option<Mark>) -> io::Result<(Scratch, SnapshotPoint)> {
    let scratch = Scratch(source.scratch_dir().join(format!("outgoing-{}", uuid::Uuid::new_v4())));
    // The caller may be cancelled during the write, so the closure owns the directory.
    let write = move || {
        if let Some(parent) = scratch.0.parent() {
            std::fs::create_dir_all(parent)?;
        }
        let point = source.materialize(&scratch.0, committed)?;
        Ok((scratch, point))
    };
    blocking(write).await
}

/// Streams the state to a replica whose own state is corrupt. The state covers `committed`, and the entries start at
/// `entries_from`. An interrupted stream ends with an error.
pub(crate) async fn serve(
    source: Arc<dyn SnapshotSource>,
    scrub: Arc<Scrub>,
    group: u32,
    vote: RaftVote,
    (entries_from, committed): (u64, Option<Mark>),
) -> io::Result<mpsc::Receiver<Result<proto::SnapshotChunk, Status>>> {
    let (scratch, point) = materialize(source.clone(), committed).await?;
    let (sender, receiver) = mpsc::channel(4);
    let entries = Entries::new(source, scrub);
    let header = header(group, &vote, point, entries_from);
    tokio::spawn(async move {
        if let Err(error) = feed(sender.clone(), header, scratch.0.clone(), entries).await {
            tracing::warn!(broker_group = group, %error, "failed to send the state to another node");
            // The receiver may have closed the stream.
            let _ = sender.send(Err(Status::unavailable(error.to_string()))).await;
        }
    });
    Ok(receiver)
}

fn header(group: u32, vote: &RaftVote, point: SnapshotPoint, first_index: u64) -> proto::SnapshotHeader {
    let SnapshotPoint { last, membership } = point;
    let last = Some(proto::LogId { term: last.term, index: last.index });
    proto::SnapshotHeader { group, vote: Some(codec::vote_to_wire(vote)), last, membership, first_index }
}

type Chunks = mpsc::Sender<Result<proto::SnapshotChunk, Status>>;

async fn put(sender: &Chunks, kind: proto::snapshot_chunk::Kind) -> io::Result<()> {
    sender
        .send(Ok(proto::SnapshotChunk { kind: Some(kind) }))
        .await
        .map_err(|_| io::Error::new(io::ErrorKind::BrokenPipe, "the receiver aborted the snapshot transfer"))
}

/// Sends the snapshot and the end marker. [`io::ErrorKind::BrokenPipe`] means that the receiver aborted.
async fn feed(sender: Chunks, header: proto::SnapshotHeader, dir: PathBuf, entries: Entries) -> io::Result<()> {
    use proto::snapshot_chunk::Kind;
    let (mut next, end) = (LogIndex(header.first_index), LogIndex(header.last.map_or(0, |last| last.index + 1)));
    put(&sender, Kind::Header(header)).await?;
    let mut pace = tokio::time::interval(CHUNK_INTERVAL);
    for entry in std::fs::read_dir(&dir)? {
        let entry = entry?;
        let name =
            entry.file_name().into_string().map_err(|name| io::Error::other(format!("invalid file name {name:?}")))?;
        let mut file = File::open(entry.path())?;
        loop {
            let mut data = vec![0; CHUNK_BYTES];
            let count = read_full(&mut file, &mut data)?;
            data.truncate(count);
            let last = count < CHUNK_BYTES;
            put(&sender, Kind::File(proto::FileChunk { name: name.clone(), data: data.into(), last })).await?;
            if last {
                break;
            }
            pace.tick().await;
        }
    }
    let mut bytes = 0;
    let mut has_sent = false;
    while next < end {
        let after = LogIndex(next.0 + 1);
        let Some(entry) = entries.read(next).await? else {
            let stored = entries.next_stored(after).map_or(end, |stored| stored.min(end));
            let first_needed = entries.first_needed().await?;
            if first_needed < stored {
                return Err(entries::missing(first_needed.max(next)));
            }
            // The receiver needs neither the entries that retention deleted nor any earlier ones.
            if std::mem::take(&mut has_sent) {
                put(&sender, Kind::Gone(proto::SnapshotGone {})).await?;
            }
            next = stored;
            continue;
        };
        next = after;
        has_sent = true;
        bytes += entry.body.len();
        put(&sender, Kind::Entry(codec::log_entry_to_wire(entry))).await?;
        if bytes >= CHUNK_BYTES {
            bytes = 0;
            pace.tick().await;
        }
    }
    put(&sender, Kind::End(proto::SnapshotEnd {})).await
}

fn read_full(file: &mut File, buffer: &mut [u8]) -> io::Result<usize> {
    let mut filled = 0;
    while filled < buffer.len() {
        match file.read(&mut buffer[filled..])? {
            0 => break,
            count => filled += count,
        }
    }
    Ok(filled)
}

/// A received snapshot that is durable and ready to install.
pub(crate) struct Arrived {
    pub(crate) vote: RaftVote,
    pub(crate) meta: SnapshotMeta<CommittedLeaderId, u64, Member>,
    pub(crate) dir: PathBuf,
}

/// Reads a snapshot's header, which names the group.
pub(crate) async fn receive_header(
    stream: &mut Streaming<proto::SnapshotChunk>,
) -> Result<proto::SnapshotHeader, Status> {
    match stream.message().await?.and_then(|chunk| chunk.kind) {
        Some(proto::snapshot_chunk::Kind::Header(header)) => Ok(header),
        _ => Err(Status::invalid_argument("snapshot does not start with a header")),
    }
}

/// Rejects a snapshot that starts after `applied_next`. The receiver has restarted since it reported its position, and installing the
/// snapshot would truncate the entries in between.
pub(crate) fn check_first_index(header: &proto::SnapshotHeader, applied_next: u64) -> Result<(), Status> {
    if header.first_index <= applied_next {
        return Ok(());
    }
    Err(Status::failed_precondition(format!(
        "the snapshot has entries from log index {}, but this node needs them from {applied_next}",
        header.first_index
    )))
}

/// Receives files and entries and makes them durable.
///
/// # Errors
/// The end marker is missing, or the entries end before the state's position. Nothing is kept.
pub(crate) async fn receive(
    header: proto::SnapshotHeader,
    mut stream: impl Stream<Item = Result<proto::SnapshotChunk, Status>> + Unpin,
    scratch_dir: &Path,
    log: &CommitLog,
) -> Result<Arrived, Status> {
    use proto::snapshot_chunk::Kind;
    let internal = |error: io::Error| Status::internal(format!("failed to receive a snapshot: {error}"));
    let dir = scratch_dir.join(format!("incoming-{}", uuid::Uuid::new_v4()));
    std::fs::create_dir_all(&dir).map_err(internal)?;
    let scratch = Scratch(dir);
    let last = header.last.ok_or_else(|| Status::invalid_argument("snapshot header has no last log id"))?;
    let mut open: Option<(String, File)> = None;
    let mut archive = Archive { log, writer: None, last: None };
    loop {
        let Some(chunk) = stream.try_next().await? else {
            return Err(Status::data_loss("the snapshot stream ended prematurely"));
        };
        match chunk.kind {
            Some(Kind::File(chunk)) => {
                if let Some(file) = write_chunk(&scratch.0, &mut open, &chunk).map_err(internal)? {
                    blocking(move || file.sync_all()).await.map_err(internal)?;
                }
            }
            Some(Kind::Entry(entry)) => {
                archive
                    .append(codec::log_entry_from_wire(entry)?)
                    .map_err(|error| internal(io::Error::other(error)))?;
            }
            Some(Kind::Gone(_)) => archive = Archive { log, writer: None, last: None },
            Some(Kind::End(_)) => break,
            Some(Kind::Header(_)) | None => {
                return Err(Status::invalid_argument("unexpected chunk in snapshot stream"));
            }
        }
    }
    if let Some((name, _)) = open {
        return Err(Status::data_loss(format!("the snapshot ended within file {name}")));
    }
    archive.check_reaches(Mark { term: last.term, index: last.index })?;
    archive.finish().await.map_err(internal)?;
    files::sync_dir(&scratch.0).map_err(internal)?;
    let last_membership = codec::stored_membership_from_bytes(&header.membership).map_err(Status::invalid_argument)?;
    let arrived = Arrived {
        vote: codec::vote_from_wire(header.vote.as_ref())?,
        meta: SnapshotMeta { last_log_id: Some(codec::log_id_from_wire(&last)), last_membership },
        dir: scratch.0.clone(),
    };
    // The installation now owns the directory.
    std::mem::forget(scratch);
    Ok(arrived)
}

/// Writes a snapshot's entries into a log archive. The first entry creates the archive.
struct Archive<'a> {
    log: &'a CommitLog,
    writer: Option<ArchiveWriter>,
    last: Option<Mark>,
}

impl Archive<'_> {
    fn append(&mut self, entry: LogEntry) -> Result<(), LogError> {
        let writer = self.writer.get_or_insert_with(|| self.log.archive_writer(entry.index));
        writer.append(&entry)?;
        self.last = Some(Mark { term: entry.term.0, index: entry.index.0 });
        Ok(())
    }

    /// Checks that the entries reach `end`. Retention deletes all entries or a prefix, never only a suffix, and a
    /// deletion during the transfer restarts the archive.
    fn check_reaches(&self, end: Mark) -> Result<(), Status> {
        match self.last {
            Some(last) if last != end => {
                Err(Status::data_loss(format!("the state is at {end:?}, but the entries end at {last:?}")))
            }
            Some(_) | None => Ok(()),
        }
    }

    async fn finish(self) -> io::Result<()> {
        let Some(writer) = self.writer else { return Ok(()) };
        blocking(move || writer.finish().map_err(io::Error::other)).await
    }
}

/// Writes a chunk. After the last chunk, returns the file, which the caller must sync.
fn write_chunk(dir: &Path, open: &mut Option<(String, File)>, chunk: &proto::FileChunk) -> io::Result<Option<File>> {
    let plain = !chunk.name.is_empty() && !chunk.name.contains(['/', '\\']) && chunk.name != "." && chunk.name != "..";
    if !plain {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("invalid file name {:?} in a snapshot", chunk.name),
        ));
    }
    let (name, file) = match open {
        Some(pair) => pair,
        None => open.insert((chunk.name.clone(), File::create(dir.join(&chunk.name))?)),
    };
    if *name != chunk.name {
        return Err(io::Error::new(io::ErrorKind::InvalidData, format!("file {name} is incomplete")));
    }
    file.write_all(&chunk.data)?;
    Ok(if chunk.last { open.take().map(|(_, file)| file) } else { None })
}

/// Removes the leftovers of interrupted transfers. Called before Raft starts.
pub(crate) fn clean_scratch(scratch_dir: &Path) -> io::Result<()> {
    match std::fs::remove_dir_all(scratch_dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    std::fs::create_dir_all(scratch_dir)
}

#[cfg(test)]
mod tests;
